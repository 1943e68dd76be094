//! Saves a replica's data, alone or in step with the other parts of its project's backup.

use std::{collections::VecDeque, time::Duration};

use smr_model::{PartStage, ProjectPart, spec::BackupMode};

use crate::{
    failure::Failure,
    machine::{Clock, Machine, OperationStep, TimeLimit},
};

/// Makes a snapshot that is not yet tagged. Each phase is one command.
///
/// No part resumes before all have saved, so the pauses overlap whatever the clocks say. Dumps and
/// members wait for nobody here, and so come first.
#[derive(Debug)]
pub struct VolumeBackup {
    remaining: VecDeque<BackupCommand>,
    mode: BackupMode,
    max_pause: Duration,
    /// When the writers must resume, once they rest.
    deadline: Option<Duration>,
}

/// A command for the node of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupCommand {
    /// Copies the files while the writers run.
    FirstPass,
    /// Waits a while for the jobs that use the volumes to end.
    AwaitJobs,
    /// Waits a while for replicas that are starting to become ready.
    AwaitReady,
    /// Runs `before`.
    RunBefore,
    /// Lets no writer start, and waits for the starts that have begun.
    BlockStarts,
    /// Stops the writers, and lets none start.
    StopWriters,
    /// Pauses the writers.
    PauseWriters,
    /// Copies what has changed.
    LastPass,
    /// Fails if a writer was started or resumed.
    CheckNoWriterRuns,
    /// Waits until the replica is ready, runs `before`, and saves a dump.
    SaveDump,
    /// Copies the files while they may change.
    SaveLive,
    /// Calls [`Plan::meet`](crate::Plan::meet) for at most this long. If that fails, the backup goes on
    /// alone, and meets nobody again.
    Meet(PartStage, Duration),
}

impl VolumeBackup {
    /// How long a part waits for the others while its service runs.
    pub const PATIENCE: Duration = Duration::from_hours(2);

    /// Begins a backup, which may be a part of the project's.
    pub fn new(mode: BackupMode, max_pause: Duration, part: Option<&ProjectPart>) -> Self {
        use BackupCommand::{
            AwaitJobs, AwaitReady, BlockStarts, CheckNoWriterRuns, FirstPass, LastPass, Meet,
            PauseWriters, RunBefore, SaveDump, SaveLive, StopWriters,
        };
        let prepared = Meet(PartStage::Prepared, Self::PATIENCE);
        let saved = Meet(PartStage::Saved, max_pause);
        let mut commands = match mode {
            BackupMode::Dump => vec![SaveDump],
            BackupMode::Live => vec![Meet(PartStage::Saved, Self::PATIENCE), RunBefore, SaveLive],
            // A service that stops cleanly may need the others, so none is paused until then.
            BackupMode::Pause => vec![
                FirstPass,
                AwaitReady,
                prepared,
                RunBefore,
                BlockStarts,
                Meet(PartStage::Ready, max_pause),
                PauseWriters,
                LastPass,
                CheckNoWriterRuns,
                saved,
            ],
            // Half of its time remains for the last pass, if it has to make that alone.
            BackupMode::Stop => vec![
                FirstPass,
                AwaitJobs,
                prepared,
                RunBefore,
                StopWriters,
                Meet(PartStage::Ready, max_pause / 2),
                LastPass,
                CheckNoWriterRuns,
                saved,
            ],
        };
        if part.is_none_or(|part| part.takes_turn) {
            commands.retain(|command| !matches!(command, Meet(..)));
        }
        Self { remaining: commands.into(), mode, max_pause, deadline: None }
    }

    /// Returns the end of the pause or the stop, which begins now unless it has begun.
    fn rest_until(&mut self, now: Clock) -> Duration {
        *self.deadline.get_or_insert(now.elapsed.saturating_add(self.max_pause))
    }
}

impl Machine for VolumeBackup {
    type Command = BackupCommand;

    fn step(&mut self, now: Clock) -> Result<Option<OperationStep<BackupCommand>>, Failure> {
        let Some(command) = self.remaining.pop_front() else { return Ok(None) };
        let step = OperationStep::new(command);
        let copying = format!("copying the rest during a {}", self.mode.as_str());
        Ok(Some(match command {
            BackupCommand::FirstPass | BackupCommand::SaveLive => step.showing("copying"),
            BackupCommand::AwaitJobs => step.showing("waiting for the jobs that use the data"),
            BackupCommand::AwaitReady => step.showing("waiting until the replica has started"),
            BackupCommand::StopWriters => step.showing("stopping the replica"),
            BackupCommand::PauseWriters | BackupCommand::LastPass => {
                let limit = Some(TimeLimit {
                    deadline: self.rest_until(now),
                    failure: Failure::BackupPauseTooLong(self.max_pause),
                });
                let progress = (command == BackupCommand::LastPass).then_some(copying);
                OperationStep { command, progress, limit }
            }
            BackupCommand::Meet(stage, mut limit) => {
                let is_stopped = stage == PartStage::Ready && self.mode == BackupMode::Stop;
                if is_stopped || self.deadline.is_some() {
                    limit = limit.min(self.rest_until(now).saturating_sub(now.elapsed));
                }
                OperationStep::new(BackupCommand::Meet(stage, limit))
            }
            _ => step,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long each wait may last, if every command takes four seconds.
    fn waits(mode: BackupMode, part: Option<&ProjectPart>) -> Vec<u64> {
        let mut machine = VolumeBackup::new(mode, Duration::from_secs(30), part);
        let mut now = Clock { time: jiff::Timestamp::UNIX_EPOCH, elapsed: Duration::ZERO };
        let mut waits = Vec::new();
        while let Some(step) = machine.step(now).unwrap() {
            if let BackupCommand::Meet(_, limit) = step.command {
                waits.push(limit.as_secs());
            }
            now.elapsed += Duration::from_secs(4);
        }
        waits
    }

    #[test]
    fn waiting_for_other_parts_counts_towards_the_longest_pause() {
        let part = ProjectPart::default();
        assert_eq!(waits(BackupMode::Pause, Some(&part)), [7200, 30, 18]);
        assert_eq!(waits(BackupMode::Stop, Some(&part)), [7200, 15, 18]);

        let member = ProjectPart { takes_turn: true, ..part };
        assert!(waits(BackupMode::Pause, Some(&member)).is_empty());
        assert!(waits(BackupMode::Pause, None).is_empty());
    }
}
