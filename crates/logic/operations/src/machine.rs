//! The shape of an operation on its node: a state machine that names one command at a time.

use std::time::Duration;

use jiff::Timestamp;

use crate::failure::Failure;

/// An operation with named phases.
///
/// The executor calls [`step`](Self::step) at the start and after each command that has succeeded. A
/// failed command, a cancellation and a crash all end the operation where it is, and let its replicas
/// resume. So the data must be safe after every command.
pub trait Machine {
    /// What it asks of its executor.
    type Command;

    /// Enters the next phase. Returns `None` once the operation is complete.
    fn step(&mut self, now: Clock) -> Result<Option<OperationStep<Self::Command>>, Failure>;
}

/// The time of a step.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The node's clock, which may be set at any time.
    pub time: Timestamp,
    /// The time since the operation began.
    pub elapsed: Duration,
}

/// The work of one phase.
#[derive(Debug)]
pub struct OperationStep<C> {
    /// What to do.
    pub command: C,
    /// What users see from now on.
    pub progress: Option<String>,
    /// When to give up.
    pub limit: Option<TimeLimit>,
}

/// A command's deadline, and the failure to report if it is missed.
#[derive(Debug)]
pub struct TimeLimit {
    /// As in [`Clock::elapsed`].
    pub deadline: Duration,
    /// The result of the operation if that passes.
    pub failure: Failure,
}

impl<C> OperationStep<C> {
    pub(crate) fn new(command: C) -> Self {
        Self { command, progress: None, limit: None }
    }

    pub(crate) fn showing(self, progress: impl Into<String>) -> Self {
        Self { progress: Some(progress.into()), ..self }
    }
}

/// A command for the sender of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyCommand {
    /// Waits a while for replicas that are starting to become ready.
    AwaitReady,
    /// Waits a while for the jobs and one-off containers that use the volumes to end.
    AwaitJobs,
    /// Fails if another container than these uses the volumes.
    CheckUsers(AllowedUsers),
    /// Examines the volumes, stores what it has found, and calls [`Plan::check_source`](crate::Plan::check_source).
    CheckData,
    /// Starts the copier at both ends, and learns what the receiver has.
    Open,
    /// Sends what has changed, while the writers run.
    SendLive,
    /// Stops the writers, and lets none start.
    StopWriters,
    /// Lets no writer start, and waits for the starts that have begun.
    BlockStarts,
    /// Pauses the writers.
    PauseWriters,
    /// Sends the rest. The receiver then has every write up to this time.
    SendLast(Timestamp),
    /// Like `SendLast`, into a local file, so that a pause need not wait for the network.
    Spool(Timestamp),
    /// Fails if a writer was started or resumed.
    CheckNoWriterRuns,
    /// Resumes the writers.
    ResumeWriters,
    /// Sends the file that `Spool` has written.
    SendSpool,
    /// Calls [`Fences::raise`](crate::Fences::raise), and syncs the fence to the disk.
    RaiseFence {
        /// Whether nothing may start until the move has ended.
        awaits_switch: bool,
    },
    /// Calls [`Plan::report_copy`](crate::Plan::report_copy) until the leader has decided.
    Report(Timestamp),
}

/// The containers that may use the volumes of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowedUsers {
    /// The replicas of the set, which move with it.
    Members,
    /// Readers, and the containers of smr, which it can pause.
    Pausable,
    /// None at all.
    Nobody,
}
