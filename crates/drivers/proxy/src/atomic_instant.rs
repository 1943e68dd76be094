//! A point in time that tasks share without a lock.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

/// An instant that is never earlier than its initial value.
#[derive(Debug)]
pub(crate) struct AtomicInstant {
    base: Instant,
    nanoseconds: AtomicU64,
}

impl AtomicInstant {
    pub(crate) fn now() -> Self {
        Self { base: Instant::now(), nanoseconds: AtomicU64::new(0) }
    }

    pub(crate) fn get(&self) -> Instant {
        self.base + Duration::from_nanos(self.nanoseconds.load(Relaxed))
    }

    pub(crate) fn set(&self, instant: Instant) {
        let elapsed = instant.saturating_duration_since(self.base);
        self.nanoseconds.store(elapsed.as_nanos() as u64, Relaxed);
    }
}
