//! Opens the log, snapshot and applied state and makes them consistent before consensus starts.

use std::{path::Path, sync::Arc, sync::mpsc};

use crate::{
    OpenError, Options,
    applied::{Applied, Fault, move_aside, remove_aside},
    batch::LogId,
    dir::{DataDir, is_full},
    snapshots::{Snapshots, load, open_error},
    wal::Wal,
};

/// The on-disk components, opened and consistent.
pub(crate) struct Disk {
    pub(crate) dir: Arc<DataDir>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) applied: Arc<Applied>,
}

/// Opens all on-disk components. Blocks.
pub(crate) fn open_disk(options: &Options) -> Result<Disk, OpenError> {
    let dir = Arc::new(DataDir::open(&options.dir, options.node_id)?);
    let snapshots = Arc::new(Snapshots::open(&dir.snapshots())?);
    // The log is created first, so any other data implies that a log existed.
    let used = dir.state().exists() || snapshots.current().is_some();
    let missing = Wal::is_missing(&dir.wal());
    if used && missing.map_err(|source| OpenError::Io { file: dir.wal(), source })? {
        return Err(OpenError::Damaged { file: dir.wal(), offset: 0, what: "the log is missing" });
    }
    let wal = Arc::new(Wal::open(&dir.wal(), options.segment_bytes)?);
    let (applied, is_rebuilt) = open_applied(&dir.state(), options.cache_bytes)?;
    let applied = Arc::new(applied);
    reconcile(&wal, &snapshots, &applied, &dir)?;
    if is_rebuilt {
        remove_aside(&dir.state());
    }
    Ok(Disk { dir, wal, snapshots, applied })
}

/// Opens the applied state. If that fails, moves it aside and starts an empty one, to be rebuilt.
/// The flag is set if the old state was merely unfinished or from another version, and so is not
/// worth keeping for diagnosis.
fn open_applied(dir: &Path, cache_bytes: u64) -> Result<(Applied, bool), OpenError> {
    let failed = |source: Box<dyn std::error::Error + Send + Sync>| OpenError::State {
        dir: dir.to_owned(),
        source,
    };
    match Applied::open(dir, cache_bytes) {
        Ok(applied) => Ok((applied, false)),
        Err(Fault::Sled { source: sled::Error::Io(source) }) if is_full(&source) => {
            Err(OpenError::DiskFull { dir: dir.parent().unwrap_or(dir).to_owned(), source })
        }
        Err(fault) => {
            tracing::warn!(error = %fault, dir = %dir.display(), "rebuilding the applied state from the snapshot and \
                log");
            move_aside(dir).map_err(|error| failed(error.into()))?;
            if matches!(fault, Fault::Unfinished) {
                // An ordinary kill. Remove the old state now: the disk may not fit two copies.
                remove_aside(dir);
            }
            let applied = Applied::open(dir, cache_bytes).map_err(|fault| failed(fault.into()))?;
            Ok((applied, matches!(fault, Fault::Unfinished)))
        }
    }
}

/// Reconciles the log, snapshot and applied state, so that the log continues from the last applied
/// entry.
fn reconcile(
    wal: &Wal,
    snapshots: &Snapshots,
    applied: &Applied,
    dir: &DataDir,
) -> Result<(), OpenError> {
    let snapshot = snapshots.current();
    let snapshot_end = snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
    let (purged, last) = wal.bounds();

    // Entries are synced before they are applied, so a shorter log has lost files.
    let applied_end = applied.head().marker.last_applied;
    if index(last) < index(applied_end) && index(snapshot_end) < index(applied_end) {
        return Err(OpenError::Damaged {
            file: dir.wal(),
            offset: 0,
            what: "the log is missing entries that were applied",
        });
    }
    let committed = wal.committed();
    if index(last) < index(committed) && index(snapshot_end) < index(committed) {
        return Err(OpenError::Damaged {
            file: dir.wal(),
            offset: 0,
            what: "the log is missing entries that were committed",
        });
    }
    if index(purged) > index(snapshot_end) && index(purged) > index(applied_end) {
        return Err(OpenError::Damaged {
            file: dir.snapshots(),
            offset: 0,
            what: "the snapshot that precedes the log is missing",
        });
    }

    let needs_snapshot = index(applied_end) < index(purged)
        || (index(applied_end) < index(snapshot_end) && index(last) < index(snapshot_end));
    if needs_snapshot {
        let (_, path) = snapshot.as_ref().ok_or_else(|| OpenError::Damaged {
            file: dir.snapshots(),
            offset: 0,
            what: "the snapshot that precedes the log is missing",
        })?;
        load(applied, path).map_err(open_error)?;
    }

    // A restored snapshot, or one installed just before a crash, may be ahead of the whole log.
    if let Some(end) = snapshot_end
        && index(last) < end.index + 1
    {
        durably(|done| wal.purge(end, done))
            .map_err(|source| OpenError::Io { file: dir.wal(), source })?;
    }

    // A snapshot contains only committed entries, but the log persists the commit point only with
    // the next append. Advance the commit point to the snapshot; otherwise consensus would purge
    // entries before applying them.
    if let Some(end) = snapshot_end.filter(|end| wal.committed() < Some(*end)) {
        let found = wal.entries(end.index..=end.index);
        let found = found.map_err(|source| OpenError::Io { file: dir.wal(), source })?;
        if found.first().is_none_or(|entry| entry.log_id == end) {
            wal.set_committed(Some(end));
        }
    }
    Ok(())
}

/// Starts a log operation and blocks until it is durable.
pub(crate) fn durably(
    start: impl FnOnce(Box<dyn FnOnce(std::io::Result<()>) + Send>),
) -> std::io::Result<()> {
    let (answer, durable) = mpsc::channel();
    start(Box::new(move |result| {
        let _ = answer.send(result);
    }));
    durable.recv().unwrap_or_else(|_| Err(std::io::Error::other("the log is closed")))
}

/// Returns the number of entries up to and including `id`.
fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}
