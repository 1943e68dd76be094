//! Replaces `handle.rs` on systems other than Linux, where no virtual machine is ever started.

use std::time::Duration;

use rustix::process::{Pid, Signal};

pub(super) enum Handle {}

impl Handle {
    pub(super) fn open(_: Pid) -> Option<Self> {
        None
    }

    pub(super) fn command_line(&self) -> Option<Vec<u8>> {
        match *self {}
    }

    pub(super) fn signal(&self, _: Signal) {
        match *self {}
    }

    pub(super) fn has_ended(&self, _: Duration) -> bool {
        match *self {}
    }
}
