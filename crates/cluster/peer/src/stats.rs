//! Per-peer connection statistics.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::PeerError;

const MAX_ALLOWANCE: Duration = Duration::from_secs(4);

/// Connection statistics of one peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// Id of the peer.
    pub id: u64,
    /// The address at which it is dialed.
    pub address: String,
    /// Whether the consensus connection is open.
    pub connected: bool,
    /// Time since the last contact in either direction; `None` if there has been none.
    pub silent_for: Option<Duration>,
    /// Exponentially weighted moving average of the round-trip time.
    pub round_trip: Option<Duration>,
    /// Plaintext bytes sent to it.
    pub sent_bytes: u64,
    /// Plaintext bytes received in its responses.
    pub received_bytes: u64,
    /// Messages it answered, refusals included.
    pub answered: u64,
    /// Messages without an answer.
    pub failed: u64,
    /// The latest error; cleared by a response.
    pub last_error: String,
}

/// The counters behind [`PeerStats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    answered: AtomicU64,
    failed: AtomicU64,
    /// Nanoseconds; 0 for none yet.
    round_trip: AtomicU64,
    last_contact: Mutex<Option<Instant>>,
    trouble: Mutex<Option<PeerError>>,
}

impl Counters {
    pub(crate) fn record_contact(&self) {
        *lock(&self.last_contact) = Some(Instant::now());
    }

    pub(crate) fn record_response(&self, round_trip: Option<Duration>) {
        self.record_contact();
        self.answered.fetch_add(1, Relaxed);
        *lock(&self.trouble) = None;
        if let Some(sample) = round_trip {
            self.record_round_trip(sample);
        }
    }

    pub(crate) fn record_failure(&self, error: &PeerError) {
        self.failed.fetch_add(1, Relaxed);
        *lock(&self.trouble) = Some(error.clone());
    }

    /// Returns the time that is added to every deadline for this peer: a round trip, and the repair
    /// of a lost packet. It is bounded, because the peer decides how fast it answers.
    pub(crate) fn allowance(&self) -> Duration {
        (Duration::from_nanos(self.round_trip.load(Relaxed)) * 3).min(MAX_ALLOWANCE)
    }

    pub(crate) fn record_round_trip(&self, sample: Duration) {
        let sample = u64::try_from(sample.as_nanos()).unwrap_or(u64::MAX).max(1);
        // A concurrent update may lose a sample, which is acceptable for an average.
        let average = match self.round_trip.load(Relaxed) {
            0 => sample,
            old => old - old / 8 + sample / 8,
        };
        self.round_trip.store(average, Relaxed);
    }

    pub(crate) fn fill(&self, stats: &mut PeerStats) {
        stats.silent_for = lock(&self.last_contact).map(|at| at.elapsed());
        stats.answered = self.answered.load(Relaxed);
        stats.failed = self.failed.load(Relaxed);
        stats.round_trip = match self.round_trip.load(Relaxed) {
            0 => None,
            nanos => Some(Duration::from_nanos(nanos)),
        };
        stats.last_error = lock(&self.trouble).as_ref().map(PeerError::report).unwrap_or_default();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_time_is_averaged_and_a_response_clears_the_error() {
        let counters = Counters::default();
        counters.record_failure(&PeerError::NoAddress { target: 2 });
        let mut stats = PeerStats::default();
        counters.fill(&mut stats);
        assert_eq!((stats.failed, stats.silent_for), (1, None));
        assert_eq!(stats.last_error, "the address of node `2` is not known");
        counters.record_response(Some(Duration::from_micros(80)));
        counters.record_response(Some(Duration::from_micros(160)));
        counters.record_response(None);
        counters.fill(&mut stats);
        assert_eq!(stats.round_trip, Some(Duration::from_micros(90)));
        assert_eq!((stats.answered, stats.last_error.as_str()), (3, ""));
    }
}
