//! The incremental scheduler and its state.

mod evaluator;
mod explain;
mod failing_nodes;
mod gathering;
mod image_platforms;
mod load_index;
mod losses;
mod members;
mod next_command;
mod nodes;
mod rebalance;
mod replaced;
mod returning;
mod settle;
mod verdict;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{Availability, Health, ReplicaKey};

pub use self::losses::{LostReplica, rehearse_losses};
use self::{
    evaluator::Cache,
    nodes::Nodes,
    workloads::{ReplicaEntry, WorkloadTable},
};
use crate::{
    Cluster,
    decision::{Decision, Placement},
    node::Node,
    workload::Workload,
};

/// An incremental scheduler. It tracks the load of all nodes, so that the cost of a change depends
/// only on what it affects.
///
/// Report changes with [`set_node`](Self::set_node), [`set_workload`](Self::set_workload) and their
/// `remove_` counterparts, then call [`settle`](Self::settle). The scheduler assumes that its
/// decisions take effect; if one could not be persisted, set the workload again with its actual
/// state. Use a clone for a dry run.
#[derive(Debug, Clone, Default)]
pub struct Scheduler {
    nodes: Nodes,
    workloads: WorkloadTable,
    /// Objects that need scheduling.
    dirty: BTreeSet<u32>,
    /// Objects with a pending or waiting replica.
    unsettled: BTreeSet<u32>,
    /// Whether something changed that may unblock the unsettled objects.
    retry_unsettled: bool,
    /// Grace period deadlines, with their objects.
    timers: BTreeSet<(Timestamp, u32)>,
    /// Removed replicas that have not been reported yet.
    removed: BTreeSet<ReplicaKey>,
    cache: Cache,
}

impl Scheduler {
    /// Creates an empty scheduler.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a scheduler with all nodes and workloads of `cluster`.
    pub fn from_cluster(cluster: &Cluster) -> Self {
        let mut scheduler = Self::new();
        for node in &cluster.nodes {
            scheduler.set_node(node.clone());
        }
        for workload in &cluster.workloads {
            scheduler.set_workload(workload.clone());
        }
        scheduler
    }

    /// Adds or updates a node.
    pub fn set_node(&mut self, node: Node) {
        let at = self.nodes.position(node.id);
        if self.nodes.info(at) == Some(&node) {
            return;
        }
        self.change_node(at, Some(node));
    }

    /// Removes a node. Its replicas are rescheduled.
    pub fn remove_node(&mut self, id: u64) {
        if let Some(at) = self.nodes.find(id) {
            self.change_node(at, None);
        }
    }

    fn change_node(&mut self, at: u32, node: Option<Node>) {
        let static_fields = |node: &Node| Node {
            health: Health::default(),
            availability: Availability::default(),
            stops_all: false,
            stops_itself: false,
            down_since: None,
            engine_ready: false,
            ..node.clone()
        };
        // Keep the cache across health changes, which are frequent. The other properties rarely
        // change.
        if self.nodes.info(at).map(static_fields) != node.as_ref().map(static_fields) {
            self.cache.clear();
        }
        self.cache.clear_eligible();
        self.nodes.set(at, node);
        self.dirty.extend(self.nodes.entries[at as usize].replicas.iter().map(|(entry, _)| *entry));
        self.dirty.extend(&self.workloads.global);
        self.retry_unsettled = true;
    }

    /// Adds or replaces an object and the assignments of its replicas.
    pub fn set_workload(&mut self, mut workload: Workload) {
        let before = self
            .workloads
            .find(&workload.group, &workload.name)
            .map(|at| self.take_workload(at))
            .unwrap_or_default();
        let mut previous: BTreeMap<u32, ReplicaEntry> =
            before.into_iter().map(|item| (item.index, item)).collect();
        let mut replicas = std::mem::take(&mut workload.replicas);
        replicas.sort_by_key(|replica| replica.index);
        replicas.dedup_by_key(|replica| replica.index);
        let at = self.workloads.insert(workload);
        for (position, replica) in replicas.into_iter().enumerate() {
            let (mut item, node) = ReplicaEntry::new(replica);
            // Keep the previous decision as long as it matches the actual assignment.
            item.decision = previous
                .remove(&item.index)
                .and_then(|before| before.decision)
                .filter(|decision| decision.node() == node);
            item.node = node.map(|node| self.nodes.position(node));
            let Some(entry) = self.workloads.get_mut(at) else { continue };
            entry.items.push(item);
            let item = &entry.items[position];
            if let Some(node) = item.node {
                self.nodes.add(node, (at, position as u32), entry.request(item));
                self.nodes.begin_creating(node, &item.makes);
            }
        }
        let Some(entry) = self.workloads.get(at) else { return };
        let dropped = previous.into_values().filter(|item| item.decision.is_some());
        self.removed.extend(dropped.map(|item| entry.key(&item)));
        self.dirty.insert(at);
        self.retry_unsettled = true;
    }

    /// Removes an object and its replicas.
    pub fn remove_workload(&mut self, group: &str, name: &str) {
        let Some(at) = self.workloads.find(group, name) else { return };
        for item in self.take_workload(at) {
            self.removed.insert(ReplicaKey::new(group, name, item.index));
        }
        self.retry_unsettled = true;
    }

    /// Removes an object, releases its replicas' reservations and returns the replicas.
    fn take_workload(&mut self, at: u32) -> Vec<ReplicaEntry> {
        let Some(entry) = self.workloads.remove(at) else { return Vec::new() };
        for (position, item) in entry.items.iter().enumerate() {
            if let Some(node) = item.node {
                self.nodes.remove(node, (at, position as u32), entry.request(item));
                self.nodes.end_creating(node, &item.makes);
            }
        }
        self.dirty.remove(&at);
        self.unsettled.remove(&at);
        if !self.timers.is_empty() {
            self.timers.retain(|(_, entry)| *entry != at);
        }
        entry.items
    }

    /// Returns the node on which a replica is creating one of these volumes.
    pub fn node_creating_volumes(&self, volumes: &[String]) -> Option<u64> {
        self.nodes.creating_node(volumes)
    }

    /// Returns the last decision for a replica.
    pub fn decision(&self, key: &ReplicaKey) -> Option<&Decision> {
        let entry = self.workloads.get(self.workloads.find(&key.group, &key.name)?)?;
        let at = entry.items.binary_search_by_key(&key.index, |item| item.index).ok()?;
        entry.items[at].decision.as_ref()
    }

    /// Returns the last decisions for all replicas.
    pub fn placement(&self) -> Placement {
        let jobs = self.workloads.positions().filter_map(|at| self.workloads.get(at));
        let decisions = jobs.flat_map(|entry| {
            entry.items.iter().filter_map(|item| Some((entry.key(item), item.decision.clone()?)))
        });
        Placement { decisions: decisions.collect(), recheck: self.recheck() }
    }

    /// Returns when the next grace period ends. The caller must settle again then, even without a
    /// change.
    pub fn recheck(&self) -> Option<Timestamp> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// Returns the sorted replicas on a node.
    pub fn replicas_on(&self, node: u64) -> Vec<ReplicaKey> {
        let Some(at) = self.nodes.find(node) else { return Vec::new() };
        let refs = &self.nodes.entries[at as usize].replicas;
        let mut keys: Vec<ReplicaKey> = refs
            .iter()
            .filter_map(|(entry, position)| {
                let entry = self.workloads.get(*entry)?;
                Some(entry.key(entry.items.get(*position as usize)?))
            })
            .collect();
        keys.sort_unstable();
        keys
    }

    /// Returns the CPU (millicores) and memory (bytes) reserved on a node.
    pub fn reserved_on(&self, node: u64) -> (u64, u64) {
        self.nodes.find(node).map_or((0, 0), |at| {
            let load = &self.nodes.loads[at as usize];
            (load.used_cpu, load.used_memory)
        })
    }
}
