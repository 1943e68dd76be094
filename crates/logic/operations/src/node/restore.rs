//! Replaces a replica's data by a snapshot.

use std::{collections::VecDeque, time::Duration};

use smr_keyspace::LOCATIONS;
use smr_model::{PartStage, ReplicaKey};

use crate::{
    failure::Failure,
    machine::{Clock, Machine, OperationStep, TimeLimit},
    plan::{Plan, PlanError},
};

/// A change of the leader must not fail a restore, so it waits this long to record its state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(60);

/// Verifies the snapshot, saves the present data, prepares the new data beside it, and switches last.
/// Each phase is one command.
#[derive(Debug)]
pub struct Restore {
    remaining: VecDeque<RestoreCommand>,
}

/// A command for the node of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreCommand {
    /// Fails unless the target accepts a snapshot of the current data.
    CheckWritable,
    /// Reads the whole snapshot, so that a damaged one replaces nothing.
    Verify,
    /// Like `Verify`, and stages what it reads, so that the switch does not depend on the target.
    Download,
    /// Fetches the image with which a running replica will start again, so that its stop is not for good.
    FetchImage,
    /// Stops the writers, and lets none start.
    StopWriters,
    /// Makes a snapshot of the volumes, unless they are empty.
    SaveFiles,
    /// Calls [`Fences::raise`](crate::Fences::raise), and syncs the fence to the disk.
    RaiseFence,
    /// Calls [`Plan::mark_incomplete`] until that is stored.
    MarkIncomplete(bool),
    /// Loads the dump into scratch volumes, and stages those.
    LoadIntoScratch,
    /// Loads the dump into the volumes themselves, in a container without a network.
    LoadInPlace,
    /// Makes the volumes equal to what is staged, or else to the snapshot.
    CopyBack,
    /// Calls [`Plan::settle_restored_data`] until that is stored.
    SettleData {
        /// Whether the volumes have the snapshot, or are yet to be loaded.
        is_complete: bool,
    },
    /// Calls [`Plan::report_copy`] until the leader has switched.
    Report,
    /// Waits until the replica is ready.
    AwaitReplica,
    /// Makes a snapshot of a new dump.
    SaveDump,
    /// Restarts the replica with the single files of the snapshot, if its own differ.
    ReplaceWrittenFiles,
    /// Loads the dump into the running replica.
    LoadOnline,
    /// Calls [`Plan::meet`] until that is ready.
    Meet(PartStage),
}

impl Restore {
    /// Begins a restore of files. Lost data has nothing that a damaged snapshot could make worse.
    pub fn of_files(is_lost: bool, can_stage: bool) -> Self {
        use RestoreCommand::{
            CheckWritable, CopyBack, Download, FetchImage, SaveFiles, StopWriters, Verify,
        };
        if is_lost {
            return Self::switching(&[StopWriters, SaveFiles], &[CopyBack]);
        }
        let read = if can_stage { Download } else { Verify };
        Self::switching(&[CheckWritable, read, FetchImage, StopWriters, SaveFiles], &[CopyBack])
    }

    /// Begins a restore of a dump. It saves files, because the database may be unable to make a dump.
    pub fn of_dump(is_lost: bool, can_stage: bool) -> Self {
        use RestoreCommand::{
            CheckWritable, CopyBack, FetchImage, LoadInPlace, LoadIntoScratch, SaveFiles,
            SettleData, StopWriters, Verify,
        };
        let restore = if can_stage {
            Self::switching(
                &[CheckWritable, Verify, FetchImage, StopWriters, SaveFiles, LoadIntoScratch],
                &[CopyBack],
            )
        } else {
            // Nothing starts on lost volumes, not even the container that loads them.
            let switch = [SettleData { is_complete: false }, LoadInPlace];
            Self::switching(&[CheckWritable, Verify, FetchImage, StopWriters, SaveFiles], &switch)
        };
        if is_lost { restore.without(&[CheckWritable]) } else { restore }
    }

    /// Only the commands of `switch` may change the volumes. Nothing starts on those until they have ended.
    fn switching(preparation: &[RestoreCommand], switch: &[RestoreCommand]) -> Self {
        use RestoreCommand::{MarkIncomplete, RaiseFence, SettleData};
        // After a power cut, this node's keyspace may lack the mark.
        let begin = [RaiseFence, MarkIncomplete(true)];
        let end = [SettleData { is_complete: true }, MarkIncomplete(false)];
        Self::from_commands(&[preparation, &begin, switch, &end].concat())
    }

    /// Begins a restore of files into a copy. The replica keeps its data until that is complete.
    pub fn of_copy() -> Self {
        use RestoreCommand::{CopyBack, RaiseFence, Report, SaveFiles};
        Self::from_commands(&[RaiseFence, SaveFiles, CopyBack, Report])
    }

    /// Begins to load a dump into the running replica. With lost volumes, that must start empty.
    pub fn online(starts_empty: bool) -> Self {
        use RestoreCommand::{
            AwaitReplica, LoadOnline, MarkIncomplete, ReplaceWrittenFiles, SaveDump, SettleData,
            Verify,
        };
        const ACCEPT: RestoreCommand = SettleData { is_complete: true };
        if starts_empty {
            let doubt = SettleData { is_complete: false };
            Self::from_commands(&[
                Verify,
                doubt,
                ReplaceWrittenFiles,
                MarkIncomplete(false),
                AwaitReplica,
                LoadOnline,
                ACCEPT,
            ])
        } else {
            // The files come first, because the restart would lose a database that is in no volume.
            let load = [ReplaceWrittenFiles, AwaitReplica, LoadOnline, ACCEPT];
            Self::from_commands(&[&[Verify, AwaitReplica, SaveDump][..], &load].concat())
        }
    }

    /// With `skips_save`, it writes nothing to the target.
    #[must_use]
    pub fn skipping_save(self, skips_save: bool) -> Self {
        use RestoreCommand::{CheckWritable, SaveDump, SaveFiles};
        if skips_save { self.without(&[CheckWritable, SaveFiles, SaveDump]) } else { self }
    }

    /// Makes a restore of files or of a dump wait for the other parts of its project's. Nothing stops
    /// before all snapshots are verified, and the leader sets and clears the marks of all parts at once.
    #[must_use]
    pub fn in_project(self) -> Self {
        use RestoreCommand::{Download, MarkIncomplete, Meet, StopWriters, Verify};
        let is_verified = self.remaining.iter().any(|it| matches!(it, Verify | Download));
        let mut remaining: VecDeque<_> = (!is_verified).then_some(Verify).into_iter().collect();
        for command in self.remaining {
            match command {
                StopWriters => {
                    remaining.extend([Meet(PartStage::Prepared), command, Meet(PartStage::Ready)]);
                }
                MarkIncomplete(true) => remaining.push_back(Meet(PartStage::Saved)),
                MarkIncomplete(false) => remaining.push_back(Meet(PartStage::Done)),
                _ => remaining.push_back(command),
            }
        }
        Self { remaining }
    }

    /// Leaves out what guards volumes, for a snapshot that has only single files. One transaction stores those.
    #[must_use]
    pub fn without_volumes(mut self) -> Self {
        use RestoreCommand::{MarkIncomplete, RaiseFence, SettleData};
        self.remaining
            .retain(|it| !matches!(it, RaiseFence | MarkIncomplete(_) | SettleData { .. }));
        self
    }

    fn from_commands(commands: &[RestoreCommand]) -> Self {
        Self { remaining: commands.iter().copied().collect() }
    }

    fn without(mut self, commands: &[RestoreCommand]) -> Self {
        self.remaining.retain(|command| !commands.contains(command));
        self
    }
}

impl Machine for Restore {
    type Command = RestoreCommand;

    fn step(&mut self, now: Clock) -> Result<Option<OperationStep<RestoreCommand>>, Failure> {
        let Some(command) = self.remaining.pop_front() else { return Ok(None) };
        let step = OperationStep::new(command);
        Ok(Some(match command {
            RestoreCommand::CheckWritable => {
                step.showing("locking the repository; a read-only one needs `--no-save`")
            }
            RestoreCommand::Verify => step.showing("verifying the snapshot"),
            RestoreCommand::Download => step.showing("downloading the snapshot"),
            RestoreCommand::FetchImage => step.showing("fetching the image"),
            RestoreCommand::StopWriters => step.showing("stopping the replica"),
            RestoreCommand::SaveFiles => step.showing("saving the current data"),
            RestoreCommand::AwaitReplica => step.showing("waiting for the replica"),
            RestoreCommand::MarkIncomplete(_) | RestoreCommand::SettleData { .. } => {
                let limit = TimeLimit {
                    deadline: now.elapsed + QUORUM_TIMEOUT,
                    failure: Failure::RestoreNotRecorded,
                };
                OperationStep { limit: Some(limit), ..step }
            }
            _ => step,
        }))
    }
}

impl Plan<'_> {
    /// Returns whether a restore has begun to replace a replica's volumes on this node.
    pub fn has_incomplete_restore(&self, replica: &ReplicaKey) -> Result<bool, PlanError> {
        let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        Ok(known
            .volumes
            .iter()
            .any(|volume| volume.node == self.records.node_id() && volume.facts.is_incoming))
    }

    /// Ends the verdicts on the volumes that a snapshot has. Until they are complete, they are doubted instead, so
    /// that a failed load displaces no backup. A decision is repeated until it changes nothing, so `now` is fixed.
    pub fn settle_restored_data(
        &mut self,
        sources: &[&str],
        is_complete: bool,
        now: jiff::Timestamp,
    ) -> Result<(), Failure> {
        for source in sources {
            self.update_own_data(source, |data| {
                let doubted_since = (!is_complete).then(|| data.suspect_since().unwrap_or(now));
                data.accept();
                data.doubted_since = doubted_since;
                data.is_unused = false;

                for series in data.series.values_mut().filter(|_| is_complete) {
                    series.restored_at = Some(now);
                }
            })?;
        }
        Ok(())
    }

    /// Records whether a replica's volumes on this node are incomplete. Nothing starts on those.
    pub fn mark_incomplete(
        &mut self,
        replica: &ReplicaKey,
        is_incomplete: bool,
    ) -> Result<(), Failure> {
        if !self.has_data_of(replica)? {
            return Err(Failure::NoData);
        }
        Ok(self.set_incoming(replica, is_incomplete)?)
    }

    /// Like [`mark_incomplete`](Self::mark_incomplete), for a replica that may have no data here.
    pub(crate) fn set_incoming(
        &mut self,
        replica: &ReplicaKey,
        is_incomplete: bool,
    ) -> Result<(), PlanError> {
        self.set_incoming_on(self.records.node_id(), replica, is_incomplete)
    }

    pub(crate) fn set_incoming_on(
        &mut self,
        node: u64,
        replica: &ReplicaKey,
        is_incomplete: bool,
    ) -> Result<(), PlanError> {
        let row = LOCATIONS.key(replica);
        let before = self.guard(&row)?.unwrap_or_default();
        let mut after = before.clone();
        for volume in after.volumes.iter_mut().filter(|volume| volume.node == node) {
            volume.facts.is_incoming = is_incomplete;
        }
        if after != before {
            self.put(&row, &after);
        }
        Ok(())
    }
}
