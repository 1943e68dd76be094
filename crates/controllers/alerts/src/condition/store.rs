//! The condition of a leader whose store accepts no writes.

use std::path::PathBuf;

use jiff::Timestamp;
use smr_model::{ProblemSubject, shell_word};

use super::{Condition, Urgency};

/// A leader's inability to write. It cannot be stored, so only that node knows of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WriteFault {
    pub(crate) node: String,
    pub(crate) cause: WriteFaultCause,
    pub(crate) since: Timestamp,
}

/// Why a store accepts no writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteFaultCause {
    /// The disk of this directory has too little space.
    DiskFull(PathBuf),
    /// I/O on its disk hangs.
    DiskStalled,
}

impl WriteFault {
    pub(crate) fn condition(&self) -> (ProblemSubject, Condition) {
        let Self { node, cause, since } = self;
        let (state, what, command, urgency) = match cause {
            WriteFaultCause::DiskFull(dir) => {
                let command = format!("df -h {}", shell_word(&dir.to_string_lossy()));
                ("disk full", "needs free space", command, Urgency::Failed)
            }
            WriteFaultCause::DiskStalled => {
                ("disk stalled", "does not respond", "dmesg | tail".to_owned(), Urgency::MayPass)
            }
        };

        let reason = format!(
            "the disk of the leader's data directory {what}: containers keep running, but nothing can be \
             changed, other problems go unreported, and the states shown are the last that were stored"
        );
        let condition = Condition::new(state, reason, format!("{command}  # on {node}"), *since);
        (ProblemSubject::Store(node.clone()), Condition { urgency, ..condition.on(node) })
    }
}
