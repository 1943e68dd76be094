//! Tests of the steps that are planned for a host.

use smr_acme::{OrderKind, Outcome, Renewal, Window};

use super::*;
use crate::{encrypted::Encrypted, site::Certificate};

fn day(day: i64) -> Timestamp {
    Timestamp::from_second(day * 24 * 3600).unwrap()
}

fn acme(name: &str) -> Issuer {
    Issuer::Acme(format!("https://{name}.test/dir"))
}

fn inputs() -> Inputs {
    let timers = Timers { next_window_check: Some(day(1000)), ..Timers::default() };
    Inputs { issuer: Some(acme("a")), settings_revision: 0, has_renewal_request: false, timers }
}

fn issued() -> HostRecord {
    let renewal = Renewal {
        not_before: day(0),
        not_after: day(90),
        obtained: day(0),
        window: None,
        jitter: 0,
    };
    let certificate = Certificate {
        issuer: acme("a"),
        chain: String::new(),
        key: Encrypted(String::new()),
        renewal,
        renewal_id: Some("a.b".to_owned()),
    };
    HostRecord { certificate: Some(certificate), issuer: acme("a"), ..HostRecord::default() }
}

/// Applies the `Store` step that must be planned, and returns the record and the step after it.
fn stored(site: &HostRecord, inputs: &Inputs, now: Timestamp) -> (HostRecord, (Step, Timestamp)) {
    let (Step::Store(site), _) = plan(Some(site), inputs, now) else { panic!("nothing is stored") };
    let next = plan(Some(&site), &Inputs { has_renewal_request: false, ..inputs.clone() }, now);
    (*site, next)
}

#[test]
fn the_window_is_checked_until_the_renewal_is_due() {
    assert_eq!(plan(Some(&issued()), &inputs(), day(1)), (Step::Order, day(60)));
    let unchecked = Inputs { timers: Timers::default(), ..inputs() };
    assert_eq!(plan(Some(&issued()), &unchecked, day(1)), (Step::CheckWindow, day(1)));
    assert_eq!(plan(Some(&issued()), &unchecked, day(61)), (Step::Order, day(60)));
}

#[test]
fn a_removed_route_keeps_its_certificate_for_a_month() {
    let removed = Inputs { issuer: None, ..inputs() };
    let (unused, next) = stored(&issued(), &removed, day(1));
    assert_eq!(next, (Step::Delete, day(31)));
    assert_eq!(stored(&unused, &inputs(), day(2)), (issued(), (Step::Order, day(60))));
    assert_eq!(plan(Some(&HostRecord::default()), &removed, day(1)), (Step::Delete, day(1)));
}

#[test]
fn settings_and_requests_end_the_backoff_but_applying_again_does_not() {
    let mut failed = HostRecord { issuer: acme("a"), ..HostRecord::default() };
    failed.progress.finish(&[], Outcome::NotOrdered, false, day(1));
    let paused = (Step::Order, day(1) + SignedDuration::from_mins(1));
    assert_eq!(plan(Some(&failed), &inputs(), day(1)), paused);
    let (unused, _) = stored(&failed, &Inputs { issuer: None, ..inputs() }, day(1));
    assert_eq!(stored(&unused, &inputs(), day(1)).1, paused);
    for inputs in [
        Inputs { settings_revision: 7, ..inputs() },
        Inputs { has_renewal_request: true, ..inputs() },
    ] {
        assert_eq!(stored(&failed, &inputs, day(1)).1, (Step::Order, Timestamp::MIN));
    }
}

#[test]
fn another_issuer_or_a_request_replaces_a_valid_certificate_but_other_settings_do_not() {
    let next = |inputs: Inputs| stored(&issued(), &inputs, day(1)).1;
    assert_eq!(next(Inputs { issuer: Some(acme("b")), ..inputs() }), (Step::Order, Timestamp::MIN));
    assert_eq!(
        next(Inputs { issuer: Some(Issuer::Internal), ..inputs() }),
        (Step::Sign, Timestamp::MIN)
    );
    assert_eq!(
        next(Inputs { has_renewal_request: true, ..inputs() }),
        (Step::Order, Timestamp::MIN)
    );
    assert_eq!(next(Inputs { settings_revision: 7, ..inputs() }), (Step::Order, day(60)));
}

#[test]
fn only_a_renewal_in_the_suggested_window_is_a_replacement() {
    let mut site = issued();
    site.certificate.as_mut().unwrap().renewal.window =
        Some(Window { start: day(59), end: day(61) });
    let kinds = [1, 60, 62].map(|it| site.order_kind(day(it)));
    assert_eq!(kinds, [OrderKind::Renewal, OrderKind::Replacement, OrderKind::Renewal]);
    assert_eq!(HostRecord { issuer: acme("b"), ..site }.order_kind(day(60)), OrderKind::New);
}
