//! Commits the deletion of objects, and starts over after a conflict.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{ObjectKey, Owner};
use smr_planning::{Actor, MAX_ATTEMPTS, Removal, TxnPart, recreation_warning};
use smr_state::Revision;
use smr_wire::{DeleteResponse, Warning};

use crate::{Error, ObjectsHandle};

/// The result of a delete.
pub(crate) struct Deleted {
    pub(crate) revision: Revision,
    pub(crate) deleted: Vec<ObjectKey>,
    pub(crate) missing: Vec<ObjectKey>,
    /// Warnings about deleting owned objects, and about nodes that are down.
    pub(crate) warnings: Vec<Warning>,
}

impl Deleted {
    /// Converts to the API response.
    pub(crate) fn response(self) -> DeleteResponse {
        let Self { revision, deleted, missing, warnings } = self;
        DeleteResponse { revision, deleted, missing, kept: Vec::new(), warnings }
    }
}

impl ObjectsHandle<'_> {
    /// Deletes objects. Missing ones are reported, not treated as errors. Networks and volumes can
    /// be deleted only together with all their users.
    pub(crate) async fn propose_delete(
        self,
        keys: Vec<ObjectKey>,
        owner: Option<&Owner>,
        actor: &Actor,
    ) -> Result<Deleted, Error> {
        let mut result =
            Deleted { revision: 0, deleted: Vec::new(), missing: Vec::new(), warnings: Vec::new() };
        // An owner removes what its source lacks by itself.
        let keys = if owner.is_none() { self.control.planner().with_steps(keys)? } else { keys };
        let mut owned = BTreeMap::new();
        let mut contended = None;
        for _ in 0..MAX_ATTEMPTS {
            self.control.strict_barrier().await?;
            let Removal { parts, owners, unused } =
                self.control.planner().plan_removal(&keys, owner, actor)?;
            owned.extend(owners);
            let objects: Vec<_> = parts.iter().map(TxnPart::object).collect();
            let committed = self.control.commit(parts, unused.as_ref()).await?;
            result.revision = committed.revision.unwrap_or(result.revision);
            let gone: BTreeSet<_> = objects.iter().take(committed.parts).flatten().collect();
            result.deleted.extend(keys.iter().filter(|key| gone.contains(key)).cloned());
            contended = committed.conflict;
            if contended.is_none() {
                // An owner that is deleted too will not recreate anything.
                let survives =
                    |it: &Owner| !keys.contains(&ObjectKey::new(it.kind, &it.group, &it.name));
                let recreated = owned.iter().filter(|(_, it)| owner.is_none() && survives(it));
                result.warnings = recreated.map(|(key, it)| recreation_warning(key, it)).collect();
                result.warnings.extend(self.control.data().postponed_removals(&result.deleted)?);
                let deleted: BTreeSet<&ObjectKey> = result.deleted.iter().collect();
                let missing = |key: &ObjectKey| !deleted.contains(key);
                result.missing = keys.into_iter().filter(missing).collect();
                // `remove --wait` waits for inventories to reach this revision. They do not
                // follow unrelated writes, so it must not be that of a later one.
                if result.revision == 0 {
                    result.revision = self.control.revision();
                }
                return Ok(result);
            }
        }
        Err(Error::Contended { key: contended.unwrap_or_default() })
    }
}
