//! Turns deletions into transactions: checks ownership and use, and removes what belongs to each
//! object.

mod in_use;
mod volumes;

use std::collections::BTreeMap;

use smr_keyspace::{NAMES, OBJECTS, removals};
use smr_model::{Kind, ObjectKey, Owner};
use smr_state::{Compare, Revision};

use crate::{
    Actor, Error, Planner, TxnPart, apply::engine_name::engine_name, checks::owners::check_owner,
    lookups::retention::Retained,
};

/// The planned deletion of objects.
pub struct Removal {
    /// In the order of their commit.
    pub parts: Vec<TxnPart>,
    /// The owners of those that have one.
    pub owners: BTreeMap<ObjectKey, Owner>,
    /// What fails if an object starts to use one of them.
    pub unused: Option<Compare>,
}

impl Removal {
    /// Returns the parts for a commit that has no condition of its own.
    pub fn guarded_parts(mut self) -> Vec<TxnPart> {
        // Networks and volumes are last.
        if let Some(last) = self.parts.last_mut() {
            last.compares.extend(self.unused);
        }
        self.parts
    }
}

impl Planner<'_> {
    /// Plans the deletion of those objects that exist, with what has to remain of them.
    pub fn plan_removal(
        &self,
        keys: &[ObjectKey],
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<Removal, Error> {
        let Removal { mut parts, owners, .. } = self.plan_deletions(keys, owner, actor)?;
        let found: Vec<ObjectKey> = parts.iter().filter_map(TxnPart::object).collect();
        let unused = self.check_unused(&found)?;

        // Attach each history operation to its own object's part, so that no part grows with the request.
        let Retained { mut pins, mut history } = self.retain_for_delete(&found)?;
        for (part, key) in parts.iter_mut().zip(&found) {
            part.add(history.remove(key).unwrap_or_default());
        }
        parts.extend(history.into_values().flatten().map(TxnPart::unconditional));

        // A large request takes several transactions. Networks and volumes must outlast their
        // users, and be in the last one, whose revision is reported.
        parts.sort_by_cached_key(|part| {
            part.object().is_some_and(|key| matches!(key.kind, Kind::Network | Kind::Volume))
        });
        if let Some(last) = parts.last_mut() {
            self.record_volume_removals(&found, last)?;
        }
        pins.extend(parts);
        Ok(Removal { parts: pins, owners, unused })
    }

    /// Plans only the deletion of the objects' own rows, and checks their owners.
    pub(crate) fn plan_deletions(
        &self,
        keys: &[ObjectKey],
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<Removal, Error> {
        let mut removal = Removal { parts: Vec::new(), owners: BTreeMap::new(), unused: None };

        for key in keys {
            let Some(kv) = self.raw_row(&OBJECTS.key(key))? else { continue };

            // An unreadable object can still be deleted.
            if let Ok(stored) = self.decode(&kv) {
                let live_owner = self.existing_owner(&stored)?;
                check_owner(key, live_owner.as_ref(), owner)?;
                removal.owners.extend(live_owner.map(|owner| (key.clone(), owner)));
            }
            removal.parts.push(self.plan_delete(key, kv.mod_revision, actor)?);
        }
        Ok(removal)
    }

    /// Plans the deletion of an object's own rows, if it is unchanged since the revision `seen`.
    pub fn plan_delete(
        &self,
        key: &ObjectKey,

        seen: Revision,
        actor: &Actor,
    ) -> Result<TxnPart, Error> {
        let path = OBJECTS.key(key);
        let mut ops = vec![path.delete()];
        ops.extend(removals(key));
        if let Some((kind, name)) = engine_name(key) {
            let reserved = NAMES.key((kind, &name));
            let kv = self.raw_row(&reserved)?;
            if kv.is_some_and(|kv| kv.value == path.as_bytes()) {
                ops.push(reserved.delete());
            }
        }
        let event = self.event("deleted", key.clone(), "deleted", actor);
        let mut part = TxnPart::new(&path, seen, ops, Some(event));
        if let Some(stored) = self.raw_row(&path)? {
            self.release_container_name(&stored, None, &mut part)?;
        }
        self.remove_service_addresses(key, &mut part)?;
        Ok(part)
    }
}
