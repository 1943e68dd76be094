//! Keeps replicas off nodes that lack disk space.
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

    /// Returns why a node's disk rules out a replica. `staying` is set if the replica is there.
    #[inline]
    pub(super) fn disk_refusal(
        &self,
        node: u32,
        item: &ReplicaEntry,
        staying: bool,
    ) -> Option<Refusal> {
        match self.info(node)?.disk {
            DiskState::Full if !staying || item.needs_space => Some(Refusal::DiskFull),
            DiskState::Low if item.needs_space => Some(Refusal::DiskLow),
            _ => None,
        }
    }
}

impl Scheduler {
    /// Marks the replicas of an object that should leave their node for one with more space.
    pub(super) fn mark_needing_space(&mut self, at: u32) {
        let Some(entry) = self.workloads.get_mut(at) else { return };
        let rules = &entry.workload.rules;
        let may_move = !rules.is_global() && rules.reschedule != Reschedule::Never;
        for item in &mut entry.items {
            let node = item.node.and_then(|node| self.nodes.info(node));
            item.needs_space = may_move
                && item.cannot_start
                && item.data_on.is_none()
                && item.held.is_none()
                && item.hold.is_none()
                && node.is_some_and(|it| it.disk != DiskState::Ok && it.keeps_replicas());
        }
    }
}
