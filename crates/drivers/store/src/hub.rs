//! Dispatches commits to watches.
//!
//! Watches are indexed by key and prefix, so the cost of a commit depends on the number of matching
//! watches, not on the total. Dispatch never blocks: when a watch's queue is full, the queue is
//! dropped and the watch catches up from history.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use smr_state::{Commit, Event, KeyRange, KeyValue, Revision};
use tokio::sync::Notify;

/// The changes of one revision in the watched range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchBatch {
    /// The revision.
    pub revision: Revision,
    /// Its events that fall into the watched range, in order; never empty. Shared between watches.
    pub events: Arc<[smr_state::Event]>,
}

/// Maximum queued batches before a watch falls back to history.
const QUEUE_BATCHES: usize = 256;
/// Maximum queued bytes. Bounds the memory used by a watch that is never read.
const QUEUE_BYTES: usize = 2 * 1024 * 1024;

/// The queue of one watch.
#[derive(Debug)]
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    pub(crate) notify: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    batches: VecDeque<WatchBatch>,
    /// Total size of the queued keys and values, including previous values.
    bytes: usize,
    /// Revision of the first batch that was dropped.
    lagged: Option<Revision>,
    closed: bool,
}

impl QueueState {
    fn drop_all(&mut self, next: Revision) {
        let first = self.batches.front().map_or(next, |batch| batch.revision);
        self.lagged.get_or_insert(first);
        self.batches = VecDeque::new();
        self.bytes = 0;
    }

    /// Returns whether `bytes` more fit. An empty queue accepts a batch of any size.
    fn admits(&self, bytes: usize) -> bool {
        let fits = self.batches.len() < QUEUE_BATCHES && self.bytes + bytes <= QUEUE_BYTES;
        fits || self.batches.is_empty()
    }
}

fn size(batch: &WatchBatch) -> usize {
    let held = |kv: &KeyValue| kv.key.len() + kv.value.len();
    batch.events.iter().map(|event| held(&event.kv) + event.prev.as_ref().map_or(0, held)).sum()
}

/// The result of polling a queue.
#[derive(Debug)]
pub(crate) enum QueuePoll {
    Batch(WatchBatch),
    Empty,
    /// Batches were dropped, none older than this revision. The watch must replay history.
    Lagged {
        from: Revision,
    },
    Closed,
}

impl Queue {
    pub(crate) fn take(&self) -> QueuePoll {
        let mut state = lock(&self.state);
        if state.closed {
            QueuePoll::Closed
        } else if let Some(from) = state.lagged {
            QueuePoll::Lagged { from }
        } else {
            let Some(batch) = state.batches.pop_front() else { return QueuePoll::Empty };
            state.bytes -= size(&batch);
            QueuePoll::Batch(batch)
        }
    }

    fn push(&self, batch: WatchBatch) {
        let mut state = lock(&self.state);
        if state.lagged.is_some() {
            return;
        }
        let bytes = size(&batch);
        if state.admits(bytes) {
            state.bytes += bytes;
            state.batches.push_back(batch);
        } else {
            state.drop_all(batch.revision);
        }
        drop(state);
        self.notify.notify_one();
    }

    /// Drops all queued batches. `next` is the first revision that was never queued.
    fn lag(&self, next: Revision) {
        let mut state = lock(&self.state);
        state.drop_all(next);
        drop(state);
        self.notify.notify_one();
    }

    fn close(&self) {
        lock(&self.state).closed = true;
        self.notify.notify_one();
    }
}

/// All open watches.
#[derive(Debug, Default)]
pub(crate) struct Hub(Mutex<Registry>);

#[derive(Debug, Default)]
struct Registry {
    /// Newest published revision.
    revision: Revision,
    next_id: u64,
    closed: bool,
    watches: HashMap<u64, (KeyRange, Arc<Queue>)>,
    by_key: HashMap<String, Vec<u64>>,
    /// Prefix watches, indexed by prefix length and then by prefix.
    by_prefix: BTreeMap<usize, HashMap<String, Vec<u64>>>,
    /// All other watches, which are matched one by one.
    by_range: Vec<u64>,
}

impl Hub {
    pub(crate) fn new(revision: Revision) -> Self {
        Self(Mutex::new(Registry { revision, ..Registry::default() }))
    }

    /// Registers a watch that has seen everything before `next`. Returns `None` if `next` has
    /// already been published: the watch must replay history and try again.
    pub(crate) fn register(&self, range: &KeyRange, next: Revision) -> Option<(u64, Arc<Queue>)> {
        let mut registry = lock(&self.0);
        if next <= registry.revision && !registry.closed {
            return None;
        }
        let id = registry.next_id;
        registry.next_id += 1;
        let queue = Arc::new(Queue { state: Mutex::default(), notify: Notify::new() });
        if registry.closed {
            queue.close();
        }
        registry.watches.insert(id, (range.clone(), Arc::clone(&queue)));
        if let Some(ids) = registry.index_for(range) {
            ids.push(id);
        }
        Some((id, queue))
    }

    /// Returns the start revision for a watch that only wants new commits.
    pub(crate) fn next_revision(&self) -> Revision {
        lock(&self.0).revision + 1
    }

    pub(crate) fn unregister(&self, id: u64) {
        let mut registry = lock(&self.0);
        let Some((range, _)) = registry.watches.remove(&id) else { return };
        if let Some(ids) = registry.index_for(&range) {
            ids.retain(|other| *other != id);
        }
        registry.prune_index(&range);
    }

    /// Dispatches commits; `revision` is the newest one.
    pub(crate) fn publish(&self, commits: Vec<Commit>, revision: Revision) {
        let mut registry = lock(&self.0);
        registry.revision = revision;
        for commit in commits {
            registry.dispatch(commit);
        }
    }

    /// Makes every watch replay history, after the whole state was replaced.
    pub(crate) fn reset(&self, revision: Revision) {
        let mut registry = lock(&self.0);
        let next = registry.revision + 1;
        registry.revision = revision;
        for (_, queue) in registry.watches.values() {
            queue.lag(next);
        }
    }

    /// Ends every watch.
    pub(crate) fn close(&self) {
        let mut registry = lock(&self.0);
        registry.closed = true;
        for (_, queue) in registry.watches.values() {
            queue.close();
        }
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.0).watches.len()
    }
}

impl Registry {
    /// Returns the index list for watches of `range`.
    fn index_for(&mut self, range: &KeyRange) -> Option<&mut Vec<u64>> {
        Some(match range {
            KeyRange::Key(key) => self.by_key.entry(key.clone()).or_default(),
            KeyRange::Prefix(prefix) => {
                let same_length = self.by_prefix.entry(prefix.len()).or_default();
                same_length.entry(prefix.clone()).or_default()
            }
            _ => &mut self.by_range,
        })
    }

    /// Removes the index lists of `range` if they are empty.
    fn prune_index(&mut self, range: &KeyRange) {
        match range {
            KeyRange::Key(key) if self.by_key.get(key).is_some_and(Vec::is_empty) => {
                self.by_key.remove(key);
            }
            KeyRange::Prefix(prefix) => {
                if let Some(same_length) = self.by_prefix.get_mut(&prefix.len()) {
                    if same_length.get(prefix).is_some_and(Vec::is_empty) {
                        same_length.remove(prefix);
                    }
                    if same_length.is_empty() {
                        self.by_prefix.remove(&prefix.len());
                    }
                }
            }
            _ => {}
        }
    }

    fn dispatch(&self, commit: Commit) {
        let revision = commit.revision;
        let mut interested: BTreeMap<u64, usize> = BTreeMap::new();
        for event in &commit.events {
            self.matching(&event.kv.key, |id| *interested.entry(id).or_default() += 1);
        }
        let all: Arc<[Event]> = commit.events.into();
        for (id, matching) in interested {
            let Some((range, queue)) = self.watches.get(&id) else { continue };
            let events = if matching == all.len() {
                Arc::clone(&all)
            } else {
                all.iter().filter(|event| range.contains(&event.kv.key)).cloned().collect()
            };
            queue.push(WatchBatch { revision, events });
        }
    }

    fn matching(&self, key: &str, mut found: impl FnMut(u64)) {
        if let Some(ids) = self.by_key.get(key) {
            ids.iter().copied().for_each(&mut found);
        }
        for (&length, prefixes) in self.by_prefix.range(..=key.len()) {
            if let Some(ids) = key.get(..length).and_then(|prefix| prefixes.get(prefix)) {
                ids.iter().copied().for_each(&mut found);
            }
        }
        for &id in &self.by_range {
            if self.watches.get(&id).is_some_and(|(range, _)| range.contains(key)) {
                found(id);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use smr_state::EventKind;

    use super::*;

    fn batch(revision: Revision, bytes: usize) -> WatchBatch {
        let kv = KeyValue { value: vec![0; bytes], ..KeyValue::default() };
        WatchBatch { revision, events: [Event { kind: EventKind::Put, kv, prev: None }].into() }
    }

    #[test]
    fn an_unread_watch_buffers_little_and_learns_where_to_resume() {
        let queue = Queue { state: Mutex::default(), notify: Notify::new() };
        let half = QUEUE_BYTES / 2;
        for revision in 5..7 {
            queue.push(batch(revision, half));
        }
        assert!(matches!(queue.take(), QueuePoll::Batch(batch) if batch.revision == 5));
        queue.push(batch(7, half));
        queue.push(batch(8, 1));
        assert!(matches!(queue.take(), QueuePoll::Lagged { from: 6 }));
        assert!(lock(&queue.state).batches.is_empty());
    }

    #[test]
    fn a_single_oversized_change_is_still_delivered() {
        let queue = Queue { state: Mutex::default(), notify: Notify::new() };
        queue.push(batch(5, QUEUE_BYTES * 2));
        assert!(matches!(queue.take(), QueuePoll::Batch(_)));
        assert!(matches!(queue.take(), QueuePoll::Empty));
    }
}
