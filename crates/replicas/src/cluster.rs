//! What a node knows of the rest of the cluster: who is to run what, who is down, and how far
//! replicas on other nodes are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, de::DeserializeOwned};
use smr_model::{
    Assignment, EngineState, Health, LocatedVolume, NodeHealth, ReplicaKey, ReplicaState,
    ReplicaVolumes, VolumeOrigin, keyspace,
};
use smr_reconcile::{OtherNode, RemoteStatus, has_container};
use smr_state::{Event, EventKind, KeyRange, KeyValue};

/// The part of a status that is of interest to other nodes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Brief {
    state: ReplicaState,
    ready: bool,
    generation: u64,
    #[serde(default)]
    engine_state: Option<EngineState>,
    #[serde(default)]
    container_id: String,
}

/// The part of a member or node record that is of interest here.
#[derive(Deserialize)]
struct Named {
    name: String,
}

/// The rest of the cluster.
#[derive(Default)]
pub(crate) struct Cluster {
    me: u64,
    /// Every assignment, of whatever node.
    pub(crate) assignments: BTreeMap<ReplicaKey, Assignment>,
    /// What other nodes say of replicas.
    statuses: BTreeMap<ReplicaKey, BTreeMap<u64, RemoteStatus>>,
    /// Where the data of replicas are.
    located: BTreeMap<ReplicaKey, ReplicaVolumes>,
    /// The revision at which each was written.
    assigned_at: BTreeMap<ReplicaKey, u64>,
    down: BTreeSet<u64>,
    names: BTreeMap<u64, String>,
    /// A search for volumes began or ended.
    searches_changed: bool,
}

/// What a change of the keyspace means to this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing.
    Nothing,
    /// Another node, or another generation.
    Assigned(ReplicaKey),
    /// Another node says something new; whether that matters to those that depend on the replica.
    Reported(ReplicaKey, bool),
    /// Its data are somewhere else, or nowhere any more.
    Located(ReplicaKey),
    /// A node went down or came back: what it says of these replicas counts otherwise now.
    Node(Vec<ReplicaKey>),
}

/// Prefixes of the keys that the controller is told of.
pub const PREFIXES: [&str; 9] = [
    keyspace::OBJECTS,
    keyspace::STOPS,
    keyspace::RESTARTS,
    keyspace::ASSIGNMENTS,
    keyspace::STATUSES,
    keyspace::HEALTH,
    keyspace::MEMBERS,
    keyspace::NODES,
    keyspace::LOCATIONS,
];

/// One range with all of [`PREFIXES`], so that changes come in the order in which they were made. What else lies there
/// changes rarely.
pub fn watched() -> KeyRange {
    let after = format!("{}0", keyspace::STATUSES.trim_end_matches('/'));
    KeyRange::Range { start: keyspace::HEALTH.to_owned(), end: after }
}

impl Cluster {
    /// One that knows nothing yet, of node `me`.
    pub(crate) fn new(me: u64) -> Self {
        // The node says which volumes it has whether one is searched or not.
        Self { me, searches_changed: true, ..Self::default() }
    }

    /// Applies one change.
    pub(crate) fn apply(&mut self, event: &Event) -> Effect {
        match event.kind {
            EventKind::Put => self.put(&event.kv),
            EventKind::Delete => self.delete(&event.kv.key),
        }
    }

    /// Applies a key that was written.
    pub(crate) fn put(&mut self, kv: &KeyValue) -> Effect {
        if let Some((replica, node)) = keyspace::parse_status(&kv.key) {
            // This node knows what it says itself.
            if node == self.me {
                return Effect::Nothing;
            }
            let Some(brief) = read::<Brief>(kv) else { return Effect::Nothing };
            let Brief { state, ready, generation, engine_state, container_id } = brief;
            let container = has_container(state, engine_state, &container_id);
            let status = RemoteStatus { state, ready, generation, container };
            let of_replica = self.statuses.entry(replica.clone()).or_default();
            let before = of_replica.insert(node, status);
            if before == Some(status) {
                return Effect::Nothing;
            }
            let matters = before.as_ref().map(as_dependency) != Some(as_dependency(&status));
            return Effect::Reported(replica, matters);
        }
        if let Some(replica) = keyspace::parse_assignment(&kv.key) {
            let Some(assignment) = read::<Assignment>(kv) else { return Effect::Nothing };
            let searches = assignment.search.is_some();
            let before = self.assignments.insert(replica.clone(), assignment);
            self.searches_changed |= searches || before.is_some_and(|it| it.search.is_some());
            self.assigned_at.insert(replica.clone(), kv.mod_revision);
            return Effect::Assigned(replica);
        }
        if kv.key.starts_with(keyspace::LOCATIONS) {
            let Some(replica) = keyspace::parse_location(&kv.key) else { return Effect::Nothing };
            let Some(volumes) = read(kv) else { return Effect::Nothing };
            self.located.insert(replica.clone(), volumes);
            return Effect::Located(replica);
        }
        if let Some(node) = keyspace::parse_id(keyspace::HEALTH, &kv.key) {
            let Some(health) = read::<NodeHealth>(kv) else { return Effect::Nothing };
            let changed = match health.state {
                Health::Down => self.down.insert(node),
                Health::Ready => self.down.remove(&node),
            };
            return if changed { self.on(node) } else { Effect::Nothing };
        }
        if let Some(node) = name_of(&kv.key)
            && let Some(Named { name }) = read(kv)
        {
            self.names.insert(node, name);
        }
        Effect::Nothing
    }

    fn delete(&mut self, key: &str) -> Effect {
        if let Some((replica, node)) = keyspace::parse_status(key) {
            let Some(of_replica) = self.statuses.get_mut(&replica) else { return Effect::Nothing };
            if of_replica.remove(&node).is_none() {
                return Effect::Nothing;
            }
            if of_replica.is_empty() {
                self.statuses.remove(&replica);
            }
            return Effect::Reported(replica, true);
        }
        if let Some(replica) = keyspace::parse_assignment(key) {
            let before = self.assignments.remove(&replica);
            self.searches_changed |= before.is_some_and(|it| it.search.is_some());
            self.assigned_at.remove(&replica);
            return Effect::Assigned(replica);
        }
        if let Some(replica) = keyspace::parse_location(key) {
            self.located.remove(&replica);
            return Effect::Located(replica);
        }
        if let Some(node) = keyspace::parse_id(keyspace::HEALTH, key)
            && self.down.remove(&node)
        {
            return self.on(node);
        }
        Effect::Nothing
    }

    /// The replicas `node` says something of.
    fn on(&self, node: u64) -> Effect {
        let seen = self.statuses.iter().filter(|(_, by)| by.contains_key(&node));
        Effect::Node(seen.map(|(replica, _)| replica.clone()).collect())
    }

    /// The volumes that are searched, if that changed since the last call.
    pub(crate) fn take_searches(&mut self) -> Option<BTreeSet<String>> {
        let searches = || self.assignments.values().filter_map(|it| it.search.as_ref());
        std::mem::take(&mut self.searches_changed)
            .then(|| searches().flat_map(|it| it.volumes.iter().cloned()).collect())
    }

    /// What is known of the volumes of a replica.
    pub(crate) fn volumes(&self, replica: &ReplicaKey) -> ReplicaVolumes {
        self.located.get(replica).cloned().unwrap_or_default()
    }

    /// Applies what this node has just written down, before it comes back.
    pub(crate) fn locate(&mut self, replica: &ReplicaKey, volumes: ReplicaVolumes) {
        self.located.insert(replica.clone(), volumes);
    }

    /// The replicas that have a volume of this name on a node.
    pub(crate) fn with_volume(&self, node: u64, source: &str) -> Vec<ReplicaKey> {
        let has = |volumes: &ReplicaVolumes| {
            volumes.volumes.iter().any(|it| is_volume(it, source) && it.node == node)
        };
        let found = self.located.iter().filter(|(_, volumes)| has(volumes));
        found.map(|(replica, _)| replica.clone()).collect()
    }

    /// What other nodes say of a replica.
    pub(crate) fn others(&self, replica: &ReplicaKey) -> Vec<OtherNode> {
        let Some(of_replica) = self.statuses.get(replica) else { return Vec::new() };
        let other = |(&node, &status)| OtherNode { node, down: self.down.contains(&node), status };
        of_replica.iter().map(other).collect()
    }

    /// What that node says of a replica.
    pub(crate) fn status(&self, replica: &ReplicaKey, node: u64) -> Option<RemoteStatus> {
        self.statuses.get(replica)?.get(&node).copied()
    }

    /// The generation a replica is to run, of an object that is at `current` since `revision`. An
    /// assignment from before that change is about to follow it; a later one may stay behind on
    /// purpose, as after a rollback.
    pub(crate) fn generation(&self, replica: &ReplicaKey, current: u64, revision: u64) -> u64 {
        let follows = self.assigned_at.get(replica).is_some_and(|at| *at > revision);
        let assigned = self.assignments.get(replica).filter(|_| follows);
        assigned.map_or(current, |assignment| assignment.generation)
    }

    /// The node of a replica, if that is another one and down.
    pub(crate) fn lost(&self, replica: &ReplicaKey) -> Option<String> {
        let node = self.assignments.get(replica)?.node?;
        (node != self.me && self.down.contains(&node)).then(|| self.name(node))
    }

    /// The indexes of an object's replicas that have an assignment.
    pub(crate) fn assigned(
        &self,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = (&ReplicaKey, &Assignment)> {
        let range = ReplicaKey::new(group, name, 0)..=ReplicaKey::new(group, name, u32::MAX);
        self.assignments.range(range)
    }

    /// The node as messages name it.
    pub(crate) fn name(&self, node: u64) -> String {
        match self.names.get(&node) {
            Some(name) => format!("node `{name}`"),
            None => format!("node {node}"),
        }
    }
}

/// Whether this is the volume of that name, not a directory of the host.
pub fn is_volume(volume: &LocatedVolume, name: &str) -> bool {
    volume.kind != VolumeOrigin::Bind && volume.source == name
}

/// As much of a replica's status as matters to those that depend on it: the steps on its way up do
/// not. Of what has ended it matters by which definition.
pub(crate) fn as_dependency(it: &RemoteStatus) -> (bool, Option<ReplicaState>, Option<u64>) {
    let state = it.state;
    let matters = state.is_trouble() || state.is_done() || state == ReplicaState::Pending;
    let ended = matches!(state, ReplicaState::Completed | ReplicaState::Failed);
    (it.ready, matters.then_some(state), ended.then_some(it.generation))
}

fn name_of(key: &str) -> Option<u64> {
    keyspace::parse_node(key).or_else(|| keyspace::parse_id(keyspace::MEMBERS, key))
}

pub(crate) fn read<T: DeserializeOwned>(kv: &KeyValue) -> Option<T> {
    serde_json::from_slice(&kv.value)
        .inspect_err(|error| tracing::error!(key = %kv.key, %error, "cannot be read"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_is_needed_is_watched_and_events_are_not() {
        let KeyRange::Range { start, end } = watched() else { panic!("one range") };
        let inside = |prefix: &str| start.as_str() <= prefix && prefix < end.as_str();
        for prefix in PREFIXES {
            assert!(inside(prefix), "{prefix}");
        }
        let status = keyspace::status(&ReplicaKey::new("zz", "zz", 9), 9);
        assert!(inside(&status));
        assert!(!inside(keyspace::EVENTS) && !inside(keyspace::CERTIFICATES));
    }
}
