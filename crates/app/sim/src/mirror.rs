//! The decoded keyspace, as agents and the leader's controllers see it through watches.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smr_control::DecryptedObject;
use smr_keyspace::{
    ASSIGNMENTS, Change, HEALTH, HISTORY, LOCATIONS, MEMBERS, NODE_SETTINGS, NODES, OBJECTS,
    REMOVED, ROLLOUTS, STATUSES, own_range,
};
use smr_model::{
    Assignment, Definition, EngineSpec, Health, Member, NodeHealth, NodeSettings, NodeStatus,
    ObjectKey, Reason, ReplicaKey, ReplicaStatus, ReplicaVolumes, Rollout, ServiceKey, Spec,
    spec::ContainersSpec,
};
use smr_reconcile::{OtherNode, RemoteStatus};
use smr_replicas::{ObjectView, Records};
use smr_scheduler::Node;
use smr_state::{Commit, KeyValue, MemoryView, RangeQuery};

use crate::{call::data_key, random::fnv};

/// A stored object: the fields of the real record, without encryption.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) definition: Rc<Definition>,
    pub(crate) uid: String,
    pub(crate) generation: u64,
    pub(crate) home: u64,
    /// The generation at which a restart of all replicas was last requested.
    pub(crate) restart: u64,
    pub(crate) updated: Timestamp,
    #[serde(skip)]
    pub(crate) revision: u64,
    /// The real record, if a real apply has stored the object.
    #[serde(skip)]
    pub(crate) record: Option<Rc<DecryptedObject>>,
}

impl Object {
    /// Decodes the record of a simulated user or of a real apply.
    pub(crate) fn decode(kv: &KeyValue) -> Option<Self> {
        if let Some(object) = read(kv) {
            return Some(Self { revision: kv.mod_revision, ..object });
        }

        let record =
            DecryptedObject::decode(kv, &smr_control::DataCipher(data_key().into())).ok()?;
        Some(Self {
            definition: Rc::new(record.clone().into_runnable().definition),
            uid: record.uid.clone(),
            generation: record.generation,
            home: record.home,
            restart: record.inputs.restart,
            updated: record.updated,
            revision: record.revision,
            record: Some(Rc::new(record)),
        })
    }

    pub(crate) fn spec(&self) -> Option<&ContainersSpec> {
        match &self.definition.spec {
            Spec::Containers(spec, _) => Some(spec),
            _ => None,
        }
    }
}

/// The decoded keyspace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mirror {
    pub(crate) revision: u64,
    pub(crate) objects: BTreeMap<ObjectKey, Object>,
    pub(crate) history: BTreeMap<(ObjectKey, u64), Object>,
    pub(crate) assignments: BTreeMap<ReplicaKey, (Assignment, u64)>,
    pub(crate) statuses: BTreeMap<ReplicaKey, BTreeMap<u64, (ReplicaStatus, u64)>>,
    pub(crate) rollouts: BTreeMap<ServiceKey, (Rollout, u64)>,
    pub(crate) locations: BTreeMap<ReplicaKey, (ReplicaVolumes, u64)>,
    pub(crate) health: BTreeMap<u64, (NodeHealth, u64)>,
    pub(crate) settings: BTreeMap<u64, (NodeSettings, u64)>,
    pub(crate) members: BTreeMap<u64, (Member, u64)>,
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) node_statuses: BTreeMap<u64, NodeStatus>,
}

/// The agent's access to objects.
impl Records for Mirror {
    type Object = Object;

    fn view(object: &Object) -> ObjectView<'_> {
        static IMAGES: BTreeMap<String, String> = BTreeMap::new();
        ObjectView {
            is_outline: false,
            definition: &object.definition,
            uid: &object.uid,
            generation: object.generation,
            revision: object.revision,
            updated: object.updated,
            applied_at: 0,
            restart: object.restart,
            is_rollback: object.record.as_ref().is_some_and(|record| record.rollback().is_some()),
            images: &IMAGES,
        }
    }

    fn decode(&self, kv: &KeyValue) -> Option<Object> {
        Object::decode(kv)
    }

    fn at_generation(&self, key: &ObjectKey, generation: u64) -> Option<Object> {
        self.history.get(&(key.clone(), generation)).cloned()
    }

    fn lookups_at(&self, _: &Object) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Reason> {
        Ok(BTreeMap::new())
    }

    fn fingerprint(&self, spec: &EngineSpec) -> String {
        format!("{:016x}", fnv(0, &json(spec)))
    }
}

impl Mirror {
    /// Loads the full keyspace.
    pub(crate) fn load(view: &MemoryView) -> Self {
        let mut mirror = Self::default();
        let Ok(found) = smr_state::range(view, &RangeQuery::new(own_range())) else {
            return mirror;
        };
        for kv in found.kvs {
            mirror.put(Change::from(&kv));
        }
        mirror.revision = found.revision;
        mirror
    }

    /// Applies a change.
    pub(crate) fn apply(&mut self, commit: &Commit) {
        self.revision = commit.revision;
        for event in &commit.events {
            self.put(event.into());
        }
    }

    /// Returns the statuses that other nodes report for a replica.
    pub(crate) fn remote_statuses(&self, me: u64, key: &ReplicaKey) -> Vec<OtherNode> {
        let by_node = self.statuses.get(key).into_iter().flatten().filter(|(node, _)| **node != me);
        let other = |(node, (status, _)): (&u64, &(ReplicaStatus, u64))| OtherNode {
            node: *node,
            down: self.is_down(*node),
            status: RemoteStatus::from_status(status),
        };
        by_node.map(other).collect()
    }

    fn put(&mut self, Change { path: key, written: kv }: Change<'_>) {
        if let Some((replica, node)) = STATUSES.parse(key) {
            let of_replica = self.statuses.entry(replica.clone()).or_default();
            put(of_replica, node, kv);
            if of_replica.is_empty() {
                self.statuses.remove(&replica);
            }
        } else if let Some(replica) = ASSIGNMENTS.parse(key) {
            put(&mut self.assignments, replica, kv);
        } else if let Some(replica) = LOCATIONS.parse(key) {
            put(&mut self.locations, replica, kv);
        } else if let Some(object) = OBJECTS.parse(key) {
            put_object(&mut self.objects, object, kv);
        } else if let Some(previous) = HISTORY.parse(key) {
            put_object(&mut self.history, previous, kv);
        } else if let Some(name) = ROLLOUTS.parse(key) {
            put(&mut self.rollouts, name, kv);
        } else if let Some(id) = HEALTH.parse(key) {
            put(&mut self.health, id, kv);
        } else if let Some(id) = NODE_SETTINGS.parse(key) {
            put(&mut self.settings, id, kv);
        } else if let Some(id) = MEMBERS.parse(key) {
            put(&mut self.members, id, kv);
        } else if let Some(id) = NODES.parse(key) {
            match kv.and_then(read) {
                Some(status) => drop(self.node_statuses.insert(id, status)),
                None => drop(self.node_statuses.remove(&id)),
            }
        } else if let Some(id) = REMOVED.parse(key) {
            self.removed.insert(id);
        }
    }

    /// Returns the scheduler's view of a node, if it is a member.
    pub(crate) fn node(&self, id: u64) -> Option<Node> {
        let (member, _) = self.members.get(&id).filter(|_| !self.removed.contains(&id))?;
        Some(Node::from_records(
            member,
            self.node_statuses.get(&id),
            self.settings.get(&id).map(|(it, _)| it),
            self.health.get(&id).map(|(it, _)| it),
        ))
    }

    pub(crate) fn is_down(&self, id: u64) -> bool {
        self.health.get(&id).is_some_and(|(it, _)| it.state == Health::Down)
    }

    /// Returns the recorded volumes of a replica.
    pub(crate) fn volumes(&self, replica: &ReplicaKey) -> ReplicaVolumes {
        self.locations.get(replica).map(|(volumes, _)| volumes.clone()).unwrap_or_default()
    }

    /// Returns an object's definition at a current or previous generation.
    pub(crate) fn object_at(&self, key: &ObjectKey, uid: &str, generation: u64) -> Option<&Object> {
        let current = self.objects.get(key).filter(|it| it.generation == generation);
        let found = current.or_else(|| self.history.get(&(key.clone(), generation)))?;
        (found.uid == uid).then_some(found)
    }
}

fn read<T: DeserializeOwned>(kv: &KeyValue) -> Option<T> {
    smr_keyspace::decode(kv).ok()
}

fn put<K: Ord, T: DeserializeOwned>(
    map: &mut BTreeMap<K, (T, u64)>,
    key: K,
    kv: Option<&KeyValue>,
) {
    match kv.and_then(|kv| Some((read(kv)?, kv.mod_revision))) {
        Some(value) => drop(map.insert(key, value)),
        None => drop(map.remove(&key)),
    }
}

fn put_object<K: Ord>(map: &mut BTreeMap<K, Object>, key: K, kv: Option<&KeyValue>) {
    match kv.and_then(Object::decode) {
        Some(object) => drop(map.insert(key, object)),
        None => drop(map.remove(&key)),
    }
}

pub(crate) fn json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("a record always serializes to JSON")
}
