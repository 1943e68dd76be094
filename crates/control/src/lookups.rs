//! What `containers` look up - secrets, configurations, resources - belongs to a generation of theirs.
//!
//! A generation has what is stored as long as it is the last one. A change of something looked up
//! begins the next generation in the same transaction, and its [`Mark`](crate::Mark) says which
//! version those before it go on with. The versions themselves are in the history of the object that
//! changed. So a replica is made from the same until its rollout gets to it, however often it dies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use smr_model::{DEFAULT_PREFIX, Definition, Kind, ObjectKey, Reason, ReplicaKey};
use smr_reconcile::{NodeFacts, Objects, Rendered, render};
use smr_state::{KeyRange, KeyValue, Op, RangeQuery};
use smr_wire::FieldChange;

use crate::{Control, Error, GENERATIONS, OpenObject, keyspace, mark::Versions};

/// A change of something that may be looked up.
pub(crate) struct Changed {
    /// Its generation before the change.
    pub(crate) from: u64,
    /// Its generation after it.
    pub(crate) to: u64,
    /// What it is before the change.
    pub(crate) before: Definition,
    /// What it is after it; `None` when it is deleted.
    pub(crate) after: Option<Definition>,
}

/// How a `containers` object is concerned by changes of what it looks up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Concern {
    /// What its generations before the change go on with.
    pub(crate) until: Versions,
    /// What its next generation has, where that is not stored yet when the generation is.
    pub(crate) pins: Versions,
    /// Whether the present definition looks one of them up, so that another generation begins.
    /// Otherwise only replicas that a rollout has not got to do.
    pub(crate) renews: bool,
    /// Whether replicas still have a former generation.
    pub(crate) is_behind: bool,
}

/// The part of a record that says which versions others have.
#[derive(Deserialize)]
struct Marked {
    uid: String,
    #[serde(default)]
    mark: crate::Mark,
}

/// The objects before a change, or after it.
#[derive(Clone)]
struct Known<'a>(BTreeMap<ObjectKey, &'a Definition>);

impl Objects for Known<'_> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.0.get(key).copied()
    }
}

/// Whether objects of a kind are looked up by `containers`.
pub(crate) fn is_looked_up(kind: Kind) -> bool {
    matches!(kind, Kind::Secret | Kind::Configuration | Kind::Resource)
}

/// Whether both give the same containers. Checks and credentials are no part of them.
fn makes_the_same(one: &Result<Rendered, Reason>, other: &Result<Rendered, Reason>) -> bool {
    match (one, other) {
        (Ok(one), Ok(other)) => one.main == other.main && one.init == other.init,
        _ => false,
    }
}

impl Concern {
    /// What changes, as the fields of a definition are told.
    pub(crate) fn changes(&self, changed: &BTreeMap<ObjectKey, Changed>) -> Vec<FieldChange> {
        let concerned =
            changed.iter().filter(|(key, _)| self.until.contains_key(&keyspace::object(key)));
        let change = |(key, it): (&ObjectKey, &Changed)| FieldChange {
            op: "replace".to_owned(),
            path: key.to_string(),
            old: Some(it.from.into()),
            new: Some(it.to.into()),
        };
        concerned.map(change).collect()
    }
}

impl Control {
    /// What a generation of a `containers` object looks up that is not, or may not be, what is stored
    /// now; `None` for a version that is not there. From the local copy.
    pub fn lookups_at(
        &self,
        object: &OpenObject,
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

    /// Versions of what a generation looks up, other than those that are stored now.
    pub(crate) fn versions_at(&self, object: &OpenObject) -> Result<Versions, Error> {
        let key = object.key();
        let start = keyspace::history(&key, object.generation + 1);
        let later = KeyRange::Range { start, end: keyspace::history(&key, u64::MAX) };
        let later = self.scan(RangeQuery::new(later))?;
        let mut versions = Versions::new();
        // What the generation that comes first after it says counts.
        for kv in later.kvs.iter().rev() {
            let record: Marked = serde_json::from_slice(&kv.value)
                .map_err(|source| Error::Damaged { key: kv.key.clone(), source })?;
            if record.uid == object.uid {
                versions.extend(record.mark.until);
            }
        }
        versions.extend(object.mark.pins.clone());
        Ok(versions)
    }

    /// A looked-up object as it is, or was, at one of its generations.
    pub(crate) fn version(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<OpenObject>, Error> {
        if let Some(kv) = self.inner.store.get(&keyspace::object(key))? {
            let present = self.decode(&kv)?;
            if present.generation == generation {
                return Ok(Some(present));
            }
        }
        let former = self.inner.store.get(&keyspace::history(key, generation))?;
        former.map(|kv| self.decode_history(&kv)).transpose()
    }

    /// The last version of a looked-up object that was deleted while it was in use.
    pub(crate) fn last_version(&self, key: &ObjectKey) -> Result<Option<OpenObject>, Error> {
        let kept = self.scan(RangeQuery::prefix(keyspace::history_of(key)))?;
        kept.kvs.last().map(|kv| self.decode_history(kv)).transpose()
    }

    /// The `containers` objects whose replicas look up something of what changes.
    pub(crate) async fn concerned(
        &self,
        changed: &BTreeMap<ObjectKey, Changed>,
    ) -> Result<BTreeMap<ObjectKey, Concern>, Error> {
        let mut concerned = BTreeMap::new();
        if changed.is_empty() {
            return Ok(concerned);
        }
        let objects = self.objects().await?.objects;
        let present = objects.iter().map(|object| (object.key(), &object.definition));
        let mut before = Known(present.collect());
        let mut after = before.clone();
        before.0.extend(changed.iter().map(|(key, it)| (key.clone(), &it.before)));
        for (key, it) in changed {
            match &it.after {
                Some(definition) => drop(after.0.insert(key.clone(), definition)),
                None => drop(after.0.remove(key)),
            }
        }
        let (names, (_, assignments)) = (self.node_names()?, self.assignments().await?);
        let runs = |object: &&Arc<OpenObject>| {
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
            let mut concern = Concern::default();
            let looks_up = |it: &OpenObject, index: u32, node: u64| {
                let name = names.get(&node).cloned().unwrap_or_default();
                let node = NodeFacts { name, is_origin: false };
                let made = |known: &Known<'_>| {
                    render(&replica(index), &it.definition, known, &node, it.updated)
                };
                let (was, used) = made(&before);
                let used = used.iter().filter_map(|key| changed.get_key_value(key));
                let used: Versions =
                    used.map(|(key, it)| (keyspace::object(key), it.from)).collect();
                // Another part of it may have changed.
                let is_same = !used.is_empty() && makes_the_same(&was, &made(&after).0);
                if is_same { Versions::new() } else { used }
            };
            for (index, node, generation) in replicas {
                let found = looks_up(object, index, node);
                concern.renews |= !found.is_empty();
                concern.until.extend(found);
                if generation != object.generation {
                    concern.is_behind = true;
                    if let Some(former) = self.object_at(&key, generation).await? {
                        concern.until.extend(looks_up(&former, index, node));
                    }
                }
            }
            if !concern.until.is_empty() {
                concerned.insert(key, concern);
            }
        }
        Ok(concerned)
    }

    /// What becomes of versions when objects are deleted: the last one of what others still look up is
    /// kept for them, also if it comes back as something else. All others go.
    pub(crate) async fn release(
        &self,
        deleted: &[ObjectKey],
    ) -> Result<BTreeMap<ObjectKey, Op>, Error> {
        let looked_up = deleted.iter().filter(|key| is_looked_up(key.kind)).cloned();
        let mut gone: BTreeSet<ObjectKey> = looked_up.collect();
        if deleted.iter().any(|key| key.kind == Kind::Containers) {
            // Perhaps they were the last ones that used something deleted before.
            for kind in Kind::ALL.into_iter().filter(|kind| is_looked_up(*kind)) {
                let versions = format!("{}{DEFAULT_PREFIX}/{kind}/", keyspace::HISTORY);
                for kv in self.scan(RangeQuery::prefix(versions).keys_only())?.kvs {
                    let Some((key, _)) = keyspace::parse_history(&kv.key) else { continue };
                    if self.inner.store.get(&keyspace::object(&key))?.is_none() {
                        gone.insert(key);
                    }
                }
            }
        }
        let mut changed = BTreeMap::new();
        for key in gone {
            // What cannot be read can still be deleted.
            let stored = self.object(&key).await.ok().flatten();
            let last = stored.or_else(|| self.last_version(&key).ok().flatten());
            let Some(last) = last else { continue };
            let from = last.generation;
            changed.insert(key, Changed { from, to: from, before: last.definition, after: None });
        }
        let mut concerned = self.concerned(&changed).await?;
        concerned.retain(|key, _| !deleted.contains(key));
        let mut ops = BTreeMap::new();
        for (key, it) in &changed {
            let path = keyspace::object(key);
            if !concerned.values().any(|concern| concern.until.contains_key(&path)) {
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

/// Keeps the version of a looked-up object that is replaced for those that have it.
pub(crate) fn version_ops(
    key: &ObjectKey,
    before: &KeyValue,
    from: u64,
    concerned: &BTreeMap<ObjectKey, Concern>,
) -> Vec<Op> {
    let path = keyspace::object(key);
    let mut users = concerned.values().filter(|it| it.until.contains_key(&path)).peekable();
    if users.peek().is_none() {
        return Vec::new();
    }
    let mut ops = vec![Op::put(keyspace::history(key, from), before.value.clone())];
    // Replicas of former generations may have any version.
    if from > GENERATIONS && !users.any(|it| it.is_behind) {
        let end = keyspace::history(key, from - GENERATIONS + 1);
        ops.push(Op::delete_range(KeyRange::Range { start: keyspace::history_of(key), end }));
    }
    ops
}
