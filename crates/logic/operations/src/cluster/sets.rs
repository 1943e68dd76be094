//! Finds the set of a replica for each purpose: as it is defined, as its standby has it, or for a move.

use std::{cell::Cell, collections::BTreeSet};

use smr_keyspace::{ASSIGNMENTS, HISTORY, LOCATIONS, STATUSES};
use smr_model::{CopyState, ReplicaKey, Task, VolumeOrigin};
use smr_reconcile::{has_read_volumes, pinning_volumes};

use crate::{
    plan::{Plan, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy},
    set::{DefinedReplica, Extras, data_set},
};

impl Plan<'_> {
    /// Returns the set of a replica's current mounts, or `None` if no data pins it. It lacks the rest of
    /// the project, which a restore of this replica must leave alone.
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
            let found = if *key == start {
                self.defined_replica(key)
            } else if extras.members.contains(key) {
                self.assigned_or_dormant(key)
            } else {
                self.assigned_replica(key)
            };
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

    fn assigned_or_dormant(&self, key: &ReplicaKey) -> Result<Option<DefinedReplica>> {
        let is_assigned = self.row_exists(&ASSIGNMENTS.key(key))?;
        Ok(self.defined_replica(key)?.filter(|it| is_assigned || it.is_dormant()))
    }

    /// Like [`placed_set`](Self::placed_set), with the replicas that `standby.together` adds.
    pub(super) fn project_set(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>> {
        let Some(mut placed) = self.placed_set(replica)? else { return Ok(None) };
        let mut visited: BTreeSet<String> = BTreeSet::new();
        // A volume that two projects share brings in the second one.
        loop {
            let mut groups = BTreeSet::new();
            for member in &placed.set.members {
                if !visited.contains(&member.key.group) && self.joins(&member.key, &placed)? {
                    groups.insert(member.key.group.clone());
                }
            }

            let mut extras = Extras::default();
            for key in self.locations()?.keys().filter(|key| groups.contains(&key.group)) {
                if !placed.set.has(key) && self.joins(key, &placed)? {
                    extras.members.push(key.clone());
                }
            }
            if extras.members.is_empty() {
                return Ok(Some(placed));
            }

            visited.extend(groups);
            let extras = extras.with_members_of(&placed.set);
            let Some(joined) = self.set_with(placed.first(), &extras)? else { return Ok(None) };
            placed = joined;
        }
    }

    /// Returns whether a replica belongs with its project's data on the node of a set. Replicas with
    /// separate volumes stand in for each other, so no move may take one of them to another.
    fn joins(&self, key: &ReplicaKey, PlacedSet { node, set }: &PlacedSet) -> Result<bool> {
        // One copier reads the whole set, in one user namespace.
        let is_willing = self.assigned_or_dormant(key)?.is_some_and(|it| {
            it.wants_project_set()
                && it.spec().is_some_and(|spec| spec.engine.userns_mode == set.userns_mode)
        });
        let written = if is_willing { self.written_volumes(key)? } else { Vec::new() };
        if written.is_empty() || written.iter().any(|it| it.node != *node) {
            return Ok(false);
        }

        for (sibling, known) in self.locations()?.iter() {
            let shares_data = || {
                let mut there = known.volumes.iter().filter(|it| it.node == *node);
                there.any(|it| written.iter().any(|own| own.source == it.source))
            };
            if (&sibling.group, &sibling.name) == (&key.group, &key.name)
                && !shares_data()
                && self.row_exists(&ASSIGNMENTS.key(sibling))?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Refuses a restore of one replica on `node` that would break a move of its project, or replace the
    /// standby that the other services need.
    pub(super) fn protect_project_set(&self, replica: &ReplicaKey, node: u64) -> Result {
        let Some(own) = unless_refused(self.placed_set(replica))?.flatten() else { return Ok(()) };
        let joined = unless_refused(self.project_set(replica))?.flatten();
        let Some(joined) = joined.filter(|it| it.set.volumes != own.set.volumes) else {
            return Ok(());
        };
        self.refuse_during(&joined, Task::relocates)?;

        let is_needed = |stored: &StoredCopy| {
            stored.node == node
                && stored.copy.state == CopyState::Standby
                && stored.copy.failover_error().is_none()
        };
        if self.copies_of(joined.first())?.iter().any(is_needed) {
            let (group, name) = (&replica.group, self.node_name(node));
            return refused(
                format!(
                    "{name} has the standby of all of `{group}`, which a restore there would replace"
                ),
                format!(
                    "choose another node, or first run `smrctl volume failover {group}` or `smrctl volume move {group} {name}`"
                ),
            );
        }
        Ok(())
    }

    /// Returns the replicas whose data a copy has, as far as that is on `node`.
    pub(super) fn members_in(&self, stored: &StoredCopy, node: u64) -> Result<Vec<ReplicaKey>> {
        let mut members = Vec::new();
        for member in &stored.copy.set.members {
            let written = self.written_volumes(&member.key)?;
            if written.iter().all(|it| it.node == node)
                && written.iter().any(|it| stored.copy.has_volume(&it.source))
            {
                members.push(member.key.clone());
            }
        }
        Ok(members)
    }

    /// Returns what fails over with a replica, and its complete standby. That standby decides who goes: a
    /// service that has joined since its last update must not hold back the others.
    pub(super) fn set_for_failover(
        &self,
        replica: &ReplicaKey,
    ) -> Result<Option<(PlacedSet, Option<StoredCopy>)>> {
        let current = self.placed_set(replica)?;
        let Some(own) = self.with_dropped_volumes(replica, current)? else { return Ok(None) };

        let mut standbys = self.copies()?;
        standbys.retain(|it| it.copy.state == CopyState::Standby);
        standbys.sort_by_key(|it| it.first != *own.first());
        for standby in standbys {
            let is_own = standby.first == *own.first();
            if !is_own && !standby.copy.set.has(own.first()) {
                continue;
            }

            let members = self.members_in(&standby, own.node)?;
            if is_own || (members.contains(own.first()) && members.contains(&standby.first)) {
                let current = self.set_with(replica, &Extras { members, ..Extras::default() })?;
                let placed = self.with_dropped_volumes(replica, current)?;
                return Ok(placed.map(|placed| (placed, Some(standby))));
            }
        }
        Ok(Some((own, None)))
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

    pub(super) fn set_for_standby(&self, replica: &ReplicaKey) -> Result<Option<PlacedSet>> {
        self.with_dropped_volumes(replica, self.project_set(replica)?)
    }

    /// A standby keeps a volume that a release has dropped, because that release may be rolled back. If
    /// only that volume has lost its files, a user has cleaned up, and the others still need their updates.
    fn with_dropped_volumes(
        &self,
        replica: &ReplicaKey,
        current: Option<PlacedSet>,
    ) -> Result<Option<PlacedSet>> {
        let first = current.as_ref().map_or(replica, PlacedSet::first);
        let mut extras = Extras::default();
        if let Some(current) = &current {
            extras = extras.with_members_of(&current.set);
        }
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
        let mut extras = Extras::keeping(&placed.set).with_members_of(&placed.set);
        extras.members.extend(self.readers_of(&placed)?);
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
