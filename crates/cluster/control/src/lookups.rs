//! Versioning of the secrets, configurations and resources that `containers` look up.
//!
//! If replicas always read the latest value, one that crashed after a secret changed would restart
//! with the new value ahead of its rollout. Lookups are therefore tied to the generation of the
//! `containers` object.
//!
//! The latest generation uses the stored values. Changing a looked-up object starts the next
//! generation in the same transaction, and that generation's record names the versions that the
//! earlier ones keep using. The versions themselves are in the history of the changed object, for
//! as long as a kept generation names them ([`retention`]).

mod retention;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use smr_model::{DEFAULT_PREFIX, Definition, Kind, ObjectKey, Reason, ReplicaKey};
use smr_placement::release::Lineage;
use smr_reconcile::{NodeFacts, Objects, Rendered, render};
use smr_state::{KeyRange, KeyValue, RangeQuery};

pub(crate) use self::retention::{Referenced, Retained};
use crate::{
    Control, DecryptedObject, Error, decode_assignment,
    generation_inputs::Versions,
    keyspace,
    lookup_impact::{LookupChange, LookupImpact},
    record::StoredRecord,
};

/// Objects that replace the stored ones; `None` hides one.
pub(crate) type Overrides = BTreeMap<ObjectKey, Option<Definition>>;

/// One rendering for each replica of an object.
pub(crate) type Renderings = Vec<Result<Rendered, Reason>>;

/// The fields of a record needed to resolve lookup versions.
#[derive(Deserialize)]
struct RecordInputs {
    uid: String,
    #[serde(rename = "mark", default)]
    inputs: crate::GenerationInputs,
    #[serde(default)]
    lineage: Lineage,
}

impl RecordInputs {
    fn decode(kv: &KeyValue) -> Result<Self, Error> {
        serde_json::from_slice(&kv.value)
            .map_err(|source| Error::Damaged { key: kv.key.clone(), source })
    }
}

/// Objects with some of them overridden.
struct Overlay<'a>(&'a Overrides, &'a dyn Objects);

impl Objects for Overlay<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.0.get(key).map_or_else(|| self.1.get(key), Option::as_ref)
    }
}

/// A snapshot of all objects.
struct ObjectSet<'a>(BTreeMap<ObjectKey, &'a Definition>);

impl Objects for ObjectSet<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.0.get(key).copied()
    }
}

/// The stored objects, each read on first use. Rendering holds on to what it has looked up, so they
/// form a list that only grows.
struct StoredObjects<'a>(&'a Control, OnceCell<Box<Loaded>>);

struct Loaded {
    key: ObjectKey,
    definition: Option<Definition>,
    next: OnceCell<Box<Loaded>>,
}

impl Objects for StoredObjects<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        let load = || {
            let kv = self.0.inner.store.get(&keyspace::object(key)).ok().flatten();
            let definition = kv.and_then(|kv| Some(self.0.decode(&kv).ok()?.definition));
            Box::new(Loaded { key: key.clone(), definition, next: OnceCell::new() })
        };
        let mut loaded = self.1.get_or_init(load);
        while loaded.key != *key {
            loaded = loaded.next.get_or_init(load);
        }
        loaded.definition.as_ref()
    }
}

/// Returns whether `containers` can look up objects of this kind.
pub(crate) fn is_looked_up(kind: Kind) -> bool {
    matches!(kind, Kind::Secret | Kind::Configuration | Kind::Resource)
}

/// Returns whether both renderings give the same containers, ignoring probes and credentials.
fn same_containers(left: &Result<Rendered, Reason>, right: &Result<Rendered, Reason>) -> bool {
    match (left, right) {
        (Ok(left), Ok(right)) => left.main == right.main && left.init == right.init,
        _ => false,
    }
}

/// Returns whether all replicas get the same containers from both renderings.
pub(crate) fn same_replicas(left: &Renderings, right: &Renderings) -> bool {
    left.iter().zip(right).all(|(left, right)| same_containers(left, right))
}

/// Renders one replica, and returns the objects that it looks up.
fn render_replica(
    object: &DecryptedObject,
    index: u32,
    node: &str,
    objects: &dyn Objects,
) -> (Result<Rendered, Reason>, BTreeSet<ObjectKey>) {
    let meta = &object.definition.meta;
    let node = NodeFacts { name: node.to_owned(), ..NodeFacts::default() };
    let replica = ReplicaKey::new(&meta.group, &meta.name, index);
    render(&replica, &object.definition, objects, &node, object.updated)
}

impl Control {
    /// Returns the looked-up objects for which a generation uses a specific version rather than the
    /// stored one. A missing version is `None`. Reads the local copy.
    pub fn lookups_at(&self, object: &DecryptedObject) -> Result<Overrides, Error> {
        let mut found = BTreeMap::new();
        for (path, version) in self.versions_at(object)? {
            let key = keyspace::parse_object(&path).filter(|key| is_looked_up(key.kind));
            let Some(key) = key else { continue };
            if object.inputs.pins.contains_key(&path)
                || self.stored_version(&path)? != Some(version)
            {
                let definition = self.version(&key, version)?.map(|object| object.definition);
                found.insert(key, definition);
            }
        }
        Ok(found)
    }

    /// Returns the recorded versions of the objects that a generation refers to.
    pub(crate) fn versions_at(&self, object: &DecryptedObject) -> Result<Versions, Error> {
        let key = object.key();
        let start = keyspace::history(&key, object.generation + 1);
        let later = KeyRange::Range { start, end: keyspace::history(&key, u64::MAX) };
        let later = self.scan(RangeQuery::new(later))?;
        let mut versions = Versions::new();
        // Iterate newest first, so that the closest later generation wins.
        for kv in later.kvs.iter().rev() {
            let record = RecordInputs::decode(kv)?;
            if record.uid == object.uid {
                versions.extend(record.inputs.until);
                versions.extend(record.lineage.previous_versions);
            }
        }
        versions.extend(object.inputs.pins.clone());
        Ok(versions)
    }

    fn stored_version(&self, path: &str) -> Result<Option<u64>, Error> {
        let kv = self.inner.store.get(path)?;
        Ok(kv.and_then(|kv| Some(StoredRecord::decode(&kv).ok()?.generation)))
    }

    /// Returns the stored versions of the objects that a generation refers to. Only its first
    /// replica is rendered, so that an apply does not get slower with the number of replicas.
    pub(crate) fn stored_references(&self, object: &DecryptedObject) -> Result<Versions, Error> {
        let (own, stored) = (self.lookups_at(object)?, StoredObjects(self, OnceCell::new()));
        let (_, used) = render_replica(object, 1, self.node_name(), &Overlay(&own, &stored));
        let mut versions = Versions::new();
        for path in used.iter().map(keyspace::object) {
            versions.extend(self.stored_version(&path)?.map(|version| (path, version)));
        }
        Ok(versions)
    }

    /// Renders a generation for each assigned replica. Also returns the objects that it refers to.
    pub(crate) fn render_replicas(
        &self,
        object: &DecryptedObject,
        own: &Overrides,
    ) -> Result<(Renderings, BTreeSet<ObjectKey>), Error> {
        let (names, stored) = (self.node_names()?, StoredObjects(self, OnceCell::new()));
        let (mut renderings, mut all) = (Vec::new(), BTreeSet::new());
        for (index, node, _) in self.assigned_replicas(object)? {
            let node = names.get(&node).map_or("", String::as_str);
            let (rendered, used) = render_replica(object, index, node, &Overlay(own, &stored));
            renderings.push(rendered);
            all.extend(used);
        }
        Ok((renderings, all))
    }

    /// Returns the index, node and generation of each assigned replica, or else of a first one on
    /// this node.
    pub(crate) fn assigned_replicas(
        &self,
        object: &DecryptedObject,
    ) -> Result<Vec<(u32, u64, u64)>, Error> {
        let meta = &object.definition.meta;
        let prefix = format!("{}{}/{}/", keyspace::ASSIGNMENTS, meta.group, meta.name);
        let found = self.scan(RangeQuery::prefix(prefix))?.kvs;
        // Skip unreadable assignments. Their other readers report the error.
        let assigned = found.iter().filter_map(|kv| decode_assignment(kv).ok().flatten());
        let mut replicas: Vec<_> =
            assigned.map(|(key, it)| (key.index, it.node.unwrap_or(0), it.generation)).collect();
        if replicas.is_empty() {
            replicas.push((1, self.node_id(), object.generation));
        }
        Ok(replicas)
    }

    /// Returns a looked-up object at the given generation.
    pub(crate) fn version(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        if let Some(kv) = self.inner.store.get(&keyspace::object(key))? {
            let current = self.decode(&kv)?;
            if current.generation == generation {
                return Ok(Some(current));
            }
        }
        let previous = self.inner.store.get(&keyspace::history(key, generation))?;
        previous.map(|kv| self.decode_history(&kv)).transpose()
    }

    /// Returns the last version of a looked-up object that was deleted while in use.
    pub(crate) fn last_version(&self, key: &ObjectKey) -> Result<Option<DecryptedObject>, Error> {
        let kept = self.scan(RangeQuery::prefix(keyspace::history_of(key)))?;
        kept.kvs.last().map(|kv| self.decode_history(kv)).transpose()
    }

    /// Returns the `containers` objects whose replicas are affected by `changed`.
    pub(crate) async fn affected_by(
        &self,
        changed: &BTreeMap<ObjectKey, LookupChange>,
    ) -> Result<BTreeMap<ObjectKey, LookupImpact>, Error> {
        let mut affected = BTreeMap::new();
        if changed.is_empty() {
            return Ok(affected);
        }
        let objects = self.objects().await?.objects;
        let stored = ObjectSet(objects.iter().map(|it| (it.key(), &it.definition)).collect());
        let differing = || changed.iter().filter(|(_, it)| it.differs());
        let before: Overrides =
            differing().map(|(key, it)| (key.clone(), Some(it.before.clone()))).collect();
        let after: Overrides =
            differing().map(|(key, it)| (key.clone(), it.after.clone())).collect();
        let (before, after) = (Overlay(&before, &stored), Overlay(&after, &stored));
        let names = self.node_names()?;
        let changed_lookups = |it: &DecryptedObject, own: &Overrides, index: u32, node: u64| {
            let node = names.get(&node).map_or("", String::as_str);
            let render_with = |known| render_replica(it, index, node, &Overlay(own, known));
            let (rendered, used) = render_with(&before);
            let used =
                used.iter().filter(|key| before.0.contains_key(key) && !own.contains_key(key));
            let used: Versions =
                used.map(|key| (keyspace::object(key), changed[key].from)).collect();
            // The change may be to a key that this replica does not use.
            let is_same = !used.is_empty() && same_containers(&rendered, &render_with(&after).0);
            if is_same { Versions::new() } else { used }
        };
        let runs = |object: &&Arc<DecryptedObject>| {
            object.definition.kind() == Kind::Containers
                && object.definition.prefix == DEFAULT_PREFIX
        };
        for object in objects.iter().filter(runs) {
            let mut impact = LookupImpact::default();
            let own = if object.inputs.pins.is_empty() {
                Overrides::new()
            } else {
                self.lookups_at(object)?
            };
            // Applying a pinned object ends the pin, even if the stored object does not change.
            for (key, pinned) in &own {
                let Some(change) = changed.get(key) else { continue };
                let Some(after) = &change.after else { continue };
                if change.differs() || pinned.as_ref().is_none_or(|it| it.spec != after.spec) {
                    impact.current.insert(keyspace::object(key), change.from);
                }
            }
            let replicas =
                if before.0.is_empty() { Vec::new() } else { self.assigned_replicas(object)? };
            for (index, node, generation) in replicas {
                impact.current.extend(changed_lookups(object, &own, index, node));
                if generation != object.generation
                    && let Some(previous) = self.generation(&object.key(), generation)?
                {
                    let own = self.lookups_at(&previous)?;
                    impact.old_versions.extend(changed_lookups(&previous, &own, index, node));
                }
            }
            impact.old_versions.extend(impact.current.clone());
            impact.needs_generation = !impact.current.is_empty();
            if !impact.old_versions.is_empty() {
                affected.insert(object.key(), impact);
            }
        }
        Ok(affected)
    }
}
