//! Keeps replicas off nodes that lack disk space, or have failed to start them.
//!
//! A full node gets no new replicas, and keeps those that run. A replica that cannot start on a low
//! or full node moves only to a node that is neither, so it does not go back and forth.

use smr_model::{DiskState, spec::Reschedule};

use super::{Scheduler, nodes::Nodes, workloads::ReplicaEntry};
use crate::reason::Refusal;

impl Nodes {
    pub(super) fn is_disk_full(&self, node: u32) -> bool {
        self.info(node).is_some_and(|it| it.disk == DiskState::Full)
    }

    /// Returns why a node's disk, or an earlier failure, rules out a replica. `staying` is set if the replica is there.
    #[inline]
    pub(super) fn failure_refusal(
        &self,
        node: u32,
        item: &ReplicaEntry,
        staying: bool,
    ) -> Option<Refusal> {
        if item.is_leaving && item.failed_on.contains(&self.id(node)) {
            return Some(Refusal::StartFailed);
        }
        match self.info(node)?.disk {
            DiskState::Full if !staying || item.is_leaving => Some(Refusal::DiskFull),
            DiskState::Low if item.is_leaving => Some(Refusal::DiskLow),
            _ => None,
        }
    }
}

impl Scheduler {
    /// Marks the replicas of an object that should leave their node for one that can start them.
    pub(super) fn mark_leaving(&mut self, at: u32) {
        let Some(entry) = self.workloads.get_mut(at) else { return };
        let rules = &entry.workload.rules;
        let may_move = !rules.is_global() && rules.reschedule != Reschedule::Never;
        for item in &mut entry.items {
            let node = item.node.and_then(|node| self.nodes.info(node));
            // A kept container has files of its own.
            let has_failed =
                !rules.keeps_container && node.is_some_and(|it| item.failed_on.contains(&it.id));
            item.is_leaving = may_move
                && item.cannot_start
                && item.data_on.is_none()
                && item.held.is_none()
                && item.hold.is_none()
                && node.is_some_and(|it| {
                    (it.disk != DiskState::Ok || has_failed) && it.keeps_replicas()
                });
        }
    }
}
