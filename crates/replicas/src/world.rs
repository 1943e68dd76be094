//! Everything the controller knows: objects, restart requests, the rest of the cluster, and one slot for each replica.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Definition, Kind, ObjectKey, ReplicaKey, ReplicaState, ReplicaStatus, Spec, StoppedReplicas,
    keyspace,
};
use smr_reconcile::{DependencyState, NodeFacts, Objects, Peer, Peers, RemoteStatus, is_job};
use smr_state::KeyValue;

use crate::{
    ObjectView, Records,
    cluster::{Cluster, read},
    slot::Slot,
};

/// What became of each object that is a network or a volume: there, or why not.
pub type Infrastructure = BTreeMap<ObjectKey, Result<(), String>>;

/// The world of one node.
pub(crate) struct World<R: Records> {
    pub(crate) node_id: u64,
    pub(crate) node: NodeFacts,
    pub(crate) objects: BTreeMap<ObjectKey, R::Object>,
    /// Objects that exist but cannot be read: what was made for them stays as it is.
    pub(crate) unreadable: BTreeSet<ObjectKey>,
    /// The last request to restart, by replica.
    pub(crate) restarts: BTreeMap<ReplicaKey, String>,
    /// The stopped replicas of objects that have some.
    stops: BTreeMap<ObjectKey, StoppedReplicas>,
    /// Assignments, and what other nodes say.
    pub(crate) cluster: Cluster,
    /// Former definitions that replicas here are, or were, assigned at.
    pub(crate) former: BTreeMap<(ObjectKey, u64), R::Object>,
    pub(crate) slots: BTreeMap<ReplicaKey, Slot>,
    /// What the replicas of an object wait for at a generation, as long as nothing changed that matters
    /// to it.
    pub(crate) waits: BTreeMap<(ObjectKey, u64), DependencyState>,
    /// Networks and volumes: there, or why not.
    pub(crate) infrastructure: Infrastructure,
    /// Networks whose bridge the host has lost.
    pub(crate) lost: BTreeSet<ObjectKey>,
    /// Names of networks that span nodes and that replicas here have needed, and whether there are new ones.
    pub(crate) needed: (BTreeSet<String>, bool),
    /// `volume` objects that replicas here have needed, and whether there are new ones.
    pub(crate) needed_volumes: (BTreeSet<ObjectKey>, bool),
    /// Revision up to which the keyspace is in here.
    pub(crate) revision: u64,
}

impl<R: Records> Objects for World<R> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        Some(self.object(key)?.definition)
    }
}

impl<R: Records> Peers for World<R> {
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
                seen: self.status(&key),
                is_job: is_job(spec),
                generation: self.cluster.generation(&key, object.generation, object.revision),
                lost: self.cluster.lost(&key),
                key,
            }));
        }
        replicas
    }
}

impl<R: Records> World<R> {
    /// One that knows nothing yet.
    pub(crate) fn new(node_id: u64, name: &str) -> Self {
        Self {
            node_id,
            node: NodeFacts { name: name.to_owned(), is_origin: false },
            objects: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            restarts: BTreeMap::new(),
            stops: BTreeMap::new(),
            cluster: Cluster::new(node_id),
            former: BTreeMap::new(),
            slots: BTreeMap::new(),
            waits: BTreeMap::new(),
            infrastructure: Infrastructure::new(),
            lost: BTreeSet::new(),
            needed: (BTreeSet::new(), false),
            needed_volumes: (BTreeSet::new(), false),
            revision: 0,
        }
    }

    /// Knows everything but the statuses of this node from `kvs`, as it is at `revision`. What is known is never
    /// replaced by something older.
    pub(crate) fn load(&mut self, revision: u64, kvs: &[KeyValue], records: &R) {
        if revision < self.revision {
            tracing::error!(
                revision,
                known = self.revision,
                "the keyspace went back; not followed"
            );
            return;
        }
        self.revision = revision;
        self.cluster = Cluster::new(self.node_id);
        self.objects.clear();
        self.unreadable.clear();
        self.restarts.clear();
        self.stops.clear();
        self.former.clear();
        self.waits.clear();
        for kv in kvs {
            if let Some(key) = keyspace::parse_object(&kv.key) {
                match records.decode(kv) {
                    Some(object) => drop(self.objects.insert(key, object)),
                    None => drop(self.unreadable.insert(key)),
                }
            } else if let Some(replica) = keyspace::parse_restart(&kv.key) {
                let request = String::from_utf8_lossy(&kv.value).into_owned();
                self.restarts.insert(replica, request);
            } else if let Some(object) = keyspace::parse_stop(&kv.key) {
                self.set_stopped(object, Some(kv));
            } else {
                self.cluster.put(kv);
            }
        }
        // Which objects changed in between is not known.
        for slot in self.slots.values_mut() {
            slot.rendering = None;
            if !self.restarts.contains_key(&slot.replica.status.key) {
                slot.replica.status.restart_token.clear();
            }
        }
    }

    /// Gives every stored status of this node a slot if it has none, so that those of replicas
    /// that are gone are removed.
    pub(crate) fn load_statuses(&mut self, kvs: &[KeyValue]) {
        for kv in kvs {
            let Some((key, node)) = keyspace::parse_status(&kv.key) else { continue };
            if node != self.node_id || self.slots.contains_key(&key) {
                continue;
            }
            match serde_json::from_slice::<ReplicaStatus>(&kv.value) {
                Ok(status) => {
                    let mut slot = Slot::new(status.clone());
                    slot.reported = Some(status);
                    self.slots.insert(key, slot);
                }
                Err(error) => tracing::error!(key = %kv.key, %error, "a status cannot be read"),
            }
        }
    }

    /// Takes in which replicas of an object are stopped; without a record none is.
    pub(crate) fn set_stopped(&mut self, object: ObjectKey, record: Option<&KeyValue>) {
        match record.and_then(read) {
            Some(stopped) => drop(self.stops.insert(object, stopped)),
            None => drop(self.stops.remove(&object)),
        }
    }

    pub(crate) fn is_stopped(&self, key: &ReplicaKey) -> bool {
        self.stops.get(&key.object()).is_some_and(|stopped| stopped.contains(key.index))
    }

    pub(crate) fn object(&self, key: &ObjectKey) -> Option<ObjectView<'_>> {
        self.objects.get(key).map(R::view)
    }

    /// Every replica this node should run, and every one it has.
    pub(crate) fn all_replicas(&self) -> BTreeSet<ReplicaKey> {
        let mut keys: BTreeSet<_> = self.slots.keys().cloned().collect();
        let here = self.cluster.assignments.iter().filter(|(_, a)| a.node == Some(self.node_id));
        keys.extend(here.map(|(key, _)| key.clone()));
        keys
    }

    /// The replicas of `object` this node should run.
    pub(crate) fn replicas_of(&self, object: &ObjectKey) -> Vec<ReplicaKey> {
        let assigned = self.cluster.assigned(&object.group, &object.name);
        let here = assigned.filter(|(_, a)| a.node == Some(self.node_id));
        here.map(|(key, _)| key.clone()).collect()
    }

    /// What is known of a replica, wherever it runs.
    fn status(&self, key: &ReplicaKey) -> Option<RemoteStatus> {
        let node = self.cluster.assignments.get(key)?.node?;
        if node == self.node_id {
            return self.slots.get(key).map(|slot| RemoteStatus::of(&slot.replica.status));
        }
        self.cluster.status(key, node)
    }

    /// The replicas that have to be looked at because `object` changed.
    pub(crate) fn affected_by(&self, object: &ObjectKey) -> BTreeSet<ReplicaKey> {
        let mut keys = BTreeSet::new();
        if object.kind == Kind::Containers {
            keys.extend(self.replicas_of(object));
            keys.extend(self.dependents_of(&object.group));
        }
        for (key, slot) in &self.slots {
            let of_object = key.object() == *object;
            if of_object || slot.rendering.as_ref().is_some_and(|r| r.used.contains(object)) {
                keys.insert(key.clone());
            }
        }
        keys
    }

    /// The replicas that wait for something in `group`. Others ask when they come to it.
    pub(crate) fn dependents_of(&self, group: &str) -> Vec<ReplicaKey> {
        let waits = |slot: &Slot| {
            matches!(
                slot.replica.status.state,
                ReplicaState::DependsChecking | ReplicaState::DependsFailed
            )
        };
        self.slots
            .iter()
            .filter(|(_, slot)| waits(slot) && slot.depends.contains(group))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Forgets rendered forms that were made from `object`.
    pub(crate) fn forget_renderings(&mut self, object: &ObjectKey) {
        for slot in self.slots.values_mut() {
            if slot.rendering.as_ref().is_some_and(|r| r.used.contains(object)) {
                slot.rendering = None;
                slot.replica.try_again();
            }
        }
    }

    /// The slot of a replica, made if there is none. Tells whether it was made.
    pub(crate) fn slot(&mut self, key: &ReplicaKey, now: Timestamp) -> (&mut Slot, bool) {
        let fresh = !self.slots.contains_key(key);
        if fresh {
            let mut status = ReplicaStatus::new(key.clone(), &self.node.name, self.node_id, now);
            // Requests from before the replica existed are not for it.
            status.restart_token = self.restarts.get(key).cloned().unwrap_or_default();
            self.slots.insert(key.clone(), Slot::new(status));
        }
        (self.slots.get_mut(key).expect("inserted just now if it was not there"), fresh)
    }
}
