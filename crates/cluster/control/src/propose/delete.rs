//! Turns deletions into transactions: checks ownership and use, and removes what belongs to each
//! object.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{NAMES, OBJECTS, removals};
use smr_model::{Kind, ObjectKey, Owner};
use smr_state::{Compare, Revision};
use smr_wire::{DeleteResponse, Warning};

use super::{MAX_ATTEMPTS, engine_name};
use crate::{
    Actor, Control, Error,
    lookups::Retained,
    owners::{check_owner, recreation_warning},
    steps::Step,
};

/// The result of a delete.
pub(crate) struct Deleted {
    pub(crate) revision: Revision,
    pub(crate) deleted: Vec<ObjectKey>,
    pub(crate) missing: Vec<ObjectKey>,
    /// Warnings about deleting owned objects.
    pub(crate) warnings: Vec<Warning>,
}

/// The planned deletion of objects.
pub(crate) struct Removal {
    pub(crate) steps: Vec<Step>,
    /// The owners of those that have one.
    owners: BTreeMap<ObjectKey, Owner>,
    /// What fails if an object starts to use one of them.
    unused: Option<Compare>,
}

impl Removal {
    /// Returns the steps for a commit that has no condition of its own.
    pub(crate) fn guarded_steps(mut self) -> Vec<Step> {
        // Networks and volumes are last.
        if let Some(last) = self.steps.last_mut() {
            last.compares.extend(self.unused);
        }
        self.steps
    }
}

impl Deleted {
    /// Converts to the API response.
    pub(crate) fn response(self) -> DeleteResponse {
        let Self { revision, deleted, missing, warnings } = self;
        DeleteResponse { revision, deleted, missing, kept: Vec::new(), warnings }
    }
}

impl Control {
    /// Deletes objects. Missing ones are reported, not treated as errors. Networks and volumes can
    /// be deleted only together with all their users.
    pub(crate) async fn propose_delete(
        &self,
        keys: Vec<ObjectKey>,
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<Deleted, Error> {
        let mut result =
            Deleted { revision: 0, deleted: Vec::new(), missing: Vec::new(), warnings: Vec::new() };
        // An owner removes what its source lacks by itself.
        let keys = if owner.is_none() { self.with_steps(keys)? } else { keys };
        let mut owned = BTreeMap::new();
        let mut contended = None;
        for _ in 0..MAX_ATTEMPTS {
            self.strict_barrier().await?;
            let Removal { steps, owners, unused } = self.plan_removal(&keys, owner, actor)?;
            owned.extend(owners);
            let objects: Vec<_> = steps.iter().map(Step::object).collect();
            let committed = self.commit(steps, unused.as_ref()).await?;
            result.revision = committed.revision.unwrap_or(result.revision);
            let gone: BTreeSet<_> = objects.iter().take(committed.steps).flatten().collect();
            result.deleted.extend(keys.iter().filter(|key| gone.contains(key)).cloned());
            contended = committed.conflict;
            if contended.is_none() {
                // An owner that is deleted too will not recreate anything.
                let survives =
                    |it: &Owner| !keys.contains(&ObjectKey::new(it.kind, &it.group, &it.name));
                let recreated = owned.iter().filter(|(_, it)| owner.is_none() && survives(it));
                result.warnings = recreated.map(|(key, it)| recreation_warning(key, it)).collect();
                let deleted: BTreeSet<&ObjectKey> = result.deleted.iter().collect();
                let missing = |key: &ObjectKey| !deleted.contains(key);
                result.missing = keys.into_iter().filter(missing).collect();
                // `remove --wait` waits for inventories to reach this revision. They do not
                // follow unrelated writes, so it must not be that of a later one.
                if result.revision == 0 {
                    result.revision = self.revision();
                }
                return Ok(result);
            }
        }
        Err(Error::Contended { key: contended.unwrap_or_default() })
    }

    /// Plans the deletion of those objects that exist, with what has to remain of them.
    pub(crate) fn plan_removal(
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

    pub(crate) fn plan_delete(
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
