//! What the node with a copy accepts, and when it must promote or delete the copy.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use smr_keyspace::{COPIES, MEMBERS};
use smr_model::{CheckState, CopyState, FailoverCheck, MaskedText, ReplicaKey, Task, VolumeCopy};

use crate::{
    plan::{Plan, Result},
    rows::{RunKey, StoredCopy, may_still_switch},
};

/// A sender's request to the node that has, or gets, a copy. All else comes from the records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PassRequest {
    /// The first replica of the set.
    pub replica: ReplicaKey,
    /// The number and the job of the run.
    pub run: (u64, String),
    /// Id of the sender. A manager passes on the requests between restricted workers.
    pub from: u64,
    /// Id of the receiver.
    pub to: u64,
    /// Set for the first request of a run, which has no body. Each other one has a pass.
    pub opening: Option<Opening>,
}

/// The start of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Opening {
    /// The id of the sender's last update.
    pub update: String,
    /// The positions of the volumes that have a driver or options, and so cannot be created by name.
    pub special: Vec<usize>,
}

impl Plan<'_> {
    /// Returns the copy that a request of the node `caller` may write to, here or through this manager.
    pub fn admit_pass(&self, caller: u64, request: &PassRequest) -> Result<Option<VolumeCopy>> {
        let PassRequest { replica, run: (number, job), from, to, .. } = request.clone();
        let this_node = self.records.node_id();
        let may_relay = |node| {
            self.read(&MEMBERS.key(node)).map(|member| member.is_some_and(|it| !it.restricted))
        };
        let may_ask = if to == this_node {
            caller == from || may_relay(caller)?
        } else {
            caller == from && may_relay(this_node)?
        };
        let key = RunKey { replica, number, job };
        let Some(run) = self.read(&key.row_key())? else { return Ok(None) };
        let Some(copy) = self.read(&COPIES.key((&key.replica, to)))? else { return Ok(None) };
        let is_its_copy = match run.decode_task(&key.job) {
            Task::Move { to: target, .. } => target == to,
            Task::Standby => copy.state.is_updated(),
            _ => false,
        };
        let is_sending = may_still_switch(&run) && run.progress.node_id == Some(from);
        let stored = StoredCopy { first: key.replica, node: to, copy };
        let is_open = stored.copy.accepts_passes()
            && !self.standbys_within(&stored)?.iter().any(|own| own.copy.is_taking_over());
        Ok((may_ask && is_open && is_its_copy && is_sending && from != to).then_some(stored.copy))
    }

    /// Returns the first replicas of the copied sets whose copy or live data is on this node.
    pub fn copied_sets(&self) -> Result<BTreeSet<ReplicaKey>> {
        let mut sets = BTreeSet::new();
        for (first, node) in COPIES.keys(&self.records.range(COPIES.query().keys_only())?) {
            if node == self.records.node_id() || self.has_data_of(&first)? {
                sets.insert(first);
            }
        }
        Ok(sets)
    }

    fn own_copy(&self, first: &ReplicaKey) -> Result<Option<StoredCopy>> {
        let node = self.records.node_id();
        Ok(self.read(&COPIES.key((first, node)))?.map(|copy| StoredCopy {
            first: first.clone(),
            node,
            copy,
        }))
    }

    /// Returns this node's copy of a set, if it must take over or be deleted. Afterwards, the node
    /// calls [`forget_copy`](Self::forget_copy).
    pub fn due_copy(&self, first: &ReplicaKey) -> Result<Option<StoredCopy>> {
        Ok(self.own_copy(first)?.filter(|stored| {
            matches!(stored.copy.state, CopyState::Promoted | CopyState::Discarded)
        }))
    }

    /// Returns this node's standby of a set, if a failover waits for its check.
    pub fn unchecked_standby(&self, first: &ReplicaKey) -> Result<Option<StoredCopy>> {
        Ok(self.own_copy(first)?.filter(|StoredCopy { copy, .. }| {
            copy.is_taking_over()
                && copy.check.as_ref().is_some_and(|it| it.state == CheckState::Requested)
        }))
    }

    /// Reports whether a standby is complete, now that its journal is applied.
    pub fn report_check(&mut self, stored: &StoredCopy, error: Option<MaskedText>) -> Result {
        self.guard_value(&stored.row_key(), &stored.copy)?;
        let mut copy = stored.copy.clone();
        if let Some(check) = &mut copy.check {
            check.state = error.map_or(CheckState::Passed, CheckState::Failed);
        }
        self.put(&stored.row_key(), &copy);
        Ok(())
    }

    /// Reports that a standby has a committed update which it cannot apply. As after a failed check, it
    /// is listed with that error until an update is complete or a failover verifies it.
    pub fn report_unapplied(&mut self, stored: &StoredCopy, error: MaskedText) -> Result {
        self.guard_value(&stored.row_key(), &stored.copy)?;
        let state = CheckState::Failed(error);
        let check = Some(FailoverCheck { since: self.now, by: String::new(), state });
        self.put(&stored.row_key(), &VolumeCopy { check, ..stored.copy.clone() });
        Ok(())
    }

    /// Returns whether a standby that has another name now still relies on the journal or the fence of `first`.
    pub fn has_renamed_copy(&self, first: &ReplicaKey) -> Result<bool> {
        let relies = |copy: &VolumeCopy| {
            copy.state.is_updated() && copy.renamed_from.as_ref() == Some(first)
        };
        Ok(self.copies()?.iter().any(|stored| relies(&stored.copy)))
    }

    /// Returns whether a sender may be writing to this node's copy of a set.
    pub fn is_receiving(&self, first: &ReplicaKey) -> Result<bool> {
        Ok(self.own_copy(first)?.is_some_and(|stored| stored.copy.accepts_passes())
            && self.is_copying(first)?)
    }

    /// Returns whether this node's copier must remember a set: its journal, or what the standby has.
    pub fn needs_copier_state(&self, first: &ReplicaKey) -> Result<bool> {
        let is_sender = self.has_data_of(first)?;
        let is_needed = |StoredCopy { node, copy, .. }: &StoredCopy| {
            if *node == self.records.node_id() {
                !matches!(copy.state, CopyState::Old | CopyState::Diverged)
            } else {
                is_sender && copy.state.is_updated()
            }
        };
        Ok(self.is_working_on(first)?
            || self.copies_of(first)?.iter().any(is_needed)
            || self.has_renamed_copy(first)?)
    }

    /// Returns whether any node is copying, estimating or restoring a replica's data.
    pub(crate) fn is_working_on(&self, replica: &ReplicaKey) -> Result<bool> {
        Ok(self.runs_of(replica)?.iter().any(|stored| {
            let changes_data = stored.task.is_copy()
                || matches!(
                    stored.task,
                    Task::Estimate { .. } | Task::Restore { .. } | Task::RestoreElsewhere { .. }
                );
            changes_data && (stored.is_running() || stored.run.is_owed_by(self.records.node_id()))
        }))
    }
}
