//! The lock file `smr.lock` in the data directory.
//!
//! A plain pid file can outlive its process, and the pid can then be reused by an unrelated one.
//! The node therefore holds a lock on the file while it runs, and the pid is only trusted while the
//! lock is held.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FlockOperation, flock},
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};
use smr_cli_runtime::error::Error;

const LOCK_FILE: &str = "smr.lock";

/// The lock that a running node holds.
#[derive(Debug)]
pub(crate) struct DataDirLock {
    _locked: File,
}

impl DataDirLock {
    /// Locks the file and writes this process's id. Fails if another node holds the lock.
    pub(crate) fn acquire(data: &Path) -> Result<Self, Error> {
        let path = data.join(LOCK_FILE);
        let failed = |source| Error::Write { path: path.clone(), source };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(data).map_err(failed)?;
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(failed)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(Error::AlreadyRunning { dir: data.to_owned() }),
            Err(err) => return Err(failed(err.into())),
        }
        file.set_len(0)
            .and_then(|()| file.write_all(format!("{}\n", std::process::id()).as_bytes()))
            .map_err(failed)?;
        Ok(Self { _locked: file })
    }
}

/// The process of the node that runs in a data directory.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    /// The process id.
    pub pid: i32,
    pidfd: rustix::fd::OwnedFd,
}

/// Returns the node process that uses this data directory, if any.
pub(crate) fn find_process(data: &Path) -> Result<Option<NodeProcess>, Error> {
    let path = data.join(LOCK_FILE);
    let mut file = match File::open(&path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(Error::Read { path, source }),
        Ok(file) => file,
    };
    if !is_locked(&file, &path)? {
        return Ok(None);
    }
    let mut text = String::new();
    file.read_to_string(&mut text).map_err(|source| Error::Read { path: path.clone(), source })?;
    let not_ours = || Error::NotOurProcess { path: path.clone() };
    let pid = text.trim().parse().ok().and_then(Pid::from_raw).ok_or_else(not_ours)?;
    let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => pidfd,
        Err(Errno::SRCH) => return Ok(None),
        Err(err) => return Err(Error::Signal { pid: pid.as_raw_pid(), source: err.into() }),
    };
    // If the file is still locked, the pid was not reused before the pidfd was opened.
    let locked = is_locked(&file, &path)?;
    Ok(locked.then(|| NodeProcess { pid: pid.as_raw_pid(), pidfd }))
}

/// Returns whether a read failed because the data belongs to another user.
pub(crate) fn is_denied(err: &Error) -> bool {
    matches!(err, Error::Read { source, .. } if source.kind() == io::ErrorKind::PermissionDenied)
}

fn is_locked(file: &File, path: &Path) -> Result<bool, Error> {
    match flock(file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => {
            let _ = flock(file, FlockOperation::Unlock);
            Ok(false)
        }
        Err(Errno::WOULDBLOCK) => Ok(true),
        Err(err) => Err(Error::Read { path: path.to_owned(), source: err.into() }),
    }
}

impl NodeProcess {
    /// Sends `SIGTERM` and waits for the process to exit. Returns whether it exited in time.
    pub(crate) fn stop(&self, timeout: Duration) -> Result<bool, Error> {
        match pidfd_send_signal(&self.pidfd, Signal::TERM) {
            Ok(()) => self.wait(timeout),
            Err(Errno::SRCH) => Ok(true),
            Err(err) => Err(Error::Signal { pid: self.pid, source: err.into() }),
        }
    }

    /// Waits for the process to exit. Returns whether it exited in time.
    pub(crate) fn wait(&self, timeout: Duration) -> Result<bool, Error> {
        let failed = |err: Errno| Error::Signal { pid: self.pid, source: err.into() };
        let deadline = std::time::Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(std::time::Instant::now());
            let left = Timespec::try_from(left).unwrap_or_default();
            let mut fds = [PollFd::new(&self.pidfd, PollFlags::IN)];
            match poll(&mut fds, Some(&left)) {
                Ok(ready) => return Ok(ready > 0),
                Err(Errno::INTR) => {}
                Err(err) => return Err(failed(err)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_and_not_the_pid_shows_that_a_node_runs() {
        let dir = tempfile::tempdir().unwrap();
        assert!(find_process(dir.path()).unwrap().is_none());
        fs::write(dir.path().join(LOCK_FILE), "1\n").unwrap();
        assert!(find_process(dir.path()).unwrap().is_none(), "nobody holds it");
        let held = DataDirLock::acquire(dir.path()).unwrap();
        let found = find_process(dir.path()).unwrap().unwrap();
        assert_eq!(found.pid, std::process::id().cast_signed());
        let err = DataDirLock::acquire(dir.path()).unwrap_err();
        assert!(err.to_string().starts_with("a node is already running in `"), "{err}");
        drop(held);
        assert!(find_process(dir.path()).unwrap().is_none());
    }
}
