//! Finds the set of a replica for each purpose: as it is defined, as its standby has it, or for a move.

use std::cell::Cell;

use smr_keyspace::{ASSIGNMENTS, HISTORY, LOCATIONS, STATUSES};
use smr_model::{ReplicaKey, VolumeOrigin};
use smr_reconcile::{has_read_volumes, pinning_volumes};

use crate::{
    plan::{Plan, Result, refused},
    rows::PlacedSet,
    set::{DefinedReplica, Extras, data_set},
};

impl Plan<'_> {
    /// Returns the set of a replica's current mounts, or `None` if no data pins it.
    pub(crate) fn placed_set(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>> {
        self.set_with(replica, &Extras::default())
    }

    pub(super) fn set_with(
        &self,
        replica: &ReplicaKey,
        extras: &Extras,
    ) -> Result<Option<PlacedSet>> {
        let start = self.representative(replica)?;
        let read_error = Cell::new(None);
        let candidate = |key: &ReplicaKey| {
            let found =
                if *key == start { self.defined_replica(key) } else { self.assigned_replica(key) };
            found.map_err(|error| read_error.set(Some(error))).ok()?
        };
        let is_restricted = |node| self.is_restricted(node).unwrap_or(true);
        let found = data_set(&start, extras, &*self.locations()?, &candidate, &is_restricted);
        if let Some(error) = read_error.take() {
            return Err(error);
        }
        match found {
            Ok(found) => Ok(found.map(|(node, set)| PlacedSet { node, set })),
            Err((why, hint)) => refused(
                format!("the data of {} cannot be copied: {why}", replica.generated_name()),
                hint,
            ),
        }
    }

    /// A replica that is scaled away is a member only if no assigned one has its data. All that share
    /// the data must agree on who stands for it.
    fn representative(&self, replica: &ReplicaKey) -> Result<ReplicaKey> {
        if self.row_exists(&ASSIGNMENTS.key(replica))? {
            return Ok(replica.clone());
        }
        let mut ranked = Vec::new();
        for volume in self.written_volumes(replica)? {
            for (key, record) in self.holders(volume.node, &volume.source)? {
                if self.written_volumes(&key)?.contains(&record) {
                    let is_idle = !self.row_exists(&ASSIGNMENTS.key(&key))?;
                    let lacks_standby =
                        self.defined_replica(&key)?.is_none_or(|it| it.standby().is_none());
                    ranked.push((is_idle, lacks_standby, key));
                }
            }
        }
        Ok(ranked.into_iter().min().map_or_else(|| replica.clone(), |(.., key)| key))
    }

    /// A standby keeps a volume that a release has dropped, because that release may be rolled back. If
    /// only that volume has lost its files, a user has cleaned up, and the others still need their updates.
    pub(super) fn set_for_standby(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>> {
        let current = self.placed_set(replica)?;
        let first = current.as_ref().map_or(replica, PlacedSet::first);
        let mut extras = Extras::default();
        for stored in self.copies_of(first)?.iter().filter(|it| it.copy.state.is_updated()) {
            extras.sources.extend(stored.copy.set.sources().map(str::to_owned));
        }
        let whole = self.set_with(first, &extras)?;
        let Some((current, placed)) = current.as_ref().zip(whole.as_ref()) else {
            return Ok(whole);
        };
        let mut suspects = self.data_of(placed)?;
        suspects.retain(|(_, data)| data.suspect_since().is_some());
        if suspects.is_empty() || suspects.iter().any(|(source, _)| current.set.has_source(source))
        {
            return Ok(whole);
        }
        for (source, _) in suspects {
            extras.sources.remove(source);
        }
        self.set_with(first, &extras)
    }

    /// A move also takes the volumes of kept releases, and the readers that follow their data.
    pub(super) fn set_for_move(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>> {
        let Some(placed) = self.set_for_standby(replica)? else { return Ok(None) };
        let mut extras =
            Extras { readers: self.readers_of(&placed)?, ..Extras::keeping(&placed.set) };
        for member in &placed.set.members {
            let known = self.read(&LOCATIONS.key(&member.key))?.unwrap_or_default();
            for row in self.records.range(HISTORY.under(member.key.object()).query())? {
                let definition = self.records.decode_object(&row)?.definition;
                let release = DefinedReplica { member: member.clone(), definition };
                for (volume, is_written) in pinning_volumes(&known, &release.definition) {
                    let source = &volume.source;
                    // A restricted worker could record any path for a template.
                    let is_literal =
                        volume.kind != VolumeOrigin::Bind || release.has_host_path(source);
                    let is_lost = self
                        .volume_data(volume.node, source)?
                        .is_some_and(|it| it.suspect_since().is_some());
                    if is_written && is_literal && !is_lost && !placed.set.overlaps(source) {
                        extras.sources.insert(source.clone());
                    }
                }
            }
        }
        self.set_with(placed.first(), &extras)
    }

    /// Returns the replicas that mount a volume of the set, and that the scheduler places with it.
    fn readers_of(&self, PlacedSet { node, set }: &PlacedSet) -> Result<Vec<ReplicaKey>> {
        let mut readers = Vec::new();
        for (key, assignment, _) in ASSIGNMENTS.readable(&self.records.range(ASSIGNMENTS.query())?)
        {
            if assignment.node != Some(*node) || set.has(&key) {
                continue;
            }
            let mounts = self.read(&STATUSES.key((&key, *node)))?.map(|it| it.container.mounts);
            if !mounts.iter().flatten().any(|mount| set.has_source(&mount.volume)) {
                continue;
            }
            if self.defined_replica(&key)?.is_some_and(|it| has_read_volumes(&it.definition))
                || assignment.unused_volumes.iter().any(|source| set.has_source(source))
                || !self.written_volumes(&key)?.is_empty()
            {
                readers.push(key);
            }
        }
        Ok(readers)
    }
}
