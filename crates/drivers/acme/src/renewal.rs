//! Decides when to renew a certificate. No I/O.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Certificates with a shorter lifetime are renewed halfway through it, to leave time for retries.
const SHORT_LIFETIME: SignedDuration = SignedDuration::from_hours(10 * 24);
/// The lower and upper bounds for the minimum age at which a certificate is renewed.
const MIN_AGE: (SignedDuration, SignedDuration) =
    (SignedDuration::from_secs(5), SignedDuration::from_hours(1));

/// The period in which the CA suggests renewing a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The earliest suggested time.
    pub start: Timestamp,
    /// The latest suggested time.
    pub end: Timestamp,
}

/// The times that determine when a certificate is renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Renewal {
    /// The start of the certificate's validity.
    pub not_before: Timestamp,
    /// Its expiry time.
    pub not_after: Timestamp,
    /// When it was obtained.
    pub obtained: Timestamp,
    /// The renewal window that the CA last suggested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// A random number that selects the time in the window, so that clients spread their load.
    pub jitter: u16,
}

impl Renewal {
    /// Returns the renewal time: within the CA's window, or else when a third of the lifetime is
    /// left.
    pub fn due(&self) -> Timestamp {
        let lifetime = self.not_after.duration_since(self.not_before).max(SignedDuration::ZERO);
        let planned = match self.window {
            Some(Window { start, end }) => {
                let seconds = end.duration_since(start).as_secs();
                let offset = SignedDuration::from_secs((seconds * i64::from(self.jitter)) >> 16);
                // A window that ends too late must not let the certificate expire.
                add(start, offset).min(add(self.not_after, -(lifetime / 10)))
            }
            None if lifetime < SHORT_LIFETIME => add(self.not_before, lifetime / 2),
            None => add(self.not_after, -(lifetime / 3)),
        };
        // Enforce a minimum age, so that a wrong clock or a past window cannot cause a renewal
        // loop.
        planned.max(add(self.obtained, (lifetime / 10).clamp(MIN_AGE.0, MIN_AGE.1)))
    }
}

/// Adds a duration to a time, saturating at the ends of the supported range.
pub(crate) fn add(time: Timestamp, duration: SignedDuration) -> Timestamp {
    time.saturating_add(duration).expect("only calendar units can fail")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3600).unwrap()
    }

    fn due(hours: i64, window: Option<(i64, i64)>, jitter: u16) -> Timestamp {
        let window = window.map(|(start, end)| Window { start: hour(start), end: hour(end) });
        Renewal { not_before: hour(0), not_after: hour(hours), obtained: hour(0), window, jitter }
            .due()
    }

    #[test]
    fn without_a_window_a_third_of_the_lifetime_is_left_or_half_of_a_short_one() {
        assert_eq!(due(90 * 24, None, 7), hour(60 * 24));
        assert_eq!(due(45 * 24, None, 7), hour(30 * 24));
        assert_eq!(due(160, None, 7), hour(80));
    }

    #[test]
    fn a_window_is_followed_unless_it_causes_expiry_or_a_loop() {
        assert_eq!(due(1000, Some((100, 200)), 0), hour(100));
        assert_eq!(due(1000, Some((100, 200)), 1 << 15), hour(150));
        assert!(due(1000, Some((100, 200)), u16::MAX) < hour(200));
        assert_eq!(due(1000, Some((2000, 3000)), 0), hour(900));
        assert_eq!(due(1000, Some((-20, -10)), 0), hour(1));
    }
}
