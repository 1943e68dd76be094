//! Which images with large files are in use. Their digests are not encrypted, so no `resource` is decrypted.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use smr_keyspace::{HISTORY, OBJECTS};
use smr_model::{Kind, LargeFile, ObjectKey, Spec, spec::VolumeType};
use smr_state::KeyValue;

use crate::{DecryptedObject, Error, Planner, StoredRecord};

/// Returns the group of a stored `resource`, and the references of its images.
fn images_in(kv: &KeyValue) -> Option<(String, BTreeSet<String>)> {
    let definition = StoredRecord::decode(kv).ok()?.definition;
    let files = BTreeMap::<String, LargeFile>::deserialize(definition.pointer("/spec/largeData")?);
    let group = definition.pointer("/meta/group")?.as_str()?.to_owned();
    Some((group, files.ok()?.values().map(LargeFile::reference).collect()))
}

/// Returns the `resource` objects that a service mounts.
fn mounted_resources(object: &DecryptedObject) -> BTreeSet<ObjectKey> {
    let mut keys = BTreeSet::new();
    let Spec::Containers(main, init) = &object.definition.spec else { return keys };
    for spec in init.iter().chain([main]) {
        for file in &spec.resources {
            keys.insert(ObjectKey::new(Kind::Resource, &file.group, &file.name));
        }
        for volume in &spec.volumes {
            let name = if volume.kind == VolumeType::Files { &volume.name } else { &volume.seed };
            if !name.is_empty() {
                keys.insert(ObjectKey::new(Kind::Resource, &object.definition.meta.group, name));
            }
        }
    }
    keys
}

impl Planner<'_> {
    /// Returns, by group, the images of all versions of resources that are stored or kept for a rollback.
    pub fn all_large_images(&self) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
        let stored = self.scan(OBJECTS.of_kind(Kind::Resource).query())?.kvs;
        let earlier = self.scan(HISTORY.of_kind(Kind::Resource).query())?.kvs;

        let mut all = BTreeMap::<String, BTreeSet<String>>::new();
        for (group, images) in stored.iter().chain(&earlier).filter_map(images_in) {
            all.entry(group).or_default().extend(images);
        }
        Ok(all)
    }

    /// Returns the images with the large files that a service's current generation mounts.
    pub fn current_large_images(&self, key: &ObjectKey) -> Result<BTreeSet<String>, Error> {
        let Some(object) = self.stored_object(key)? else { return Ok(BTreeSet::new()) };
        self.large_images(&object)
    }

    /// Returns the images with the large files that a generation mounts.
    pub fn large_images(&self, object: &DecryptedObject) -> Result<BTreeSet<String>, Error> {
        let (resources, mut images) = (mounted_resources(object), BTreeSet::new());
        if resources.is_empty() {
            return Ok(images);
        }

        let versions = self.versions_at(object)?;
        for key in &resources {
            // The history has a version only once it is replaced.
            let earlier = match versions.get(&OBJECTS.path(key)) {
                Some(version) => self.raw_row(&HISTORY.key((key, *version)))?,
                None => None,
            };
            let row = match earlier {
                Some(row) => Some(row),
                None => self.raw_row(&OBJECTS.key(key))?,
            };
            images.extend(row.as_ref().and_then(images_in).unwrap_or_default().1);
        }
        Ok(images)
    }
}
