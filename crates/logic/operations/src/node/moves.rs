//! The sender of a move.

use std::time::Duration;

use jiff::Timestamp;

use crate::{
    failure::Failure,
    machine::{AllowedUsers, Clock, CopyCommand, Machine, OperationStep, TimeLimit},
};

const MAX_PASSES: usize = 5;
/// Another pass cannot make a stop much shorter than this.
const QUICK_PASS: Duration = Duration::from_secs(1);

/// Copies a set while it runs, stops it, copies the rest, and asks the leader to switch.
#[derive(Debug)]
pub struct Move {
    /// The name of the receiver.
    target: String,
    max_stop: Duration,
    phase: Phase,
    phase_began: Duration,
    /// How long each pass has taken.
    passes: Vec<Duration>,
    /// When the writers were stopped.
    stopped: Option<Clock>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    AwaitingJobs,
    CheckingUsers,
    CheckingData,
    Opening,
    LivePass,
    RecheckingData,
    RecheckingUsers,
    Stopping,
    LastPass,
    Verifying,
    Fencing,
    Reporting,
}

impl Move {
    /// Begins a move to the node with this name. It fails if the estimated downtime stays above `max_stop`.
    pub fn new(target: String, max_stop: Duration) -> Self {
        Self {
            target,
            max_stop,
            phase: Phase::New,
            phase_began: Duration::ZERO,
            passes: Vec::new(),
            stopped: None,
        }
    }

    /// The latest pass is the estimate for the next one.
    fn needs_live_pass(&self) -> Result<bool, Failure> {
        let Some((&latest, earlier)) = self.passes.split_last() else { return Ok(true) };
        let has_passes_left = self.passes.len() < MAX_PASSES;
        if latest > self.max_stop {
            return if has_passes_left {
                Ok(true)
            } else {
                Err(Failure::StopWouldBeLong(latest, self.max_stop))
            };
        }
        let is_improving = earlier.last().is_none_or(|before| latest < *before / 2);
        Ok(has_passes_left && is_improving && latest > QUICK_PASS)
    }

    fn stopped_at(&self) -> Timestamp {
        self.stopped.map(|it| it.time).unwrap_or_default()
    }
}

impl Machine for Move {
    type Command = CopyCommand;

    fn step(&mut self, now: Clock) -> Result<Option<OperationStep<CopyCommand>>, Failure> {
        match self.phase {
            Phase::LivePass | Phase::LastPass => {
                self.passes.push(now.elapsed.saturating_sub(self.phase_began))
            }
            Phase::Stopping => self.stopped = Some(now),
            _ => {}
        }
        self.phase_began = now.elapsed;
        self.phase = match self.phase {
            Phase::New => Phase::AwaitingJobs,
            Phase::AwaitingJobs => Phase::CheckingUsers,
            Phase::CheckingUsers => Phase::CheckingData,
            Phase::CheckingData => Phase::Opening,
            Phase::Opening | Phase::LivePass if self.needs_live_pass()? => Phase::LivePass,
            Phase::Opening | Phase::LivePass => Phase::RecheckingData,
            Phase::RecheckingData => Phase::RecheckingUsers,
            Phase::RecheckingUsers => Phase::Stopping,
            Phase::Stopping => Phase::LastPass,
            Phase::LastPass => Phase::Verifying,
            // After the report, the leader may switch at any time, even while this node is down.
            Phase::Verifying => Phase::Fencing,
            Phase::Fencing => Phase::Reporting,
            Phase::Reporting => return Ok(None),
        };
        let target = &self.target;
        let step = match self.phase {
            Phase::New | Phase::AwaitingJobs => OperationStep::new(CopyCommand::AwaitJobs)
                .showing("waiting for the jobs that use the data"),
            Phase::CheckingUsers | Phase::RecheckingUsers => {
                OperationStep::new(CopyCommand::CheckUsers(AllowedUsers::Members))
            }
            Phase::CheckingData | Phase::RecheckingData => {
                OperationStep::new(CopyCommand::CheckData)
            }
            Phase::Opening => {
                OperationStep::new(CopyCommand::Open).showing(format!("preparing {target}"))
            }
            Phase::LivePass => OperationStep::new(CopyCommand::SendLive)
                .showing(format!("copying to {target}, pass {}", self.passes.len() + 1)),
            Phase::Stopping => OperationStep::new(CopyCommand::StopWriters).showing("stopping"),
            Phase::LastPass => OperationStep::new(CopyCommand::SendLast(self.stopped_at()))
                .showing("copying the rest during the stop"),
            Phase::Verifying => OperationStep::new(CopyCommand::CheckNoWriterRuns),
            Phase::Fencing => OperationStep::new(CopyCommand::RaiseFence { awaits_switch: true }),
            Phase::Reporting => {
                let seconds = self.passes.last().map_or(0.0, Duration::as_secs_f64);
                OperationStep::new(CopyCommand::Report(self.stopped_at()))
                    .showing(format!("moved to {target}; the last pass took {seconds:.2} s"))
            }
        };
        let limit = self.stopped.map(|stopped| TimeLimit {
            deadline: stopped.elapsed.saturating_add(self.max_stop.saturating_mul(2)),
            failure: Failure::StopTooLong(self.max_stop),
        });
        Ok(Some(OperationStep { limit, ..step }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_stops_its_replicas_once_another_pass_would_gain_little() {
        let goes_on = |seconds: &[u64]| {
            let passes = seconds.iter().copied().map(Duration::from_secs).collect();
            Move { passes, ..Move::new(String::new(), Duration::from_secs(30)) }
                .needs_live_pass()
                .ok()
        };
        for seconds in [&[][..], &[20, 9], &[31; 4]] {
            assert_eq!(goes_on(seconds), Some(true), "{seconds:?}");
        }
        for seconds in [&[1][..], &[20, 10], &[900, 300, 100, 40, 15]] {
            assert_eq!(goes_on(seconds), Some(false), "{seconds:?}");
        }
        assert_eq!(goes_on(&[31; 5]), None);
    }

    #[test]
    fn all_that_follows_the_stop_shares_one_deadline() {
        let mut machine = Move::new(String::new(), Duration::from_secs(30));
        let steps = (0..).map_while(|second| {
            machine
                .step(Clock { time: Timestamp::UNIX_EPOCH, elapsed: Duration::from_secs(second) })
                .unwrap()
        });
        let deadlines: Vec<_> =
            steps.map(|step| step.limit.map_or(0, |limit| limit.deadline.as_secs())).collect();
        assert_eq!(deadlines, [0, 0, 0, 0, 0, 0, 0, 0, 68, 68, 68, 68]);
    }
}
