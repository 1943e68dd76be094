//! Versioning of the secrets, configurations and resources that `containers` look up.
//!
//! If replicas always read the latest value, one that crashed after a secret changed would restart
//! with the new value ahead of its rollout. Lookups are therefore tied to the generation of the
//! `containers` object.
//!
//! The latest generation uses the stored values. Changing a looked-up object starts the next
//! generation in the same transaction, and that generation's [`GenerationInputs`](crate::GenerationInputs) records which
//! version the earlier ones keep using. The versions themselves are in the history of the changed
//! object.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use smr_model::{DEFAULT_PREFIX, Definition, Kind, ObjectKey, Reason, ReplicaKey};
use smr_reconcile::{NodeFacts, Objects, Rendered, render};
use smr_state::{KeyRange, KeyValue, Op, RangeQuery};

use crate::{
    Control, DecryptedObject, Error, KEPT_GENERATIONS,
    generation_inputs::Versions,
    keyspace,
    lookup_impact::{LookupChange, LookupImpact},
};

/// The fields of a record needed to resolve lookup versions.
#[derive(Deserialize)]
struct RecordInputs {
    uid: String,
    #[serde(rename = "mark", default)]
    inputs: crate::GenerationInputs,
}

/// All objects, either before or after a change.
#[derive(Clone)]
struct ObjectSet<'a>(BTreeMap<ObjectKey, &'a Definition>);

impl Objects for ObjectSet<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.0.get(key).copied()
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

impl Control {
    /// Returns the looked-up objects for which a generation uses a specific version rather than the
    /// stored one. A missing version is `None`. Reads the local copy.
    pub fn lookups_at(
        &self,
        object: &DecryptedObject,
    ) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Error> {
        let mut found = BTreeMap::new();
        for (path, version) in self.versions_at(object)? {
            if let Some(key) = keyspace::parse_object(&path) {
                let definition = self.version(&key, version)?.map(|object| object.definition);
                found.insert(key, definition);
            }
        }
        Ok(found)
    }

    /// Returns the lookup versions of a generation that override the stored objects.
    pub(crate) fn versions_at(&self, object: &DecryptedObject) -> Result<Versions, Error> {
        let key = object.key();
        let start = keyspace::history(&key, object.generation + 1);
        let later = KeyRange::Range { start, end: keyspace::history(&key, u64::MAX) };
        let later = self.scan(RangeQuery::new(later))?;
        let mut versions = Versions::new();
        // Iterate newest first, so that the closest later generation wins.
        for kv in later.kvs.iter().rev() {
            let record: RecordInputs = serde_json::from_slice(&kv.value)
                .map_err(|source| Error::Damaged { key: kv.key.clone(), source })?;
            if record.uid == object.uid {
                versions.extend(record.inputs.until);
            }
        }
        versions.extend(object.inputs.pins.clone());
        Ok(versions)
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
        let current = objects.iter().map(|object| (object.key(), &object.definition));
        let mut before = ObjectSet(current.collect());
        let mut after = before.clone();
        before.0.extend(changed.iter().map(|(key, it)| (key.clone(), &it.before)));
        for (key, it) in changed {
            match &it.after {
                Some(definition) => drop(after.0.insert(key.clone(), definition)),
                None => drop(after.0.remove(key)),
            }
        }
        let (names, (_, assignments)) = (self.node_names()?, self.assignments().await?);
        let runs = |object: &&Arc<DecryptedObject>| {
            object.definition.kind() == Kind::Containers
                && object.definition.prefix == DEFAULT_PREFIX
        };
        for object in objects.iter().filter(runs) {
            let key = object.key();
            let replica = |index| ReplicaKey::new(&key.group, &key.name, index);
            let of_object = assignments.range(replica(0)..=replica(u32::MAX));
            let mut replicas: Vec<(u32, u64, u64)> = of_object
                .map(|(replica, (it, _))| (replica.index, it.node.unwrap_or(0), it.generation))
                .collect();
            if replicas.is_empty() {
                replicas.push((1, self.node_id(), object.generation));
            }
            let mut impact = LookupImpact::default();
            let changed_lookups = |it: &DecryptedObject, index: u32, node: u64| {
                let name = names.get(&node).cloned().unwrap_or_default();
                let node = NodeFacts { name, is_origin: false };
                let render_with = |known: &ObjectSet<'_>| {
                    render(&replica(index), &it.definition, known, &node, it.updated)
                };
                let (rendered, used) = render_with(&before);
                let used = used.iter().filter_map(|key| changed.get_key_value(key));
                let used: Versions =
                    used.map(|(key, it)| (keyspace::object(key), it.from)).collect();
                // The change may be to a key that this replica does not use.
                let is_same =
                    !used.is_empty() && same_containers(&rendered, &render_with(&after).0);
                if is_same { Versions::new() } else { used }
            };
            for (index, node, generation) in replicas {
                let found = changed_lookups(object, index, node);
                impact.needs_generation |= !found.is_empty();
                impact.old_versions.extend(found);
                if generation != object.generation {
                    impact.has_old_replicas = true;
                    if let Some(previous) = self.object_at(&key, generation).await? {
                        impact.old_versions.extend(changed_lookups(&previous, index, node));
                    }
                }
            }
            if !impact.old_versions.is_empty() {
                affected.insert(key, impact);
            }
        }
        Ok(affected)
    }

    /// Returns the history operations for deleting objects. The last version of an object that is
    /// still looked up is kept for its users, even if the object is later recreated with other
    /// content. The history of all others is deleted.
    pub(crate) async fn history_ops_for_delete(
        &self,
        deleted: &[ObjectKey],
    ) -> Result<BTreeMap<ObjectKey, Op>, Error> {
        let looked_up = deleted.iter().filter(|key| is_looked_up(key.kind)).cloned();
        let mut removed: BTreeSet<ObjectKey> = looked_up.collect();
        if deleted.iter().any(|key| key.kind == Kind::Containers) {
            // These may have been the last users of an object that was deleted earlier.
            for kind in Kind::ALL.into_iter().filter(|kind| is_looked_up(*kind)) {
                let versions = format!("{}{DEFAULT_PREFIX}/{kind}/", keyspace::HISTORY);
                for kv in self.scan(RangeQuery::prefix(versions).keys_only())?.kvs {
                    let Some((key, _)) = keyspace::parse_history(&kv.key) else { continue };
                    if self.inner.store.get(&keyspace::object(&key))?.is_none() {
                        removed.insert(key);
                    }
                }
            }
        }
        let mut changed = BTreeMap::new();
        for key in removed {
            // An unreadable object can still be deleted.
            let stored = self.object(&key).await.ok().flatten();
            let last = stored.or_else(|| self.last_version(&key).ok().flatten());
            let Some(last) = last else { continue };
            let from = last.generation;
            changed
                .insert(key, LookupChange { from, to: from, before: last.definition, after: None });
        }
        let mut affected = self.affected_by(&changed).await?;
        affected.retain(|key, _| !deleted.contains(key));
        let mut ops = BTreeMap::new();
        for (key, it) in &changed {
            let path = keyspace::object(key);
            if !affected.values().any(|impact| impact.old_versions.contains_key(&path)) {
                ops.insert(
                    key.clone(),
                    Op::delete_range(KeyRange::prefix(keyspace::history_of(key))),
                );
            } else if let Some(kv) = self.inner.store.get(&path)? {
                ops.insert(key.clone(), Op::put(keyspace::history(key, it.from), kv.value));
            }
        }
        Ok(ops)
    }
}

/// Returns the operations that keep the replaced version of a looked-up object for the generations
/// that use it.
pub(crate) fn version_ops(
    key: &ObjectKey,
    before: &KeyValue,
    from: u64,
    affected: &BTreeMap<ObjectKey, LookupImpact>,
) -> Vec<Op> {
    let path = keyspace::object(key);
    let mut users = affected.values().filter(|it| it.old_versions.contains_key(&path)).peekable();
    if users.peek().is_none() {
        return Vec::new();
    }
    let mut ops = vec![Op::put(keyspace::history(key, from), before.value.clone())];
    // Do not prune while replicas run previous generations, which may use any version.
    if from > KEPT_GENERATIONS && !users.any(|it| it.has_old_replicas) {
        let end = keyspace::history(key, from - KEPT_GENERATIONS + 1);
        ops.push(Op::delete_range(KeyRange::Range { start: keyspace::history_of(key), end }));
    }
    ops
}
