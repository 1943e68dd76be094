//! Keeps the members of a set apart, and one of them on its node while another is away.

use smr_model::{Reason, ReplicaKey};

use super::{
    Scheduler,
    nodes::Nodes,
    workloads::{WorkloadEntry, WorkloadTable},
};
use crate::decision::Decision;

/// Counts by node the members of an object's set that belong to other objects. One that is stopped
/// counts where its data is. Returns nothing for an object without members.
pub(super) fn count_others(
    nodes: &Nodes,
    workloads: &WorkloadTable,
    entry: &WorkloadEntry,
) -> Vec<u32> {
    let own = &entry.workload;
    if own.member_set.is_none() {
        return Vec::new();
    }

    let mut others = workloads.of_group(&own.group);
    others.retain(|it| it.workload.member_set == own.member_set && it.workload.name != own.name);

    let mut counts = vec![0; nodes.loads.len()];
    for item in others.iter().flat_map(|it| &it.items) {
        if let Some(node) = item.node.or_else(|| nodes.find(item.data_on?)) {
            counts[node as usize] += 1;
        }
    }
    counts
}

impl Scheduler {
    /// Takes back the decision that a replica leaves `node`. Set its workload again to retry.
    pub fn keep(&mut self, key: &ReplicaKey, node: u64, reason: Reason) {
        let replica = self.workloads.find(&key.group, &key.name).and_then(|at| {
            let items = &self.workloads.get(at)?.items;
            Some((at, items.iter().position(|item| item.index == key.index)? as u32))
        });
        let Some((replica, position)) = replica.zip(self.nodes.find(node)) else { return };

        self.uncount(replica);
        self.count(replica, position);
        if let Some(entry) = self.workloads.get_mut(replica.0) {
            entry.items[replica.1 as usize].decision = Some(Decision::Waiting { node, reason });
        }
    }
}
