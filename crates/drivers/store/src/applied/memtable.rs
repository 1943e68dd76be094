//! The in-memory buffer of changes that have not been flushed.
//!
//! Updating sled costs more than the rest of a write combined, and competes with log syncs for the
//! disk. Changes are therefore flushed in bulk, with only the newest value of each key. History,
//! which is larger but cheap to write, is flushed more often.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, Hasher, RandomState},
    ops::ControlFlow,
    sync::Arc,
};

use smr_state::{Changes, HISTORY_END, HISTORY_START, Layer, View, Visitor};

use super::{
    fault::Fault,
    history::{self, HistoryIndex},
    sled_view::SledView,
};

/// Number of buffered non-history changes that triggers a full flush.
const FLUSH_CHANGES: usize = 4096;
/// Divisor of sled's cache size that gives the byte threshold for a full flush. The threshold is
/// kept low because no disk space is reserved for buffered changes.
const FLUSH_CACHE_DIVISOR: u64 = 4;
/// Divisor of the byte threshold that gives the threshold for flushing history.
const HISTORY_DIVISOR: usize = 4;
/// Multiple of the thresholds at which writers block on the flush.
const BLOCKING_FACTOR: usize = 4;

/// Free space required for a flush, in addition to a multiple of the bytes to write. Sled hangs on
/// a full disk, and it rewrites whole tree nodes; the multiple is lower for large flushes. Skipping
/// a flush is safe because all buffered changes are in the log.
const FREE_BYTES: u64 = 4 * 1024 * 1024;
const FREE_FACTOR: u64 = 8;
const FREE_FACTOR_LARGE: u64 = 2;
/// Maximum bytes buffered while waiting for disk space. Beyond this the store must stop: a restart
/// replays the log into sled in small steps, which needs less space.
const MAX_BUFFERED_BYTES: usize = 16 * 1024 * 1024;

/// The urgency of the next flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushUrgency {
    Later,
    Soon,
    Now,
}

/// Changes of one kind.
#[derive(Debug, Default)]
struct ChangeBuffer {
    changes: Changes,
    /// Total size of the keys and values in `changes`.
    bytes: usize,
    /// Older changes that are being flushed.
    flushing: Arc<Changes>,
}

impl ChangeBuffer {
    fn insert(&mut self, key: Vec<u8>, change: Option<Vec<u8>>) {
        let (key_bytes, bytes) = (key.len(), size(change.as_ref()));
        self.bytes += bytes;
        match self.changes.insert(key, change) {
            Some(before) => self.bytes -= size(before.as_ref()),
            None => self.bytes += key_bytes,
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(before) = self.changes.remove(key) {
            self.bytes -= key.len() + size(before.as_ref());
        }
    }

    fn begin_flush(&mut self) -> Arc<Changes> {
        self.flushing = Arc::new(std::mem::take(&mut self.changes));
        self.bytes = 0;
        Arc::clone(&self.flushing)
    }

    /// Runs `read` on `base` with the buffered changes on top.
    fn over<T, V: View>(&self, base: &V, read: impl FnOnce(&dyn View<Error = V::Error>) -> T) -> T {
        let older = Layer { base, changes: &self.flushing };
        read(&Layer { base: &older, changes: &self.changes })
    }
}

fn size(change: Option<&Vec<u8>>) -> usize {
    change.map_or(0, Vec::len)
}

/// All changes that are newer than the files.
#[derive(Debug)]
pub(super) struct Memtable {
    /// Changes destined for sled.
    others: ChangeBuffer,
    /// New entries of history.
    history: ChangeBuffer,
    /// Compacted history entries. They stay in the files until sled records the compaction.
    compacted: ChangeBuffer,
    flush_bytes: usize,
    /// Percentage of the thresholds that triggers the next flush. It is randomized so that members
    /// applying the same entries do not all flush at once.
    flush_percent: usize,
    /// Whether [`FlushUrgency::Soon`] was returned and the flush has not started yet.
    flush_requested: bool,
    /// The error of a failed flush.
    failure: Option<Fault>,
}

/// The changes being flushed.
#[derive(Debug)]
pub(super) struct FlushBatch {
    pub(super) history: Arc<Changes>,
    /// All other changes and the compacted history entries; `None` if only history is due.
    pub(super) rest: Option<(Arc<Changes>, Arc<Changes>)>,
}

impl Memtable {
    /// Creates a buffer sized for a sled cache of `cache_bytes`.
    pub(super) fn new(cache_bytes: u64) -> Self {
        Self {
            others: ChangeBuffer::default(),
            history: ChangeBuffer::default(),
            compacted: ChangeBuffer::default(),
            flush_bytes: usize::try_from(cache_bytes / FLUSH_CACHE_DIVISOR)
                .unwrap_or(usize::MAX)
                .min(1 << 40),
            flush_percent: 100,
            flush_requested: false,
            failure: None,
        }
    }

    /// Adds changes.
    pub(super) fn add(&mut self, changes: Changes) -> Result<FlushUrgency, Fault> {
        if let Some(fault) = &self.failure {
            return Err(fault.clone());
        }
        for (key, change) in changes {
            if !history::is_history_key(&key) {
                self.others.insert(key, change);
            } else if change.is_some() {
                self.history.insert(key, change);
            } else {
                self.history.remove(&key);
                self.compacted.insert(key, None);
            }
        }
        if self.is_due(BLOCKING_FACTOR * 100) {
            return Ok(FlushUrgency::Now);
        }
        let is_due = self.is_due(self.flush_percent) && self.is_idle() && !self.flush_requested;
        self.flush_requested |= is_due;
        Ok(if is_due { FlushUrgency::Soon } else { FlushUrgency::Later })
    }

    /// Returns whether any buffer has reached `percent` percent of its threshold.
    fn is_due(&self, percent: usize) -> bool {
        let history = self.flush_bytes / HISTORY_DIVISOR;
        self.is_full_flush_due(percent) || self.history.bytes >= history / 100 * percent
    }

    /// Returns whether the changes for sled have reached `percent` percent of a threshold.
    fn is_full_flush_due(&self, percent: usize) -> bool {
        let count = self.others.changes.len() + self.compacted.changes.len();
        let bytes = self.others.bytes + self.compacted.bytes;
        count >= FLUSH_CHANGES * percent / 100 || bytes >= self.flush_bytes / 100 * percent
    }

    fn is_idle(&self) -> bool {
        [&self.others, &self.history, &self.compacted]
            .iter()
            .all(|buffer| buffer.flushing.is_empty())
    }

    /// Starts a flush of all changes, or of those that are due. Returns `None` if there is nothing
    /// to flush or the `free` bytes on disk are too few.
    pub(super) fn begin_flush(
        &mut self,
        all: bool,
        free: u64,
    ) -> Result<Option<FlushBatch>, Fault> {
        if let Some(fault) = &self.failure {
            return Err(fault.clone());
        }
        self.flush_requested = false;
        let all = all || self.is_full_flush_due(self.flush_percent);
        let buffers = [&self.others, &self.history, &self.compacted];
        let buffers = if all { &buffers[..] } else { &buffers[1..2] };
        if buffers.iter().all(|buffer| buffer.changes.is_empty()) {
            return Ok(None);
        }
        let bytes: usize = buffers.iter().map(|buffer| buffer.bytes).sum();
        let written = bytes as u64;
        let written = (FREE_FACTOR * written).min(FREE_BYTES + FREE_FACTOR_LARGE * written);
        if free < FREE_BYTES + written {
            // Stopping is better than letting sled hang, and its data is still intact.
            return if bytes < MAX_BUFFERED_BYTES { Ok(None) } else { Err(Fault::Full) };
        }
        self.flush_percent = 50 + (RandomState::new().build_hasher().finish() % 51) as usize;
        let history = self.history.begin_flush();
        let rest = all.then(|| (self.others.begin_flush(), self.compacted.begin_flush()));
        Ok(Some(FlushBatch { history, rest }))
    }

    /// Records the result of a flush. After a failure, reads still see the unflushed changes.
    pub(super) fn end_flush(&mut self, written: &Result<(), Fault>) {
        match written {
            Ok(()) => {
                for buffer in [&mut self.others, &mut self.history, &mut self.compacted] {
                    buffer.flushing = Arc::default();
                }
            }
            Err(fault) => self.failure = Some(fault.clone()),
        }
    }

    /// Returns whether a flush has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns a view of the stored state with the buffered changes on top.
    pub(super) fn view<'a>(
        &'a self,
        sled: SledView<'a>,
        history_index: &'a HistoryIndex,
    ) -> StateView<'a> {
        StateView { sled, history_index, memtable: self }
    }
}

/// A consistent view of the applied state. In key order, history is between two ranges of other
/// keys.
#[derive(Debug)]
pub(crate) struct StateView<'a> {
    sled: SledView<'a>,
    history_index: &'a HistoryIndex,
    memtable: &'a Memtable,
}

impl StateView<'_> {
    fn others<T>(&self, read: impl FnOnce(&dyn View<Error = Fault>) -> T) -> T {
        self.memtable.others.over(&self.sled, read)
    }

    fn history<T>(&self, read: impl FnOnce(&dyn View<Error = Fault>) -> T) -> T {
        let Memtable { history, compacted: dropped, .. } = self.memtable;
        let older = Layer { base: self.history_index, changes: &history.flushing };
        dropped.over(&Layer { base: &older, changes: &history.changes }, read)
    }
}

impl View for StateView<'_> {
    type Error = Fault;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        if history::is_history_key(key) {
            self.history(|view| view.get(key))
        } else {
            self.others(|view| view.get(key))
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Fault> {
        let mut flow = ControlFlow::Continue(());
        let mut tracking_visit = |key: &[u8], value: &[u8]| {
            flow = visit(key, value);
            flow
        };
        self.others(|view| view.scan(start, end.min(HISTORY_START), &mut tracking_visit))?;
        if flow.is_continue() {
            let (start, end) = (start.max(HISTORY_START), end.min(HISTORY_END));
            let mut tracking_visit = |key: &[u8], value: &[u8]| {
                flow = visit(key, value);
                flow
            };
            self.history(|view| view.scan(start, end, &mut tracking_visit))?;
        }
        if flow.is_continue() {
            self.others(|view| view.scan(start.max(HISTORY_END), end, visit))?;
        }
        Ok(())
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<BTreeSet<Vec<u8>>, Fault> {
        let mut keys = self.others(|view| view.keys(start, end.min(HISTORY_START)))?;
        let between = (start.max(HISTORY_START), end.min(HISTORY_END));
        keys.append(&mut self.history(|view| view.keys(between.0, between.1))?);
        keys.append(&mut self.others(|view| view.keys(start.max(HISTORY_END), end))?);
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY_BYTES: usize = 1024 * 1024;
    const HISTORY_BYTES: usize = MANY_BYTES / HISTORY_DIVISOR;

    fn empty() -> Memtable {
        Memtable::new(MANY_BYTES as u64 * FLUSH_CACHE_DIVISOR)
    }

    fn changes(kind: u8, keys: std::ops::Range<usize>, bytes: usize) -> Changes {
        let key = |number: usize| [&[kind][..], &number.to_be_bytes()].concat();
        keys.map(|number| (key(number), Some(vec![0; bytes]))).collect()
    }

    fn others(keys: std::ops::Range<usize>, bytes: usize) -> Changes {
        changes(b'k', keys, bytes)
    }

    #[test]
    fn many_or_large_changes_make_a_flush_due_and_too_many_make_it_urgent() {
        let mut recent = empty();
        assert_eq!(recent.add(others(0..FLUSH_CHANGES - 1, 1)).unwrap(), FlushUrgency::Later);
        assert_eq!(
            recent.add(others(0..9, 2)).unwrap(),
            FlushUrgency::Later,
            "the same keys again"
        );
        assert_eq!(recent.add(others(0..FLUSH_CHANGES, 1)).unwrap(), FlushUrgency::Soon);
        assert_eq!(
            recent.add(others(0..FLUSH_CHANGES, 1)).unwrap(),
            FlushUrgency::Later,
            "said once"
        );
        let leaving = recent.begin_flush(false, u64::MAX).unwrap().unwrap();
        assert_eq!(leaving.rest.unwrap().0.len(), FLUSH_CHANGES);
        assert_eq!(recent.others.bytes, 0);
        assert_eq!(
            recent.add(others(0..FLUSH_CHANGES, 1)).unwrap(),
            FlushUrgency::Later,
            "one at a time"
        );
        assert_eq!(
            recent.add(others(0..1, MANY_BYTES * BLOCKING_FACTOR)).unwrap(),
            FlushUrgency::Now
        );
        recent.end_flush(&Ok(()));
        assert_eq!(recent.add(Changes::new()).unwrap(), FlushUrgency::Now);
    }

    #[test]
    fn history_is_flushed_separately_and_not_deleted_before_sled_is_updated() {
        let mut recent = empty();
        recent.add(others(0..3, 1)).unwrap();
        let entries = changes(HISTORY_START[0], 0..4, HISTORY_BYTES / 4);
        assert_eq!(recent.add(entries.clone()).unwrap(), FlushUrgency::Soon);
        let leaving = recent.begin_flush(false, u64::MAX).unwrap().unwrap();
        assert!(leaving.history.len() == 4 && leaving.rest.is_none());
        recent.end_flush(&Ok(()));
        assert!(recent.begin_flush(false, u64::MAX).unwrap().is_none(), "nothing else is due");
        let dropped: Changes = entries.into_keys().map(|key| (key, None)).collect();
        recent.add(dropped).unwrap();
        assert!(recent.begin_flush(false, u64::MAX).unwrap().is_none());
        let (others, dropped) = recent.begin_flush(true, u64::MAX).unwrap().unwrap().rest.unwrap();
        assert_eq!((others.len(), dropped.len()), (3, 4));
    }

    #[test]
    fn nothing_is_flushed_to_a_nearly_full_disk() {
        let mut recent = empty();
        recent.add(others(0..3, 1024)).unwrap();
        assert!(recent.begin_flush(true, FREE_BYTES).unwrap().is_none());
        assert_eq!(recent.others.changes.len(), 3);
        recent.add(others(0..1, MAX_BUFFERED_BYTES)).unwrap();
        assert!(
            matches!(recent.begin_flush(true, FREE_BYTES), Err(Fault::Full)),
            "sled would hang"
        );
        assert_eq!(recent.others.changes.len(), 3, "and stays as it was");
        let free = 3 * recent.others.bytes as u64;
        assert!(recent.begin_flush(true, free).unwrap().is_some(), "room for all of it");
    }

    #[test]
    fn after_a_failure_writes_are_refused_and_existing_data_stays() {
        let mut recent = empty();
        recent.add(others(0..3, 1)).unwrap();
        assert!(recent.begin_flush(true, u64::MAX).unwrap().is_some());
        recent.end_flush(&Err(Fault::Panicked));
        assert_eq!(recent.others.flushing.len(), 3);
        assert!(matches!(recent.add(others(0..1, 1)), Err(Fault::Panicked)));
        assert!(matches!(recent.begin_flush(true, u64::MAX), Err(Fault::Panicked)));
    }
}
