//! Tracks the response data that a client has not accepted yet.
//!
//! An HTTP/2 client can keep its flow-control window closed while its socket stays active, so the
//! socket does not show a stall. Instead, each chunk of a response reports when hyper consumes it.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pacing::InFlight;

/// The unsent response data of one connection.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<State>);

#[derive(Default)]
struct State {
    chunks: usize,
    stalled_since: Option<Instant>,
}

impl Backlog {
    /// Returns the time since which pending data has made no progress; `None` if nothing is
    /// pending.
    pub(crate) fn stalled_since(&self) -> Option<Instant> {
        self.0.lock().stalled_since
    }
}

/// A part of a response body. It belongs to the backlog until it is dropped.
pub(crate) struct Chunk {
    data: Bytes,
    backlog: Arc<Backlog>,
    _in_flight: Option<InFlight>,
}

impl Chunk {
    pub(crate) fn new(data: Bytes, backlog: &Arc<Backlog>, in_flight: Option<InFlight>) -> Self {
        let mut state = backlog.0.lock();
        state.chunks += 1;
        state.stalled_since.get_or_insert_with(Instant::now);
        Self { data, backlog: Arc::clone(backlog), _in_flight: in_flight }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        if count > 0 {
            self.backlog.0.lock().stalled_since = Some(Instant::now());
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut state = self.backlog.0.lock();
        state.chunks -= 1;
        if state.chunks == 0 {
            state.stalled_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_sent_data_counts_as_progress() {
        let (backlog, start) = (Arc::default(), Instant::now());
        let mut first = Chunk::new("first".into(), &backlog, None);
        tokio::time::advance(Duration::from_secs(1)).await;
        drop(Chunk::new("second".into(), &backlog, None));
        assert_eq!(backlog.stalled_since(), Some(start));
        first.advance(1);
        assert_eq!(backlog.stalled_since(), Some(Instant::now()));
        drop(first);
        assert_eq!(backlog.stalled_since(), None);
    }
}
