//! The records of copies: listing them, deleting one, and making one the data.

use jiff::Timestamp;
use smr_copies::{Candidate, CopyState, DataSet, Member, VolumeCopy};
use smr_keyspace::{ASSIGNMENTS, COPIES, HEALTH, LOCATIONS, MEMBERS, OBJECTS};
use smr_model::{Feature, LocatedVolume, ReplicaKey, VolumeOrigin};
use smr_wire::{CopyAction, CopyRequest, CopyView, VolumePlace, VolumePlaced};

use crate::{Actor, Control, Error, Transaction, now, volume_view};

pub(super) fn refused(message: String, hint: &str) -> Error {
    Error::VolumeRefused { message, hint: hint.to_owned() }
}

/// A copy, with the parts of its key.
#[derive(Debug, Clone)]
pub(super) struct StoredCopy {
    pub(super) first: ReplicaKey,
    pub(super) node: u64,
    pub(super) copy: VolumeCopy,
}

/// A set, and the node that has its data.
#[derive(Debug, Clone)]
pub(super) struct PlacedSet {
    pub(super) node: u64,
    pub(super) set: DataSet,
}

impl PlacedSet {
    pub(super) fn first(&self) -> &ReplicaKey {
        &self.set.members[0].key
    }
}

impl Control {
    pub(super) fn candidate(&self, key: &ReplicaKey) -> Option<Candidate> {
        self.has_row(&ASSIGNMENTS.key(key)).ok()?.then_some(())?;
        let object = self.decode(&self.raw_row(&OBJECTS.key(key.object())).ok()??).ok()?;
        let member = Member { key: key.clone(), uid: object.uid, generation: object.generation };
        Some(Candidate { member, definition: object.definition })
    }

    /// Returns the set of a replica, or `None` if no data pins it.
    pub(super) fn placed_set(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>, Error> {
        let is_restricted = |node| self.member(node).ok().flatten().is_some_and(|it| it.restricted);
        let found = smr_copies::data_set(
            replica,
            &self.replica_volumes()?,
            &|it| self.candidate(it),
            &is_restricted,
        );
        let name = replica.generated_name();
        let found = found.map_err(|(why, hint)| {
            refused(format!("the data of {name} cannot be copied: {why}"), hint)
        })?;
        Ok(found.map(|(node, set)| PlacedSet { node, set }))
    }

    pub(super) fn name_of(&self, node: u64) -> String {
        self.member(node).ok().flatten().map_or_else(|| format!("node {node}"), |it| it.name)
    }

    /// Returns the copies on members.
    pub(super) fn copies(&self) -> Result<Vec<StoredCopy>, Error> {
        let all = self.rows(&COPIES)?.into_iter();
        let all = all.map(|((first, node), copy)| StoredCopy { first, node, copy });
        Ok(all.filter(|it| self.has_row(&MEMBERS.key(it.node)).unwrap_or(true)).collect())
    }

    /// Reads a copy again for a change that depends on it.
    pub(super) fn guard(tx: &mut Transaction, stored: &StoredCopy) -> Result<(), Error> {
        let is_same =
            tx.get(&COPIES.key((&stored.first, stored.node)))?.as_ref() == Some(&stored.copy);
        if is_same { Ok(()) } else { Err(tx.retry()) }
    }

    pub(super) fn put_copy(
        tx: &mut Transaction,
        stored: &StoredCopy,
        copy: &VolumeCopy,
    ) -> Result<(), Error> {
        Self::guard(tx, stored)?;
        tx.put(&COPIES.key((&stored.first, stored.node)), copy);
        Ok(())
    }

    fn copy_view(&self, StoredCopy { first, node, copy }: &StoredCopy) -> CopyView {
        CopyView {
            group: first.group.clone(),
            replica: first.generated_name(),
            sources: copy.set.sources().map(str::to_owned).collect(),
            node_id: *node,
            node: self.name_of(*node),
            state: copy.state.as_str().to_owned(),
            as_of: copy.as_of,
        }
    }

    /// Lists the copies in the local copy of the keyspace.
    pub fn copy_views(&self) -> Result<Vec<CopyView>, Error> {
        Ok(self.copies()?.iter().map(|it| self.copy_view(it)).collect())
    }

    /// Fails over to a copy, or deletes one. Returns it as it was before.
    pub async fn change_copy(
        &self,
        request: &CopyRequest,
        actor: &Actor,
    ) -> Result<CopyView, Error> {
        self.update("volume copy", async |tx| {
            self.require_feature(Feature::VolumeCopies)?;
            let stored = match &request.action {
                CopyAction::Failover(replica) => {
                    let (placed, standby) = self.usable_standby(replica)?;
                    if !request.dry_run {
                        self.fail_over(tx, &placed, &standby, actor)?;
                    }
                    standby
                }
                CopyAction::Discard(VolumePlace { volume, node }) => {
                    let stored = self.discardable(volume, node)?;
                    if !request.dry_run {
                        let state = CopyState::Discarded;
                        Self::put_copy(tx, &stored, &VolumeCopy { state, ..stored.copy.clone() })?;
                        let verb = format!("the copy of `{volume}` on {node} was discarded");
                        tx.event(self.event(
                            "volume_discarded",
                            stored.first.object(),
                            &verb,
                            actor,
                        ));
                    }
                    stored
                }
            };
            Ok(self.copy_view(&stored))
        })
        .await
    }

    fn copy_with(&self, volume: &str, node: u64) -> Result<Option<StoredCopy>, Error> {
        let has_it =
            |it: &StoredCopy| it.node == node && it.copy.set.sources().any(|it| it == volume);
        Ok(self.copies()?.into_iter().find(has_it))
    }

    fn discardable(&self, volume: &str, node: &str) -> Result<StoredCopy, Error> {
        let id = self.find_member(node)?.id;
        let hint = "`smrctl volume ls` lists the copies; the data itself is never discarded";
        let found = self.copy_with(volume, id)?.filter(|it| it.copy.state != CopyState::Promoted);
        let stored =
            found.ok_or_else(|| refused(format!("{node} has no copy of `{volume}`"), hint))?;
        if let Some((replica, source)) = self.data_within(&stored.copy.set, id)? {
            return Err(refused(
                format!("`{source}` on {node} is the data of {}", replica.generated_name()),
                hint,
            ));
        }
        Ok(stored)
    }

    /// Returns a record of data on a node that copying this set there would overwrite.
    pub(super) fn data_within(
        &self,
        set: &DataSet,
        node: u64,
    ) -> Result<Option<(ReplicaKey, String)>, Error> {
        Ok(self.replica_volumes()?.into_iter().find_map(|(replica, known)| {
            let definition = self.candidate(&replica).map(|it| it.definition);
            let pins = |it| smr_reconcile::pinning_volumes(&known, it);
            let only_reads =
                |volume| definition.iter().flat_map(pins).any(|it| it == (volume, false));
            let is_hit = |it| !only_reads(it);
            let mut there =
                known.volumes.iter().filter(|it| it.node == node && set.overlaps(&it.source));
            Some((replica.clone(), there.find(|it| is_hit(it))?.source.clone()))
        }))
    }

    /// Records that a set's data is on `to`, and that its former node has a copy in this state.
    pub(super) fn switch(
        &self,
        tx: &mut Transaction,
        placed: &PlacedSet,
        to: u64,
        (state, as_of): (CopyState, Timestamp),
    ) -> Result<(), Error> {
        let (set, mut moves) = (&placed.set, Vec::new());
        for (key, before) in self.replica_volumes()? {
            let mut after = before.clone();
            let is_moved = |it: &&mut LocatedVolume| {
                let is_read = set.has(&key)
                    && it.kind == VolumeOrigin::Bind
                    && (set.read_paths.contains(&it.source) || set.overlaps(&it.source));
                it.node == placed.node && (is_read || set.sources().any(|own| own == it.source))
            };
            for volume in after.volumes.iter_mut().filter(is_moved) {
                (volume.node, volume.since, volume.facts.is_held) = (to, now(), false);
            }
            if after != before {
                moves.push((key, before, after));
            }
        }
        for member in &set.members {
            tx.get_raw(&OBJECTS.key(member.key.object()))?;
        }
        tx.require(MEMBERS.key(to).exists());
        self.store_moves(tx, moves)?;
        self.leave_behind(tx, placed, state, as_of)
    }

    fn leave_behind(
        &self,
        tx: &mut Transaction,
        placed: &PlacedSet,
        state: CopyState,
        as_of: Timestamp,
    ) -> Result<(), Error> {
        if !placed.set.volumes.is_empty() && self.has_row(&MEMBERS.key(placed.node))? {
            tx.put(
                &COPIES.key((placed.first(), placed.node)),
                &VolumeCopy::complete(state, placed.set.clone(), as_of),
            );
        }
        Ok(())
    }

    /// Returns when a node was marked as down, and requires that it still is at the commit.
    pub(super) fn down_since(tx: &mut Transaction, node: u64) -> Result<Timestamp, Error> {
        let health = tx.get(&HEALTH.key(node))?.filter(|it| it.state == smr_model::Health::Down);
        Ok(health.map_or_else(now, |it| it.since))
    }

    /// Brings the records of copies in line with a restore of a replica onto `node`.
    pub(super) fn replace_copies(
        &self,
        tx: &mut Transaction,
        replica: &ReplicaKey,
        node: u64,
    ) -> Result<(), Error> {
        for stored in self.copies()?.iter().filter(|it| it.node == node && it.copy.set.has(replica))
        {
            Self::guard(tx, stored)?;
            tx.push(COPIES.key((&stored.first, node)).delete());
        }
        // A set that cannot be copied can still be restored.
        let Ok(Some(placed)) = self.placed_set(replica) else { return Ok(()) };
        self.refuse_during_move(&placed)?;
        if placed.node == node || self.cluster_lacks(Feature::VolumeCopies) {
            return Ok(());
        }
        let since = Self::down_since(tx, placed.node)?;
        self.leave_behind(tx, &placed, CopyState::Diverged, since)
    }

    fn cluster_lacks(&self, feature: Feature) -> bool {
        self.require_feature(feature).is_err()
    }

    /// Makes an old copy the data again, if that is what `volume place` names.
    pub(super) async fn revive_copy(
        &self,
        volume: &str,
        node: &str,
        actor: &Actor,
    ) -> Result<Option<VolumePlaced>, Error> {
        self.update(&format!("volume {volume}"), async |tx| {
            let id = self.find_member(node)?.id;
            let Some(stored) = self.copy_with(volume, id)? else { return Ok(None) };
            let Some(placed) = self.placed_set(&stored.first)? else { return Ok(None) };
            let (state, data) = (stored.copy.state, self.name_of(placed.node));
            if !matches!(state, CopyState::Old | CopyState::Diverged)
                || stored.copy.set.volumes != placed.set.volumes
            {
                let message = format!("the {} copy on {node} cannot be placed", state.as_str());
                return Err(refused(
                    message,
                    "`smrctl volume failover` uses a standby, and `smrctl volume restore` a backup",
                ));
            }
            let is_stuck = self.row(&COPIES.key((placed.first(), placed.node)))?.is_some();
            if self.is_up(placed.node) && !is_stuck {
                let message = format!("{data} is up, and has newer data than the copy on {node}");
                return Err(refused(message, "`smrctl volume move` loses nothing"));
            }
            Self::guard(tx, &stored)?;
            tx.push(COPIES.key((&stored.first, id)).delete());
            let since = Self::down_since(tx, placed.node)?;
            self.switch(tx, &placed, id, (CopyState::Diverged, since))?;
            let verb = format!("the old copy of `{volume}` on {node} is its data again; placed");
            tx.event(self.event("volume_placed", stored.first.object(), &verb, actor));
            let revision = tx.commit().await?;
            let (names, known) = (self.node_names()?, self.row(&LOCATIONS.key(&stored.first))?);
            let volumes = known.iter().flat_map(|it| &it.volumes).filter(|it| it.node == id);
            let items = volumes.map(|it| volume_view(&stored.first, it, &names)).collect();
            Ok(Some(VolumePlaced { revision, items }))
        })
        .await
    }
}
