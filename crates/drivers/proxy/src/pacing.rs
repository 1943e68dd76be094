//! Reads a response from its backend only as fast as its client takes it.
//!
//! Large buffers make a download cheap in CPU time, but a slow client keeps them full. So a response
//! starts with small ones, and gets large ones from a shared budget until its client falls behind.
//! Slow clients look fast while the kernel's buffers fill, and could take the whole budget. Its
//! reserve is therefore only for responses that have kept up for longer than that.

use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use smr_listener::{Pass, Permit, Priority, Quota};
use tokio::time::Instant;

/// The bytes for large buffers, per client and in total.
pub(crate) const BUDGET: Quota = Quota { per_client: 24 << 20, total: 32 << 20, reserve: 32 << 20 };

/// The size of a large read, which also limits the headers of an HTTP/1 response.
pub(crate) const LARGE_READ: usize = 384 << 10;

/// The size of a small read. It is just below hyper's first read buffer, which doubles after a read
/// that fills it.
pub(crate) const SMALL_READ: usize = (8 << 10) - 1;
/// The unsent bytes at which a response with small buffers waits for its client.
const SMALL_WINDOW: usize = 4 << 10;
/// The same with large buffers.
pub(crate) const LARGE_WINDOW: usize = 256 << 10;
/// What large buffers hold at most: the window, the chunk that exceeds it, and the next read.
const GRANT_BYTES: usize = LARGE_WINDOW + 2 * LARGE_READ;
/// The least that a chunk counts for, because even a short one keeps its read buffer allocated.
const MIN_CHUNK_COST: usize = 1 << 10;

/// A response is fast while it sends `PROOF_BYTES` in every such period.
const PERIOD: Duration = Duration::from_millis(250);
const PROOF_BYTES: usize = 1 << 20;

/// The pace of one response.
#[derive(Default)]
pub(crate) struct Pacer {
    unsent: Arc<Mutex<Unsent>>,
    /// The share of the budget, while the response has large buffers.
    grant: Option<Arc<Permit>>,
    period_start: Option<Instant>,
    period_bytes: usize,
    was_slow: bool,
}

#[derive(Default)]
struct Unsent {
    bytes: usize,
    waker: Option<Waker>,
}

/// A chunk's part of the window, until it is sent.
pub(crate) struct InFlight {
    cost: usize,
    unsent: Arc<Mutex<Unsent>>,
    _grant: Option<Arc<Permit>>,
}

impl Pacer {
    /// Waits until the client has taken enough for another chunk.
    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        let window = if self.grant.is_some() { LARGE_WINDOW } else { SMALL_WINDOW };
        let mut unsent = self.unsent.lock();
        if unsent.bytes < window {
            return Poll::Ready(());
        }
        unsent.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Returns how much to read from the backend at once.
    pub(crate) fn read_size(&self) -> usize {
        if self.grant.is_some() { LARGE_READ } else { SMALL_READ }
    }

    /// Counts a chunk of `length` bytes, and chooses the buffers for the next ones.
    pub(crate) fn record(&mut self, length: usize, pass: &Pass, now: Instant) -> InFlight {
        let cost = length.max(MIN_CHUNK_COST);
        self.unsent.lock().bytes += cost;
        let chunk = InFlight { cost, unsent: Arc::clone(&self.unsent), _grant: self.grant.clone() };
        if now - *self.period_start.get_or_insert(now) > PERIOD {
            (self.grant, self.was_slow) = (None, true);
            (self.period_start, self.period_bytes) = (Some(now), 0);
        }
        self.period_bytes += length;
        let is_fast = self.period_bytes >= PROOF_BYTES;
        if is_fast {
            (self.period_start, self.period_bytes) = (Some(now), 0);
        }
        if self.grant.is_none() && (is_fast || (!self.was_slow && length >= SMALL_WINDOW)) {
            let priority = if is_fast { Priority::High } else { Priority::Normal };
            self.grant = pass.reserve_bytes(GRANT_BYTES, priority).ok().map(Arc::new);
        }
        chunk
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let waker = {
            let mut unsent = self.unsent.lock();
            unsent.bytes -= self.cost;
            unsent.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use smr_listener::ClientId;

    use super::*;
    use crate::{Limits, admission::admission};

    fn pass() -> Pass {
        admission(&Limits::default()).admit(ClientId::Proxy, Priority::Normal).unwrap()
    }

    /// Sends at least `bytes` at the instant `now`, and returns whether the buffers are large then.
    fn send(pacer: &mut Pacer, bytes: usize, pass: &Pass, now: Instant) -> bool {
        for _ in 0..bytes.div_ceil(SMALL_READ) {
            pacer.record(SMALL_READ, pass, now);
        }
        pacer.read_size() > SMALL_READ
    }

    #[test]
    fn a_fast_response_gets_large_buffers_while_others_hold_the_budget() {
        let (pass, now) = (pass(), Instant::now());
        let mut others: Vec<_> = (0..100).map(|_| Pacer::default()).collect();
        let large = others.iter_mut().map(|it| usize::from(send(it, 1, &pass, now)));
        assert_eq!(large.sum::<usize>(), BUDGET.total / GRANT_BYTES);
        let mut fast = Pacer::default();
        assert!(!send(&mut fast, 1, &pass, now));
        assert!(send(&mut fast, PROOF_BYTES, &pass, now));
    }

    #[test]
    fn a_response_that_falls_behind_has_small_buffers_until_it_is_fast_again() {
        let (pass, now, mut pacer) = (pass(), Instant::now(), Pacer::default());
        assert!(send(&mut pacer, 1, &pass, now));
        assert!(!send(&mut pacer, PROOF_BYTES / 2, &pass, now + PERIOD * 2));
        assert!(send(&mut pacer, PROOF_BYTES / 2, &pass, now + PERIOD * 2));
    }
}
