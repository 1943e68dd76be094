//! The ownership and revision of every object in the cluster, for comparison with definitions.

use std::collections::{BTreeMap, BTreeSet};

use smr_control::{Control, DecryptedObject};
use smr_model::{Kind, ObjectKey, Owner};
use smr_state::Revision;
use smr_wire::PRUNE_LABEL;

use crate::failure::Failure;

/// The metadata of a stored object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ObjectMetadata {
    /// The owner, if it still exists.
    pub(crate) owner: Option<Owner>,
    /// Whether the object is protected from pruning.
    pub(crate) is_protected: bool,
    /// The revision of the last write.
    pub(crate) revision: Revision,
    /// The actor of the last change.
    pub(crate) changed_by: String,
    /// Whether a rollback stored its current release.
    pub(crate) is_rolled_back: bool,
}

impl ObjectMetadata {
    pub(crate) fn from_object(object: &DecryptedObject) -> Self {
        let meta = &object.definition.meta;
        let is_protected = meta.labels.get(PRUNE_LABEL).is_some_and(|it| it == "false");
        let (revision, changed_by) = (object.revision, object.updated_by.clone());
        let is_rolled_back = object.lineage.rollback.is_some();
        Self { owner: meta.owner.clone(), is_protected, revision, changed_by, is_rolled_back }
    }
}

/// A snapshot of the metadata of all objects.
pub(crate) struct Inventory(pub(crate) BTreeMap<ObjectKey, ObjectMetadata>);

impl Inventory {
    pub(crate) async fn read(control: &Control) -> Result<Self, Failure> {
        let objects = control.objects().snapshot().await?.objects;
        let owners = objects.iter().map(|object| object.key());
        let owners: BTreeSet<ObjectKey> = owners.filter(|key| key.kind == Kind::Gitops).collect();
        let exists =
            |owner: &Owner| owners.contains(&ObjectKey::new(owner.kind, &owner.group, &owner.name));
        let stored = objects.iter().map(|object| {
            let mut it = ObjectMetadata::from_object(object);
            it.owner = it.owner.filter(exists);
            (object.key(), it)
        });
        Ok(Self(stored.collect()))
    }

    /// Returns whether an object exists and has no owner, meaning it was applied manually.
    pub(crate) fn is_unowned(&self, key: &ObjectKey) -> bool {
        self.0.get(key).is_some_and(|it| it.owner.is_none())
    }
}
