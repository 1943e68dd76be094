//! Certificate lifetimes and renewal times.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

const DAY: Duration = Duration::from_hours(24);

/// Time by which certificates are backdated, so that a peer with a slow clock accepts a new one.
const CLOCK_SKEW: Duration = Duration::from_mins(5);

/// Lifetimes of new certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetimes {
    /// The cluster's CA; 10 years by default.
    pub authority: Duration,
    /// Node certificates; 90 days by default.
    pub node: Duration,
    /// User certificates; 365 days by default.
    pub user: Duration,
}

impl Default for Lifetimes {
    fn default() -> Self {
        Self { authority: DAY * 3650, node: DAY * 90, user: DAY * 365 }
    }
}

/// The period in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// First instant.
    pub not_before: Timestamp,
    /// Last instant.
    pub not_after: Timestamp,
}

impl Validity {
    /// Returns a period from shortly before `now`, to allow for clock skew, until `now + lifetime`.
    pub(crate) fn starting(now: Timestamp, lifetime: Duration) -> Self {
        // Backdate a short-lived certificate less, so that it is not immediately due for renewal.
        let skew = CLOCK_SKEW.min(lifetime / 10);
        Self {
            not_before: now.checked_sub(skew).unwrap_or(Timestamp::MIN),
            not_after: now.checked_add(lifetime).unwrap_or(Timestamp::MAX),
        }
    }

    /// Like [`Validity::starting`], for certificates that are never renewed: always allows the full
    /// clock skew, however short the lifetime.
    pub(crate) fn never_renewed(now: Timestamp, lifetime: Duration) -> Self {
        let not_before = now.checked_sub(CLOCK_SKEW).unwrap_or(Timestamp::MIN);
        Self { not_before, ..Self::starting(now, lifetime) }
    }

    /// Returns the renewal time; see [`renew_at`].
    pub fn renew_at(&self) -> Timestamp {
        renew_at(self.not_before, self.not_after)
    }

    /// Returns whether `now` is within the period.
    pub fn contains(&self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }
}

/// Returns a certificate's renewal time, after two thirds of its lifetime. That leaves the last
/// third to notice a node that cannot renew.
pub fn renew_at(not_before: Timestamp, not_after: Timestamp) -> Timestamp {
    let lifetime = not_after.duration_since(not_before).max(SignedDuration::ZERO);
    let seconds = lifetime.as_secs() / 3 * 2;
    not_before.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(not_after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_start_a_little_in_the_past_and_short_ones_are_not_due_at_once() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let long = Validity::starting(now, DAY);
        assert_eq!(long.not_before, now.checked_sub(CLOCK_SKEW).unwrap());
        let short = Validity::starting(now, Duration::from_secs(10));
        assert!(now < short.renew_at() && short.renew_at() < short.not_after);
    }

    #[test]
    fn renewal_is_at_two_thirds_of_life() {
        let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let end = start.checked_add(DAY * 90).unwrap();
        assert_eq!(renew_at(start, end), start.checked_add(DAY * 60).unwrap());
        assert_eq!(renew_at(end, start), end, "a period that ends before it starts is due at once");
    }
}
