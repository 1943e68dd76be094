//! The applied state: the keyspace in sled, with a marker that records the last applied entry.
//!
//! The data and the marker share one tree. History is in separate files (the `history` module),
//! which are written first. Nothing here is synced: anything sled loses in a crash is rebuilt from
//! the newest snapshot and the log. Writes can therefore be deferred, so recent changes are
//! buffered in memory (the `memtable` module) and flushed to sled in bulk.
//!
//! A sled batch would make the flush atomic, but would block all readers while it runs. Instead the
//! marker is invalidated during a flush, and a process killed at that point rebuilds the state on
//! the next start.

mod fault;
mod history;
mod memtable;
mod queue_map;
mod sled_view;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs::Permissions,
    io,
    ops::ControlFlow,
    os::unix::fs::PermissionsExt,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use smr_state::{
    Applied as Outcome, Changes, DATA_END, DATA_START, HISTORY_END, HISTORY_START, Meta, View as _,
};

pub(crate) use self::{fault::Fault, memtable::StateView};
use self::{
    history::{HistoryIndex, ObsoleteFiles, Writer},
    memtable::{FlushBatch, FlushUrgency, Memtable},
    sled_view::SledView,
};

use crate::{
    Error,
    batch::{LogId, StoredMembership},
    clean_shutdown::CleanShutdown,
};

/// Key of the marker.
const MARKER_KEY: &[u8] = b"\xff/marker2";
/// Value of the marker during a flush.
const MARKER_FLUSHING: &[u8] = b"";
/// Entries of storage written per batch while loading a snapshot.
const LOAD_ENTRIES: usize = 1_000;
/// Entries read per chunk from a frozen view.
const CHUNK_ENTRIES: usize = 250;

/// The position of the applied state in the log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) revision: u64,
}

/// The record stored in sled under the marker key.
#[derive(Debug, Serialize, Deserialize)]
struct StoredMarker {
    marker: Marker,
    /// Number of history entries. Without it, truncated history files could look complete.
    history: u64,
}

/// The marker and metadata of the current state, for readers that need no keys.
#[derive(Debug, Clone, Default)]
pub(crate) struct Head {
    pub(crate) marker: Marker,
    pub(crate) meta: Meta,
}

struct Inner {
    /// `None` after closing, which releases the files for the next open.
    db: Option<sled::Db>,
    head: Head,
    past: HistoryIndex,
    recent: Memtable,
}

impl Inner {
    fn view(&self) -> Result<StateView<'_>, Fault> {
        let db = self.db.as_ref().ok_or(Fault::Closed)?;
        Ok(self.recent.view(SledView(db), &self.past))
    }
}

/// The applied state. One writer (the state machine), many readers.
pub(crate) struct Applied {
    dir: PathBuf,
    cache_bytes: u64,
    trust: CleanShutdown,
    /// Held while entries are applied.
    applying: Mutex<()>,
    /// Held while changes are flushed. Lock order: after `applying`.
    history_writer: Mutex<Option<Writer>>,
    inner: RwLock<Inner>,
    frozen: Mutex<Vec<Weak<Mutex<BeforeImages>>>>,
}

/// Before-images of the keys that changed since a view was frozen.
#[derive(Debug, Default)]
struct BeforeImages {
    /// Storage keys before this one have been read already.
    cursor: Vec<u8>,
    /// The values of the keys when the view was frozen.
    before: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

/// A point-in-time view of the keyspace that stays readable during writes.
pub(crate) struct Frozen {
    pub(crate) head: Head,
    applied: Arc<Applied>,
    images: Arc<Mutex<BeforeImages>>,
}

impl Applied {
    /// Opens the state in `dir`. Starts empty if it is missing or may have lost data.
    pub(crate) fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Fault> {
        let clean_shutdown = CleanShutdown::new(dir);
        if !clean_shutdown.is_trusted() {
            remove(dir).map_err(sled::Error::Io)?;
        }
        clean_shutdown.mark_in_use().map_err(sled::Error::Io)?;
        let db = open_sled(dir, cache_bytes)?;
        let (head, history) = read_head(&db)?;
        let (history_index, writer) = open_history(dir, &db, &head, history)?;
        Ok(Self {
            trust: clean_shutdown,
            applying: Mutex::default(),
            history_writer: Mutex::new(Some(writer)),
            dir: dir.to_owned(),
            cache_bytes,
            inner: RwLock::new(Inner {
                db: Some(db),
                head,
                past: history_index,
                recent: Memtable::new(cache_bytes),
            }),
            frozen: Mutex::default(),
        })
    }

    /// Returns the directory, for error messages.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn head(&self) -> Head {
        self.read_lock().head.clone()
    }

    /// Runs `read` on a consistent view.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&StateView<'_>) -> Result<T, smr_state::Error<Fault>>,
    ) -> Result<T, Error> {
        let inner = self.read_lock();
        let Ok(view) = inner.view() else { return Err(Error::Stopped) };
        read(&view).map_err(|error| self.error(error))
    }

    /// Returns a guard that prevents closing the state while entries are applied.
    pub(crate) fn applying(&self) -> MutexGuard<'_, ()> {
        lock(&self.applying)
    }

    /// Computes changes on the current state. Only the state machine, the sole writer, calls this,
    /// so the state cannot change before they are written.
    pub(crate) fn compute<T>(
        &self,
        compute: impl FnOnce(&StateView<'_>) -> Result<T, smr_state::Error<Fault>>,
    ) -> Result<T, Fault> {
        let inner = self.read_lock();
        compute(&inner.view()?).map_err(fault).inspect_err(|fault| self.mark_suspect(fault))
    }

    /// Buffers the outcome of a batch of commands. Returns whether the caller should run
    /// [`flush_due`](Self::flush_due).
    pub(crate) fn write(&self, outcome: Outcome, mut marker: Marker) -> Result<bool, Fault> {
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        self.save_images(&inner.view()?, &outcome.changes)?;
        marker.revision = outcome.meta.revision;
        let due = inner.recent.add(outcome.changes)?;
        inner.head = Head { marker, meta: outcome.meta };
        drop(inner);
        if due == FlushUrgency::Now {
            self.flush_due()?;
        }
        Ok(due == FlushUrgency::Soon)
    }

    /// Flushes the changes that are due. Reads and writes continue meanwhile.
    pub(crate) fn flush_due(&self) -> Result<(), Fault> {
        self.flush(false)
    }

    /// Flushes all changes and the marker.
    pub(crate) fn flush_all(&self) -> Result<(), Fault> {
        self.flush(true)
    }

    fn flush(&self, all: bool) -> Result<(), Fault> {
        let mut writing = lock(&self.history_writer);
        let writer = writing.as_mut().ok_or(Fault::Closed)?;
        let free = fs2::available_space(&self.dir).unwrap_or(u64::MAX);
        let (db, batch, stored_marker) = {
            let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
            let db = inner.db.clone().ok_or(Fault::Closed)?;
            let Some(batch) = inner.recent.begin_flush(all, free)? else { return Ok(()) };
            let stored_marker = batch.rest.as_ref().map(|(_, dropped)| StoredMarker {
                marker: inner.head.marker.clone(),
                history: inner.past.count_after(batch.history.iter().chain(dropped.iter())),
            });
            (db, batch, stored_marker)
        };
        // Treat a panic in sled like an error: the state will be rebuilt.
        let store = || write_batch(&db, writer, &batch, stored_marker.as_ref());
        let stored = std::panic::catch_unwind(AssertUnwindSafe(store));
        let stored = stored.unwrap_or(Err(Fault::Panicked)).inspect_err(|_| leak_sled(&db));
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        let mut obsolete = ObsoleteFiles::default();
        let result = stored.map(|appended| {
            inner.past.insert_all(appended);
            for key in batch.rest.iter().flat_map(|(_, dropped)| dropped.keys()) {
                inner.past.remove(key);
            }
            obsolete = inner.past.take_obsolete(writer);
        });
        inner.recent.end_flush(&result);
        drop(inner);
        // Safe to delete: the marker in sled no longer refers to these files.
        obsolete.remove();
        result.inspect_err(|fault| self.mark_suspect(fault))
    }

    /// Returns a point-in-time view for long-running reads.
    pub(crate) fn freeze(self: &Arc<Self>) -> Frozen {
        let inner = self.read_lock();
        let images = Arc::new(Mutex::new(BeforeImages::default()));
        lock(&self.frozen).push(Arc::downgrade(&images));
        Frozen { head: inner.head.clone(), applied: Arc::clone(self), images }
    }

    /// Replaces the whole state with the entries that `next` yields until it returns `None`.
    pub(crate) fn replace<E: From<Fault>>(
        &self,
        marker: Marker,
        mut next: impl FnMut() -> Result<Option<(Vec<u8>, Vec<u8>)>, E>,
    ) -> Result<(), E> {
        let mut writing = lock(&self.history_writer);
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        let closed = inner.db.is_none();
        if closed {
            return Err(Fault::Closed.into());
        }
        // Invalidate existing frozen views: they fail when they see that the cursor moved.
        for images in lock(&self.frozen).drain(..).filter_map(|images| images.upgrade()) {
            lock(&images).cursor = vec![u8::MAX; 16];
        }
        inner.db = None;
        inner.recent = Memtable::new(self.cache_bytes);
        move_aside(&self.dir).map_err(|error| Fault::from(sled::Error::Io(error)))?;
        let db = open_sled(&self.dir, self.cache_bytes)?;
        let (history_index, new_writer) = open_history(&self.dir, &db, &Head::default(), 0)?;
        inner.past = history_index;
        let writer = writing.insert(new_writer);
        loop {
            let mut batch = sled::Batch::default();
            let mut history = Vec::new();
            let mut count = 0;
            while count < LOAD_ENTRIES
                && let Some((key, value)) = next()?
            {
                count += 1;
                if history::is_history_key(&key) {
                    history.push((key, value));
                } else {
                    batch.insert(key, value);
                }
            }
            if count == 0 {
                break;
            }
            let entries = history.iter().map(|(key, value)| (key.as_slice(), value.as_slice()));
            let appended = writer.append(entries)?;
            inner.past.insert_all(appended);
            db.apply_batch(batch).inspect_err(|_| leak_sled(&db)).map_err(Fault::from)?;
        }
        // Written last: a crash before this leaves no marker, and the next start loads again.
        let history = inner.past.count();
        let inserted = db.insert(MARKER_KEY, encode(&StoredMarker { marker, history }));
        inserted.and_then(|_| db.flush()).inspect_err(|_| leak_sled(&db)).map_err(Fault::from)?;
        inner.head = read_head(&db)?.0;
        inner.db = Some(db);
        drop(inner);
        remove_aside(&self.dir);
        Ok(())
    }

    /// Marks the state for rebuilding after a panic in a caller, and returns the fault to report.
    pub(crate) fn panicked(&self) -> Fault {
        self.mark_suspect(&Fault::Panicked);
        Fault::Panicked
    }

    /// Marks the state for rebuilding on the next start, unless it was merely closed.
    fn mark_suspect(&self, fault: &Fault) {
        if !matches!(fault, Fault::Closed) {
            self.trust.mark_suspect();
        }
    }

    /// Closes the files. Later calls report that the store is stopped.
    pub(crate) fn close(&self) {
        let _applying = self.applying();
        // A failure here is already recorded, and the next start handles it.
        let _ = self.flush_all();
        *lock(&self.history_writer) = None;
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        let db = inner.db.take();
        let is_intact = !inner.recent.has_failed();
        // Close the history files: if they are deleted for a rebuild, open handles would keep using
        // disk space.
        inner.past = HistoryIndex::default();
        drop(inner);
        let Some(db) = db.filter(|_| is_intact) else { return };
        let flushed = db.flush().map_err(io::Error::other);
        drop(db);
        if let Err(error) = flushed.and_then(|_| self.trust.mark_clean()) {
            tracing::warn!(error = %error, "cannot sync the applied state; the next start may replay more log entries");
        }
    }

    pub(crate) fn error(&self, error: smr_state::Error<Fault>) -> Error {
        match error {
            smr_state::Error::Refused(refusal) => refusal.into(),
            other => {
                let fault = fault(other);
                self.mark_suspect(&fault);
                Error::Storage { dir: self.dir.clone(), source: Arc::new(fault) }
            }
        }
    }

    fn read_lock(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Saves the old values of changed keys that frozen views have yet to read.
    fn save_images(&self, view: &StateView<'_>, changes: &Changes) -> Result<(), Fault> {
        let mut frozen = lock(&self.frozen);
        frozen.retain(|images| images.strong_count() > 0);
        for images in frozen.iter().filter_map(Weak::upgrade) {
            let mut images = lock(&images);
            for key in changes.keys() {
                if *key >= images.cursor && !images.before.contains_key(key) {
                    images.before.insert(key.clone(), view.get(key)?);
                }
            }
        }
        Ok(())
    }
}

impl Frozen {
    /// Visits every storage entry of the keyspace in order. Blocks writers for one chunk at a time.
    pub(crate) fn for_each<E: From<Fault>>(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut cursor = DATA_START.to_vec();
        loop {
            let chunk = self.read_chunk(&cursor)?;
            for (key, value) in &chunk.entries {
                visit(key, value)?;
            }
            match chunk.next {
                Some(next) => cursor = next,
                None => return Ok(()),
            }
        }
    }

    fn read_chunk(&self, from: &[u8]) -> Result<Chunk, Fault> {
        let inner = self.applied.read_lock();
        let view = inner.view()?;
        let mut images = lock(&self.images);
        if images.cursor.as_slice() > from {
            return Err(Fault::Closed);
        }
        let mut entries = BTreeMap::new();
        let mut last = None;
        let mut seen = 0;
        view.scan(from, DATA_END, &mut |key, value| {
            entries.insert(key.to_vec(), value.to_vec());
            seen += 1;
            if seen == CHUNK_ENTRIES {
                last = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        let next = last.map(|mut key: Vec<u8>| {
            key.push(0);
            key
        });
        let rest = next.as_ref().map(|next| images.before.split_off(next)).unwrap_or_default();
        for (key, before) in std::mem::replace(&mut images.before, rest) {
            match before {
                Some(value) => entries.insert(key, value),
                None => entries.remove(&key),
            };
        }
        images.cursor = next.clone().unwrap_or_else(|| DATA_END.to_vec());
        Ok(Chunk { entries, next })
    }
}

struct Chunk {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    next: Option<Vec<u8>>,
}

/// Moves an unusable state out of the way, replacing any that was moved aside earlier.
pub(crate) fn move_aside(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    let aside = dir.with_extension("aside");
    if aside.exists() {
        std::fs::remove_dir_all(&aside)?;
    }
    std::fs::rename(dir, &aside)
}

fn remove(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => {
            tracing::info!(dir = %dir.display(), "rebuilding the applied state after an unclean system shutdown");
            Ok(())
        }
    }
}

pub(crate) fn remove_aside(dir: &Path) {
    // This copy was replaced on purpose; failing to remove it only wastes space.
    let _ = std::fs::remove_dir_all(dir.with_extension("aside"));
}

fn open_sled(dir: &Path, cache_bytes: u64) -> Result<sled::Db, Fault> {
    crate::dir::create_dir(dir).map_err(sled::Error::Io)?;
    let config = sled::Config::new()
        .path(dir)
        .cache_capacity(cache_bytes)
        .mode(sled::Mode::LowSpace)
        .flush_every_ms(None);
    let deadline = Instant::now() + Duration::from_secs(3);
    loop {
        // A corrupt file can make sled panic. Rebuild the state instead of crashing the node.
        match std::panic::catch_unwind(AssertUnwindSafe(|| config.open())) {
            Ok(Ok(db)) => {
                restrict_to_owner(dir).map_err(sled::Error::Io)?;
                return Ok(db);
            }
            // We hold the directory lock, so sled's lock belongs to a previous handle that is still
            // closing.
            Ok(Err(sled::Error::Io(error)))
                if error.to_string().contains("lock") && Instant::now() < deadline =>
            {
                std::thread::park_timeout(Duration::from_millis(20));
            }
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(Fault::Panicked),
        }
    }
}

/// Restricts the existing files to the owner. Sled creates files according to the process umask;
/// the mode of the directory protects those created later.
fn restrict_to_owner(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let mode = if entry.file_type()?.is_dir() { 0o700 } else { 0o600 };
        std::fs::set_permissions(entry.path(), Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Writes history, then the other changes, then the marker, which is invalid in between.
fn write_batch(
    db: &sled::Db,
    writer: &mut Writer,
    batch: &FlushBatch,
    marker: Option<&StoredMarker>,
) -> Result<history::Appended, Fault> {
    let added =
        batch.history.iter().filter_map(|(key, change)| Some((key.as_slice(), change.as_deref()?)));
    let appended = writer.append(added)?;
    if let (Some((others, _)), Some(marker)) = (&batch.rest, marker) {
        // Each step must reach the file before the next one begins.
        db.insert(MARKER_KEY, MARKER_FLUSHING)?;
        db.flush()?;
        for (key, change) in others.iter() {
            match change {
                Some(value) => db.insert(key, value.as_slice())?,
                None => db.remove(key)?,
            };
        }
        db.flush()?;
        db.insert(MARKER_KEY, encode(marker))?;
        db.flush()?;
    }
    Ok(appended)
}

/// Leaks a failed sled instance so that it is never closed. Sled counts a failed writer as still
/// active, so closing or flushing would wait forever.
fn leak_sled(db: &sled::Db) {
    std::mem::forget(db.clone());
}

/// Opens the history files and checks that they match sled and contain `history` entries.
fn open_history(
    dir: &Path,
    db: &sled::Db,
    head: &Head,
    history: u64,
) -> Result<(HistoryIndex, Writer), Fault> {
    let Meta { revision, compacted, .. } = head.meta;
    let is_live =
        |key: &[u8]| history::revision(key).is_some_and(|it| compacted < it && it <= revision);
    let (index, writer) = HistoryIndex::open(dir.join("history"), is_live)?;
    let stray = db.range(HISTORY_START..HISTORY_END).next();
    if stray.is_some() || index.count() != history || !index.is_complete(compacted, revision) {
        Err(Fault::Marker)
    } else {
        Ok((index, writer))
    }
}

fn read_head(db: &sled::Db) -> Result<(Head, u64), Fault> {
    let Some(bytes) = db.get(MARKER_KEY)? else {
        return if db.is_empty() { Ok((Head::default(), 0)) } else { Err(Fault::Marker) };
    };
    if bytes.is_empty() {
        return Err(Fault::Unfinished);
    }
    let meta = smr_state::meta(&SledView(db)).map_err(fault)?;
    let stored: StoredMarker = postcard::from_bytes(&bytes).map_err(|_| Fault::Marker)?;
    if stored.marker.revision != meta.revision {
        return Err(Fault::Marker);
    }
    Ok((Head { marker: stored.marker, meta }, stored.history))
}

fn encode(stored: &StoredMarker) -> Vec<u8> {
    postcard::to_vec(stored).expect("a marker always serializes")
}

fn fault(error: smr_state::Error<Fault>) -> Fault {
    match error {
        smr_state::Error::View { source } => source,
        smr_state::Error::Corrupt { key } => Fault::Corrupt { key },
        smr_state::Error::Refused(_) => Fault::Marker,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
