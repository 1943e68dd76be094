//! A cache of comparison results, valid as long as neither a definition nor its object changes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use smr_control::Control;
use smr_keyspace::OBJECTS;
use smr_model::{Definition, ObjectKey, Owner};
use smr_state::Revision;
use smr_wire::{GitopsObject, GitopsObjectState};

use crate::{
    definitions::SourcedDefinition, failure::Failure, inventory::Inventory,
    parse_cache::ParsedFiles,
};

/// A fingerprint of the cluster's objects: their count and the latest modification revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObjectsFingerprint {
    objects: usize,
    revision: Revision,
}

impl ObjectsFingerprint {
    pub(crate) fn read(control: &Control) -> Result<Self, Failure> {
        let found = control.scan(OBJECTS.query().keys_only())?;
        let revision = found.kvs.iter().map(|kv| kv.mod_revision).max().unwrap_or_default();
        Ok(Self { objects: found.kvs.len(), revision })
    }
}

/// The inputs of a completed comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ComparisonInputs {
    pub(crate) commit: String,
    /// Generation of the `gitops` object.
    pub(crate) generation: u64,
    pub(crate) objects: ObjectsFingerprint,
}

/// Definitions that match their stored objects, with the revision at which they matched.
#[derive(Debug, Default)]
pub(crate) struct InSyncDefinitions(BTreeMap<ObjectKey, (Arc<Definition>, Revision)>);

impl InSyncDefinitions {
    /// Collects the matches of a comparison. `objects` holds the results for `wanted`, in the same
    /// order.
    pub(crate) fn from_comparison(
        me: &Owner,
        wanted: &[SourcedDefinition],
        objects: &[GitopsObject],
        inventory: &Inventory,
    ) -> Self {
        let found = wanted.iter().zip(objects).filter_map(|(wanted, object)| {
            let stored = inventory.0.get(&object.key)?;
            let is_in_sync =
                object.state == GitopsObjectState::Synced && stored.owner.as_ref() == Some(me);
            let matched = (Arc::clone(&wanted.definition), stored.revision);
            is_in_sync.then(|| (object.key.clone(), matched))
        });
        Self(found.collect())
    }

    /// Returns whether this definition matched its object at the last comparison.
    pub(crate) fn has(&self, wanted: &SourcedDefinition) -> bool {
        let known = self.0.get(&wanted.definition.key());
        known.is_some_and(|(definition, _)| *definition == wanted.definition)
    }

    /// Returns whether it matched and the object has not changed since.
    pub(crate) fn is_current(&self, wanted: &SourcedDefinition, inventory: &Inventory) -> bool {
        let key = wanted.definition.key();
        let revision = |it: &(Arc<Definition>, Revision)| it.1;
        let stored = inventory.0.get(&key).map(|it| it.revision);
        self.has(wanted) && stored.is_some() && stored == self.0.get(&key).map(revision)
    }
}

/// The cached state of one repository.
#[derive(Debug, Clone, Default)]
struct Entry {
    compared: Option<ComparisonInputs>,
    in_sync: Arc<InSyncDefinitions>,
    files: ParsedFiles,
    /// A commit that is too expensive to read again, with the object's generation and the failure.
    costly: Option<(String, u64, Failure)>,
}

/// The latest comparison of each repository since this node became leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct ComparisonCache(Arc<Mutex<BTreeMap<ObjectKey, Entry>>>);

impl ComparisonCache {
    fn with<T>(&self, work: impl FnOnce(&mut BTreeMap<ObjectKey, Entry>) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn clear(&self) {
        self.with(BTreeMap::clear);
    }

    /// Drops the cached state of a deleted repository.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.with(|all| drop(all.remove(key)));
    }

    /// Returns whether `now` equals the inputs of the last comparison.
    pub(crate) fn is_unchanged(&self, key: &ObjectKey, now: &ComparisonInputs) -> bool {
        self.with(|all| all.get(key).is_some_and(|it| it.compared.as_ref() == Some(now)))
    }

    /// Records a comparison, or invalidates the previous one with `None`.
    pub(crate) fn set(&self, key: &ObjectKey, compared: Option<ComparisonInputs>) {
        self.with(|all| all.entry(key.clone()).or_default().compared = compared);
    }

    /// Returns the cached failure if this commit must not be read again.
    pub(crate) fn costly_failure(
        &self,
        key: &ObjectKey,
        commit: &str,
        generation: u64,
    ) -> Option<Failure> {
        let is_known =
            |(known, at, _): &&(String, u64, Failure)| known == commit && *at == generation;
        self.with(|all| all.get(key)?.costly.as_ref().filter(is_known).map(|it| it.2.clone()))
    }

    /// Caches an expensive failure so that the commit is not read again.
    pub(crate) fn set_costly(&self, key: &ObjectKey, commit: &str, generation: u64, why: Failure) {
        let costly = Some((commit.to_owned(), generation, why));
        self.with(|all| all.entry(key.clone()).or_default().costly = costly);
    }

    pub(crate) fn in_sync_definitions(&self, key: &ObjectKey) -> Arc<InSyncDefinitions> {
        self.with(|all| all.get(key).map(|it| Arc::clone(&it.in_sync)).unwrap_or_default())
    }

    pub(crate) fn set_in_sync(&self, key: &ObjectKey, in_sync: InSyncDefinitions) {
        self.with(|all| all.entry(key.clone()).or_default().in_sync = Arc::new(in_sync));
    }

    pub(crate) fn files(&self, key: &ObjectKey) -> ParsedFiles {
        self.with(|all| all.entry(key.clone()).or_default().files.clone())
    }
}

#[cfg(test)]
mod tests {
    use smr_model::Kind;

    use super::*;
    use crate::inventory::ObjectMetadata;

    #[test]
    fn any_change_is_a_reason_to_compare_again() {
        let settled = ComparisonCache::default();
        let key = ObjectKey::new(Kind::Gitops, "g", "n");
        let objects = ObjectsFingerprint { objects: 2, revision: 7 };
        let compared = ComparisonInputs { commit: "a".to_owned(), generation: 1, objects };
        assert!(!settled.is_unchanged(&key, &compared));
        settled.set(&key, Some(compared.clone()));
        assert!(settled.is_unchanged(&key, &compared));
        let others = [
            ComparisonInputs { commit: "b".to_owned(), ..compared.clone() },
            ComparisonInputs { generation: 2, ..compared.clone() },
            ComparisonInputs {
                objects: ObjectsFingerprint { objects: 1, ..objects },
                ..compared.clone()
            },
            ComparisonInputs {
                objects: ObjectsFingerprint { revision: 8, ..objects },
                ..compared.clone()
            },
        ];
        assert!(others.iter().all(|other| !settled.is_unchanged(&key, other)));
        settled.set(&key, None);
        assert!(!settled.is_unchanged(&key, &compared));
    }

    #[test]
    fn a_commit_over_the_limits_is_reread_when_it_or_its_object_changed() {
        let (settled, key) = (ComparisonCache::default(), ObjectKey::new(Kind::Gitops, "g", "n"));
        let why = Failure::timed_out(std::time::Duration::from_secs(1));
        settled.set_costly(&key, "a", 1, why.clone());
        assert_eq!(settled.costly_failure(&key, "a", 1), Some(why));
        assert_eq!(settled.costly_failure(&key, "b", 1), None);
        assert_eq!(settled.costly_failure(&key, "a", 2), None);
    }

    #[test]
    fn an_object_is_compared_again_when_it_or_its_definition_changed() {
        let owner =
            |name: &str| Owner { kind: Kind::Gitops, group: "g".to_owned(), name: name.to_owned() };
        let wanted = |value: &str| {
            let text = format!(
                "kind: configuration\nmeta: {{group: g, name: n}}\nspec: {{data: {{a: {value}}}}}\n"
            );
            let definition = smr_model::parse(&text, &"a".into()).documents.remove(0).definition;
            SourcedDefinition {
                definition: Arc::new(definition),
                file: "a".to_owned(),
                is_secret: false,
                is_from_compose: false,
                project: String::new(),
            }
        };
        let key = wanted("b").definition.key();
        let inventory = |revision, name: &str| {
            let stored =
                ObjectMetadata { owner: Some(owner(name)), revision, ..ObjectMetadata::default() };
            Inventory(BTreeMap::from([(key.clone(), stored)]))
        };
        let object = |state| GitopsObject {
            key: key.clone(),
            file: "a".to_owned(),
            state,
            message: String::new(),
            changes: Vec::new(),
            losses: Vec::new(),
        };
        let same = |state, name: &str| {
            InSyncDefinitions::from_comparison(
                &owner("me"),
                &[wanted("b")],
                &[object(state)],
                &inventory(7, name),
            )
        };
        let known = same(GitopsObjectState::Synced, "me");
        assert!(known.has(&wanted("b")) && known.is_current(&wanted("b"), &inventory(7, "me")));
        assert!(!known.has(&wanted("c")));
        assert!(!known.is_current(&wanted("b"), &inventory(8, "me")));
        assert!(!known.is_current(&wanted("b"), &Inventory(BTreeMap::new())));
        // Objects that differ, or that the repository does not own, must be applied.
        assert!(!same(GitopsObjectState::Drifted, "me").has(&wanted("b")));
        assert!(!same(GitopsObjectState::Synced, "other").has(&wanted("b")));
    }
}
