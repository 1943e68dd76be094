//! The in-memory index of the log: IDs and locations of all entries, and bodies of the newest.

use std::{collections::BTreeMap, ops::RangeBounds};

use crate::batch::{Entry, LogId, Vote};

/// Bytes of entry bodies kept in memory; older ones are read from the file.
const CACHE_BYTES: usize = 1024 * 1024;

/// The location of an entry's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    /// Sequence number of the file.
    pub(crate) sequence: u64,
    /// Offset of the body in the file.
    pub(crate) offset: u64,
    /// Length of the body.
    pub(crate) length: u32,
    /// Checksum of the body.
    pub(crate) checksum: u32,
}

#[derive(Debug)]
struct Slot {
    log_id: LogId,
    /// `None` until the append is durable.
    location: Option<EntryLocation>,
    bytes: usize,
}

/// The current contents of the log, including entries that are submitted but not yet durable.
#[derive(Debug, Default)]
pub(crate) struct Index {
    slots: BTreeMap<u64, Slot>,
    pub(crate) purged: Option<LogId>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// The newest entries and their sizes. They are not in the slots, which are many and must stay small.
    cached: BTreeMap<u64, (Entry, usize)>,
    cached_bytes: usize,
}

/// The result of an index lookup.
pub(crate) enum EntryLookup {
    Cached(Entry),
    At(LogId, EntryLocation),
}

impl Index {
    pub(crate) fn last(&self) -> Option<LogId> {
        self.slots.last_key_value().map(|(_, slot)| slot.log_id).or(self.purged)
    }

    pub(crate) fn first_index(&self) -> Option<u64> {
        self.slots.keys().next().copied()
    }

    pub(crate) fn insert(&mut self, entry: Entry, bytes: usize) {
        let index = entry.log_id.index;
        self.cached_bytes += bytes;
        self.slots.insert(index, Slot { log_id: entry.log_id, location: None, bytes });
        let replaced = self.cached.insert(index, (entry, bytes));
        self.uncache(replaced);
    }

    /// Adds an entry found in a file.
    pub(crate) fn insert_stored(&mut self, log_id: LogId, location: EntryLocation) {
        let bytes = location.length as usize;
        self.slots.insert(log_id.index, Slot { log_id, location: Some(location), bytes });
    }

    /// Records the location of an entry and evicts bodies that exceed the cache size.
    pub(crate) fn set_location(&mut self, log_id: LogId, location: EntryLocation) {
        if let Some(slot) = self.slots.get_mut(&log_id.index)
            && slot.log_id == log_id
        {
            slot.location = Some(location);
        }
        while self.cached_bytes > CACHE_BYTES
            && let Some(&oldest) = self.cached.keys().next()
            && self.is_durable(oldest)
        {
            let evicted = self.cached.remove(&oldest);
            self.uncache(evicted);
        }
    }

    /// Returns whether all entries up to and including `upto` are in the files.
    pub(crate) fn is_durable(&self, upto: u64) -> bool {
        self.slots.get(&upto).is_none_or(|slot| slot.location.is_some())
    }

    /// Returns the commit point, capped at the newest entry that is in the files.
    pub(crate) fn durable_commit(&self) -> Option<LogId> {
        let committed = self.committed?;
        let mut before = self.slots.range(..=committed.index).rev();
        match before.next() {
            Some((_, newest)) if newest.location.is_none() => {
                before.find(|(_, slot)| slot.location.is_some()).map(|(_, slot)| slot.log_id)
            }
            _ => Some(committed),
        }
    }

    pub(crate) fn truncate(&mut self, from: u64) {
        self.slots.split_off(&from);
        let removed = self.cached.split_off(&from);
        self.uncache(removed.into_values());
    }

    pub(crate) fn purge(&mut self, upto: LogId) {
        self.slots = self.slots.split_off(&(upto.index + 1));
        let kept = self.cached.split_off(&(upto.index + 1));
        let removed = std::mem::replace(&mut self.cached, kept);
        self.uncache(removed.into_values());
        self.purged = self.purged.max(Some(upto));
    }

    pub(crate) fn range(&self, range: impl RangeBounds<u64>) -> Vec<EntryLookup> {
        self.range_within(range, usize::MAX)
    }

    /// Returns the leading entries of a range that fit in `max_bytes` bytes, but at least one.
    pub(crate) fn range_within(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Vec<EntryLookup> {
        let mut bytes = 0_usize;
        let fits = |(_, slot): &(&u64, &Slot)| {
            let is_first = bytes == 0;
            bytes = bytes.saturating_add(slot.bytes.max(1));
            is_first || bytes <= max_bytes
        };
        let slots = self.slots.range(range);
        slots
            .take_while(fits)
            .map_while(|(index, slot)| match (self.cached.get(index), slot.location) {
                (Some((entry, _)), _) => Some(EntryLookup::Cached(entry.clone())),
                (None, Some(location)) => Some(EntryLookup::At(slot.log_id, location)),
                (None, None) => None,
            })
            .collect()
    }

    fn uncache(&mut self, removed: impl IntoIterator<Item = (Entry, usize)>) {
        self.cached_bytes -= removed.into_iter().map(|(_, bytes)| bytes).sum::<usize>();
    }
}
