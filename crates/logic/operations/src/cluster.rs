//! What users ask for, and what the leader decides.

mod asides;
mod copies;
mod drain;
mod failover;
mod identity;
mod joining;
mod local_evidence;
mod members;
mod moves;
mod project_backups;
mod project_parts;
mod project_restores;
mod recovery;
mod restores;
mod schedules;
mod sets;
mod standby;
mod switch;
mod targets;

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_keyspace::{COPIES, LOCATIONS, SCHEDULES};
use smr_model::{AsideState, JobKey, Kind, ObjectKey, ReplicaKey, Spec};

pub use self::{
    asides::{AsideTask, StoredAside},
    local_evidence::{Decision, LocalEvidence, StartedContainer},
    members::StopTime,
    moves::CheckedMove,
    project_restores::ProjectRestoreRequest,
    recovery::DataReport,
    restores::SnapshotRequest,
};
use crate::plan::{Plan, Result, unless_refused};

/// A decision of the leader. Each is a transaction of its own, and may be repeated at any time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    /// Keeps the records of the data in the replica's volumes.
    TrackVolumes(ReplicaKey),
    /// Keeps the record of the replica's copy on a node.
    TrackCopy(ReplicaKey, u64),
    /// Lets a standby overwrite the diverged copy that a node has set aside under this name.
    KeepAside(u64, String),
    /// Ends the replica's move or the update of its standby, once that is complete or of no use.
    SettleCopy(ReplicaKey),
    /// Gives the replica a standby if it wants one, and fails over when that is due.
    KeepStandby(ReplicaKey),
    /// Creates, ends and forgets the runs of a job.
    Schedule(JobKey),
    /// Lets the parts of a backup or a restore of the project with this group pass each stage together.
    Coordinate(String),
    /// Starts the next move from a node that is drained with `--move-volumes`, or for a power-off.
    EmptyNode(u64),
}

impl Plan<'_> {
    /// Lists the duties for an object, in their order.
    pub fn duties_of_object(&self, group: &str, name: &str) -> Result<Vec<Duty>> {
        let stored = self.records.range(SCHEDULES.of_service(group, name).query().keys_only())?;
        let mut jobs: BTreeSet<String> =
            SCHEDULES.keys(&stored).into_iter().map(|(_, job)| job).collect();
        let key = ObjectKey::new(Kind::Containers, group, name);
        if let Some(Spec::Containers(spec, _)) = self.object(&key)?.map(|it| it.definition.spec) {
            jobs.extend(
                smr_jobs::schedules(&key, &spec).into_iter().map(|(job, _)| job.to_owned()),
            );
        }
        let located = self.records.range(LOCATIONS.of_service(group, name).query())?;
        let copied = self.records.range(COPIES.of_service(group, name).query().keys_only())?;
        let mut replicas: BTreeSet<ReplicaKey> =
            COPIES.keys(&copied).into_iter().map(|(first, _)| first).collect();
        if jobs.iter().any(|job| smr_jobs::copies_data(job)) {
            replicas.extend(LOCATIONS.keys(&located));
        }
        let mut tracking = Vec::new();
        let mut sources = BTreeSet::new();
        for (replica, known, _) in LOCATIONS.readable(&located) {
            tracking.push(Duty::TrackVolumes(replica));
            sources.extend(known.volumes.into_iter().map(|it| it.source));
        }
        // After a rename, the copies of its volumes are still recorded under the former name.
        for ((first, node), copy, _) in COPIES.readable(&self.records.range(COPIES.query())?) {
            if replicas.contains(&first) || copy.set.sources().any(|it| sources.contains(it)) {
                tracking.push(Duty::TrackCopy(first, node));
            }
        }
        for StoredAside { node, name: volume, aside } in self.asides()? {
            if aside.state == AsideState::Copied && aside.first.object() == key {
                tracking.push(Duty::KeepAside(node, volume));
            }
        }
        // A volume joins its project's standby at once, and not at the next update.
        for replica in replicas.clone() {
            if self.defined_replica(&replica)?.is_some_and(|it| it.wants_project_set()) {
                let joined = unless_refused(self.project_set(&replica))?.flatten();
                replicas.extend(joined.map(|it| it.first().clone()));
            }
        }
        let copy_duties = replicas
            .into_iter()
            .flat_map(|replica| [Duty::SettleCopy(replica.clone()), Duty::KeepStandby(replica)]);
        let schedule =
            |job| Duty::Schedule(JobKey { group: group.to_owned(), name: name.to_owned(), job });
        // Services may be paused until this is done, so it comes first.
        let coordinate =
            self.needs_coordination(group, name)?.then(|| Duty::Coordinate(group.to_owned()));
        let duties = coordinate.into_iter().chain(tracking).chain(copy_duties);
        Ok(duties.chain(jobs.into_iter().map(schedule)).collect())
    }

    /// Lists the duties for a drained node whose data moves, in their order.
    pub fn duties_of_drain(&self, node: u64) -> Result<Vec<Duty>> {
        let mut standbys = self.copies()?;
        standbys.retain(|stored| stored.node == node && stored.copy.state.is_updated());
        let relocations = standbys.into_iter().map(|stored| Duty::KeepStandby(stored.first));
        Ok(relocations.chain([Duty::EmptyNode(node)]).collect())
    }

    /// Plans the writes for a duty. Returns when to decide again even if no record changes.
    pub fn perform(&mut self, duty: &Duty) -> Result<Option<Timestamp>> {
        match duty {
            Duty::TrackVolumes(replica) => self.track_volumes(replica).map(|()| None),
            Duty::TrackCopy(first, node) => self.track_copy(first, *node).map(|()| None),
            Duty::KeepAside(node, name) => self.keep_aside(*node, name).map(|()| None),
            Duty::SettleCopy(replica) => self.settle_copy(replica).map(|()| None),
            Duty::KeepStandby(replica) => self.keep_standby(replica),
            Duty::Schedule(job) => self.schedule(job),
            Duty::Coordinate(group) => self.coordinate(group),
            Duty::EmptyNode(node) => self.empty_node(*node).map(|()| None),
        }
    }
}
