//! Limits the rate of each restricted worker's requests.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// The time between two requests in the long run: 100 a second.
const INTERVAL: Duration = Duration::from_millis(10);
/// How far a worker may be ahead of that without waiting: 200 requests.
const BURST: Duration = Duration::from_secs(2);
/// The longest wait. Further requests are refused.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// By worker, the time at which its requests so far would have been due.
#[derive(Default)]
pub(super) struct Rates(Mutex<BTreeMap<u64, Instant>>);

impl Rates {
    /// Counts a request, and returns how long it must wait; `None` if it is refused.
    pub(super) fn delay(&self, worker: u64) -> Option<Duration> {
        let (now, mut all) =
            (Instant::now(), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let due = all.entry(worker).or_insert(now);
        let delay = due.duration_since(now).saturating_sub(BURST);
        (delay <= MAX_DELAY).then(|| {
            *due = now.max(*due) + INTERVAL;
            delay
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_delayed_and_then_refused_and_affects_no_other_worker() {
        let rates = Rates::default();
        let delays: Vec<_> = std::iter::from_fn(|| rates.delay(1)).collect();
        assert_eq!((delays.len(), delays[200], delays[300]), (301, Duration::ZERO, MAX_DELAY));
        assert_eq!(rates.delay(2), Some(Duration::ZERO));
        tokio::time::advance(BURST).await;
        assert_eq!(rates.delay(1), Some(Duration::ZERO));
    }
}
