//! Brings a restored state up to date with what has happened to the data since its backup.
//!
//! The backup may name a node that has only an old copy by now. Workers know better, but may lie. So a
//! worker can give away the data that is recorded on it, and take only what a manager has signed over to it. Any other
//! claim is a *dispute*, in which both count as diverged copies until the recorded node agrees or a user decides.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_keyspace::{COPIES, LOCATIONS, REJOINING, STATUSES, VOLUME_DATA};
use smr_model::{CopyState, LocatedVolume, ReplicaKey, ReplicaVolumes, VolumeCopy, VolumeData};
use smr_state::KeyValue;

use super::switch::Relocation;
use crate::{
    plan::{Plan, Result, unless_refused},
    rows::StoredCopy,
    set::Extras,
};

/// Returns what a manager signs when the data with this id comes to a node.
pub(super) fn arrival_text(id: &str, source: &str, node: u64, time: Timestamp) -> String {
    format!("{node} {time} {} {id} {source}", id.len())
}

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
    /// Returns the decisions, in their order. Each is a transaction of its own, and may be repeated.
    /// `has_resumed` says that replicas may have started from the restored state.
    pub fn steps(has_resumed: bool) -> [ReportStep; 5] {
        let take_over: ReportStep =
            if has_resumed { Self::take_over_from_silent } else { Self::take_over };
        [Self::hand_over, take_over, Self::update_own_data, Self::keep_copy, Self::dispute]
    }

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

    /// Returns what a restored state must learn if the data has come, left, is doubted or is half restored. That
    /// leaves out the times of backups and updates, which change constantly.
    pub fn unusual_facts(&self) -> Option<String> {
        let is_unusual = self.copy.is_some()
            || self.locations.volumes.iter().any(|it| it.facts.is_incoming)
            || self
                .data
                .values()
                .any(|it| !it.arrival_proof.is_empty() || it.suspect_since().is_some());
        let copy = self.copy.as_ref().map(|it| (it.state, it.as_of.is_some(), &it.owned));
        let data: Vec<_> =
            self.data.values().map(|it| (&it.id, &it.names, it.suspect_since())).collect();
        is_unusual.then(|| format!("{:?}", (&self.locations, copy, data)))
    }

    pub(super) fn locations(&self) -> &ReplicaVolumes {
        &self.locations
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
        plan.report_repeated_switch(replica, worker, arrival.node);
        plan.store_relocations(vec![Relocation { replica: replica.clone(), before, after }])
    }

    /// Repeats the switch of data that has provably come to the worker.
    fn take_over(&self, plan: &mut Plan<'_>, worker: u64, replica: &ReplicaKey) -> Result {
        let mut extras = Extras::default();
        let mut arrived = None;
        for recorded in plan.guard(&LOCATIONS.key(replica))?.unwrap_or_default().volumes {
            if let Some(claim) = self.later_location(&recorded).filter(|it| it.node == worker)
                && let Some(reported) = self.data.get(&recorded.source)
                && let Some(data) = plan.volume_data(recorded.node, &recorded.source)?
                && plan.records.verifies(
                    &arrival_text(&data.id, &recorded.source, worker, claim.since),
                    &reported.arrival_proof,
                )
            {
                arrived = arrived.max(Some(claim.since));
                extras.sources.insert(recorded.source);
            }
        }
        let Some(arrived) = arrived else { return Ok(()) };
        plan.repeat_arrival(replica, &extras, worker, arrived)
    }

    /// A node that has the restored state may have written to its copy by now. Only a user can choose then.
    fn take_over_from_silent(
        &self,
        plan: &mut Plan<'_>,
        worker: u64,
        replica: &ReplicaKey,
    ) -> Result {
        for volume in plan.written_volumes(replica)? {
            if plan.guard_raw(&REJOINING.key(volume.node))?.is_none() {
                return Ok(());
            }
        }
        self.take_over(plan, worker, replica)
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
            let VolumeData { id, filled_at, names, absence, doubted_since, arrival_proof, .. } =
                reported.clone();
            let data = VolumeData {
                id,
                filled_at,
                names,
                absence,
                doubted_since,
                arrival_proof,
                ..known.clone()
            };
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
    /// Ends a volume restore that the restored state has as incomplete, if the replica's container here was started
    /// after it. Nothing starts on incomplete volumes.
    pub(super) fn adopt_finished_restore(
        &mut self,
        replica: &ReplicaKey,
        started: Timestamp,
    ) -> Result {
        let status = self.read(&STATUSES.key((replica, self.records.node_id())))?;
        if status.is_some_and(|it| it.since.max(it.started_at.unwrap_or_default()) < started) {
            self.set_incoming(replica, false)?;
        }
        Ok(())
    }

    /// Records that a replica's data has come to this manager after the restored state, if its container here says
    /// so. That was started at `started`, and writes to `sources`.
    pub(crate) fn adopt_local_writer(
        &mut self,
        replica: &ReplicaKey,
        sources: &BTreeSet<String>,
        started: Timestamp,
    ) -> Result {
        let node = self.records.node_id();
        // A container may outlive a failover on a node that is cut off.
        let is_left = |it: &StoredCopy| {
            it.node == node && it.copy.state == CopyState::Diverged && it.copy.set.has(replica)
        };
        if self.copies()?.iter().any(is_left) {
            return Ok(());
        }
        let recorded = self.written_volumes(replica)?.into_iter();
        let older = recorded.filter(|it| it.since < started && sources.contains(&it.source));
        let extras = Extras { sources: older.map(|it| it.source).collect(), ..Extras::default() };
        self.repeat_arrival(replica, &extras, node, started)
    }

    /// Switches a replica's set to `node`, if it includes one of the sources that are known to have arrived there.
    fn repeat_arrival(
        &mut self,
        replica: &ReplicaKey,
        extras: &Extras,
        node: u64,
        arrived: Timestamp,
    ) -> Result {
        let placed = unless_refused(self.set_with(replica, extras))?.flatten();
        let is_proven = |source: &str| extras.sources.contains(source);
        let Some(placed) = placed.filter(|it| it.node != node && it.set.sources().any(is_proven))
        else {
            return Ok(());
        };
        self.report_repeated_switch(replica, placed.node, node);
        // A worker may prove a later switch, so this one keeps its own time.
        self.now = arrived;
        self.delete(&COPIES.key((placed.first(), node)));
        self.switch(&placed, node)?;
        self.leave_copy(&placed, CopyState::Diverged, arrived)
    }

    fn report_repeated_switch(&mut self, replica: &ReplicaKey, from: u64, to: u64) {
        let message = format!(
            "the data of {} has gone from {} to {} since the restored state",
            replica.generated_name(),
            self.node_name(from),
            self.node_name(to)
        );
        self.event("volume_placed", replica.object(), message);
    }

    /// Keeps these workers from overwriting the copies on a restored manager. One may have become the data after
    /// the backup, and the manager has lost the state that would tell.
    pub fn preserve_own_copies(&mut self, workers: &BTreeSet<u64>) -> Result {
        for stored in self.copies()? {
            let recorded = self.read(&LOCATIONS.key(&stored.first))?.unwrap_or_default();
            if stored.node == self.records.node_id()
                && recorded.volumes.iter().any(|it| workers.contains(&it.node))
            {
                self.guard_value(&stored.row_key(), &stored.copy)?;
                let row = stored.row_key();
                self.put(
                    &row,
                    &VolumeCopy { state: CopyState::Diverged, since: self.now, ..stored.copy },
                );
            }
        }
        Ok(())
    }
}
