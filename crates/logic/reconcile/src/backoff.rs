//! Retry delays: capped exponential backoff with deterministic jitter.

use std::time::Duration;

const MAX_DELAY: Duration = Duration::from_secs(300);
/// Minimum run time that ends a crash loop. Needed because the first delays are below one second.
const MIN_RECOVERY_PERIOD: Duration = Duration::from_secs(10);

/// Returns the delay before a replica is restarted after `deaths` consecutive quick crashes.
///
/// The first crash has no delay; after that it starts at 100 ms and doubles up to 5 min. `salt`
/// (the replica's name) shortens the delay by up to 10%, so that replicas that crash together do
/// not restart together.
pub fn crash_delay(deaths: u32, salt: &str) -> Duration {
    match deaths {
        0 | 1 => Duration::ZERO,
        n => jitter(exponential(Duration::from_millis(100), n - 2), n, salt),
    }
}

/// Returns how long a repeatedly crashing replica must run to count as recovered: at least its last
/// delay. Until then, `running` is only a phase of the crash loop. Returns `None` after a single
/// crash.
pub fn recovery_period(deaths: u32, salt: &str) -> Option<Duration> {
    (deaths >= 2).then(|| crash_delay(deaths, salt).max(MIN_RECOVERY_PERIOD))
}

/// Returns the delay before a failed step (pull, create, init container) is retried. It starts at
/// 500 ms and doubles up to 5 min. `failures` counts from 1.
pub fn retry_delay(failures: u32, salt: &str) -> Duration {
    jitter(exponential(Duration::from_millis(500), failures.saturating_sub(1)), failures, salt)
}

fn exponential(first: Duration, doublings: u32) -> Duration {
    first.saturating_mul(1u32.checked_shl(doublings.min(20)).unwrap_or(u32::MAX)).min(MAX_DELAY)
}

/// Adds jitter: shortens `delay` by up to 10%, based on an FNV-1a hash of the salt and the attempt.
fn jitter(delay: Duration, attempt: u32, salt: &str) -> Duration {
    let hash = fnv1a(salt.bytes().chain(attempt.to_le_bytes()));
    delay - delay.mul_f64((hash % 1000) as f64 / 10_000.0)
}

pub(crate) fn fnv1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_restart_is_immediate_and_the_tenth_delay_is_bounded() {
        assert_eq!(crash_delay(1, "a"), Duration::ZERO);
        let second = crash_delay(2, "a");
        assert!(second <= Duration::from_millis(100) && second >= Duration::from_millis(90));
        assert!(crash_delay(100, "a") <= MAX_DELAY);
        assert!(crash_delay(100, "a") >= MAX_DELAY.mul_f64(0.9));
    }

    #[test]
    fn restart_delays_are_jittered() {
        assert_ne!(crash_delay(6, "web-1"), crash_delay(6, "web-2"));
        assert_eq!(crash_delay(6, "web-1"), crash_delay(6, "web-1"));
    }
}
