//! The reconciler's per-replica debug log: a buffer of recent lines and a live feed.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};

use jiff::Timestamp;
use smr_model::ReplicaKey;
use tokio::sync::broadcast;

/// Lines kept for each replica.
const MAX_LINES: usize = 200;
/// Maximum number of replicas kept. The least recently updated is evicted first.
const MAX_REPLICAS: usize = 4096;

/// Lines by replica. Clones share them.
#[derive(Clone)]
pub struct DebugLog {
    inner: Arc<Mutex<BTreeMap<ReplicaKey, VecDeque<String>>>>,
    feed: broadcast::Sender<(ReplicaKey, String)>,
}

impl Default for DebugLog {
    fn default() -> Self {
        Self { inner: Arc::default(), feed: broadcast::channel(1024).0 }
    }
}

impl DebugLog {
    /// Adds a line, prefixed with the time.
    pub(crate) fn add(&self, key: &ReplicaKey, time: Timestamp, text: &str) {
        // Strip control characters, because user-chosen names and engine messages end up in
        // terminals.
        let text = text.replace(|c: char| c.is_control(), " ");
        let line = format!("{time:.3} {text}");
        let mut lines = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.len() >= MAX_REPLICAS && !lines.contains_key(key) {
            let oldest =
                lines.iter().min_by(|a, b| a.1.back().cmp(&b.1.back())).map(|(k, _)| k.clone());
            if let Some(oldest) = oldest {
                lines.remove(&oldest);
            }
        }
        let buffer = lines.entry(key.clone()).or_default();
        if buffer.len() == MAX_LINES {
            buffer.pop_front();
        }
        buffer.push_back(line.clone());
        // Having no receivers is fine. Send under the lock, so that `read` neither misses nor
        // duplicates a line.
        let _ = self.feed.send((key.clone(), line));
    }

    /// Returns a replica's lines, oldest first, and a feed of new lines from all replicas.
    pub fn read(
        &self,
        key: &ReplicaKey,
    ) -> (Vec<String>, broadcast::Receiver<(ReplicaKey, String)>) {
        let lines = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let history = lines.get(key).map(|l| l.iter().cloned().collect()).unwrap_or_default();
        (history, self.feed.subscribe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_lines_and_feeds_new_ones() {
        let log = DebugLog::default();
        let key = ReplicaKey::new("a", "b", 1);
        for i in 0..MAX_LINES + 5 {
            log.add(&key, Timestamp::UNIX_EPOCH, &format!("line {i}"));
        }
        let (past, mut feed) = log.read(&key);
        assert_eq!(past.len(), MAX_LINES);
        assert!(past[0].ends_with("line 5"));
        log.add(&key, Timestamp::UNIX_EPOCH, "more");
        assert!(feed.try_recv().unwrap().1.ends_with("more"));
        log.add(&key, Timestamp::UNIX_EPOCH, "\u{1b}[31mred\nof two");
        assert!(feed.try_recv().unwrap().1.ends_with("Z  [31mred of two"));
    }
}
