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
    entry: Option<Entry>,
    bytes: usize,
}

/// The current contents of the log, including entries that are submitted but not yet durable.
#[derive(Debug, Default)]
pub(crate) struct Index {
    slots: BTreeMap<u64, Slot>,
    pub(crate) purged: Option<LogId>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    cached_bytes: usize,
    /// No slot before this index has a cached body.
    cached_from: u64,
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
        self.cached_from = self.cached_from.min(index);
        let slot = Slot { log_id: entry.log_id, location: None, entry: Some(entry), bytes };
        if let Some(old) = self.slots.insert(index, slot)
            && old.entry.is_some()
        {
            self.cached_bytes -= old.bytes;
        }
    }

    /// Adds an entry found in a file.
    pub(crate) fn insert_stored(&mut self, log_id: LogId, location: EntryLocation) {
        self.cached_from = self.cached_from.max(log_id.index + 1);
        let bytes = location.length as usize;
        self.slots
            .insert(log_id.index, Slot { log_id, location: Some(location), entry: None, bytes });
    }

    /// Records the location of an entry and evicts bodies that exceed the cache size.
    pub(crate) fn set_location(&mut self, log_id: LogId, location: EntryLocation) {
        if let Some(slot) = self.slots.get_mut(&log_id.index)
            && slot.log_id == log_id
        {
            slot.location = Some(location);
        }
        while self.cached_bytes > CACHE_BYTES {
            let Some((&index, slot)) = self.slots.range_mut(self.cached_from..).next() else {
                break;
            };
            if slot.location.is_none() {
                break;
            }
            if slot.entry.take().is_some() {
                self.cached_bytes -= slot.bytes;
            }
            self.cached_from = index + 1;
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
        for slot in self.slots.split_off(&from).values() {
            self.uncache(slot.entry.is_some(), slot.bytes);
        }
        self.cached_from = self.cached_from.min(from);
    }

    pub(crate) fn purge(&mut self, upto: LogId) {
        let kept = self.slots.split_off(&(upto.index + 1));
        for slot in std::mem::replace(&mut self.slots, kept).values() {
            self.uncache(slot.entry.is_some(), slot.bytes);
        }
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
            .map_while(|(_, slot)| match (&slot.entry, slot.location) {
                (Some(entry), _) => Some(EntryLookup::Cached(entry.clone())),
                (None, Some(location)) => Some(EntryLookup::At(slot.log_id, location)),
                (None, None) => None,
            })
            .collect()
    }

    fn uncache(&mut self, cached: bool, bytes: usize) {
        if cached {
            self.cached_bytes -= bytes;
        }
    }
}
