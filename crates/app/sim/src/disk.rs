//! A simulated disk: writes are durable only after a sync, and a crash loses a suffix of the
//! unsynced ones.

use std::rc::Rc;

use crate::{log::Entry, random::Random, snapshot::Snapshot};

/// A record that is written atomically.
#[derive(Debug, Clone)]
pub(crate) enum Record {
    Vote {
        term: u64,
        vote: Option<u64>,
    },
    Append(Rc<Entry>),
    /// Discards all entries from this index on.
    Truncate(u64),
    Snapshot(Rc<Snapshot>),
    /// Marks all entries up to this index as committed. Nothing waits for this record to be synced.
    Commit(u64),
}

/// An append-only list of records, of which a prefix is synced.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    records: Vec<Record>,
    synced: usize,
    /// The number of records covered by the sync in progress.
    pub(crate) syncing: Option<usize>,
    /// Whether syncs are slow.
    pub(crate) slow: bool,
    /// Whether the disk is full, so that no entry can be appended.
    pub(crate) full: bool,
}

/// The state that a node recovers at startup.
#[derive(Debug, Default)]
pub(crate) struct RecoveredState {
    pub(crate) term: u64,
    pub(crate) vote: Option<u64>,
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    pub(crate) entries: Vec<Rc<Entry>>,
    pub(crate) commit: u64,
}

impl Disk {
    /// Writes a record. It is durable once [`Disk::synced`] reaches the returned number.
    pub(crate) fn write(&mut self, record: Record) -> usize {
        self.records.push(record);
        self.records.len()
    }

    /// Returns the number of durable records.
    pub(crate) fn synced(&self) -> usize {
        self.synced
    }

    /// Returns the number of written records.
    pub(crate) fn written(&self) -> usize {
        self.records.len()
    }

    /// Completes the sync in progress.
    pub(crate) fn sync_done(&mut self) {
        if let Some(upto) = self.syncing.take() {
            self.synced = self.synced.max(upto);
        }
    }

    /// Makes all records durable, for bootstrapping a cluster.
    pub(crate) fn sync_all(&mut self) {
        self.synced = self.records.len();
    }

    /// Simulates a power loss, which keeps a random prefix of the unsynced records. Returns the
    /// number of lost records.
    pub(crate) fn crash(&mut self, random: &mut Random) -> usize {
        let unsynced = self.records.len() - self.synced;
        let kept = random.below(unsynced as u64 + 1) as usize;
        self.records.truncate(self.synced + kept);
        // Records that survive a crash are durable from then on.
        self.synced = self.records.len();
        self.syncing = None;
        unsynced - kept
    }

    /// Replays all records and compacts those that a snapshot made obsolete.
    pub(crate) fn read(&mut self) -> RecoveredState {
        let mut found = RecoveredState::default();
        for record in &self.records {
            match record {
                Record::Vote { term, vote } => (found.term, found.vote) = (*term, *vote),
                Record::Append(entry) => {
                    found.entries.retain(|known| known.index < entry.index);
                    found.entries.push(Rc::clone(entry));
                }
                Record::Truncate(from) => found.entries.retain(|entry| entry.index < *from),
                Record::Snapshot(snapshot) => {
                    let last = found.entries.iter().find(|it| it.index == snapshot.index);
                    if last.is_some_and(|it| it.term == snapshot.term) {
                        found.entries.retain(|entry| entry.index > snapshot.index);
                    } else {
                        found.entries.clear();
                    }
                    found.commit = found.commit.max(snapshot.index);
                    found.snapshot = Some(Rc::clone(snapshot));
                }
                Record::Commit(index) => found.commit = found.commit.max(*index),
            }
        }
        let mut records = vec![Record::Vote { term: found.term, vote: found.vote }];
        records.extend(found.snapshot.iter().map(|it| Record::Snapshot(Rc::clone(it))));
        records.extend(found.entries.iter().map(|it| Record::Append(Rc::clone(it))));
        let last = found.entries.last().map_or(0, |it| it.index);
        let base = found.snapshot.as_ref().map_or(0, |it| it.index);
        found.commit = found.commit.min(last.max(base));
        records.push(Record::Commit(found.commit));
        self.records = records;
        self.synced = self.records.len();
        found
    }
}
