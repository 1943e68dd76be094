//! Tests of the schedule, including random histories against a model of the CA's limits.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::{Limit, check_limits};

const HOST: &str = "shop.example.com";
const HOUR: i64 = 3600;
const PORTS: &[ChallengeKind] = &[ChallengeKind::Http, ChallengeKind::TlsAlpn];

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

#[test]
fn both_challenges_are_tried_before_each_growing_pause() {
    let (mut progress, mut now) = (Progress::default(), at(0));
    for minutes in [1, 10, 60, 360, 1440, 1440] {
        assert_eq!(progress.challenges(PORTS)[0], ChallengeKind::Http);
        progress.finish(PORTS, Outcome::Invalid, false, now);
        assert_eq!(progress.challenges(PORTS)[0], ChallengeKind::TlsAlpn);
        assert_eq!(progress.next_try(), None);
        progress.finish(PORTS, Outcome::Invalid, false, now);
        now += SignedDuration::from_mins(minutes);
        assert_eq!(progress.next_try(), Some(now));
        assert!(!progress.is_staging());
    }
}

#[test]
fn a_name_that_passes_only_in_staging_is_paused_too() {
    let mut progress = Progress::default();
    progress.finish(PORTS, Outcome::Invalid, true, at(0));
    assert!(progress.is_staging());
    progress.finish(PORTS, Outcome::StagingPassed, true, at(0));
    assert!(!progress.is_staging() && progress.next_try().is_none());
    progress.finish(PORTS, Outcome::Invalid, true, at(0));
    assert_eq!(progress.next_try(), Some(at(60)));
    progress.finish(PORTS, Outcome::NotOrdered, true, at(60));
    assert!(!progress.is_staging(), "the staging server is unavailable");
}

#[test]
fn users_can_skip_the_pause_but_not_the_delay_that_the_ca_asked_for() {
    let mut progress = Progress::default();
    progress.finish(PORTS, Outcome::NotOrdered, false, at(0));
    progress.defer(Duration::from_secs(30), at(0));
    assert_eq!(progress.next_try(), Some(at(60)));
    progress.clear_backoff();
    assert_eq!(progress.next_try(), Some(at(30)));
    progress.change_server(at(1));
    assert_eq!(progress.next_try(), None);
}

#[test]
fn the_dns_hook_is_the_third_challenge_and_stays_preferred_once_it_works() {
    let (mut progress, all) = (Progress::default(), ChallengeKind::usable(HOST, true));
    progress.finish(all, Outcome::Invalid, false, at(0));
    progress.finish(all, Outcome::Invalid, false, at(0));
    assert_eq!(progress.next_try(), None);
    progress.finish(all, Outcome::Issued, false, at(0));
    assert_eq!(progress.challenges(all)[0], ChallengeKind::Dns);
    assert_eq!(progress.challenges(PORTS), PORTS, "the next leader has no hook");
    assert_eq!(ChallengeKind::usable("192.0.2.1", true), PORTS);
}

#[test]
fn an_order_counts_as_issued_only_once_its_signing_request_is_sent() {
    let check = |is_finalized: bool| {
        let mut progress = Progress::default();
        for _ in 0..5 {
            progress.begin(OrderKind::New, at(0));
            if is_finalized {
                progress.finalize();
            }
            progress.finish(PORTS, Outcome::Dropped, true, at(0));
        }
        let attempts: Vec<_> = progress.attempts().iter().map(|it| (HOST, *it)).collect();
        [OrderKind::Renewal, OrderKind::Replacement]
            .map(|kind| check_limits(HOST, kind, &attempts, at(HOUR)))
    };
    assert_eq!(check(false), [Ok(()), Ok(())]);
    assert_eq!(check(true), [Err((Limit::PerName, at(34 * HOUR))), Ok(())]);
}

#[test]
fn a_full_domain_delays_new_names_until_a_token_returns_but_not_renewals_or_other_domains() {
    let mut progress = Progress::default();
    progress.begin(OrderKind::New, at(0));
    let open = progress.attempts()[0];
    progress.finish(PORTS, Outcome::Issued, true, at(10));
    let hosts: Vec<String> = (0..50).map(|index| format!("{index}.example.com")).collect();
    let mut attempts: Vec<_> =
        hosts.iter().map(|it| (it.as_str(), progress.attempts()[0])).collect();
    let check = |host, kind, now| check_limits(host, kind, &attempts, at(now));
    let refill = 10 + 202 * 60;
    assert_eq!(check(HOST, OrderKind::New, 20), Err((Limit::PerDomain, at(refill))));
    assert_eq!(check(HOST, OrderKind::New, refill), Ok(()));
    assert_eq!(check(HOST, OrderKind::Renewal, 20), Ok(()));
    assert_eq!(check("example.org", OrderKind::New, 20), Ok(()));
    assert_eq!(check_limits(HOST, OrderKind::New, &attempts[1..], at(20)), Ok(()));
    attempts[0].1 = open;
    assert!(check_limits(HOST, OrderKind::New, &attempts, at(20)).is_err());
}

/// What the CA counts, by its own clock.
#[derive(Default)]
struct Ledger {
    orders: Vec<i64>,
    failures: Vec<(usize, i64)>,
    /// Host, kind and time.
    certificates: Vec<(usize, OrderKind, i64)>,
}

/// One step: the host, seconds that pass, what the CA does, and whether the process crashes before
/// it stores the outcome, a user clears the backoff, and the order is a replacement.
type Step = (usize, i64, u8, [bool; 3]);

/// Runs a history in which every host orders as often as the schedule allows. Even hosts share one
/// domain.
fn run(hosts: usize, steps: &[Step]) -> Ledger {
    let name = |host: usize| match host % 2 {
        0 => format!("h{host}.example.com"),
        _ => format!("example{host}.org"),
    };
    let names: Vec<String> = (0..hosts).map(name).collect();
    let mut states = vec![(Progress::default(), None::<OrderKind>); hosts];
    let (mut ledger, mut now) = (Ledger::default(), 0);
    for &(host, elapsed, verdict, [crashes, is_forced, is_replacement]) in steps {
        let host = host % hosts;
        now += elapsed;
        let attempts: Vec<(&str, Attempt)> = (names.iter().zip(&states))
            .flat_map(|(name, (it, _))| it.attempts().iter().map(|it| (name.as_str(), *it)))
            .collect();
        let (progress, order) = &mut states[host];
        if is_forced {
            progress.clear_backoff();
        }
        if progress.next_try().is_some_and(|next| next > at(now)) {
            continue;
        }
        if progress.is_staging() {
            progress.finish(PORTS, Outcome::StagingPassed, true, at(now));
            continue;
        }
        let Some(kind) = *order else {
            let kind = match ledger.certificates.iter().any(|it| it.0 == host) {
                true if is_replacement => OrderKind::Replacement,
                true => OrderKind::Renewal,
                false => OrderKind::New,
            };
            if check_limits(&names[host], kind, &attempts, at(now)).is_ok() {
                progress.begin(kind, at(now));
                ledger.orders.extend((kind == OrderKind::New).then_some(now));
                *order = (!crashes).then_some(kind);
            }
            continue;
        };
        let outcome = match verdict {
            0 => Outcome::Interrupted,
            1..=3 => {
                ledger.failures.extend((kind != OrderKind::Replacement).then_some((host, now)));
                Outcome::Invalid
            }
            _ => {
                progress.finalize();
                ledger.certificates.push((host, kind, now));
                Outcome::Issued
            }
        };
        if outcome != Outcome::Interrupted {
            *order = None;
        }
        let outcome = if crashes && order.is_none() { Outcome::Dropped } else { outcome };
        progress.finish(PORTS, outcome, true, at(now));
    }
    ledger
}

/// Returns the capacity that a bucket needs for the ascending `times`, if it regains one token per
/// `interval`.
fn peak(times: impl Iterator<Item = i64>, interval: i64) -> usize {
    let (mut debt, mut last, mut peak) = (0, 0, 0);
    for time in times {
        debt = (debt - (time - last)).max(0) + interval;
        (last, peak) = (time, peak.max(debt));
    }
    (peak as usize).div_ceil(interval as usize)
}

/// Returns the peak usage of the limits: failures, per name, per domain, and orders.
fn peaks(hosts: usize, ledger: &Ledger) -> [usize; 4] {
    let failures = |host| ledger.failures.iter().filter(move |it| it.0 == host).map(|it| it.1);
    let counted = || ledger.certificates.iter().filter(|it| it.1 != OrderKind::Replacement);
    let issued = |host| counted().filter(move |it| it.0 == host).map(|it| it.2);
    let in_domain = counted().filter(|it| it.0 % 2 == 0 && it.1 == OrderKind::New).map(|it| it.2);
    [
        (0..hosts).map(|host| peak(failures(host), 12 * 60)).max().unwrap(),
        (0..hosts).map(|host| peak(issued(host), 34 * HOUR)).max().unwrap(),
        peak(in_domain, 202 * 60),
        peak(ledger.orders.iter().copied(), 36),
    ]
}

#[test]
fn eager_clients_reach_each_limit_exactly() {
    let eager = |hosts, verdict| {
        let steps: Vec<Step> =
            (0..1200).map(|it| (it / 2, 0, verdict, [false, true, false])).collect();
        peaks(hosts, &run(hosts, &steps))
    };
    assert_eq!(eager(1, 1)[0], 5);
    assert_eq!(eager(1, 9)[1], 5);
    assert_eq!(eager(600, 9)[2..], [50, 300]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(29), ..ProptestConfig::default() })]

    #[test]
    fn no_history_exceeds_a_limit(
        hosts in prop::sample::select(vec![1, 3, 40, 150]),
        pace in prop::sample::select(vec![2_i64, 120, 2 * HOUR]),
        steps in prop::collection::vec(
            (0..150_usize, 0..100_i64, 0..8_u8, prop::bool::weighted(0.1), any::<bool>(), prop::bool::weighted(0.2)),
            1200,
        ),
    ) {
        let scaled = |(host, share, verdict, a, b, c)| (host, pace * share / 100, verdict, [a, b, c]);
        let steps: Vec<Step> = steps.into_iter().map(scaled).collect();
        let peaks = peaks(hosts, &run(hosts, &steps));
        prop_assert!(peaks.iter().zip([5, 5, 50, 300]).all(|(peak, limit)| *peak <= limit), "{peaks:?}");
    }
}
