//! Refuses new [hazards](smr_model::Hazard), and lists the stored ones.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_keyspace::OBJECTS;
use smr_model::{
    Definition, Hazard, Kind, ObjectKey, ReplicaKey, Spec, dump_hazard, hazards, login_hazards,
    new_hazard,
};

use crate::{Control, DecryptedObject, Error, ingress::Replacement};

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

impl Control {
    /// Refuses a change that adds a hazard. One that is already stored may stay, so that its object can
    /// still be scaled or get a new image.
    pub(crate) fn refuse_new_hazards(&self, changes: &[Replacement<'_>]) -> Result<(), Error> {
        for Replacement { wanted, stored } in changes {
            if let Some(hazard) = new_hazard(wanted, *stored) {
                return Err(refusal(&wanted.key(), hazard));
            }
        }
        self.refuse_new_logins_without_password(changes)
    }

    /// That hazard takes a route and an `httpauth` object, and the request may change either.
    fn refuse_new_logins_without_password(&self, changes: &[Replacement<'_>]) -> Result<(), Error> {
        let before = self.logins_without_password()?;
        let mut after = before.clone();
        for Replacement { wanted, .. } in changes {
            after.remove(&wanted.key());
            after.extend(wanted.lacks_password().then(|| wanted.key()));
        }

        let mut others = Vec::new();
        if !after.is_subset(&before) {
            others = self.readable_objects(Kind::Containers)?;
            others.retain(|object| {
                let key = object.key();
                changes.iter().all(|change| change.wanted.key() != key)
            });
        }
        let unchanged = others
            .iter()
            .map(|it| Replacement { wanted: &it.definition, stored: Some(&it.definition) });

        for Replacement { wanted, stored } in changes.iter().copied().chain(unchanged) {
            let known = stored.map(|it| login_hazards(it, &before)).unwrap_or_default();
            if let Some(hazard) =
                login_hazards(wanted, &after).into_iter().find(|it| it.is_new(&known))
            {
                return Err(refusal(&wanted.key(), hazard));
            }
        }
        Ok(())
    }

    /// Returns the objects that have a hazard, from the local copy.
    pub fn stored_hazards(&self) -> Result<Vec<StoredHazard>, Error> {
        let without_password = self.logins_without_password()?;
        let mut found = Vec::new();

        for kind in Hazard::KINDS {
            found.extend(self.readable_objects(kind)?.iter().filter_map(|object| {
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
    pub fn hazard_of_dump(&self, replica: &ReplicaKey) -> Option<Hazard> {
        self.dump_hazard(&self.stored_object(&replica.object()).ok()??.definition, replica.index)
    }

    fn dump_hazard(&self, definition: &Definition, index: u32) -> Option<Hazard> {
        let Spec::Containers(spec, _) = &definition.spec else { return None };
        spec.backup.as_ref().filter(|it| !it.dump.is_empty())?;

        let replica = ReplicaKey::new(&definition.meta.group, &definition.meta.name, index);
        dump_hazard(spec, &self.filled_image_volumes(&replica))
    }

    fn logins_without_password(&self) -> Result<BTreeSet<ObjectKey>, Error> {
        let logins = self.readable_objects(Kind::Httpauth)?.into_iter();
        Ok(logins.filter(|it| it.definition.lacks_password()).map(|it| it.key()).collect())
    }

    /// Leaves out the unreadable ones, which their readers report.
    fn readable_objects(&self, kind: Kind) -> Result<Vec<DecryptedObject>, Error> {
        let rows = self.scan(OBJECTS.of_kind(kind).query())?.kvs;
        Ok(rows.iter().filter_map(|kv| self.decode(kv).ok()).filter(|it| !it.is_outline).collect())
    }
}

fn refusal(key: &ObjectKey, hazard: Hazard) -> Error {
    Error::invalid(key, hazard.path, hazard.message, hazard.hint)
}
