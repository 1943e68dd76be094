//! Schedules the cluster without each node in turn.
//!
//! A copy of the scheduler for each node would cost nodes times replicas. So one scheduler takes a
//! node down, decides only about the objects on it, and then undoes the decisions that changed.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Health, ReplicaKey};

use super::{Scheduler, nodes::ReplicaRef};
use crate::{Cluster, Decision, Node};

/// A replica on a node that is assumed to be lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostReplica {
    /// The replica.
    pub key: ReplicaKey,
    /// Whether it would get another node, once all grace periods are over.
    pub is_replaced: bool,
}

/// Returns the replicas of each node that is up, and what its loss would do to them. `failovers` has
/// the nodes on which standbys would take over.
pub fn rehearse_losses(
    cluster: &Cluster,
    failovers: &BTreeMap<ReplicaKey, u64>,
) -> BTreeMap<u64, Vec<LostReplica>> {
    let mut scheduler = Scheduler::from_cluster(cluster);
    scheduler.settle(cluster.now);
    let before = scheduler.clone();

    let up = cluster.nodes.iter().filter(|node| node.health != Health::Down);
    up.map(|node| (node.id, scheduler.rehearse_loss(&before, node, failovers, cluster.now)))
        .collect()
}

impl Scheduler {
    fn rehearse_loss(
        &mut self,
        before: &Self,
        node: &Node,
        failovers: &BTreeMap<ReplicaKey, u64>,
        now: Timestamp,
    ) -> Vec<LostReplica> {
        let at = self.nodes.position(node.id);
        let lost = self.replicas_on(node.id);
        for key in &lost {
            if let Some(standby) = failovers.get(key)
                && let Some((workload, position)) = self.find_replica(key)
                && let Some(entry) = self.workloads.get_mut(workload)
            {
                entry.items[position as usize].data_on = Some(*standby);
            }
        }

        // A loss makes no room for what is pending, and no global replica moves.
        self.unsettled.clear();
        self.timers.clear();
        let workloads = self.nodes.entries[at as usize].replicas.iter().map(|(entry, _)| *entry);
        self.dirty = workloads.filter(|it| !self.workloads.global.contains(it)).collect();

        let down = Node { health: Health::Down, down_since: Some(Timestamp::MIN), ..node.clone() };
        self.set_health(at, down);
        let changes = self.settle(now);
        let judge = |key: ReplicaKey| LostReplica {
            is_replaced: matches!(self.decision(&key), Some(Decision::Node(to)) if *to != node.id),
            key,
        };
        let lost: Vec<LostReplica> = lost.into_iter().map(judge).collect();

        self.set_health(at, node.clone());
        for key in changes.iter().map(|it| &it.key).chain(lost.iter().map(|it| &it.key)) {
            self.restore(before, key);
        }
        lost
    }

    /// Changes a node without marking any object.
    fn set_health(&mut self, at: u32, node: Node) {
        self.cache.clear_eligible();
        self.nodes.set(at, Some(node));
    }

    fn find_replica(&self, key: &ReplicaKey) -> Option<ReplicaRef> {
        let at = self.workloads.find(&key.group, &key.name)?;
        let items = &self.workloads.get(at)?.items;
        Some((at, items.binary_search_by_key(&key.index, |item| item.index).ok()? as u32))
    }

    fn restore(&mut self, before: &Self, key: &ReplicaKey) {
        let Some(replica @ (at, position)) = self.find_replica(key) else { return };
        self.uncount(replica);
        let (Some(entry), Some(old)) = (self.workloads.get_mut(at), before.workloads.get(at))
        else {
            return;
        };

        let item = &old.items[position as usize];
        entry.items[position as usize].clone_from(item);
        entry.workload.max_moves = old.workload.max_moves;
        if let Some(node) = item.node {
            self.count(replica, node);
        }
    }
}
