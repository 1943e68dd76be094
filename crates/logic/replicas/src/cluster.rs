//! A node's view of the cluster: assignments, node health and the statuses of remote replicas.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use smr_keyspace::{
    ASSIGNMENTS, Change, HEALTH, HOLDS, LOCATIONS, MEMBERS, NODES, OBJECTS, PROJECT_RESTORES,
    REPLICA_FILES, RESTARTS, RUNS, Row, STATUSES, STOPS, spanning,
};
use smr_model::{Assignment, EngineState, Health, ReplicaKey, ReplicaState, ReplicaVolumes};
use smr_reconcile::{OtherNode, RemoteStatus, has_container};
use smr_state::KeyRange;

/// The status fields that other nodes need.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusSummary {
    state: ReplicaState,
    ready: bool,
    generation: u64,
    #[serde(default)]
    engine_state: Option<EngineState>,
    #[serde(default)]
    container_id: String,
    #[serde(default)]
    open_routes: BTreeMap<String, u16>,
    #[serde(default)]
    dependencies: Vec<String>,
}

/// The name field of a member or node record.
#[derive(Deserialize)]
struct NodeName {
    name: String,
}

/// The cached state of the rest of the cluster.
#[derive(Default)]
pub(crate) struct Cluster {
    me: u64,
    /// The assignments of all nodes.
    pub(crate) assignments: BTreeMap<ReplicaKey, Assignment>,
    /// Replica statuses reported by other nodes.
    statuses: BTreeMap<ReplicaKey, BTreeMap<u64, RemoteStatus>>,
    /// The routes that each replica was last reported to serve on another node.
    pub(crate) open_routes: BTreeMap<ReplicaKey, BTreeMap<String, u16>>,
    /// The dependencies of the replicas on other nodes that have any, as `GROUP.NAME`.
    pub(crate) dependencies: BTreeMap<ReplicaKey, Vec<String>>,
    /// Volume locations by replica.
    pub(crate) locations: BTreeMap<ReplicaKey, ReplicaVolumes>,
    /// The revision at which each assignment was written.
    assigned_at: BTreeMap<ReplicaKey, u64>,
    down: BTreeSet<u64>,
    names: BTreeMap<u64, String>,
    /// Whether a volume search started or ended.
    searches_changed: bool,
}

/// The effect of a keyspace change on this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// No effect.
    Nothing,
    /// The replica's assignment changed.
    Assigned(ReplicaKey),
    /// Another node reported a new status. The flag is whether the change affects dependents.
    Reported(ReplicaKey, bool),
    /// The replica's volume locations changed or were deleted.
    Located(ReplicaKey),
    /// A node went down or came back, which changes whether its statuses for these replicas count.
    Node(Vec<ReplicaKey>),
}

/// The key prefixes that the controller needs.
pub const PREFIXES: [&str; 13] = [
    HOLDS.prefix(),
    OBJECTS.prefix(),
    STOPS.prefix(),
    PROJECT_RESTORES.prefix(),
    REPLICA_FILES.prefix(),
    RESTARTS.prefix(),
    RUNS.prefix(),
    ASSIGNMENTS.prefix(),
    STATUSES.prefix(),
    HEALTH.prefix(),
    MEMBERS.prefix(),
    NODES.prefix(),
    LOCATIONS.prefix(),
];

/// Returns a single range that covers all of [`PREFIXES`], so that changes arrive in commit order.
/// The other keys in the range rarely change. The controller also needs the records of files among them.
pub fn watch_range() -> KeyRange {
    spanning(&PREFIXES)
}

impl Cluster {
    /// Returns whether this node knows of another one.
    pub(crate) fn has_other_nodes(&self) -> bool {
        self.names.keys().any(|node| *node != self.me)
    }

    /// Creates an empty view for node `me`.
    pub(crate) fn new(me: u64) -> Self {
        // The node reports its volumes once even if no search is active.
        Self { me, searches_changed: true, ..Self::default() }
    }

    /// Applies one change. An unreadable row leaves the last known value.
    pub(crate) fn apply(&mut self, change: Change<'_>) -> Effect {
        if let Some((replica, node)) = change.key(&STATUSES) {
            // This node already has its own statuses.
            if node == self.me {
                return Effect::Nothing;
            }
            return match Row::new(change.written) {
                Row::Present(summary) => self.put_status(replica, node, summary),
                Row::Deleted => self.delete_status(replica, node),
                Row::Unreadable(_) => Effect::Nothing,
            };
        }
        if let Some((replica, row)) = change.row(&ASSIGNMENTS) {
            let before = match row {
                Row::Present(assignment) => {
                    self.searches_changed |= assignment.search.is_some();
                    self.assigned_at
                        .extend(change.written.map(|kv| (replica.clone(), kv.mod_revision)));
                    self.assignments.insert(replica.clone(), assignment)
                }
                Row::Deleted => {
                    self.assigned_at.remove(&replica);
                    self.assignments.remove(&replica)
                }
                Row::Unreadable(_) => return Effect::Nothing,
            };
            self.searches_changed |= before.is_some_and(|it| it.search.is_some());
            return Effect::Assigned(replica);
        }
        if let Some((replica, row)) = change.row(&LOCATIONS) {
            row.update(&mut self.locations, replica.clone());
            return Effect::Located(replica);
        }
        if let Some((node, row)) = change.row(&HEALTH) {
            let changed = match row {
                Row::Present(health) if health.state == Health::Down => self.down.insert(node),
                Row::Present(_) | Row::Deleted => self.down.remove(&node),
                Row::Unreadable(_) => false,
            };
            return if changed { self.node_health_effect(node) } else { Effect::Nothing };
        }
        let named = change.row(&NODES.view()).or_else(|| change.row(&MEMBERS.view()));
        if let Some((node, Row::Present(NodeName { name }))) = named {
            self.names.insert(node, name);
        }
        Effect::Nothing
    }

    fn put_status(&mut self, replica: ReplicaKey, node: u64, summary: StatusSummary) -> Effect {
        let StatusSummary {
            state,
            ready,
            generation,
            engine_state,
            container_id,
            open_routes,
            dependencies,
        } = summary;
        if dependencies.is_empty() {
            self.dependencies.remove(&replica);
        } else {
            self.dependencies.insert(replica.clone(), dependencies);
        }
        if open_routes.is_empty() {
            self.open_routes.remove(&replica);
        } else {
            self.open_routes.insert(replica.clone(), open_routes);
        }
        let container = has_container(state, engine_state, &container_id);
        let status = RemoteStatus { state, ready, generation, has_container: container };
        let of_replica = self.statuses.entry(replica.clone()).or_default();
        let before = of_replica.insert(node, status);
        if before == Some(status) {
            return Effect::Nothing;
        }
        let affects_dependents =
            before.as_ref().map(dependency_view) != Some(dependency_view(&status));
        Effect::Reported(replica, affects_dependents)
    }

    fn delete_status(&mut self, replica: ReplicaKey, node: u64) -> Effect {
        self.open_routes.remove(&replica);
        let Some(of_replica) = self.statuses.get_mut(&replica) else { return Effect::Nothing };
        if of_replica.remove(&node).is_none() {
            return Effect::Nothing;
        }
        if of_replica.is_empty() {
            self.statuses.remove(&replica);
            self.dependencies.remove(&replica);
        }
        Effect::Reported(replica, true)
    }

    /// Returns an effect that lists the replicas `node` has a status for.
    fn node_health_effect(&self, node: u64) -> Effect {
        let affected = self.statuses.iter().filter(|(_, by_node)| by_node.contains_key(&node));
        Effect::Node(affected.map(|(replica, _)| replica.clone()).collect())
    }

    /// Returns the volumes being searched for, if they changed since the last call.
    pub(crate) fn take_searches(&mut self) -> Option<BTreeSet<String>> {
        let searches = || self.assignments.values().filter_map(|it| it.search.as_ref());
        std::mem::take(&mut self.searches_changed)
            .then(|| searches().flat_map(|it| it.volumes.iter().cloned()).collect())
    }

    /// Returns the recorded volume locations of a replica.
    pub(crate) fn volumes(&self, replica: &ReplicaKey) -> ReplicaVolumes {
        self.locations.get(replica).cloned().unwrap_or_default()
    }

    /// Applies volume locations that this node just wrote, ahead of the watch event.
    pub(crate) fn set_locations(&mut self, replica: &ReplicaKey, volumes: ReplicaVolumes) {
        self.locations.insert(replica.clone(), volumes);
    }

    /// Returns the statuses that other nodes report for a replica.
    pub(crate) fn remote_statuses(&self, replica: &ReplicaKey) -> Vec<OtherNode> {
        let Some(of_replica) = self.statuses.get(replica) else { return Vec::new() };
        let other = |(&node, &status)| OtherNode { node, down: self.down.contains(&node), status };
        of_replica.iter().map(other).collect()
    }

    /// Returns the replicas in a range for which another node reports a status.
    pub(crate) fn reported(
        &self,
        range: std::ops::RangeInclusive<ReplicaKey>,
    ) -> impl Iterator<Item = &ReplicaKey> {
        self.statuses.range(range).map(|(key, _)| key)
    }

    /// Returns the status that `node` reports for a replica.
    pub(crate) fn status(&self, replica: &ReplicaKey, node: u64) -> Option<RemoteStatus> {
        self.statuses.get(replica)?.get(&node).copied()
    }

    /// Returns the desired generation of a replica whose object has been at `current` since
    /// `revision`. An older assignment is about to be updated. A newer one may lag on purpose, for
    /// example after a rollback.
    pub(crate) fn generation(&self, replica: &ReplicaKey, current: u64, revision: u64) -> u64 {
        let is_newer = self.assigned_at.get(replica).is_some_and(|at| *at > revision);
        let assigned = self.assignments.get(replica).filter(|_| is_newer);
        assigned.map_or(current, |assignment| assignment.generation)
    }

    /// Returns the display name of a replica's node if that is another node and it is down.
    pub(crate) fn down_node_name(&self, replica: &ReplicaKey) -> Option<String> {
        let node = self.assignments.get(replica)?.node?;
        (node != self.me && self.down.contains(&node)).then(|| self.name(node))
    }

    /// Returns the assignments of an object's replicas.
    pub(crate) fn assigned(
        &self,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = (&ReplicaKey, &Assignment)> {
        let range = ReplicaKey::new(group, name, 0)..=ReplicaKey::new(group, name, u32::MAX);
        self.assignments.range(range)
    }

    /// Returns a node's display name.
    pub(crate) fn name(&self, node: u64) -> String {
        match self.names.get(&node) {
            Some(name) => format!("node `{name}`"),
            None => format!("node {node}"),
        }
    }
}

/// Reduces a status to the parts that affect dependents. Intermediate startup states are dropped,
/// and the generation is kept only for finished replicas.
pub(crate) fn dependency_view(status: &RemoteStatus) -> (bool, Option<ReplicaState>, Option<u64>) {
    let state = status.state;
    let is_relevant = state.needs_attention() || state.is_done() || state == ReplicaState::Pending;
    let is_finished = matches!(state, ReplicaState::Completed | ReplicaState::Failed);
    (status.ready, is_relevant.then_some(state), is_finished.then_some(status.generation))
}

#[cfg(test)]
mod tests {
    use smr_keyspace::{CERTIFICATES, EVENTS};

    use super::*;

    #[test]
    fn all_needed_keys_are_watched_and_events_are_not() {
        let range = watch_range();
        for prefix in PREFIXES {
            assert!(range.contains(prefix) && range.contains(&format!("{prefix}~")), "{prefix}");
        }
        assert!(!range.contains(EVENTS.prefix()) && !range.contains(CERTIFICATES.prefix()));
    }
}
