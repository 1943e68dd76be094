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

pub(crate) mod impact;
pub(crate) mod retention;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use smr_keyspace::{ASSIGNMENTS, HISTORY, OBJECTS, decode, service_of};
use smr_model::{Definition, Kind, ObjectKey, Reason, ReplicaKey};
use smr_placement::release::Lineage;
use smr_reconcile::{NodeFacts, Objects, Rendered, render};
use smr_state::RangeQuery;

use crate::{
    DecryptedObject, Error, Planner, StoredRecord,
    lookups::impact::{LookupChange, LookupImpact},
    stored::inputs::Versions,
};

/// Objects that replace the stored ones; `None` hides one.
pub type Overrides = BTreeMap<ObjectKey, Option<Definition>>;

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
struct StoredObjects<'a>(&'a Planner<'a>, OnceCell<Box<Loaded>>);

struct Loaded {
    key: ObjectKey,
    definition: Option<Definition>,
    next: OnceCell<Box<Loaded>>,
}

impl Objects for StoredObjects<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        let load = || {
            let definition = self.0.stored_object(key).ok().flatten().map(|it| it.definition);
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
pub fn is_looked_up(kind: Kind) -> bool {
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

impl Planner<'_> {
    /// Returns the keys of the rows from which `node` renders a replica, whether they exist or not.
    pub fn rendered_from(
        &self,
        object: &DecryptedObject,
        index: u32,
        node: &NodeFacts,
    ) -> Result<BTreeSet<String>, Error> {
        let (own, stored) = (self.lookups_at(object)?, StoredObjects(self, OnceCell::new()));
        let (meta, objects) = (&object.definition.meta, Overlay(&own, &stored));
        let replica = ReplicaKey::new(&meta.group, &meta.name, index);
        let (_, used) = render(&replica, &object.definition, &objects, node, object.updated);
        let (versions, mut keys) = (self.versions_at(object)?, BTreeSet::new());
        for key in used {
            let version = versions.get(&OBJECTS.path(&key)).filter(|_| own.contains_key(&key));
            keys.insert(match version {
                Some(&version) if self.stored_version(&key)? != Some(version) => {
                    HISTORY.path((&key, version))
                }
                _ => OBJECTS.path(&key),
            });
        }
        Ok(keys)
    }

    /// Renders a replica as this node would run it.
    pub fn render_here(
        &self,
        object: &DecryptedObject,
        index: u32,
    ) -> Result<Result<Rendered, Reason>, Error> {
        let (own, stored) = (self.lookups_at(object)?, StoredObjects(self, OnceCell::new()));
        Ok(render_replica(object, index, self.node_name, &Overlay(&own, &stored)).0)
    }

    /// Returns the looked-up objects for which a generation uses a specific version rather than the
    /// stored one. A missing version is `None`. Reads the local copy.
    pub fn lookups_at(&self, object: &DecryptedObject) -> Result<Overrides, Error> {
        let mut found = BTreeMap::new();
        for (path, version) in self.versions_at(object)? {
            let key = OBJECTS.parse(&path).filter(|key| is_looked_up(key.kind));
            let Some(key) = key else { continue };
            if object.inputs.pins.contains_key(&path) || self.stored_version(&key)? != Some(version)
            {
                let definition = self.version(&key, version)?.map(|object| object.definition);
                found.insert(key, definition);
            }
        }
        Ok(found)
    }

    /// Returns the recorded versions of the objects that a generation refers to.
    pub fn versions_at(&self, object: &DecryptedObject) -> Result<Versions, Error> {
        let later = HISTORY.between(object.key(), object.generation + 1, u64::MAX);
        let later = self.scan(RangeQuery::new(later))?;
        let mut versions = Versions::new();
        // Iterate newest first, so that the closest later generation wins.
        for kv in later.kvs.iter().rev() {
            let record = decode::<RecordInputs>(kv)?;
            if record.uid == object.uid {
                versions.extend(record.inputs.until);
                versions.extend(record.lineage.previous_versions);
            }
        }
        versions.extend(object.inputs.pins.clone());
        Ok(versions)
    }

    /// Returns the generation of a stored object.
    pub fn stored_version(&self, key: &ObjectKey) -> Result<Option<u64>, Error> {
        let kv = self.raw_row(&OBJECTS.key(key))?;
        Ok(kv.and_then(|kv| Some(StoredRecord::decode(&kv).ok()?.generation)))
    }

    /// Returns the stored versions of the objects that a generation refers to. Only its first
    /// replica is rendered, so that an apply does not get slower with the number of replicas.
    pub(crate) fn stored_references(&self, object: &DecryptedObject) -> Result<Versions, Error> {
        let (own, stored) = (self.lookups_at(object)?, StoredObjects(self, OnceCell::new()));
        let (_, used) = render_replica(object, 1, self.node_name, &Overlay(&own, &stored));
        let mut versions = Versions::new();
        for key in &used {
            versions.extend(self.stored_version(key)?.map(|version| (OBJECTS.path(key), version)));
        }
        Ok(versions)
    }

    /// Returns the pins of the objects that `edited` still refers to. Without them, an update after
    /// a rollback would deploy the configs and secrets of the failed release.
    pub(crate) fn pins_after_edit(
        &self,
        stored: &DecryptedObject,
        edited: &Definition,
    ) -> Result<Versions, Error> {
        let mut pins = stored.inputs.pins.clone();
        if !pins.is_empty() {
            let object = DecryptedObject { definition: edited.clone(), ..stored.clone() };
            let (_, used) = self.render_replicas(&object, &self.lookups_at(stored)?)?;
            pins.retain(|path, _| OBJECTS.parse(path).is_some_and(|key| used.contains(&key)));
        }
        Ok(pins)
    }

    /// Renders a generation for each assigned replica. Also returns the objects that it refers to.
    pub fn render_replicas(
        &self,
        object: &DecryptedObject,
        own: &Overrides,
    ) -> Result<(Renderings, BTreeSet<ObjectKey>), Error> {
        let (names, stored) = (self.shared_node_names()?, StoredObjects(self, OnceCell::new()));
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
        let mut replicas = Vec::new();
        if let Some(service) = service_of(&object.key()) {
            let found = self.scan(ASSIGNMENTS.of_service(service.0, service.1).query())?.kvs;
            let assigned = ASSIGNMENTS.readable(&found);
            replicas.extend(
                assigned.map(|(key, it, _)| (key.index, it.node.unwrap_or(0), it.generation)),
            );
        }
        if replicas.is_empty() {
            replicas.push((1, self.node_id, object.generation));
        }
        Ok(replicas)
    }

    /// Returns a looked-up object at the given generation.
    pub(crate) fn version(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        if let Some(current) = self.stored_object(key)?.filter(|it| it.generation == generation) {
            return Ok(Some(current));
        }
        let previous = self.raw_row(&HISTORY.key((key, generation)))?;
        previous.map(|kv| self.decode_history(&kv)).transpose()
    }

    /// Returns the last version of a looked-up object that was deleted while in use.
    pub(crate) fn last_version(&self, key: &ObjectKey) -> Result<Option<DecryptedObject>, Error> {
        let kept = self.scan(HISTORY.under(key).query())?;
        kept.kvs.last().map(|kv| self.decode_history(kv)).transpose()
    }

    /// Returns the readable `containers` objects that use a fixed version of a looked-up object.
    fn objects_with_pins(&self) -> Result<Vec<Arc<DecryptedObject>>, Error> {
        let rows = self.scan(OBJECTS.of_kind(Kind::Containers).query())?.kvs;
        let pinned = rows
            .iter()
            .filter(|kv| decode::<RecordInputs>(kv).is_ok_and(|it| !it.inputs.pins.is_empty()));
        Ok(pinned.filter_map(|kv| self.decode(kv).ok().map(Arc::new)).collect())
    }

    /// Returns the `containers` objects whose replicas are affected by `changed`.
    pub(crate) fn affected_by(
        &self,
        changed: &BTreeMap<ObjectKey, LookupChange>,
    ) -> Result<BTreeMap<ObjectKey, LookupImpact>, Error> {
        let mut affected = BTreeMap::new();
        if changed.is_empty() {
            return Ok(affected);
        }

        let differing = || changed.iter().filter(|(_, it)| it.differs());
        // An apply without a change can only end pins, so it need not read every object.
        let objects = match differing().next() {
            Some(_) => self.stored_objects()?.objects,
            None => self.objects_with_pins()?,
        };
        let stored = ObjectSet(objects.iter().map(|it| (it.key(), &it.definition)).collect());
        let before: Overrides =
            differing().map(|(key, it)| (key.clone(), Some(it.before.clone()))).collect();
        let after: Overrides =
            differing().map(|(key, it)| (key.clone(), it.after.clone())).collect();
        let (before, after) = (Overlay(&before, &stored), Overlay(&after, &stored));

        let names = self.shared_node_names()?;
        let changed_lookups = |it: &DecryptedObject, own: &Overrides, index: u32, node: u64| {
            let node = names.get(&node).map_or("", String::as_str);
            let render_with = |known| render_replica(it, index, node, &Overlay(own, known));
            let (rendered, used) = render_with(&before);
            let used =
                used.iter().filter(|key| before.0.contains_key(key) && !own.contains_key(key));
            let used: Versions = used.map(|key| (OBJECTS.path(key), changed[key].from)).collect();
            // The change may be to a key that this replica does not use.
            let is_same = !used.is_empty() && same_containers(&rendered, &render_with(&after).0);
            if is_same { Versions::new() } else { used }
        };

        for object in objects.iter().filter(|it| service_of(&it.key()).is_some()) {
            let mut impact = LookupImpact::default();
            let own = if object.inputs.pins.is_empty() {
                Overrides::new()
            } else {
                self.lookups_at(object)?
            };
            impact.current.extend(ended_pins(&own, changed));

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

/// Returns which of a generation's `pins` end. Applying a pinned object ends the pin, even if the
/// stored object does not change.
fn ended_pins(pins: &Overrides, changed: &BTreeMap<ObjectKey, LookupChange>) -> Versions {
    let mut ended = Versions::new();
    for (key, pinned) in pins {
        let Some(change) = changed.get(key) else { continue };
        let Some(after) = &change.after else { continue };
        if change.differs() || pinned.as_ref().is_none_or(|it| it.spec != after.spec) {
            ended.insert(OBJECTS.path(key), change.from);
        }
    }
    ended
}
