//! Tests of the schedule, including random histories against a model of the CA's limits.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::{Limit, check_limits};

const HOST: &str = "shop.example.com";
const HOUR: i64 = 3600;
const WEEK: i64 = 7 * 24 * HOUR;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

#[test]
fn both_challenges_are_tried_before_each_growing_pause() {
    let (mut progress, mut now) = (Progress::default(), at(0));
    for minutes in [1, 10, 60, 360, 1440, 1440] {
        assert_eq!(progress.challenges(HOST)[0], ChallengeKind::Http);
        progress.finish(HOST, Outcome::Invalid, false, now);
        assert_eq!(progress.challenges(HOST)[0], ChallengeKind::TlsAlpn);
        assert_eq!(progress.next_try(), None);
        progress.finish(HOST, Outcome::Invalid, false, now);
        now += SignedDuration::from_mins(minutes);
        assert_eq!(progress.next_try(), Some(now));
        assert!(!progress.is_staging());
    }
}

#[test]
fn a_name_that_passes_only_in_staging_is_paused_too() {
    let mut progress = Progress::default();
    progress.finish(HOST, Outcome::Invalid, true, at(0));
    assert!(progress.is_staging());
    progress.finish(HOST, Outcome::StagingPassed, true, at(0));
    assert!(!progress.is_staging() && progress.next_try().is_none());
    progress.finish(HOST, Outcome::Invalid, true, at(0));
    assert_eq!(progress.next_try(), Some(at(60)));
    progress.finish(HOST, Outcome::NotOrdered, true, at(60));
    assert!(!progress.is_staging(), "the staging server is unavailable");
}

#[test]
fn users_can_skip_the_pause_but_not_the_delay_that_the_ca_asked_for() {
    let mut progress = Progress::default();
    progress.finish(HOST, Outcome::NotOrdered, false, at(0));
    progress.defer(Duration::from_secs(30), at(0));
    assert_eq!(progress.next_try(), Some(at(60)));
    progress.clear_backoff();
    assert_eq!(progress.next_try(), Some(at(30)));
    progress.change_server(at(1));
    assert_eq!(progress.next_try(), None);
}

#[test]
fn a_full_domain_blocks_new_names_for_a_week_but_not_renewals_or_other_domains() {
    let mut progress = Progress::default();
    progress.begin(false, at(0));
    progress.finish(HOST, Outcome::Issued, true, at(10));
    let hosts: Vec<String> = (0..50).map(|index| format!("{index}.example.com")).collect();
    let attempts: Vec<_> = hosts.iter().map(|it| (it.as_str(), progress.attempts()[0])).collect();
    let check = |host, is_replacement, now| check_limits(host, is_replacement, &attempts, at(now));
    assert_eq!(check(HOST, false, 20), Err((Limit::PerDomain, at(WEEK + 10))));
    assert_eq!(check(HOST, false, WEEK + 10), Ok(()));
    assert_eq!(check(HOST, true, 20), Ok(()));
    assert_eq!(check("example.org", false, 20), Ok(()));
    assert_eq!(check_limits(HOST, false, &attempts[1..], at(20)), Ok(()));
}

/// What the CA counts, by its own clock.
#[derive(Default)]
struct Ledger {
    orders: Vec<i64>,
    failures: Vec<(usize, i64)>,
    /// Host, whether it was a replacement, and time.
    certificates: Vec<(usize, bool, i64)>,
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
    let mut states = vec![(Progress::default(), None::<bool>); hosts];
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
            progress.finish(&names[host], Outcome::StagingPassed, true, at(now));
            continue;
        }
        let Some(was_replacement) = *order else {
            if check_limits(&names[host], is_replacement, &attempts, at(now)).is_ok() {
                progress.begin(is_replacement, at(now));
                ledger.orders.push(now);
                *order = (!crashes).then_some(is_replacement);
            }
            continue;
        };
        let outcome = match verdict {
            0 => Outcome::Interrupted,
            1..=3 => {
                ledger.failures.push((host, now));
                Outcome::Invalid
            }
            _ => {
                ledger.certificates.push((host, was_replacement, now));
                Outcome::Issued
            }
        };
        if outcome != Outcome::Interrupted {
            *order = None;
        }
        let outcome = if crashes && order.is_none() { Outcome::Dropped } else { outcome };
        progress.finish(&names[host], outcome, true, at(now));
    }
    ledger
}

/// Returns the highest number of the ascending `times` within any `period`.
fn peak(times: impl Iterator<Item = i64>, period: i64) -> usize {
    let times: Vec<i64> = times.collect();
    let count =
        |(first, start): (usize, &i64)| times.partition_point(|it| *it < start + period) - first;
    times.iter().enumerate().map(count).max().unwrap_or(0)
}

/// Returns the peak usage of the limits: failures, per name, per domain, and orders.
fn peaks(hosts: usize, ledger: &Ledger) -> [usize; 4] {
    let failures = |host| ledger.failures.iter().filter(move |it| it.0 == host).map(|it| it.1);
    let issued = |host| ledger.certificates.iter().filter(move |it| it.0 == host).map(|it| it.2);
    let in_domain = ledger.certificates.iter().filter(|it| it.0 % 2 == 0 && !it.1).map(|it| it.2);
    [
        (0..hosts).map(|host| peak(failures(host), HOUR)).max().unwrap(),
        (0..hosts).map(|host| peak(issued(host), WEEK)).max().unwrap(),
        peak(in_domain, WEEK),
        peak(ledger.orders.iter().copied(), 3 * HOUR),
    ]
}

#[test]
fn eager_clients_reach_each_limit_exactly() {
    let eager = |hosts, verdict| {
        let steps: Vec<Step> =
            (0..1000).map(|it| (it / 2, 1, verdict, [false, true, false])).collect();
        peaks(hosts, &run(hosts, &steps))
    };
    assert_eq!(eager(1, 1)[0], 5);
    assert_eq!(eager(1, 9)[1], 5);
    assert_eq!(eager(200, 9)[2..], [50, 300]);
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
