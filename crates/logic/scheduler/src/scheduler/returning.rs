//! Returns a replica to the node that it left in a failover or a shutdown.

use smr_model::ReplicaKey;

use super::{Scheduler, evaluator::NodeEvaluator, rebalance::is_movable};
use crate::decision::Decision;

impl Scheduler {
    /// Moves a replica to a node if it has no data, fits there, and that evens out the replicas of its
    /// object. Returns whether it has moved.
    pub fn return_replica(&mut self, key: &ReplicaKey, node: u64) -> bool {
        let Some((replica, to)) = self.check_return(key, node) else { return false };
        self.uncount(replica);
        self.count(replica, to);
        if let Some(entry) = self.workloads.get_mut(replica.0) {
            entry.items[replica.1 as usize].decision = Some(Decision::Node(node));
        }
        true
    }

    /// Returns the positions of the replica and of the node, if it should move there.
    fn check_return(&mut self, key: &ReplicaKey, node: u64) -> Option<((u32, u32), u32)> {
        let at = self.workloads.find(&key.group, &key.name)?;
        let entry = self.workloads.get(at)?;
        let position = entry.items.iter().position(|item| item.index == key.index)?;
        let item = &entry.items[position];
        let (from, to) = (item.node?, self.nodes.find(node)?);
        if !is_movable(item) {
            return None;
        }

        let mut view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);
        view.remove(from);
        let violations = |node| view.score(&self.nodes, entry, item, node).violations;
        let is_better = view.own_replicas[to as usize] < view.own_replicas[from as usize]
            && view.refusal(&self.nodes, entry, item, to, false).is_none()
            && violations(to) <= violations(from);
        is_better.then_some(((at, position as u32), to))
    }
}
