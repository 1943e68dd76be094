//! Checks that no running node holds the data directory.

use std::{fs::File, path::Path};

use anyhow::bail;
use rustix::fs::{FlockOperation, flock};

/// Fails if a running node holds the lock of the store.
pub(crate) fn ensure_node_stopped(dir: &Path) -> anyhow::Result<()> {
    let Ok(lock) = File::open(dir.join("lock")) else { return Ok(()) };
    if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
        bail!("a node is running on `{}`; stop it first with `smr stop`", dir.display());
    }
    Ok(())
}
