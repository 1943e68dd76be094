//! Wakes threads that are blocked in `poll`.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    time::Duration,
};

use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll},
    io::Errno,
};

/// An eventfd that one thread raises and others wait for.
#[derive(Debug)]
pub(super) struct Signal(OwnedFd);

impl Signal {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wakes current and future waiters until [`Self::lower`] is called.
    pub(super) fn raise(&self) {
        // Fails only if the counter is full, in which case the signal is already raised.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    /// Resets the signal.
    pub(super) fn lower(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

impl AsFd for Signal {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The reason a wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ready {
    /// The signal was raised.
    Signal,
    /// The file is readable, or writable if that was requested.
    File,
    /// The wait timed out or was interrupted.
    Timeout,
}

/// Waits until `signal` is raised, `file` is readable (writable if its flag is set), or `timeout` has
/// elapsed.
pub(super) fn wait(
    signal: &Signal,
    file: Option<(&dyn AsFdDyn, bool)>,
    timeout: Option<Duration>,
) -> io::Result<Ready> {
    let timeout = timeout.map(|timeout| Timespec {
        tv_sec: timeout.as_secs().try_into().unwrap_or(i64::MAX),
        tv_nsec: timeout.subsec_nanos().into(),
    });
    let signal = PollFd::new(&signal.0, PollFlags::IN);
    let result = match file {
        Some((file, write)) => {
            let flags = if write { PollFlags::OUT } else { PollFlags::IN };
            let file = file.borrowed();
            let mut all = [signal, PollFd::from_borrowed_fd(file, flags)];
            poll(&mut all, timeout.as_ref()).map(|_| (all[0].revents(), all[1].revents()))
        }
        None => {
            let mut all = [signal];
            poll(&mut all, timeout.as_ref()).map(|_| (all[0].revents(), PollFlags::empty()))
        }
    };
    match result {
        Ok((signal, _)) if !signal.is_empty() => Ok(Ready::Signal),
        Ok((_, file)) if !file.is_empty() => Ok(Ready::File),
        Ok(_) | Err(Errno::INTR) => Ok(Ready::Timeout),
        Err(error) => Err(error.into()),
    }
}

/// [`AsFd`] for use as a trait object.
pub(super) trait AsFdDyn {
    fn borrowed(&self) -> BorrowedFd<'_>;
}

impl<T: AsFd> AsFdDyn for T {
    fn borrowed(&self) -> BorrowedFd<'_> {
        self.as_fd()
    }
}
