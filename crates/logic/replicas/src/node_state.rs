//! The controller's state: objects, restart requests, the rest of the cluster, and one slot per
//! replica.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::{
    Change, HOLDS, OBJECTS, PROJECT_RESTORES, REPLICA_FILES, RESTARTS, RUNS, STATUSES, STOPS,
};
use smr_model::{
    Definition, Kind, LocatedVolume, ObjectKey, ProjectRestore, ReplicaKey, ReplicaState,
    ReplicaStatus, Spec, StartState, StoppedReplicas,
};
use smr_reconcile::{DependencyState, Hold, NodeFacts, Objects, Peer, Peers, RemoteStatus, is_job};
use smr_state::KeyValue;

use crate::{ObjectView, Records, cluster::Cluster, replica_entry::ReplicaEntry};

/// The state of each network and volume object: `Ok` if it exists on the engine, otherwise the
/// error.
pub type Infrastructure = BTreeMap<ObjectKey, Result<(), String>>;

/// The controller state of one node.
pub(crate) struct NodeState<R: Records> {
    pub(crate) node_id: u64,
    pub(crate) node: NodeFacts,
    pub(crate) objects: BTreeMap<ObjectKey, R::Object>,
    /// Objects that exist but cannot be decoded. Their containers and resources are left untouched.
    pub(crate) unreadable: BTreeSet<ObjectKey>,
    /// The last restart request, by replica.
    pub(crate) restarts: BTreeMap<ReplicaKey, String>,
    /// The requested starts and stops of kept containers.
    pub(crate) runs: BTreeMap<ReplicaKey, StartState>,
    /// Stopped replicas, by object.
    pub(crate) stops: BTreeMap<ObjectKey, StoppedReplicas>,
    /// The restores that keep projects stopped, by group.
    pub(crate) project_restores: BTreeMap<String, ProjectRestore>,
    /// Replicas that have written to single mounted files.
    pub(crate) with_written_files: BTreeSet<ReplicaKey>,
    /// The writers that objects wait for.
    pub(crate) holds: BTreeMap<ObjectKey, Hold>,
    /// Replicas that wait for another writer of their volumes.
    pub(crate) waiting_for_writers: BTreeSet<ReplicaKey>,
    pub(crate) restrictions: crate::restrictions::Restrictions,
    /// The one-off containers, by id.
    pub(crate) one_offs: BTreeMap<String, crate::OneOffContainer>,
    /// Replicas that use a namespace of another container.
    pub(crate) followers: BTreeSet<ReplicaKey>,
    /// Replicas that are the only writers of shared storage.
    pub(crate) sole_writers: BTreeSet<ReplicaKey>,
    pub(crate) quorum: crate::Quorum,
    /// Assignments and the statuses of other nodes.
    pub(crate) cluster: Cluster,
    /// Cached earlier generations that local replicas are or were assigned.
    pub(crate) previous_generations: BTreeMap<(ObjectKey, u64), R::Object>,
    pub(crate) entries: BTreeMap<ReplicaKey, ReplicaEntry>,
    /// Cached dependency states by object and generation, each with the highest index that may run.
    /// Cleared on every relevant change.
    pub(crate) dependency_states: BTreeMap<(ObjectKey, u64, bool), (DependencyState, u32)>,
    /// The state of networks and volumes.
    pub(crate) infrastructure: Infrastructure,
    /// Networks whose bridge has disappeared from the host.
    pub(crate) lost_bridges: BTreeSet<ObjectKey>,
    /// Names of the overlay networks that local replicas have needed, and whether the set changed.
    pub(crate) needed_networks: (BTreeSet<String>, bool),
    /// `volume` objects that local replicas have needed, and whether any were added.
    pub(crate) needed_volumes: (BTreeSet<ObjectKey>, bool),
    /// The last keyspace revision applied.
    pub(crate) revision: u64,
}

impl<R: Records> Objects for NodeState<R> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        Some(self.object(key)?.definition)
    }

    fn network_named(&self, name: &str) -> Option<ObjectKey> {
        let keys = self.objects.range(ObjectKey::new(Kind::Network, "", "")..).map(|(key, _)| key);
        keys.take_while(|key| key.kind == Kind::Network).find(|key| key.name == name).cloned()
    }
}

impl<R: Records> Peers for NodeState<R> {
    fn group(&self, group: &str) -> Vec<Peer> {
        let first = ObjectKey::new(Kind::Containers, group, "");
        let of_group = self
            .objects
            .range(first..)
            .take_while(|(key, _)| key.kind == Kind::Containers && key.group == group);
        let mut replicas = Vec::new();
        for (key, object) in of_group {
            let object = R::view(object);
            let Spec::Containers(spec, _) = &object.definition.spec else { continue };
            let keys: Vec<ReplicaKey> = if spec.is_global() {
                let assigned = self.cluster.assigned(&key.group, &key.name);
                assigned.map(|(replica, _)| replica.clone()).collect()
            } else {
                let index = |index| ReplicaKey::new(&key.group, &key.name, index);
                (1..=spec.replica_count()).map(index).collect()
            };
            replicas.extend(keys.into_iter().map(|key| Peer {
                status: self.status(&key),
                is_job: is_job(spec),
                generation: self.cluster.generation(&key, object.generation, object.revision),
                down_node: self.cluster.down_node_name(&key),
                key,
            }));
        }
        replicas
    }
}

impl<R: Records> NodeState<R> {
    /// Creates an empty state.
    pub(crate) fn new(node_id: u64, name: &str) -> Self {
        Self {
            node_id,
            node: NodeFacts { name: name.to_owned(), is_origin: false },
            objects: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            restarts: BTreeMap::new(),
            runs: BTreeMap::new(),
            stops: BTreeMap::new(),
            project_restores: BTreeMap::new(),
            with_written_files: BTreeSet::new(),
            holds: BTreeMap::new(),
            waiting_for_writers: BTreeSet::new(),
            restrictions: Default::default(),
            one_offs: BTreeMap::new(),
            followers: BTreeSet::new(),
            sole_writers: BTreeSet::new(),
            quorum: crate::Quorum::default(),
            cluster: Cluster::new(node_id),
            previous_generations: BTreeMap::new(),
            entries: BTreeMap::new(),
            dependency_states: BTreeMap::new(),
            infrastructure: Infrastructure::new(),
            lost_bridges: BTreeSet::new(),
            needed_networks: (BTreeSet::new(), false),
            needed_volumes: (BTreeSet::new(), false),
            revision: 0,
        }
    }

    /// Loads everything except this node's statuses from `kvs`, a snapshot at `revision`. A
    /// snapshot older than the current state is ignored.
    pub(crate) fn load(&mut self, revision: u64, kvs: &[KeyValue], records: &R) {
        if revision < self.revision {
            tracing::error!(
                revision,
                known = self.revision,
                "the store revision went backwards; ignoring the update"
            );
            return;
        }
        self.revision = revision;
        self.cluster = Cluster::new(self.node_id);
        self.objects.clear();
        self.unreadable.clear();
        self.restarts.clear();
        self.runs.clear();
        self.stops.clear();
        self.project_restores.clear();
        self.with_written_files.clear();
        self.holds.clear();
        self.previous_generations.clear();
        self.dependency_states.clear();
        for kv in kvs {
            let change = Change::from(kv);
            if let Some(key) = change.key(&OBJECTS) {
                match records.decode(kv) {
                    Some(object) => drop(self.objects.insert(key, object)),
                    None => drop(self.unreadable.insert(key)),
                }
            } else if let Some(replica) = change.key(&RESTARTS) {
                let request = String::from_utf8_lossy(&kv.value).into_owned();
                self.restarts.insert(replica, request);
            } else if let Some((replica, row)) = change.row(&RUNS) {
                row.update(&mut self.runs, replica);
            } else if let Some((service, row)) = change.row(&STOPS) {
                row.update(&mut self.stops, service.object());
            } else if let Some((group, row)) = change.row(&PROJECT_RESTORES) {
                row.update(&mut self.project_restores, group);
            } else if let Some((service, row)) = change.row(&HOLDS) {
                row.update(&mut self.holds, service.object());
            } else if let Some((replica, row)) = change.row(&REPLICA_FILES) {
                self.note_written_files(replica, &row);
            } else {
                self.cluster.apply(change);
            }
        }
        // Any object may have changed, so invalidate all renderings.
        for entry in self.entries.values_mut() {
            entry.rendering = None;
            if !self.restarts.contains_key(&entry.replica.status.key)
                && entry.replica.status.run.is_none()
            {
                entry.replica.status.restart_token.clear();
            }
        }
        self.note_all_restores();
    }

    /// Creates missing slots for this node's stored statuses, so that the statuses of deleted
    /// replicas get cleaned up.
    pub(crate) fn load_statuses(&mut self, kvs: &[KeyValue]) {
        for kv in kvs {
            let Some((key, node)) = STATUSES.key_of(kv) else { continue };
            if node != self.node_id || self.entries.contains_key(&key) {
                continue;
            }
            if let Ok(status) = STATUSES.decode(kv) {
                let mut entry = ReplicaEntry::new(status.clone());
                entry.reported = Some(status);
                // A machine that restores a backup takes over the id of the lost one, but has its own name.
                entry.replica.status.node.clone_from(&self.node.name);
                self.entries.insert(key, entry);
            }
        }
    }

    pub(crate) fn is_stopped(&self, key: &ReplicaKey) -> bool {
        self.stops.get(&key.object()).is_some_and(|stopped| stopped.contains(key.index))
    }

    pub(crate) fn object(&self, key: &ObjectKey) -> Option<ObjectView<'_>> {
        self.objects.get(key).map(R::view)
    }

    /// Returns whether a replica of a deleted object has volumes here that a user asked to delete.
    pub(crate) fn has_discarded_volumes(&self, key: &ReplicaKey) -> bool {
        let is_discarded = |it: &LocatedVolume| it.is_discarded && it.node == self.node_id;
        self.cluster.locations.get(key).is_some_and(|it| it.volumes.iter().any(is_discarded))
            && !self.objects.contains_key(&key.object())
    }

    /// Returns all replicas that are assigned to this node, have a slot or have volumes to delete.
    pub(crate) fn all_replicas(&self) -> BTreeSet<ReplicaKey> {
        let mut keys: BTreeSet<_> = self.entries.keys().cloned().collect();
        let local = self.cluster.assignments.iter().filter(|(_, a)| a.node == Some(self.node_id));
        keys.extend(local.map(|(key, _)| key.clone()));
        let located = self.cluster.locations.keys();
        keys.extend(located.filter(|key| self.has_discarded_volumes(key)).cloned());
        keys
    }

    /// Returns the replicas of `object` that are assigned to this node.
    pub(crate) fn replicas_of(&self, object: &ObjectKey) -> Vec<ReplicaKey> {
        let assigned = self.cluster.assigned(&object.group, &object.name);
        let local = assigned.filter(|(_, a)| a.node == Some(self.node_id));
        local.map(|(key, _)| key.clone()).collect()
    }

    /// Returns a replica's status on its assigned node.
    fn status(&self, key: &ReplicaKey) -> Option<RemoteStatus> {
        let node = self.cluster.assignments.get(key)?.node?;
        if node == self.node_id {
            return self
                .entries
                .get(key)
                .map(|entry| RemoteStatus::from_status(&entry.replica.status));
        }
        self.cluster.status(key, node)
    }

    /// Returns the replicas to reconcile when `object` changes.
    pub(crate) fn affected_by(&self, object: &ObjectKey) -> BTreeSet<ReplicaKey> {
        let mut keys = BTreeSet::new();
        if object.kind == Kind::Containers {
            keys.extend(self.replicas_of(object));
            keys.extend(self.dependents_of(&object.group));
        }
        for (key, entry) in &self.entries {
            let of_object = key.object() == *object;
            if of_object || entry.rendering.as_ref().is_some_and(|r| r.depends_on(object)) {
                keys.insert(key.clone());
            }
        }
        keys
    }

    /// Returns the replicas that are waiting for a dependency in `group`. Others check their
    /// dependencies when they reach that step. Removals that wait for others are included.
    pub(crate) fn dependents_of(&self, group: &str) -> Vec<ReplicaKey> {
        let is_waiting = |entry: &ReplicaEntry| {
            matches!(
                entry.replica.status.state,
                ReplicaState::DependsChecking | ReplicaState::DependsFailed
            )
        };
        self.entries
            .iter()
            .filter(|(_, entry)| {
                (is_waiting(entry) && entry.dependency_groups.contains(group))
                    || entry.replica.stops_after_others
            })
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Ends the backoff of a replica that may not start empty, because a user may have forgotten its data.
    pub(crate) fn retry_empty_start(&mut self, key: &ReplicaKey) {
        let Some(replica) = self.entries.get_mut(key).map(|entry| &mut entry.replica) else {
            return;
        };
        if replica
            .status
            .reason
            .as_ref()
            .is_some_and(|it| it.code == smr_model::ReasonCode::EmptyStart)
        {
            replica.reset_backoff();
        }
    }

    /// Invalidates the renderings that used `object`.
    pub(crate) fn forget_renderings(&mut self, object: &ObjectKey) {
        for entry in self.entries.values_mut() {
            if entry.rendering.as_ref().is_some_and(|r| r.depends_on(object)) {
                entry.rendering = None;
                entry.replica.reset_backoff();
            }
        }
    }

    /// Returns a replica's slot, creating it if needed, and whether it was created.
    pub(crate) fn entry(&mut self, key: &ReplicaKey, now: Timestamp) -> (&mut ReplicaEntry, bool) {
        let is_new = !self.entries.contains_key(key);
        if is_new {
            let mut status = ReplicaStatus::new(key.clone(), &self.node.name, self.node_id, now);
            // Ignore restart requests that predate the replica.
            status.restart_token = self.restarts.get(key).cloned().unwrap_or_default();
            self.entries.insert(key.clone(), ReplicaEntry::new(status));
        }
        (self.entries.get_mut(key).expect("a missing entry was inserted above"), is_new)
    }
}
