//! Pure functions that compute the polling schedule of a repository.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use smr_wire::GitopsStatus;

use crate::failure::Failure;

/// The default polling interval.
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(360);
/// The delay after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// The delay after the first failure if the server is busy, slow or unreachable.
const FIRST_TRANSIENT_PAUSE: Duration = Duration::from_secs(2);
/// The upper bound for a server's `Retry-After`.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// Returns whether the repository must be fetched now.
pub(crate) fn is_due(now: Timestamp, status: &GitopsStatus, generation: u64) -> bool {
    let is_known = status.commit.is_some() || status.failures > 0;
    status.generation != generation || !is_known || status.next_poll.is_none_or(|next| next <= now)
}

/// Returns the time of the next poll after a successful fetch.
pub(crate) fn next_poll(now: Timestamp, interval: Option<Duration>) -> Timestamp {
    later(now, interval.unwrap_or(DEFAULT_POLL_INTERVAL))
}

/// Returns the time of the next attempt after `failures` consecutive failures, ending with `last`.
pub(crate) fn next_retry(
    now: Timestamp,
    interval: Option<Duration>,
    failures: u32,
    last: &Failure,
) -> Timestamp {
    let is_transient = last.state.is_transient(&last.reason);
    let first = if is_transient { FIRST_TRANSIENT_PAUSE } else { FIRST_PAUSE };
    let backoff = first.saturating_mul(1 << failures.saturating_sub(1).min(10));
    // Cap the backoff at the polling interval, unless the server requests a longer delay.
    let requested = last.retry_after.unwrap_or_default().min(LONGEST_RETRY_AFTER);
    later(now, backoff.min(interval.unwrap_or(DEFAULT_POLL_INTERVAL)).max(requested))
}

fn later(now: Timestamp, delay: Duration) -> Timestamp {
    now + SignedDuration::try_from(delay).unwrap_or(SignedDuration::from_secs(360))
}

#[cfg(test)]
mod tests {
    use smr_model::ReasonCode;
    use smr_wire::GitCommit;

    use super::*;

    #[test]
    fn failures_are_retried_sooner_and_never_later() {
        let now = Timestamp::UNIX_EPOCH;
        let after = |code, interval: Option<u64>| {
            let (interval, last) = (interval.map(Duration::from_secs), Failure::git(code, ""));
            [1, 2, 3, 6, 60].map(|it| next_retry(now, interval, it, &last).as_second())
        };
        assert_eq!(next_poll(now, None).as_second(), 360);
        assert_eq!(after(ReasonCode::Unauthorized, None), [10, 20, 40, 320, 360]);
        assert_eq!(after(ReasonCode::Unreachable, None), [2, 4, 8, 64, 360]);
        assert_eq!(after(ReasonCode::TimedOut, Some(5)), [2, 4, 5, 5, 5]);
    }

    #[test]
    fn retry_after_delays_a_fetch_by_an_hour_at_most() {
        let after = |seconds| {
            let retry_after = Some(Duration::from_secs(seconds));
            let last = Failure { retry_after, ..Failure::git(ReasonCode::Unreachable, "") };
            next_retry(Timestamp::UNIX_EPOCH, None, 1, &last).as_second()
        };
        assert_eq!([0, 900, u64::MAX].map(after), [2, 900, 3600]);
    }

    #[test]
    fn a_repository_is_fetched_when_it_is_new_changed_or_due() {
        let now = Timestamp::UNIX_EPOCH;
        let later = now + SignedDuration::from_secs(1);
        let commit = Some(GitCommit::default());
        let known =
            GitopsStatus { generation: 2, commit, next_poll: Some(later), ..Default::default() };
        assert!(!is_due(now, &known, 2));
        assert!(is_due(now, &known, 3));
        assert!(is_due(later, &known, 2));
        assert!(is_due(now, &GitopsStatus::default(), 0));
        let failed = GitopsStatus { commit: None, failures: 1, ..known };
        assert!(!is_due(now, &failed, 2));
    }
}
