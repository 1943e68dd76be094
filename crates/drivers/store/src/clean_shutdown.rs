//! Tracks whether the files of the applied state can be trusted.
//!
//! Sled's writes are not synced. They survive a process exit, but a power loss can drop some of
//! them without sled noticing. The state is therefore reused only if it was closed and synced, or
//! if the host has not rebooted since it was opened. Otherwise it is rebuilt from the snapshot and
//! the log.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use crate::dir::{sync_dir, write_durably};

const CLEAN: &str = "clean\n";
const SUSPECT: &str = "suspect\n";

/// A status file next to the state that records whether it is clean, in use or suspect.
#[derive(Debug)]
pub(crate) struct CleanShutdown {
    state: PathBuf,
    status_file: PathBuf,
    suspect: AtomicBool,
}

impl CleanShutdown {
    pub(crate) fn new(state: &Path) -> Self {
        let note = state.with_extension("note");
        Self { state: state.to_owned(), status_file: note, suspect: AtomicBool::new(false) }
    }

    /// Returns whether the state can be reused.
    pub(crate) fn is_trusted(&self) -> bool {
        let note = fs::read_to_string(&self.status_file).unwrap_or_default();
        note == CLEAN || in_use_status().is_some_and(|open| note == open)
    }

    /// Marks the state as in use.
    pub(crate) fn mark_in_use(&self) -> io::Result<()> {
        self.write(&in_use_status().unwrap_or_default())
    }

    fn write(&self, text: &str) -> io::Result<()> {
        write_durably(&self.status_file, text.as_bytes()).or_else(|error| {
            // A missing file also forces a rebuild, and removing it needs no disk space.
            match fs::remove_file(&self.status_file) {
                Err(missing) if missing.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            sync_dir(self.status_file.parent().unwrap_or(&self.state))
        })
    }

    /// Marks the state as failed, so that the next start rebuilds it.
    pub(crate) fn mark_suspect(&self) {
        if !self.suspect.swap(true, Ordering::AcqRel)
            && let Err(error) = self.write(SUSPECT)
        {
            tracing::warn!(error = %error, file = %self.status_file.display(), "cannot mark the applied state as failed");
        }
    }

    /// Syncs the closed state and marks it as clean.
    pub(crate) fn mark_clean(&self) -> io::Result<()> {
        if self.suspect.load(Ordering::Acquire) {
            return Ok(());
        }
        sync_tree(&self.state)?;
        write_durably(&self.status_file, CLEAN.as_bytes())
    }
}

/// Returns the status of a state in use, which contains the current boot ID.
fn in_use_status() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("open {}\n", boot.trim()))
}

fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_tree(&entry.path())?;
        } else {
            File::open(entry.path())?.sync_all()?;
        }
    }
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cleanly_closed_state_or_one_from_this_boot_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        fs::create_dir(&state).unwrap();
        assert!(!CleanShutdown::new(&state).is_trusted(), "nothing known");
        let trust = CleanShutdown::new(&state);
        trust.mark_in_use().unwrap();
        assert!(CleanShutdown::new(&state).is_trusted(), "the process was killed");
        trust.mark_clean().unwrap();
        assert!(CleanShutdown::new(&state).is_trusted(), "closed");
        fs::write(state.with_extension("note"), "open another-run\n").unwrap();
        assert!(!CleanShutdown::new(&state).is_trusted(), "the system was started anew");
        trust.mark_in_use().unwrap();
        trust.mark_suspect();
        trust.mark_clean().unwrap();
        assert!(!CleanShutdown::new(&state).is_trusted(), "it failed");
    }
}
