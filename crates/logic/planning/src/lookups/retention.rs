//! Keeps the versions of secrets, configurations, resources and networks for as long as a kept
//! generation refers to them, also after the object is removed.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{HISTORY, OBJECTS, decode};
use smr_model::{Kind, ObjectKey};
use smr_state::{KeyValue, Op};

use crate::{
    DecryptedObject, Error, Planner, TxnPart, is_looked_up,
    lookups::{RecordInputs, impact::LookupChange},
    stored::inputs::Versions,
};

/// Versions that generations refer to, as keyspace key and generation.
#[derive(Default)]
pub(crate) struct Referenced(BTreeSet<(String, u64)>);

impl Referenced {
    fn add(&mut self, versions: Versions) {
        self.0.extend(versions);
    }

    fn has(&self, key: &ObjectKey, version: u64) -> bool {
        self.0.contains(&(OBJECTS.path(key), version))
    }

    /// Returns the newest version of an object that is referred to.
    fn newest(&self, key: &ObjectKey) -> Option<u64> {
        let path = OBJECTS.path(key);
        self.0.range((path.clone(), 0)..=(path, u64::MAX)).next_back().map(|(_, version)| *version)
    }
}

/// The writes that a deletion needs besides its own.
pub(crate) struct Retained {
    /// Parts that pin the deleted versions in their users. They must be committed first.
    pub(crate) pins: Vec<TxnPart>,
    /// Changes to the history, by object.
    pub(crate) history: BTreeMap<ObjectKey, Vec<Op>>,
}

fn is_retained(kind: Kind) -> bool {
    is_looked_up(kind) || kind == Kind::Network
}

impl Planner<'_> {
    /// Returns the versions that the kept generations of all objects but `except` refer to.
    pub(crate) fn referenced(&self, except: &[ObjectKey]) -> Result<Referenced, Error> {
        let except: BTreeSet<&ObjectKey> = except.iter().collect();
        let mut referenced = Referenced::default();
        for kv in self.scan(HISTORY.of_kind(Kind::Containers).query())?.kvs {
            // An unreadable generation cannot be restored either.
            let Ok(record) = decode::<RecordInputs>(&kv) else { continue };
            if HISTORY.key_of(&kv).is_some_and(|(key, _)| !except.contains(&key)) {
                referenced.add(record.inputs.until);
                referenced.add(record.inputs.pins);
                referenced.add(record.lineage.previous_versions);
            }
        }
        Ok(referenced)
    }

    /// Returns the operations that keep version `from`, which is being replaced, and delete those
    /// that nothing refers to. `from` is kept in any case, because a concurrent apply may be about
    /// to refer to it.
    pub(crate) fn version_ops(
        &self,
        key: &ObjectKey,
        before: &KeyValue,
        from: u64,
        referenced: &Referenced,
    ) -> Result<Vec<Op>, Error> {
        let mut ops =
            self.prune_ops(key, |version| version == from || referenced.has(key, version))?;
        ops.push(HISTORY.key((key, from)).put_raw(before.value.clone()));
        Ok(ops)
    }

    fn prune_ops(&self, key: &ObjectKey, keeps: impl Fn(u64) -> bool) -> Result<Vec<Op>, Error> {
        let kept = self.scan(HISTORY.under(key).query().keys_only())?.kvs;
        let unused = HISTORY.keys(&kept).into_iter().filter(|(_, version)| !keeps(*version));
        Ok(unused.map(|row| HISTORY.key(row).delete()).collect())
    }

    /// Plans what remains of deleted objects. Removal hides an object from new definitions, but
    /// stored generations keep their version of it: a replica that crashes must be able to start.
    pub(crate) fn retain_for_delete(&self, deleted: &[ObjectKey]) -> Result<Retained, Error> {
        let mut retained = Retained { pins: Vec::new(), history: BTreeMap::new() };
        let mut removed: BTreeSet<ObjectKey> =
            deleted.iter().filter(|key| is_retained(key.kind)).cloned().collect();
        // The last generation that referred to an object deleted earlier may be gone by now.
        for kind in Kind::ALL.into_iter().filter(|kind| is_retained(*kind)) {
            for kv in self.scan(HISTORY.of_kind(kind).query().keys_only())?.kvs {
                let Some((key, _)) = HISTORY.key_of(&kv) else { continue };
                if !self.has_row(&OBJECTS.key(&key))? {
                    removed.insert(key);
                }
            }
        }
        if removed.is_empty() {
            return Ok(retained);
        }
        let mut changed = BTreeMap::new();
        for key in deleted.iter().filter(|key| is_looked_up(key.kind)) {
            // An unreadable object can still be deleted.
            let Some(last) = self.stored_object(key).ok().flatten() else { continue };
            changed.insert(
                key.clone(),
                LookupChange { from: last.generation, before: last.definition, after: None },
            );
        }
        let mut referenced = self.referenced(deleted)?;
        for (key, mut impact) in self.affected_by(&changed)? {
            let kv = self.raw_row(&OBJECTS.key(&key))?;
            let Some(kv) = kv.filter(|_| !deleted.contains(&key)) else { continue };
            let stored = self.decode(&kv)?;
            impact.keep_generation();
            if let Some(inputs) = stored.inputs.updated_in_place(Some(&impact), None) {
                retained.pins.push(self.write_part(
                    &DecryptedObject { inputs, ..stored },
                    Some(&kv),
                    None,
                )?);
            }
            referenced.add(impact.old_versions);
        }
        for key in removed {
            let mut ops = self.prune_ops(&key, |version| referenced.has(&key, version))?;
            let path = OBJECTS.key(&key);
            // A looked-up object that is created again continues its numbering from this version.
            let version = match key.kind {
                Kind::Network => referenced.newest(&key),
                _ => referenced.newest(&key).and(self.stored_version(&key)?),
            };
            if let Some((kv, version)) = self.raw_row(&path)?.zip(version) {
                ops.push(HISTORY.key((&key, version)).put_raw(kv.value));
            }
            retained.history.extend((!ops.is_empty()).then_some((key, ops)));
        }
        Ok(retained)
    }
}
