//! Brings a restored state up to date with what has happened to the data since its backup.
//!
//! The backup may name a node that has only an old copy by now. Workers know better, but may lie. So a
//! worker can give away the data that is recorded on it, and take none: its claim to another node's data is
//! a *dispute*, in which both count as diverged copies until that node agrees or a user decides.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_keyspace::{COPIES, LOCATIONS, VOLUME_DATA};
use smr_model::{CopyState, LocatedVolume, ReplicaKey, ReplicaVolumes, VolumeCopy, VolumeData};
use smr_state::KeyValue;

use super::switch::Relocation;
use crate::plan::{Plan, Result, unless_refused};

/// What a worker last knew about the data of one replica.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DataReport {
    locations: ReplicaVolumes,
    /// The worker's own copy.
    copy: Option<VolumeCopy>,
    /// The records of the worker's own data, by source.
    data: BTreeMap<String, VolumeData>,
}

/// A decision about the report of a worker on a replica.
type ReportStep = fn(&DataReport, &mut Plan<'_>, u64, &ReplicaKey) -> Result;

impl DataReport {
    /// The decisions, in their order. Each is a transaction of its own, and may be repeated.
    pub const STEPS: [ReportStep; 4] =
        [Self::hand_over, Self::update_own_data, Self::keep_copy, Self::dispute];

    /// Reads the reports of a worker from the rows of its mirror.
    pub fn from_mirror(rows: &[KeyValue], worker: u64) -> Vec<(ReplicaKey, Self)> {
        let of_table = |prefix| {
            rows.iter().filter(|row| row.key.starts_with(prefix)).cloned().collect::<Vec<_>>()
        };
        let data: BTreeMap<_, _> = VOLUME_DATA
            .readable(&of_table(VOLUME_DATA.prefix()))
            .map(|(key, data, _)| (key, data))
            .collect();
        let mut reports = BTreeMap::<_, Self>::new();
        for (replica, locations, _) in LOCATIONS.readable(&of_table(LOCATIONS.prefix())) {
            let own = |volume: &LocatedVolume| {
                Some((volume.source.clone(), data.get(&(worker, volume.source.clone()))?.clone()))
            };
            let data = locations.volumes.iter().filter_map(own).collect();
            reports.insert(replica, Self { locations, copy: None, data });
        }
        for ((first, node), copy, _) in COPIES.readable(&of_table(COPIES.prefix())) {
            if node == worker && !matches!(copy.state, CopyState::Promoted | CopyState::Discarded) {
                reports.entry(first).or_default().copy = Some(copy);
            }
        }
        reports.into_iter().collect()
    }

    /// Returns where a recorded volume has gone since.
    fn later_location(&self, recorded: &LocatedVolume) -> Option<&LocatedVolume> {
        self.locations
            .find(recorded)
            .filter(|it| it.node != recorded.node && it.since > recorded.since)
    }

    /// Returns the record of the worker's copy. A state that receives data would be the worker's own choice.
    fn copy_record(&self, may_be_old: bool) -> Option<VolumeCopy> {
        let reported = self.copy.clone()?;
        let is_old = may_be_old && reported.state != CopyState::Diverged;
        let state = if is_old { CopyState::Old } else { CopyState::Diverged };
        let VolumeCopy { as_of, since, .. } = reported;
        Some(VolumeCopy {
            as_of,
            ..VolumeCopy::begun(state, reported.set.clone(), Some(reported), since)
        })
    }

    /// Repeats the switch of data that has left the worker.
    fn hand_over(&self, plan: &mut Plan<'_>, worker: u64, replica: &ReplicaKey) -> Result {
        let before = plan.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        let mut after = before.clone();
        let mut arrival = None;
        for volume in after.volumes.iter_mut().filter(|it| it.node == worker) {
            if let Some(later) = self.later_location(volume) {
                volume.node = later.node;
                volume.since = later.since;
                volume.facts.is_incoming = later.facts.is_incoming;
                arrival = Some(later);
            }
        }
        let Some(arrival) = arrival else { return Ok(()) };
        // The data may have left that worker too. Only its claim to this very switch is settled.
        let target = COPIES.key((replica, arrival.node));
        let has_left_again = plan
            .guard(&target)?
            .is_some_and(|it| it.state == CopyState::Diverged && it.since != arrival.since);
        if !has_left_again || arrival.node == plan.records.node_id() {
            plan.delete(&target);
        }
        match self.copy_record(true) {
            Some(copy) => plan.put(&COPIES.key((replica, worker)), &copy),
            None => plan.delete(&COPIES.key((replica, worker))),
        }
        let message = format!(
            "the data of {} has gone from {} to {} since the restored state",
            replica.generated_name(),
            plan.node_name(worker),
            plan.node_name(arrival.node)
        );
        plan.event("volume_placed", replica.object(), message);
        plan.store_relocations(vec![Relocation { replica: replica.clone(), before, after }])
    }

    /// Records the worker's newer volumes, and what must keep its data from replacing a copy.
    fn update_own_data(&self, plan: &mut Plan<'_>, worker: u64, replica: &ReplicaKey) -> Result {
        let before = plan.guard(&LOCATIONS.key(replica))?.unwrap_or_default();
        if before.volumes.iter().any(|it| it.node != worker) {
            return Ok(());
        }
        let mut after = before.clone();
        for reported in self.locations.volumes.iter().filter(|it| it.node == worker) {
            match after.volumes.iter_mut().find(|it| it.is_same(reported)) {
                Some(known) => {
                    known.since = known.since.max(reported.since);
                    known.facts.is_incoming = reported.facts.is_incoming;
                }
                None => {
                    after.volumes.push(LocatedVolume { is_discarded: false, ..reported.clone() })
                }
            }
        }
        if after != before {
            plan.put(&LOCATIONS.key(replica), &after);
        }
        let is_recorded = |source: &String| after.volumes.iter().any(|it| it.source == *source);
        for (source, reported) in self.data.iter().filter(|(source, _)| is_recorded(source)) {
            let row = VOLUME_DATA.key((worker, source));
            let known = plan.guard(&row)?.unwrap_or_default();
            let VolumeData { id, filled_at, absence, doubted_since, .. } = reported.clone();
            let data = VolumeData { id, filled_at, absence, doubted_since, ..known.clone() };
            if data != known {
                plan.put(&row, &data);
            }
        }
        Ok(())
    }

    /// Keeps replicas and updates off a copy that the restored state does not know as such.
    fn keep_copy(&self, plan: &mut Plan<'_>, worker: u64, replica: &ReplicaKey) -> Result {
        let row = COPIES.key((replica, worker));
        let Some(reported) = &self.copy else { return Ok(()) };
        let known = plan.guard(&row)?;
        let copy = match known.clone() {
            Some(mut copy)
                if reported.state != CopyState::Diverged || copy.state == CopyState::Diverged =>
            {
                // A later release has added these volumes. When it returns, they must not count as foreign files.
                let owned: BTreeSet<_> =
                    copy.owned.iter().chain(&reported.owned).cloned().collect();
                copy.owned = owned.into_iter().collect();
                Some(copy)
            }
            _ => self.copy_record(false),
        };
        if let Some(copy) = copy.filter(|it| Some(it) != known.as_ref()) {
            plan.put(&row, &copy);
        }
        Ok(())
    }

    /// Records the worker's claim to data that is recorded on another node.
    fn dispute(&self, plan: &mut Plan<'_>, worker: u64, replica: &ReplicaKey) -> Result {
        let recorded = plan.guard(&LOCATIONS.key(replica))?.unwrap_or_default();
        let claims = recorded.volumes.iter().filter_map(|it| self.later_location(it));
        let claims: Vec<_> = claims.filter(|it| it.node == worker).collect();
        let Some(last) = claims.last() else { return Ok(()) };
        let placed = unless_refused(plan.placed_set(replica))?.flatten();
        let Some(placed) = placed.filter(|it| {
            it.node != worker && claims.iter().any(|claim| it.set.has_source(&claim.source))
        }) else {
            return Ok(());
        };
        let state = CopyState::Diverged;
        let copy =
            VolumeCopy::begun(state, placed.set.clone(), None, plan.now).completed(state, plan.now);
        plan.put(&COPIES.key((placed.first(), worker)), &VolumeCopy { since: last.since, ..copy });
        plan.leave_copy(&placed, state, last.since)
    }
}

impl Plan<'_> {
    /// Keeps these workers from overwriting the copies on a restored manager. One may have become the data after
    /// the backup, and the manager has lost the state that would tell.
    pub fn preserve_own_copies(&mut self, workers: &BTreeSet<u64>) -> Result {
        for stored in self.copies()? {
            let recorded = self.read(&LOCATIONS.key(&stored.first))?.unwrap_or_default();
            if stored.node == self.records.node_id()
                && recorded.volumes.iter().any(|it| workers.contains(&it.node))
            {
                self.set_state(&stored, CopyState::Diverged)?;
            }
        }
        Ok(())
    }
}
