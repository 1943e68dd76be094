//! The sender of a standby's update.

use std::time::Duration;

use jiff::Timestamp;

use crate::{
    failure::Failure,
    machine::{AllowedUsers, Clock, CopyCommand, Machine, OperationStep, TimeLimit},
};

/// Copies a set while it runs, reads the rest during a pause, and sends that afterwards.
#[derive(Debug, Default)]
pub struct StandbyUpdate {
    /// The name of the receiver.
    target: String,
    phase: Phase,
    pause_began: Duration,
    pause_ended: Duration,
    /// After this update, the standby has every write up to this time.
    as_of: Timestamp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    New,
    AwaitingStart,
    CheckingUsers,
    CheckingData,
    Opening,
    LivePass,
    Fencing,
    AwaitingRestart,
    BlockingStarts,
    Pausing,
    Spooling,
    Verifying,
    Resuming,
    RecheckingData,
    SendingSpool,
    Reporting,
}

impl StandbyUpdate {
    /// The longest pause.
    pub const MAX_PAUSE: Duration = Duration::from_secs(30);

    /// Begins an update of the standby on the node with this name.
    pub fn new(target: String) -> Self {
        Self { target, ..Self::default() }
    }
}

impl Machine for StandbyUpdate {
    type Command = CopyCommand;

    fn step(&mut self, now: Clock) -> Result<Option<OperationStep<CopyCommand>>, Failure> {
        match self.phase {
            Phase::BlockingStarts => self.pause_began = now.elapsed,
            Phase::Pausing => self.as_of = now.time,
            Phase::Resuming => self.pause_ended = now.elapsed,
            _ => {}
        }

        self.phase = match self.phase {
            // A pause delays the first health check. Wait before the pass: later changes lengthen the pause.
            Phase::New => Phase::AwaitingStart,
            Phase::AwaitingStart => Phase::CheckingUsers,
            Phase::CheckingUsers => Phase::CheckingData,
            Phase::CheckingData => Phase::Opening,
            Phase::Opening => Phase::LivePass,
            // A complete standby may take over at any time, even while this node is down.
            Phase::LivePass => Phase::Fencing,
            // A release asks for an update, so its new container may have started during the pass.
            Phase::Fencing => Phase::AwaitingRestart,
            Phase::AwaitingRestart => Phase::BlockingStarts,
            Phase::BlockingStarts => Phase::Pausing,
            Phase::Pausing => Phase::Spooling,
            Phase::Spooling => Phase::Verifying,
            Phase::Verifying => Phase::Resuming,
            // The spool commits the update, and the files may have gone since the first check.
            Phase::Resuming => Phase::RecheckingData,
            Phase::RecheckingData => Phase::SendingSpool,
            Phase::SendingSpool => Phase::Reporting,
            Phase::Reporting => return Ok(None),
        };

        let Self { target, as_of, .. } = &*self;
        let during_pause = |command| {
            let limit = TimeLimit {
                deadline: self.pause_began + Self::MAX_PAUSE,
                failure: Failure::PauseTooLong(Self::MAX_PAUSE),
            };
            OperationStep { limit: Some(limit), ..OperationStep::new(command) }
        };
        Ok(Some(match self.phase {
            Phase::New | Phase::AwaitingStart | Phase::AwaitingRestart => {
                OperationStep::new(CopyCommand::AwaitReady)
                    .showing("waiting until the replica has started")
            }
            Phase::CheckingUsers => {
                OperationStep::new(CopyCommand::CheckUsers(AllowedUsers::Pausable))
                    .showing(format!("preparing {target}"))
            }
            Phase::CheckingData | Phase::RecheckingData => {
                OperationStep::new(CopyCommand::CheckData)
            }
            Phase::Opening => OperationStep::new(CopyCommand::Open),
            Phase::LivePass => {
                OperationStep::new(CopyCommand::SendLive).showing(format!("copying to {target}"))
            }
            Phase::Fencing => OperationStep::new(CopyCommand::RaiseFence { awaits_switch: false }),
            Phase::BlockingStarts => OperationStep::new(CopyCommand::BlockStarts)
                .showing("reading the rest during a pause"),
            Phase::Pausing => during_pause(CopyCommand::PauseWriters),
            Phase::Spooling => during_pause(CopyCommand::Spool(*as_of)),
            Phase::Verifying => during_pause(CopyCommand::CheckNoWriterRuns),
            Phase::Resuming => OperationStep::new(CopyCommand::ResumeWriters),
            Phase::SendingSpool => OperationStep::new(CopyCommand::SendSpool)
                .showing(format!("sending the rest to {target}")),
            Phase::Reporting => {
                let pause = self.pause_ended.saturating_sub(self.pause_began).as_secs_f64();
                OperationStep::new(CopyCommand::Report(*as_of)).showing(format!(
                    "the standby on {target} is from {as_of:.0}; the pause took {pause:.2} s"
                ))
            }
        }))
    }
}
