//! Polling for conditions and pacing of repeated actions. This is the only place that sleeps.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};

/// The minimum polling interval, short compared with anything waited for.
const PAUSE: Duration = Duration::from_millis(20);
/// The maximum polling interval.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// Polls `look` until it returns a value. The interval grows with the cost of a poll, so do not use
/// this for measurements. After `limit`, fails with `what` and the last `Err` from `look`.
pub fn wait<T>(
    what: &str,
    limit: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        let begun = Instant::now();
        match look() {
            Ok(value) => return Ok(value),
            Err(seen) if Instant::now() >= deadline => {
                bail!("waited {} s for: {what}; last seen: {seen}", limit.as_secs_f32())
            }
            // Polls often spawn a process, so leave most of the CPU time to the system under test.
            Err(_) => thread::sleep((begun.elapsed() * 3).clamp(PAUSE, LONG_PAUSE)),
        }
    }
}

/// Sleeps to pace a load, such as queries or packets. Not for waiting on a condition.
pub fn pace(every: Duration) {
    thread::sleep(every);
}

/// Returns the allowance for a promised time limit: four times `limit` to tolerate a busy machine,
/// or exactly `limit` with `SMR_TIMES=strict`.
pub fn time_allowance(limit: Duration) -> Duration {
    if std::env::var("SMR_TIMES").is_ok_and(|word| word == "strict") { limit } else { limit * 4 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_deadline_reports_what_was_awaited_and_what_was_seen() {
        let missed: Result<()> = wait("two moons", Duration::ZERO, || Err("one moon".to_owned()));
        assert_eq!(
            missed.unwrap_err().to_string(),
            "waited 0 s for: two moons; last seen: one moon"
        );
    }

    #[test]
    fn polls_until_the_value_is_there() {
        let mut looks = 0;
        let found = wait("third look", Duration::from_secs(5), || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(format!("look {looks}")) }
        });
        assert_eq!(found.unwrap(), 3);
    }
}
