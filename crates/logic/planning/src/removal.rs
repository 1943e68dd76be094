//! Turns deletions into transactions: checks ownership and use, and removes what belongs to each
//! object.

pub(crate) mod in_use;

use std::collections::BTreeMap;

use smr_keyspace::{NAMES, OBJECTS, removals};
use smr_model::{Kind, ObjectKey, Owner};
use smr_state::{Compare, Revision};

use crate::{
    Actor, Error, Planner, Step, apply::engine_name::engine_name, checks::owners::check_owner,
    lookups::retention::Retained,
};

/// The planned deletion of objects.
pub struct Removal {
    /// In the order of their commit.
    pub steps: Vec<Step>,
    /// The owners of those that have one.
    pub owners: BTreeMap<ObjectKey, Owner>,
    /// What fails if an object starts to use one of them.
    pub unused: Option<Compare>,
}

impl Removal {
    /// Returns the steps for a commit that has no condition of its own.
    pub fn guarded_steps(mut self) -> Vec<Step> {
        // Networks and volumes are last.
        if let Some(last) = self.steps.last_mut() {
            last.compares.extend(self.unused);
        }
        self.steps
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
        let Removal { mut steps, owners, .. } = self.plan_deletions(keys, owner, actor)?;
        let found: Vec<ObjectKey> = steps.iter().filter_map(Step::object).collect();
        let unused = self.check_unused(&found)?;

        // Attach each history operation to its own object's step, so that no step grows with the request.
        let Retained { mut pins, mut history } = self.retain_for_delete(&found)?;
        for (step, key) in steps.iter_mut().zip(&found) {
            step.add(history.remove(key).unwrap_or_default());
        }
        steps.extend(history.into_values().flatten().map(Step::unconditional));

        // A large request takes several transactions. Networks and volumes must outlast their
        // users, and be in the last one, whose revision is reported.
        steps.sort_by_cached_key(|step| {
            step.object().is_some_and(|key| matches!(key.kind, Kind::Network | Kind::Volume))
        });
        pins.extend(steps);
        Ok(Removal { steps: pins, owners, unused })
    }

    /// Plans only the deletion of the objects' own rows, and checks their owners.
    pub(crate) fn plan_deletions(
        &self,
        keys: &[ObjectKey],
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<Removal, Error> {
        let mut removal = Removal { steps: Vec::new(), owners: BTreeMap::new(), unused: None };

        for key in keys {
            let Some(kv) = self.raw_row(&OBJECTS.key(key))? else { continue };

            // An unreadable object can still be deleted.
            if let Ok(stored) = self.decode(&kv) {
                let live_owner = self.existing_owner(&stored)?;
                check_owner(key, live_owner.as_ref(), owner)?;
                removal.owners.extend(live_owner.map(|owner| (key.clone(), owner)));
            }
            removal.steps.push(self.plan_delete(key, kv.mod_revision, actor)?);
        }
        Ok(removal)
    }

    /// Plans the deletion of an object's own rows, if it is unchanged since the revision `seen`.
    pub fn plan_delete(
        &self,
        key: &ObjectKey,

        seen: Revision,
        actor: &Actor,
    ) -> Result<Step, Error> {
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
        let mut step = Step::new(&path, seen, ops, Some(event));
        if let Some(stored) = self.raw_row(&path)? {
            self.release_container_name(&stored, None, &mut step)?;
        }
        self.remove_service_addresses(key, &mut step)?;
        Ok(step)
    }
}
