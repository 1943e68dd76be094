//! What a user can do with a copy that is left over: delete it, or promote it to the live data.

use smr_keyspace::COPIES;
use smr_model::{CopyState, ReplicaKey, VolumeCopy};

use crate::{
    plan::{Plan, Result, refused},
    rows::StoredCopy,
};

impl Plan<'_> {
    pub(super) fn set_state(&mut self, stored: &StoredCopy, state: CopyState) -> Result {
        self.guard_value(&stored.row_key(), &stored.copy)?;
        self.put(&stored.row_key(), &VolumeCopy { state, ..stored.copy.clone() });
        Ok(())
    }

    /// Deletes the record of a copy, unless that has changed. Replicas may then start on its volumes.
    pub fn forget_copy(&mut self, stored: &StoredCopy) -> Result {
        self.guard_value(&stored.row_key(), &stored.copy)?;
        self.delete(&stored.row_key());
        Ok(())
    }

    fn copy_with(&self, volume: &str, node: u64) -> Result<Option<StoredCopy>> {
        let mut on_node = self.copies()?.into_iter().filter(|stored| stored.node == node);
        Ok(on_node.find(|stored| stored.copy.set.sources().any(|source| source == volume)))
    }

    /// Asks a node to delete its copy of a volume. Returns the copy as it was.
    pub fn discard_copy(&mut self, volume: &str, node: u64) -> Result<StoredCopy> {
        let name = self.node_name(node);
        let hint = "`smrctl volume ls` lists the copies; the data itself is never discarded";
        let found =
            self.copy_with(volume, node)?.filter(|stored| stored.copy.state != CopyState::Promoted);
        let Some(stored) = found else {
            return refused(format!("{name} has no copy of `{volume}`"), hint);
        };
        self.refuse_if_data(&stored.copy.set, node, hint)?;
        self.set_state(&stored, CopyState::Discarded)?;
        self.actor_event(
            "volume_discarded",
            &stored.first,
            &format!("the copy of `{volume}` on {name} was discarded"),
        );
        Ok(stored)
    }

    /// Promotes an old or diverged copy to the live data. Returns its first replica, or `None` if the node has no copy.
    pub fn revive_copy(&mut self, volume: &str, node: u64) -> Result<Option<ReplicaKey>> {
        let Some(stored) = self.copy_with(volume, node)? else { return Ok(None) };
        let Some(placed) = self.placed_set(&stored.first)? else { return Ok(None) };
        let name = self.node_name(node);
        let state = stored.copy.state;
        if !matches!(state, CopyState::Old | CopyState::Diverged)
            || stored.copy.set.volumes != placed.set.volumes
        {
            return refused(
                format!("the {} copy on {name} cannot be placed", state.as_str()),
                "`smrctl volume failover` uses a standby, and `smrctl volume restore` a backup",
            );
        }
        let is_failover_stuck = self.row_exists(&COPIES.key((placed.first(), placed.node)))?;
        if self.is_up(placed.node)? && !is_failover_stuck {
            return refused(
                format!(
                    "{} is up, and has newer data than the copy on {name}",
                    self.node_name(placed.node)
                ),
                "`smrctl volume move` loses nothing",
            );
        }
        self.forget_copy(&stored)?;
        self.switch(&placed, node)?;
        self.leave_diverged_copy(&placed)?;
        let action = format!("the old copy of `{volume}` on {name} is its data again; placed");
        self.actor_event("volume_placed", &stored.first, &action);
        Ok(Some(stored.first))
    }
}
