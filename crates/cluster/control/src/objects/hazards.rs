//! Lists the [hazards](smr_model::Hazard) of stored objects.

use jiff::Timestamp;
use smr_keyspace::OBJECTS;
use smr_model::{
    DEFAULT_PREFIX, Definition, Hazard, ObjectKey, ReplicaKey, Spec, dump_hazard, hazards,
    login_hazards,
};

use crate::{Error, ObjectsHandle};

/// A hazard of a stored object: an earlier version accepted it, or it shows only on a node.
#[derive(Debug, Clone)]
pub struct StoredHazard {
    /// The object.
    pub key: ObjectKey,
    /// When it was last changed.
    pub since: Timestamp,
    /// Its first hazard. The apply that corrects it names the others.
    pub hazard: Hazard,
}

impl ObjectsHandle<'_> {
    /// Returns the objects that have a hazard, of one group or of all, from the local copy.
    pub fn stored_hazards(self, group: Option<&str>) -> Result<Vec<StoredHazard>, Error> {
        let without_password = self.control.planner().logins_without_password()?;
        let mut found = Vec::new();

        for kind in Hazard::KINDS {
            let span = OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(kind), group);
            let rows = self.control.scan(span.query())?.kvs;
            // The unreadable ones are reported by their readers.
            let objects = rows.iter().filter_map(|kv| self.control.decode_cached(kv).ok());

            found.extend(objects.filter(|it| !it.is_outline).filter_map(|object| {
                let of_logins = login_hazards(&object.definition, &without_password);
                let mut of_file = hazards(&object.definition).into_iter().chain(of_logins);
                // All replicas have the same image, so the first stands for them.
                let hazard = of_file.next().or_else(|| self.dump_hazard(&object.definition, 1))?;
                Some(StoredHazard { key: object.key(), since: object.updated, hazard })
            }));
        }
        Ok(found)
    }

    /// Returns the hazard of a replica's dump, with the volumes that only its image declares.
    pub fn hazard_of_dump(self, replica: &ReplicaKey) -> Option<Hazard> {
        self.dump_hazard(
            &self.control.stored_object(&replica.object()).ok()??.definition,
            replica.index,
        )
    }

    fn dump_hazard(self, definition: &Definition, index: u32) -> Option<Hazard> {
        let Spec::Containers(spec, _) = &definition.spec else { return None };
        spec.backup.as_ref().filter(|it| !it.dump.is_empty())?;

        let replica = ReplicaKey::new(&definition.meta.group, &definition.meta.name, index);
        dump_hazard(spec, &self.control.data().filled_image_volumes(&replica))
    }
}
