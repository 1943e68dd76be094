//! A handle for a process that is not our child: a pidfd.
#![cfg(target_os = "linux")]

use std::{fs, os::fd::OwnedFd, time::Duration};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};

/// Refers to one process, even after its PID has been reused.
pub(super) struct Handle {
    pid: Pid,
    descriptor: OwnedFd,
}

impl Handle {
    pub(super) fn open(pid: Pid) -> Option<Self> {
        Some(Self { pid, descriptor: pidfd_open(pid, PidfdFlags::empty()).ok()? })
    }

    /// Returns the arguments, separated by null bytes.
    pub(super) fn command_line(&self) -> Option<Vec<u8>> {
        fs::read(format!("/proc/{}/cmdline", self.pid.as_raw_nonzero())).ok()
    }

    /// Sends a signal, unless the process has ended.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(&self.descriptor, signal);
    }

    /// Waits for the end of the process.
    pub(super) fn has_ended(&self, timeout: Duration) -> bool {
        let timeout = Timespec::try_from(timeout).ok();
        let mut events = [PollFd::new(&self.descriptor, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut events, timeout.as_ref())) == Ok(1)
    }
}
