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
/// The text kept for all replicas together. The least recently updated one is evicted first.
const MAX_BYTES: usize = 512 << 10;

#[derive(Default)]
struct Lines {
    by_replica: BTreeMap<ReplicaKey, VecDeque<String>>,
    bytes: usize,
}

impl Lines {
    fn push(&mut self, key: &ReplicaKey, line: String) {
        let own = self.by_replica.entry(key.clone()).or_default();
        if own.len() == MAX_LINES {
            self.bytes -= own.pop_front().map_or(0, |it| it.len());
        }
        self.bytes += line.len();
        own.push_back(line);
        while self.bytes > MAX_BYTES {
            // Lines begin with their time.
            let others = self.by_replica.iter().filter(|it| it.0 != key);
            let Some(oldest) = others.min_by_key(|it| it.1.back()).map(|it| it.0.clone()) else {
                return;
            };
            let evicted = self.by_replica.remove(&oldest).unwrap_or_default();
            self.bytes -= evicted.iter().map(String::len).sum::<usize>();
        }
    }
}

/// Lines by replica. Clones share them.
#[derive(Clone)]
pub struct DebugLog {
    inner: Arc<Mutex<Lines>>,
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
        lines.push(key, line.clone());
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
        let history =
            lines.by_replica.get(key).map(|l| l.iter().cloned().collect()).unwrap_or_default();
        (history, self.feed.subscribe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_replicas_make_room_for_new_ones() {
        let (log, key) = (DebugLog::default(), |index| ReplicaKey::new("a", "b", index));
        for index in 1..=5 {
            let time = Timestamp::from_second(index.into()).unwrap();
            log.add(&key(index), time, &"x".repeat(MAX_BYTES / 4));
        }
        assert_eq!([1, 2, 3, 4, 5].map(|it| log.read(&key(it)).0.len()), [0, 0, 1, 1, 1]);
    }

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
