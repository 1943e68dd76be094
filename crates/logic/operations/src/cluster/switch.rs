//! Records that data is on another node. The scheduler then moves its replicas there.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_keyspace::{COPIES, HEALTH, LOCATIONS, MEMBERS, OBJECTS, VOLUMES};
use smr_model::{
    CopyState, Health, ListedVolume, LocatedVolume, NodeVolumes, ReplicaKey, ReplicaVolumes,
    VolumeCopy, VolumeOrigin,
};

use crate::{
    plan::{Plan, Result},
    rows::PlacedSet,
};

/// A replica's record before and after its data has come to another node.
pub(super) struct Relocation {
    pub(super) replica: ReplicaKey,
    pub(super) before: ReplicaVolumes,
    pub(super) after: ReplicaVolumes,
}

impl Plan<'_> {
    /// Records that a set's data is on `to`, also for replicas that are not assigned now.
    pub(crate) fn switch(&mut self, placed: &PlacedSet, to: u64) -> Result {
        let set = &placed.set;
        let mut relocations = Vec::new();
        for (replica, before) in self.locations()?.iter() {
            let mut after = before.clone();
            for volume in after.volumes.iter_mut().filter(|volume| volume.node == placed.node) {
                let is_copied = set.sources().any(|source| source == volume.source);
                let is_read = set.has(replica)
                    && volume.kind == VolumeOrigin::Bind
                    && (set.read_paths.contains(&volume.source) || set.overlaps(&volume.source));
                if is_copied || is_read {
                    self.relocate(volume, to);
                }
            }
            if after != *before {
                relocations.push(Relocation {
                    replica: replica.clone(),
                    before: before.clone(),
                    after,
                });
            }
        }
        for member in &set.members {
            self.guard_raw(&OBJECTS.key(member.key.object()))?;
        }
        self.require(MEMBERS.key(to).exists());
        self.store_relocations(relocations)
    }

    pub(super) fn relocate(&self, volume: &mut LocatedVolume, to: u64) {
        volume.node = to;
        volume.since = self.now;
        volume.facts.is_held = false;
        volume.facts.is_incoming = false;
    }

    pub(super) fn store_relocations(&mut self, relocations: Vec<Relocation>) -> Result {
        let mut left = Vec::new();
        let mut arrived = Vec::new();
        for Relocation { replica, before, after } in relocations {
            self.guard_value(&LOCATIONS.key(&replica), &before)?;
            self.put(&LOCATIONS.key(&replica), &after);
            left.extend(
                before.volumes.iter().filter(|volume| !after.volumes.contains(volume)).cloned(),
            );
            arrived.extend(
                after.volumes.into_iter().filter(|volume| !before.volumes.contains(volume)),
            );
        }
        let moved: BTreeMap<_, _> = left
            .iter()
            .zip(&arrived)
            .map(|(from, to)| (&from.source, (from.node, to.node)))
            .collect();
        for (source, (from, to)) in moved {
            self.carry_data(source, from, to)?;
        }
        self.set_forgotten(&left, true)?;
        self.set_forgotten(&arrived, false)
    }

    /// Marks volumes in the lists of their nodes, so that no new replica takes them for its data, or
    /// removes that mark.
    pub fn set_forgotten(&mut self, volumes: &[LocatedVolume], is_forgotten: bool) -> Result {
        let mut by_node: BTreeMap<u64, Vec<&String>> = BTreeMap::new();
        for volume in volumes.iter().filter(|volume| volume.kind == VolumeOrigin::Volume) {
            by_node.entry(volume.node).or_default().push(&volume.source);
        }
        for (node, names) in by_node {
            // Removed nodes have no volume list.
            if !self.row_exists(&MEMBERS.key(node))? {
                continue;
            }
            let row = VOLUMES.key(node);
            let stored = self.read_raw(&row)?;
            let before: NodeVolumes =
                stored.as_ref().map(|kv| VOLUMES.decode(kv)).transpose()?.unwrap_or_default();
            let mut list = before.clone();
            for name in names {
                match list.volumes.get_mut(name) {
                    Some(listed) => listed.is_forgotten = is_forgotten,
                    None if is_forgotten => {
                        list.volumes
                            .insert(name.clone(), ListedVolume { has_data: None, is_forgotten });
                    }
                    None => {}
                }
            }
            if list != before {
                self.require(row.unchanged(stored.map_or(0, |it| it.mod_revision)));
                self.put(&row, &list);
            }
        }
        Ok(())
    }

    /// Records that the node which had a set's data now has only a copy.
    pub(super) fn leave_copy(
        &mut self,
        placed: &PlacedSet,
        state: CopyState,
        as_of: Timestamp,
    ) -> Result {
        if !placed.set.volumes.is_empty() && self.row_exists(&MEMBERS.key(placed.node))? {
            let mut copy =
                VolumeCopy::begun(state, placed.set.clone(), None, as_of).completed(state, as_of);
            self.record_ids(&mut copy, placed.node)?;
            // Its disk may return, so it stays recorded, but it must not be offered as a way back.
            if self.suspect_volume(placed)?.is_some() {
                copy.as_of = None;
            }
            self.put(&COPIES.key((placed.first(), placed.node)), &copy);
        }
        Ok(())
    }

    /// Records that the node which had a set's data may have writes that the data now lacks.
    pub(super) fn leave_diverged_copy(&mut self, placed: &PlacedSet) -> Result {
        let as_of = self.down_since(placed.node)?.unwrap_or(self.now);
        self.leave_copy(placed, CopyState::Diverged, as_of)
    }

    /// Ends the updates of a set's standby, because older data is about to become the set's.
    pub(super) fn preserve_standby(&mut self, placed: &PlacedSet, except_on: u64) -> Result {
        for stored in self.copies()? {
            let has_data = stored.first == *placed.first() || stored.copy.set.has(placed.first());
            if has_data && stored.copy.state == CopyState::Standby && stored.node != except_on {
                self.set_state(&stored, CopyState::Diverged)?;
            }
        }
        Ok(())
    }

    /// Returns whether a set's node is up, and has found nothing wrong with its data.
    pub(super) fn is_intact(&mut self, placed: &PlacedSet) -> Result<bool> {
        Ok(self.down_since(placed.node)?.is_none()
            && self.is_up(placed.node)?
            && self.suspect_volume(placed)?.is_none())
    }

    /// Returns when a node was marked as down, and requires that its health is the same at the commit.
    pub(super) fn down_since(&mut self, node: u64) -> Result<Option<Timestamp>> {
        let health = self.guard(&HEALTH.key(node))?;
        Ok(health.filter(|health| health.state == Health::Down).map(|it| it.since))
    }
}
