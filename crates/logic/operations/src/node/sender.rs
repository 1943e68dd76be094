//! What the sender of a copy reads and writes in the keyspace.

use std::task::Poll;

use smr_keyspace::{COPIES, LOCATIONS};
use smr_model::{Copied, CopyState, DataSet, JobRunState, MaskedText, ReplicaKey, Task};

use crate::{
    failure::Failure,
    plan::{Plan, PlanError},
    rows::{RunKey, StoredCopy, may_still_switch},
};

/// Where a move or an update of a standby sends to.
#[derive(Debug)]
pub enum Destination {
    /// To this copy.
    Copy(Box<StoredCopy>),
    /// Nowhere, because the replica has no data on this node.
    NoData,
    /// Nowhere, because the standby of this other replica includes the data.
    CopiedWith(ReplicaKey),
}

impl Plan<'_> {
    pub(crate) fn has_data_of(&self, replica: &ReplicaKey) -> Result<bool, PlanError> {
        let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        Ok(known.volumes.iter().any(|volume| volume.node == self.records.node_id()))
    }

    /// Finds the copy that a run sends to.
    pub fn destination(
        &self,
        replica: &ReplicaKey,
        task: &Task,
    ) -> Result<Poll<Destination>, Failure> {
        if !self.has_data_of(replica)? {
            // An update may have waited for its turn behind a move.
            return if *task == Task::Standby {
                Ok(Poll::Ready(Destination::NoData))
            } else {
                Err(Failure::NoData)
            };
        }
        let mut copies = self.copies_of(replica)?;
        // After a failover, the journal of the standby has yet to be applied.
        if copies.iter().any(|stored| stored.node == self.records.node_id()) {
            return Ok(Poll::Pending);
        }
        let all = self.copies()?;
        // Two receivers would write to the same volumes. What a failed move has left gets no passes.
        let mut filled = Vec::new();
        for stored in &all {
            if stored.copy.state.is_updated() || self.is_working_on(&stored.first)? {
                filled.push(stored);
            }
        }
        copies.retain(|stored| match task {
            Task::Move { to, .. } => stored.node == *to,
            _ => stored.copy.state.is_updated() && !filled.iter().any(|it| stored.has_joined(it)),
        });
        // Prefer a seeding copy: it replaces the current standby when it is complete.
        if let Some(chosen) =
            copies.into_iter().min_by_key(|stored| stored.copy.state == CopyState::Standby)
        {
            return Ok(Poll::Ready(Destination::Copy(Box::new(chosen))));
        }
        if *task != Task::Standby {
            return Err(Failure::CopyDiscarded);
        }
        let includes_it = |stored: &&StoredCopy| {
            stored.first != *replica && stored.copy.state.receives() && stored.copy.set.has(replica)
        };
        match filled.into_iter().find(includes_it) {
            Some(other) => Ok(Poll::Ready(Destination::CopiedWith(other.first.clone()))),
            None => Err(Failure::NoNodeForStandby(replica.clone())),
        }
    }

    /// Fails unless this node's data may overwrite a copy. The caller has just examined its volumes.
    pub fn check_source(&self, first: &ReplicaKey, to: u64) -> Result<(), Failure> {
        let node = self.records.node_id();
        let copy = self.read(&COPIES.key((first, to)))?.ok_or(Failure::CopyDiscarded)?;
        for source in copy.set.sources() {
            let data = self.volume_data(node, source)?.unwrap_or_default();
            if data.suspect_since().is_some() {
                if !self.is_mounted_by_member(&copy.set, source)? {
                    return Err(Failure::DroppedVolumeGone(source.to_owned()));
                }
                return Err(Failure::FilesGone(source.to_owned()));
            }
            let holders = self.holders(node, source)?;
            if holders.iter().any(|(key, it)| it.facts.is_incoming && copy.set.has(key)) {
                return Err(Failure::BeingRestored(source.to_owned()));
            }
            if copy.has_other_data(source, &data) {
                return Err(Failure::OtherData(source.to_owned()));
            }
        }
        Ok(())
    }

    fn is_mounted_by_member(&self, set: &DataSet, source: &str) -> Result<bool, PlanError> {
        for member in &set.members {
            if self.written_volumes(&member.key)?.iter().any(|volume| volume.source == source) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tells the leader that a copy is complete. It is ready once the leader has acted on that.
    pub fn report_copy(
        &mut self,
        key: &RunKey,
        copied: Copied,
        step: &MaskedText,
    ) -> Result<Poll<()>, Failure> {
        let mut run = self.guard(&key.row_key())?.ok_or(Failure::JobRemoved)?;
        if run.progress.state == JobRunState::Completed {
            return Ok(Poll::Ready(()));
        }
        if !may_still_switch(&run) {
            return Err(if run.cancelled { Failure::Cancelled } else { Failure::CountedAsDown });
        }
        if run.progress.copied.is_none() {
            run.progress.copied = Some(copied);
            run.progress.step = step.clone();
            self.put(&key.row_key(), &run);
        }
        Ok(Poll::Pending)
    }
}
