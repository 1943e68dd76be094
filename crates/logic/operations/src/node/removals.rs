//! When a node carries out the recorded removal of a volume, and what keeps others off it until then.

use smr_keyspace::{CLUSTER_RECOVERED, COPIES, OBJECTS, VOLUME_REMOVALS, VOLUMES};
use smr_model::{CopyState, VolumeRemoval};

use crate::plan::{Plan, Result, refused};

impl Plan<'_> {
    /// Returns whether a node has yet to delete its volume of this name.
    pub(crate) fn is_being_removed(&self, node: u64, name: &str) -> Result<bool> {
        self.row_exists(&VOLUME_REMOVALS.key((node, name)))
    }

    /// Refuses to put data into a volume that its node is going to delete.
    pub(crate) fn refuse_if_being_removed(&self, node: u64, name: &str) -> Result {
        if !self.is_being_removed(node, name)? {
            return Ok(());
        }
        refused(
            format!("{} has yet to delete the removed volume `{name}`", self.node_name(node)),
            "choose another node, or wait until `smrctl volume ls` no longer lists it as `removing`",
        )
    }

    /// Returns whether this node must delete a volume now. The keyspace must be up to date, because the
    /// row of a finished removal would take the data that came after it.
    pub fn is_due_for_removal(&self, name: &str) -> Result<bool> {
        let node = self.records.node_id();
        let Some(removal) = self.read(&VOLUME_REMOVALS.key((node, name)))? else {
            return Ok(false);
        };

        // A restored state may have brought such a row back.
        let recovery = self.read_raw(&CLUSTER_RECOVERED)?.map(|row| row.value).unwrap_or_default();
        if removal.recovery.as_bytes() != recovery.as_slice() {
            return Ok(false);
        }

        // The removal has ended all records, so these are newer. A container may have outlived it on a
        // node that was away, and been adopted.
        for (replica, _) in self.holders(node, name)? {
            if self.row_exists(&OBJECTS.key(replica.object()))? {
                return Ok(false);
            }
        }
        Ok(!self.copies()?.iter().any(|stored| {
            stored.node == node
                && stored.copy.set.has_source(name)
                && stored.copy.state != CopyState::Discarded
                && !stored.copy.deleted.contains(name)
        }))
    }

    /// Ends the removal whose row was written at revision `seen`. Searches find a volume again that was not
    /// deleted, unless it is outdated.
    pub fn end_removal(&mut self, name: &str, seen: u64, is_deleted: bool) -> Result {
        let node = self.records.node_id();
        let row = VOLUME_REMOVALS.key((node, name));
        // A later removal of the same name gets its own turn.
        let Some(stored) = self.guard_raw(&row)?.filter(|it| it.mod_revision == seen) else {
            return Ok(());
        };
        let removal: VolumeRemoval = VOLUME_REMOVALS.decode(&stored)?;
        self.delete(&row);

        let before = self.guard(&VOLUMES.key(node))?.unwrap_or_default();
        let mut list = before.clone();
        if is_deleted {
            list.volumes.remove(name);
            self.release_volume(node, name)?;
        } else {
            if let Some(listed) = list.volumes.get_mut(name) {
                listed.is_forgotten &= removal.is_outdated;
            }
            self.record_left_copy(name, &removal)?;
        }

        if list != before {
            self.put(&VOLUMES.key(node), &list);
        }
        Ok(())
    }

    /// Records a copy again that has not been deleted. A new replica would take it for its data.
    fn record_left_copy(&mut self, name: &str, removal: &VolumeRemoval) -> Result {
        let node = self.records.node_id();
        let Some((first, _)) = &removal.copy else { return Ok(()) };
        if !self.holders(node, name)?.is_empty() {
            return Ok(());
        }

        let row = COPIES.key((first, node));
        let stored = self.guard(&row)?;
        let left = removal.left_copy(name, stored.clone());
        if let Some(copy) = left.filter(|it| stored.as_ref() != Some(it)) {
            self.put(&row, &copy);
        }
        Ok(())
    }
}
