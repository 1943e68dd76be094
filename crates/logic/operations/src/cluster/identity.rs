//! Gives data an id, keeps each copy with the data that it is a copy of, and lets users give data up.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{COPIES, LOCATIONS, OBJECTS, VOLUME_DATA};
use smr_model::{
    CopyState, DataJob, LocatedVolume, MASK, ReplicaKey, ReplicaVolumes, VolumeCopy, VolumeData,
    VolumeOrigin, VolumeScope, docker_names::is_container_key,
};
use smr_reconcile::{changed_mount_point, paths_overlap};

use super::recovery::arrival_text;
use crate::{
    plan::{Plan, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy, data_job_key, job_state_key},
};

/// A longer path would not fit into a key.
const MAX_SOURCE_BYTES: usize = 4000;

impl StoredCopy {
    /// Returns whether it has this data of `replica`. Without an id, only their names can tell.
    pub(crate) fn is_of(&self, replica: &ReplicaKey, source: &str, data: &VolumeData) -> bool {
        let VolumeCopy { state, set, ids, .. } = &self.copy;
        let is_same = ids.get(source).map_or_else(|| set.has(replica), |id| *id == data.id);
        is_same && self.copy.has_volume(source) && *state != CopyState::Discarded
    }
}

impl Plan<'_> {
    /// Keeps a record of the data in each volume that a replica writes to. Nodes only update those records.
    pub(super) fn track_volumes(&mut self, replica: &ReplicaKey) -> Result {
        let row = LOCATIONS.key(replica);
        let before = self.guard(&row)?.unwrap_or_default();
        let written = self.written_volumes(replica)?;
        let copies = self.copies()?;
        let backups = self.read(&job_state_key(&data_job_key(replica, DataJob::Backup)))?;
        // Older versions have not recorded which volumes a backup covers.
        let is_recorded = self.series_of(replica)?.is_some();
        let last_backup = backups.and_then(|it| it.last_success).filter(|_| !is_recorded);
        let mut after = before.clone();
        let mut changed = BTreeMap::new();
        let object = self.object(&replica.object())?;
        for volume in after.volumes.iter_mut().filter(|it| written.contains(it)) {
            if let Some(path) =
                object.as_ref().and_then(|it| changed_mount_point(volume, &it.definition))
            {
                volume.mount_point = path.to_owned();
            }
            // The record of the image's volume may go, as when its service is removed while it is empty.
            volume.facts.may_be_nested |= before.volumes.iter().any(|it| {
                it.kind == VolumeOrigin::Image && !it.is_same(volume) && paths_overlap(it, volume)
            });
            let source = &volume.source;
            let scope = volume.facts.scope;
            if scope == Some(VolumeScope::Shared)
                || source.contains(MASK)
                || source.len() > MAX_SOURCE_BYTES
            {
                continue;
            }
            let stored = self.guard(&VOLUME_DATA.key((volume.node, source)))?;
            // The revision repeats after a restore of the cluster, and the time if the clock is set back.
            let id = format!("{:x}-{:x}-{}", self.start, self.now.as_millisecond(), changed.len());
            let mut data = stored.clone().unwrap_or(VolumeData { id, ..VolumeData::default() });
            data.may_be_mount_point |=
                volume.kind == VolumeOrigin::Bind || scope == Some(VolumeScope::Delegated);
            data.has_copy = copies.iter().any(|stored| stored.is_of(replica, source, &data));
            data.has_backup |= last_backup > Some(volume.since);
            if stored.as_ref() != Some(&data) {
                changed.insert((volume.node, source.clone()), data);
            }
        }
        for (key, data) in changed {
            self.put(&VOLUME_DATA.key(key), &data);
        }
        if after != before {
            self.put(&row, &after);
        }
        Ok(())
    }

    /// Brings the record of a copy up to date with deleted volumes, renames, and new data.
    pub(super) fn track_copy(&mut self, first: &ReplicaKey, node: u64) -> Result {
        let row = COPIES.key((first, node));
        let Some(before) = self.guard(&row)? else { return Ok(()) };
        if matches!(before.state, CopyState::Promoted | CopyState::Discarded)
            || before.is_taking_over()
            || self.is_working_on(first)?
        {
            return Ok(());
        }
        let mut copy = without_deleted_volumes(before.clone());
        if copy.set.volumes.is_empty() && !before.deleted.is_empty() {
            self.delete(&row);
            return Ok(());
        }
        if let Some(placed) = self.owner_of(first, &copy)?.filter(|placed| placed.node != node) {
            if self.has_other_data(&copy, &placed)? {
                copy.state = CopyState::Diverged;
            } else if copy.state != CopyState::Diverged {
                self.record_ids(&mut copy, placed.node)?;
            }
            let new_row = COPIES.key((placed.first(), node));
            if placed.first() != first && self.guard_raw(&new_row)?.is_none() {
                copy.renamed_from.get_or_insert_with(|| first.clone());
                self.delete(&row);
                self.put(&new_row, &copy);
                return Ok(());
            }
        }
        if copy != before {
            self.put(&row, &copy);
        }
        Ok(())
    }

    /// Returns the set that a copy belongs to now. If its object is gone, another may have its volumes.
    fn owner_of(&self, first: &ReplicaKey, copy: &VolumeCopy) -> Result<Option<PlacedSet>> {
        if self.row_exists(&OBJECTS.key(first.object()))? {
            return self.set_around(first, copy);
        }
        let former = self.read(&LOCATIONS.key(first))?.unwrap_or_default();
        for (key, known) in self.locations()?.iter() {
            for volume in known.volumes.iter().filter(|it| copy.set.has_source(&it.source)) {
                let id = self.volume_data(volume.node, &volume.source)?.map(|it| it.id);
                let is_same_data = (id.is_some() && id.as_ref() == copy.ids.get(&volume.source))
                    || former.find(volume).is_some_and(|it| it.node == volume.node);
                if is_same_data && self.written_volumes(key)?.contains(volume) {
                    return self.set_around(key, copy);
                }
            }
        }
        Ok(None)
    }

    /// Returns the set of a replica, with its project if the copy is the standby of that.
    fn set_around(&self, replica: &ReplicaKey, copy: &VolumeCopy) -> Result<Option<PlacedSet>> {
        if copy.state.is_updated()
            && let Some(joined) = unless_refused(self.project_set(replica))?.flatten()
            && copy.set.has(joined.first())
        {
            return Ok(Some(joined));
        }
        Ok(unless_refused(self.placed_set(replica))?.flatten())
    }

    /// Notes which data on `node` a copy has.
    pub(super) fn record_ids(&self, copy: &mut VolumeCopy, node: u64) -> Result {
        for source in copy.set.sources() {
            if let Some(data) = self.volume_data(node, source)?.filter(|_| copy.has_volume(source))
            {
                copy.ids.entry(source.to_owned()).or_insert(data.id);
            }
        }
        Ok(())
    }

    /// Returns whether a copy has earlier data under the name of one of the set's volumes.
    pub(super) fn has_other_data(&self, copy: &VolumeCopy, placed: &PlacedSet) -> Result<bool> {
        Ok(self.data_of(placed)?.iter().any(|(source, data)| copy.has_other_data(source, data)))
    }

    /// Returns the records of a set's data.
    pub(super) fn data_of<'s>(&self, placed: &'s PlacedSet) -> Result<Vec<(&'s str, VolumeData)>> {
        let mut all = Vec::new();
        for source in placed.set.sources() {
            all.extend(self.volume_data(placed.node, source)?.map(|data| (source, data)));
        }
        Ok(all)
    }

    /// Returns a volume of the set that is lost or doubted. The answer must still hold at the commit.
    pub(super) fn suspect_volume<'s>(&mut self, placed: &'s PlacedSet) -> Result<Option<&'s str>> {
        for source in placed.set.sources() {
            if self
                .guard(&VOLUME_DATA.key((placed.node, source)))?
                .is_some_and(|it| it.suspect_since().is_some())
            {
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// Records that data is on another node, where nothing has been found wrong with it.
    pub fn carry_data(&mut self, source: &str, from: u64, to: u64) -> Result {
        self.carry_file_record(source, from, to)?;
        let row = VOLUME_DATA.key((from, source));
        if let Some(data) = self.guard(&row)? {
            self.delete(&row);
            let arrival_proof = self.records.sign(&arrival_text(&data.id, source, to, self.now));
            // A copy or snapshot may be older than the last sample of names.
            let names = BTreeSet::new();
            let data = VolumeData { home: None, is_unused: false, ..data };
            self.put(
                &VOLUME_DATA.key((to, source)),
                &VolumeData { absence: None, doubted_since: None, names, arrival_proof, ..data },
            );
        }
        Ok(())
    }

    /// Takes what a volume has now for its data. Returns whether the node has a record of such data.
    pub fn accept_data(&mut self, source: &str, node: u64, may_be_empty: bool) -> Result<bool> {
        let row = VOLUME_DATA.key((node, source));
        let Some(mut data) = self.guard(&row)? else { return Ok(false) };
        let holders = self.holders(node, source)?;
        if let Some((replica, _)) = holders.first() {
            if matches!(data.absence, Some((smr_model::Absence::Missing, _))) {
                // Each `docker run` is a new replica that fails at once, so it cannot be named.
                if self.are_removed_containers(&holders)? {
                    return self.release_volume(node, source).map(|()| true);
                }
                let message = format!("`{source}` is missing on {}", self.node_name(node));
                return refused(
                    message,
                    "`smrctl volume ls` shows its copies, and how to start without it",
                );
            }
            self.actor_event(
                "volume_placed",
                replica,
                &format!("what `{source}` has now was accepted as its data"),
            );
        }
        if let Some(since) = data.suspect_since() {
            data.accept();
            data.series.values_mut().for_each(|series| series.accepted = Some((since, self.now)));
        }
        data.deleted_at = None;
        data.may_be_empty |= may_be_empty;
        for series in data.series.values_mut() {
            series.vanished = None;
            series.foreign = None;
        }
        // The record of a removed container would otherwise keep its successor off a missing directory.
        if holders.is_empty() {
            self.delete(&row)
        } else {
            self.put(&row, &data)
        }
        Ok(true)
    }

    /// Returns whether only containers of Docker's API have had a volume, and none of them exists.
    pub(crate) fn are_removed_containers(
        &self,
        holders: &[(ReplicaKey, LocatedVolume)],
    ) -> Result<bool> {
        for (holder, _) in holders {
            let object = holder.object();
            if !is_container_key(&object) || self.row_exists(&OBJECTS.key(object))? {
                return Ok(false);
            }
        }
        Ok(!holders.is_empty())
    }

    /// Deletes the record of a volume's data, and the claims of all replicas on it.
    pub(crate) fn release_volume(&mut self, node: u64, source: &str) -> Result {
        self.release_file_record(node, source)?;
        let row = VOLUME_DATA.key((node, source));
        if self.guard_raw(&row)?.is_some() {
            self.delete(&row);
        }
        let holders = self.holders(node, source)?.into_iter().map(|(replica, _)| replica);
        for replica in holders.collect::<BTreeSet<_>>() {
            let mut known = self.guard(&LOCATIONS.key(&replica))?.unwrap_or_default();
            known.volumes.retain(|volume| volume.node != node || volume.source != source);
            self.store_locations(&replica, &known);
        }
        Ok(())
    }

    /// Forgets the host directories of a removed replica, whose user has asked for its volumes to go.
    /// Their files stay, but may now be deleted. Copies and backups keep theirs on record.
    pub fn release_directories(&mut self, replica: &ReplicaKey) -> Result {
        if self.guard_raw(&OBJECTS.key(replica.object()))?.is_some() {
            return Ok(());
        }
        let mut known = self.guard(&LOCATIONS.key(replica))?.unwrap_or_default();
        let directories = known.volumes.iter().filter(|it| it.kind == VolumeOrigin::Bind);
        let directories: Vec<_> = directories.cloned().collect();
        let count = known.volumes.len();

        for directory in directories {
            let row = VOLUME_DATA.key((directory.node, &directory.source));
            if self.guard(&row)?.is_some_and(|data| data.is_protected()) {
                continue;
            }

            known.volumes.retain(|it| *it != directory);
            if self.holders(directory.node, &directory.source)?.iter().all(|it| it.0 == *replica) {
                self.delete(&row);
                self.release_file_record(directory.node, &directory.source)?;
            }
        }

        if known.volumes.len() < count {
            self.store_locations(replica, &known);
        }
        Ok(())
    }

    /// Lets a replica start without some of its volumes, and returns those. No file is deleted, and their
    /// copies are never overwritten by what it writes next.
    pub fn forget_volumes(
        &mut self,
        replica: &ReplicaKey,
        is_selected: &dyn Fn(&LocatedVolume) -> bool,
    ) -> Result<Vec<LocatedVolume>> {
        let mut known = self.guard(&LOCATIONS.key(replica))?.unwrap_or_default();
        let forgotten: Vec<_> = known.volumes.extract_if(.., |it| is_selected(it)).collect();
        let is_defined = self.row_exists(&OBJECTS.key(replica.object()))?;
        let written = self.written_volumes(replica)?;
        let mut records = BTreeMap::from([(replica.clone(), known)]);
        let mut copies = self.copies()?;
        // Nodes keep listing these volumes, and a new replica must not take one for its data.
        let mut unusable = forgotten.clone();
        for volume in &forgotten {
            let Some(data) = self.give_up(replica, volume, &mut records)? else { continue };
            // A volume of an earlier release just leaves its standby.
            let is_left = |it: &mut StoredCopy| {
                (written.contains(volume) || !is_defined)
                    && it.is_of(replica, &volume.source, &data)
            };
            for stored in copies.extract_if(.., is_left) {
                self.set_state(&stored, CopyState::Diverged)?;
                unusable.extend(
                    forgotten.iter().map(|it| LocatedVolume { node: stored.node, ..it.clone() }),
                );
            }
        }
        for (key, known) in records.iter().filter(|_| !forgotten.is_empty()) {
            self.store_locations(key, known);
        }
        self.set_forgotten(&unusable, true)?;
        Ok(forgotten)
    }

    /// Deletes and returns the record of a volume's data, unless another replica still has that data.
    fn give_up(
        &mut self,
        replica: &ReplicaKey,
        volume: &LocatedVolume,
        records: &mut BTreeMap<ReplicaKey, ReplicaVolumes>,
    ) -> Result<Option<VolumeData>> {
        let row = VOLUME_DATA.key((volume.node, &volume.source));
        let data = self.guard(&row)?.unwrap_or_default();
        for (other, record) in self.holders(volume.node, &volume.source)? {
            if data.suspect_since().is_some() {
                let stored = self.guard(&LOCATIONS.key(&other))?.unwrap_or_default();
                records.entry(other).or_insert(stored).volumes.retain(|it| *it != record);
            } else if other != *replica && self.written_volumes(&other)?.contains(&record) {
                return Ok(None);
            }
        }
        self.delete(&row);
        Ok(Some(data))
    }

    pub(crate) fn store_locations(&mut self, replica: &ReplicaKey, known: &ReplicaVolumes) {
        let row = LOCATIONS.key(replica);
        if known.is_empty() { self.delete(&row) } else { self.put(&row, known) }
    }
}

/// What remains of a standby is no complete moment, but still the base of its next update.
fn without_deleted_volumes(mut copy: VolumeCopy) -> VolumeCopy {
    for source in std::mem::take(&mut copy.deleted) {
        if copy.state == CopyState::Standby && copy.has_volume(&source) {
            copy.state = CopyState::Old;
        }
        copy.set.volumes.retain(|it| it.source != source);
        copy.owned.retain(|it| *it != source);
        copy.ids.remove(&source);
    }
    copy
}
