//! Preallocates the next log file on a separate thread.
//!
//! Purged files are recycled. As long as the log is purged regularly, no files are allocated,
//! zeroed or removed, all of which would delay the syncs of the log.

use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc},
    thread::JoinHandle,
};

use super::segment::{Allocated, allocate_spare, segment_path, spare_path};
use crate::dir::sync_dir;

/// Maximum number of files kept for reuse: about as many as one purge releases.
const MAX_SPARE_FILES: usize = 4;

/// State of the preallocated files.
#[derive(Debug, Default)]
struct State {
    ready: Vec<Allocated>,
    /// Counter for file names. Names are never reused, so a file that is becoming a log file cannot
    /// be confused with one that is being allocated.
    next_name: u64,
    /// Number of finished allocation attempts, by which a waiter detects that its request was
    /// handled.
    attempts: u64,
    failure: Option<io::ErrorKind>,
}

/// Handle to the allocating thread.
#[derive(Debug)]
pub(crate) struct Spare {
    dir: PathBuf,
    size: u64,
    state: Mutex<State>,
    changed: Condvar,
}

/// Work for the allocating thread.
#[derive(Debug)]
pub(crate) enum Job {
    /// Ensure that a spare file is ready.
    Prepare,
    /// Recycle or remove a log file that is no longer needed.
    Retire(u64),
}

impl Spare {
    /// Starts the thread; it ends when the sender is dropped.
    pub(crate) fn start(
        dir: PathBuf,
        size: u64,
    ) -> io::Result<(Arc<Self>, mpsc::Sender<Job>, JoinHandle<()>)> {
        let spare = Arc::new(Self { dir, size, state: Mutex::default(), changed: Condvar::new() });
        let (jobs, inbox) = mpsc::channel::<Job>();
        let worker = Arc::clone(&spare);
        let thread = std::thread::Builder::new().name("smr-wal-spare".into()).spawn(move || {
            let mut retired = VecDeque::new();
            for job in inbox {
                match job {
                    Job::Prepare => worker.prepare(),
                    Job::Retire(sequence) => retired.push_back(sequence),
                }
                worker.retire(&mut retired);
            }
        })?;
        Ok((spare, jobs, thread))
    }

    /// Returns whether a spare file is ready.
    pub(crate) fn is_ready(&self) -> bool {
        !self.lock().ready.is_empty()
    }

    /// Takes a ready file, or allocates one synchronously.
    pub(crate) fn take(&self) -> io::Result<Allocated> {
        let ready = self.lock().ready.pop();
        ready.map_or_else(|| self.allocate(self.size), Ok)
    }

    /// Allocates a file of any size.
    pub(crate) fn allocate(&self, size: u64) -> io::Result<Allocated> {
        allocate_spare(self.free_path(), size)
    }

    fn free_path(&self) -> PathBuf {
        let mut state = self.lock();
        state.next_name += 1;
        spare_path(&self.dir, state.next_name)
    }

    /// Returns the number of finished attempts, to pass to [`Spare::wait`].
    pub(crate) fn attempts(&self) -> u64 {
        self.lock().attempts
    }

    /// Waits until an attempt after `seen` finished or a file is ready.
    pub(crate) fn wait(&self, seen: u64) -> Result<(), io::ErrorKind> {
        let mut state = self.lock();
        while state.ready.is_empty() && state.attempts == seen {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        match (!state.ready.is_empty(), state.failure) {
            (false, Some(kind)) => Err(kind),
            _ => Ok(()),
        }
    }

    fn prepare(&self) {
        if !self.is_ready() {
            let result = self.allocate(self.size);
            let mut state = self.lock();
            state.failure = result.as_ref().err().map(io::Error::kind);
            state.ready.extend(result.ok());
        }
        self.lock().attempts += 1;
        self.changed.notify_all();
    }

    /// Retires log files, oldest first. A failure is retried later and blocks the remaining files,
    /// because a gap in the sequence would look like a lost file.
    fn retire(&self, retired: &mut VecDeque<u64>) {
        while let Some(&sequence) = retired.front() {
            let path = segment_path(&self.dir, sequence);
            if let Err(error) = self.retire_one(&path) {
                tracing::warn!(error = %error, file = %path.display(), "cannot retire a log file, will try again");
                return;
            }
            retired.pop_front();
        }
    }

    fn retire_one(&self, path: &Path) -> io::Result<()> {
        let reusable = self.lock().ready.len() < MAX_SPARE_FILES
            && fs::metadata(path).is_ok_and(|meta| meta.len() == self.size);
        if !reusable {
            match fs::remove_file(path) {
                // An earlier attempt already removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
            return sync_dir(&self.dir);
        }
        let spare = self.free_path();
        fs::rename(path, &spare)?;
        // Sync before reuse: a power loss must not restore the old name with new content.
        sync_dir(&self.dir)?;
        // The next use has a new salt, which invalidates the old content.
        let file = crate::dir::create_file(&spare, false)?;
        self.lock().ready.push(Allocated { path: spare, file });
        self.changed.notify_all();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_retired_in_order_even_when_one_cannot_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let spare = Spare {
            dir: dir.path().to_owned(),
            size: 1 << 20,
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        let path = |sequence| segment_path(dir.path(), sequence);
        // Removing a directory like a file fails.
        fs::create_dir(path(1)).unwrap();
        fs::write(path(2), "").unwrap();
        let mut retired = VecDeque::from([1, 2]);
        spare.retire(&mut retired);
        assert!(retired.len() == 2 && path(2).exists(), "no gap");
        fs::remove_dir(path(1)).unwrap();
        spare.retire(&mut retired);
        assert!(retired.is_empty() && !path(2).exists());
    }
    #[test]
    fn some_retired_files_are_reused() {
        let dir = tempfile::tempdir().unwrap();
        let spare = Spare {
            dir: dir.path().to_owned(),
            size: 4096,
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        let files = MAX_SPARE_FILES as u64 + 2;
        for sequence in 1..=files {
            fs::write(segment_path(dir.path(), sequence), [7; 4096]).unwrap();
        }
        // A file of a different size cannot be reused.
        fs::write(segment_path(dir.path(), files + 1), "").unwrap();
        let mut retired = (1..=files + 1).collect();
        spare.retire(&mut retired);
        assert!(retired.is_empty());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), MAX_SPARE_FILES);
        let taken: Vec<_> = (0..MAX_SPARE_FILES).map(|_| spare.take().unwrap()).collect();
        assert!(!spare.is_ready());
        assert!(taken.iter().all(|it| fs::metadata(&it.path).unwrap().len() == 4096));
    }
}
