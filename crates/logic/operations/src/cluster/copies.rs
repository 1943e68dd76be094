//! What a user can do with a copy that is left over: delete it, or promote it to the live data.

use smr_keyspace::{COPIES, LOCATIONS, VOLUMES};
use smr_model::{CopyState, ReplicaKey, VolumeCopy, shell_word};

use crate::{
    plan::{Plan, Result, refused},
    rows::{PlacedSet, StoredCopy},
    set::Extras,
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
        self.refuse_if_last(&stored)?;
        self.guard_value(&stored.row_key(), &stored.copy)?;
        let rest = VolumeCopy { state: CopyState::Discarded, ..self.without_standbys(&stored)? };
        self.put(&stored.row_key(), &rest);
        self.actor_event(
            "volume_discarded",
            &stored.first,
            &format!("the copy of `{volume}` on {name} was discarded"),
        );
        Ok(stored)
    }

    /// Refuses to remove a node that is up and has the last copy of some data.
    pub fn refuse_last_copies(&self, node: u64) -> Result {
        if !self.is_up(node)? {
            return Ok(());
        }
        self.copies()?
            .iter()
            .filter(|it| it.node == node)
            .try_for_each(|it| self.refuse_if_last(it))
    }

    fn refuse_if_last(&self, stored: &StoredCopy) -> Result {
        let is_usable =
            |it: &StoredCopy| it.copy.as_of.is_some() && it.copy.failover_error().is_none();
        let copies = self.copies()?;
        for volume in self.read(&LOCATIONS.key(&stored.first))?.unwrap_or_default().volumes {
            let data = self.volume_data(volume.node, &volume.source)?.unwrap_or_default();
            let usable = copies
                .iter()
                .filter(|it| is_usable(it) && it.is_of(&stored.first, &volume.source, &data));
            let is_last = stored.copy.set.has_source(&volume.source)
                && usable.map(|it| it.node).eq([stored.node]);
            if is_last && (data.suspect_since().is_some() || !self.is_up(volume.node)?) {
                let node = self.node_name(stored.node);
                return refused(
                    format!(
                        "{node} has the last copy of `{}`, whose data is lost, doubted or out of reach",
                        volume.source
                    ),
                    "`smrctl ps` shows how to use it; `smrctl volume forget` gives that data up",
                );
            }
        }
        Ok(())
    }

    /// Promotes an old or diverged copy to the live data. Returns its first replica, or `None` if the node has no copy.
    pub fn revive_copy(&mut self, volume: &str, node: u64) -> Result<Option<ReplicaKey>> {
        let Some(stored) = self.copy_with(volume, node)? else { return Ok(None) };
        if self.abandon_restore(&stored)? {
            return Ok(Some(stored.first));
        }
        let mut extras = Extras::keeping(&stored.copy.set);
        let Some(own) = self.set_with(&stored.first, &extras)? else {
            return self.revive_forgotten(stored);
        };
        extras.members = self.members_in(&stored, own.node)?;
        let placed = self.set_with(&stored.first, &extras)?.unwrap_or(own);
        let name = self.node_name(node);
        let state = stored.copy.state;
        if !matches!(state, CopyState::Old | CopyState::Diverged) {
            return refused(
                format!("the {} copy on {name} cannot be placed", state.as_str()),
                "`smrctl volume failover` uses a standby, and `smrctl volume restore` a backup",
            );
        }
        let is_failover_stuck = self.row_exists(&COPIES.key((placed.first(), placed.node)))?;
        // A restore sets a copy aside without moving the data, because that copy may be the newer one.
        let may_be_newer = state == CopyState::Diverged
            && stored.copy.as_of.is_some()
            && self.is_from_after_arrival(&stored.copy, &placed)?;
        if self.is_intact(&placed)?
            && !may_be_newer
            && !is_failover_stuck
            && !self.has_other_data(&stored.copy, &placed)?
        {
            return refused(
                format!(
                    "{} is up, and has newer data than the copy on {name}",
                    self.node_name(placed.node)
                ),
                "`smrctl volume move` loses nothing",
            );
        }
        let placed = self.part_in_copy(placed, &stored)?;
        self.forget_copy(&stored)?;
        // In a dispute, the recorded node counts as having a copy too.
        if placed.node != node {
            self.switch(&placed, node)?;
            self.leave_diverged_copy(&placed)?;
            self.preserve_standby(&placed, node)?;
        }
        let action = format!("the old copy of `{volume}` on {name} is its data again; placed");
        self.actor_event("volume_placed", &stored.first, &action);
        Ok(Some(stored.first))
    }

    /// Returns whether a copy was updated after the data had come to its present node.
    pub(super) fn is_from_after_arrival(
        &self,
        copy: &VolumeCopy,
        placed: &PlacedSet,
    ) -> Result<bool> {
        Ok(self.written_volumes(placed.first())?.iter().all(|it| it.since < copy.since))
    }

    /// Returns the part of a set that a copy has. Refuses if a replica would start without one of its volumes.
    pub(super) fn part_in_copy(
        &self,
        mut placed: PlacedSet,
        stored: &StoredCopy,
    ) -> Result<PlacedSet> {
        let extras = Extras::default().with_members_of(&placed.set);
        let mounted = self.set_with(placed.first(), &extras)?.map(|it| it.set).unwrap_or_default();
        if let Some(source) = mounted.sources().find(|source| !stored.copy.has_volume(source)) {
            let holder = self
                .holders(placed.node, source)?
                .into_iter()
                .map(|(key, _)| key)
                .find(|key| mounted.has(key));
            let holder = holder.as_ref().unwrap_or(placed.first());
            return refused(
                format!(
                    "the copy on {} is older than the volume `{source}`, and lacks it",
                    self.node_name(stored.node)
                ),
                format!(
                    "to start with that volume empty, run `smrctl volume forget {}/{} --volume {}`, which deletes nothing, and repeat this command",
                    holder.group,
                    holder.generated_name(),
                    shell_word(source)
                ),
            );
        }
        placed.set.volumes.retain(|volume| stored.copy.has_volume(&volume.source));
        Ok(placed)
    }

    /// Undoes `volume forget` before new data exists. The scheduler then finds the volumes on their node.
    fn revive_forgotten(&mut self, stored: StoredCopy) -> Result<Option<ReplicaKey>> {
        if stored.copy.state != CopyState::Diverged
            || self.row_exists(&LOCATIONS.key(&stored.first))?
        {
            return Ok(None);
        }
        let row = VOLUMES.key(stored.node);
        let mut list = self.guard(&row)?.unwrap_or_default();
        for (name, listed) in &mut list.volumes {
            listed.is_forgotten &= !stored.copy.set.has_source(name);
        }
        self.put(&row, &list);
        self.forget_copy(&stored)?;
        Ok(Some(stored.first))
    }
}
