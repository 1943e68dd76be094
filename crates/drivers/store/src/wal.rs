//! The write-ahead log: checksummed, preallocated files with one `fdatasync` per batch of appends.
//!
//! Start reading at [`frame`] for the format, [`writer`] for durability and [`recover`] for replay.
//!
//! A log that appends to growing files, such as the `raft-log` crate, commits file metadata on
//! every sync and discovers a full disk only in the middle of an append. With preallocation, a
//! write that has no space is rejected before it enters consensus.

pub(crate) mod frame;
mod index;
mod recover;
mod segment;
mod spare;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::VecDeque,
    fs, io,
    ops::RangeBounds,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool, atomic::Ordering, mpsc},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use frame::{
    FRAME_HEADER_BYTES, HEADER_BYTES, Header, Record, decode_entry, encode_entry, push_record,
};
use index::{EntryLookup, Index};
use segment::segment_path;
use spare::{Job, Spare};
use tokio::sync::watch;
use writer::{Counters, Done, Request, Writer, push_state, salt};

use crate::{
    NodeId, OpenError,
    batch::{Entry, LogId, Vote},
    dir::is_full,
};

/// State shared between the log thread and its callers.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    index: Mutex<Index>,
    /// The error that stopped the log.
    failure: Mutex<Option<(io::ErrorKind, String)>>,
    counters: Counters,
    /// Start time of the log thread's current operation; `None` while it is idle.
    busy_since: Mutex<Option<Instant>>,
    /// Notified when entries become durable, and when the log fails or closes.
    synced: watch::Sender<()>,
    closed: AtomicBool,
}

impl Shared {
    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn busy_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.busy_since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The open log.
#[derive(Debug)]
pub(crate) struct Wal {
    dir: PathBuf,
    shared: Arc<Shared>,
    spare: Arc<Spare>,
    requests: Mutex<Option<mpsc::Sender<Request>>>,
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The log could not allocate space.
#[derive(Debug)]
pub(crate) struct NoSpace;

impl Wal {
    /// Replays the log and starts its threads.
    pub(crate) fn open(dir: &Path, segment_bytes: u64) -> Result<Self, OpenError> {
        let failed = |source: io::Error| {
            let file = dir.to_owned();
            if is_full(&source) {
                OpenError::DiskFull { dir: file, source }
            } else {
                OpenError::Io { file, source }
            }
        };
        let recovered = recover::recover(dir, true)?;
        segment::remove_spares(dir).map_err(failed)?;
        let (segment, max_index) = match recovered.current {
            Some(current) => current,
            None => {
                let header = Header { sequence: 1, salt: salt(), previous_end: 0 };
                let mut first = vec![0; FRAME_HEADER_BYTES];
                push_state(&mut first, &recovered.index);
                frame::seal_frame(&mut first, header.salt, HEADER_BYTES);
                let path = segment::spare_path(dir, 0);
                let file = segment::allocate_spare(path, segment_bytes).map_err(failed)?;
                let started = segment::start_segment(dir, file, segment_bytes, header, &first);
                (started.map_err(failed)?, None)
            }
        };
        let shared = Arc::new(Shared { index: Mutex::new(recovered.index), ..Shared::default() });
        shared.counters.free_bytes.store(segment.size - segment.offset, Ordering::Release);
        let (spare, jobs, spare_thread) =
            Spare::start(dir.to_owned(), segment_bytes).map_err(failed)?;
        let writer = Writer {
            dir: dir.to_owned(),
            segment_bytes,
            shared: Arc::clone(&shared),
            segment,
            max_index,
            closed: VecDeque::from(recovered.closed),
            spare: Arc::clone(&spare),
            jobs: jobs.clone(),
            end_marker: None,
            broken: false,
        };
        let (requests, inbox) = mpsc::channel();
        let log_thread = std::thread::Builder::new()
            .name("smr-wal".into())
            .spawn(move || writer.run(inbox))
            .map_err(failed)?;
        let _ = jobs.send(Job::Prepare);
        Ok(Self {
            dir: dir.to_owned(),
            shared,
            spare,
            requests: Mutex::new(Some(requests)),
            jobs: Mutex::new(Some(jobs)),
            threads: Mutex::new(vec![log_thread, spare_thread]),
        })
    }

    /// Appends entries; `done` is called from the log thread once they are durable.
    pub(crate) fn append(&self, entries: impl IntoIterator<Item = Entry>, done: Done) {
        let mut records = Vec::new();
        let mut locations = Vec::new();
        {
            let mut index = self.shared.index();
            // Piggyback the newest commit point, which never needs a sync of its own.
            if let Some(id) = index.committed {
                push_record(&mut records, &Record::Committed(id));
            }
            for entry in entries {
                let body = encode_entry(&entry);
                let at = push_record(&mut records, &Record::Entry(entry.log_id, &body));
                locations.push((entry.log_id, at, body.len() as u32, crc32fast::hash(&body)));
                index.insert(entry, body.len());
            }
        }
        self.send(Request { records, entries: locations, purge: None, done });
    }

    /// Waits until all entries up to and including `upto` are durable. Entries that are not in the
    /// log count as durable.
    pub(crate) async fn wait_durable(&self, upto: u64) -> io::Result<()> {
        let mut synced = self.shared.synced.subscribe();
        loop {
            if self.shared.index().is_durable(upto) {
                return Ok(());
            }
            if let Some(failure) = self.failure() {
                return Err(failure);
            }
            if self.shared.closed.load(Ordering::Acquire) || synced.changed().await.is_err() {
                return Err(io::Error::other("the log is closed"));
            }
        }
    }

    /// Clears the committed flag of this node's own vote. Entries it proposed as the leader may
    /// have reached others without being durable here, so it must win a new term after a restart.
    pub(crate) fn resign(&self, node_id: NodeId) {
        if let Some(vote) = &mut self.shared.index().vote
            && vote.leader_id().node_id == node_id
        {
            vote.committed = false;
        }
    }

    /// Persists the vote.
    pub(crate) fn save_vote(&self, vote: Vote, done: Done) {
        self.shared.index().vote = Some(vote);
        self.send_record(&Record::Vote(vote), None, done);
    }

    /// Durably removes the entries from index `from` on.
    pub(crate) fn truncate(&self, from: u64, done: Done) {
        self.shared.index().truncate(from);
        self.send_record(&Record::Truncate(from), None, done);
    }

    /// Purges entries up to `upto`. Their files are released once the purge is durable.
    pub(crate) fn purge(&self, upto: LogId, done: Done) {
        self.shared.index().purge(upto);
        self.send_record(&Record::Purge(upto), Some(upto.index), done);
    }

    /// Remembers the commit point; it becomes durable with the next append.
    pub(crate) fn set_committed(&self, committed: Option<LogId>) {
        self.shared.index().committed = committed;
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.shared.index().committed
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.index().vote
    }

    /// Returns the purge point and the last entry.
    pub(crate) fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        let index = self.shared.index();
        (index.purged, index.last())
    }

    /// Returns the entries in a range, from memory or from the files.
    pub(crate) fn entries(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        self.entries_within(range, usize::MAX)
    }

    /// Returns the leading entries of a range that fit in `bytes`, but at least one.
    pub(crate) fn entries_within(
        &self,
        range: impl RangeBounds<u64>,
        bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        loop {
            let (found, purged) = {
                let index = self.shared.index();
                (index.range_within(range, bytes), index.purged)
            };
            let read = read_entries(&self.dir, found);
            // A concurrent purge may have deleted or reused the file; retry in that case.
            if read.is_ok() || self.shared.index().purged == purged {
                return read;
            }
        }
    }

    /// Returns whether the directory contains no log files.
    pub(crate) fn is_missing(dir: &Path) -> io::Result<bool> {
        segment::list_segments(dir).map(|files| files.is_empty())
    }

    /// Returns whether `bytes` of entries fit into the space that is already allocated.
    pub(crate) fn has_space(&self, bytes: u64) -> bool {
        self.shared.counters.free_bytes.load(Ordering::Acquire) > bytes || self.spare.is_ready()
    }

    /// Tries to allocate space. Blocks while one file is written.
    pub(crate) fn allocate_space(&self) -> Result<(), NoSpace> {
        let seen = self.spare.attempts();
        if let Some(jobs) = self.jobs.lock().unwrap_or_else(PoisonError::into_inner).as_ref() {
            let _ = jobs.send(Job::Prepare);
            return self.spare.wait(seen).map_err(|_| NoSpace);
        }
        Err(NoSpace)
    }

    /// Returns the number of `fdatasync` calls since the log was opened.
    pub(crate) fn syncs(&self) -> u64 {
        self.shared.counters.syncs.load(Ordering::Relaxed)
    }

    /// Returns the number of entries appended since the log was opened.
    pub(crate) fn appended_entries(&self) -> u64 {
        self.shared.counters.appended.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes appended since the log was opened.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.shared.counters.bytes.load(Ordering::Relaxed)
    }

    /// Returns how long the current write or sync has been running.
    pub(crate) fn busy_for(&self) -> Duration {
        self.shared.busy_since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the error that stopped the log, if any.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        let failure = self.shared.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.as_ref().map(|(kind, text)| io::Error::new(*kind, text.clone()))
    }

    /// Finishes the queued requests and stops the threads.
    pub(crate) fn close(&self) {
        drop(self.requests.lock().unwrap_or_else(PoisonError::into_inner).take());
        drop(self.jobs.lock().unwrap_or_else(PoisonError::into_inner).take());
        // Hold the lock while joining, so that a concurrent `close` waits too.
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for thread in threads.drain(..) {
            let _ = thread.join();
        }
        self.shared.closed.store(true, Ordering::Release);
        self.shared.synced.send_replace(());
    }

    fn send_record(&self, record: &Record<'_>, purge: Option<u64>, done: Done) {
        let mut records = Vec::new();
        push_record(&mut records, record);
        self.send(Request { records, entries: Vec::new(), purge, done });
    }

    fn send(&self, request: Request) {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let closed = match requests.as_ref() {
            Some(sender) => sender.send(request).err().map(|unsent| unsent.0),
            None => Some(request),
        };
        drop(requests);
        if let Some(request) = closed {
            (request.done)(Err(io::Error::other("the log is closed")));
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.close();
    }
}

/// A read-only view of a log that no store has open.
#[derive(Debug)]
pub(crate) struct ClosedLog {
    dir: PathBuf,
    pub(crate) index: Index,
}

impl ClosedLog {
    /// Reads the log without modifying it.
    pub(crate) fn read(dir: &Path) -> Result<Self, OpenError> {
        let index = recover::recover(dir, false)?.index;
        Ok(Self { dir: dir.to_owned(), index })
    }

    /// Returns the entries in a range.
    pub(crate) fn entries(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        read_entries(&self.dir, self.index.range(range))
    }
}

fn read_entries(dir: &Path, found: Vec<EntryLookup>) -> io::Result<Vec<Entry>> {
    let mut open: Option<(u64, fs::File)> = None;
    let mut entries = Vec::with_capacity(found.len());
    for item in found {
        entries.push(match item {
            EntryLookup::Cached(entry) => entry,
            EntryLookup::At(log_id, location) => {
                let file = match open.take() {
                    Some((sequence, file)) if sequence == location.sequence => file,
                    _ => fs::File::open(segment_path(dir, location.sequence))?,
                };
                let mut body = vec![0; location.length as usize];
                file.read_exact_at(&mut body, location.offset)?;
                open = Some((location.sequence, file));
                let is_intact = crc32fast::hash(&body) == location.checksum;
                is_intact.then(|| decode_entry(log_id, &body)).flatten().ok_or_else(|| {
                    io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!(
                            "`{}` is corrupt at offset `{}`",
                            segment_path(dir, location.sequence).display(),
                            location.offset
                        ),
                    )
                })?
            }
        });
    }
    Ok(entries)
}
