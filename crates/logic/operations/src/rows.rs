//! Reads runs, copies, sets and nodes.

use smr_keyspace::{
    ASSIGNMENTS, COPIES, HEALTH, JOB_RUNS, LOCATIONS, MEMBERS, RowKey, SCHEDULES, VOLUME_DATA,
};
use smr_model::{
    DataJob, DataSet, Health, JobKey, JobRun, JobRunState, JobState, LocatedVolume, OWN_JOB,
    ReplicaKey, SetMember, Task, VolumeCopy, VolumeData,
};
use smr_reconcile::pinning_volumes;
use smr_state::{KeyValue, RangeQuery};

use crate::{
    plan::{Plan, Result, StoredObject},
    set::DefinedReplica,
};

/// Identifies a run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunKey {
    /// Its replica.
    pub replica: ReplicaKey,
    /// Counts the runs of its job.
    pub number: u64,
    /// The name of its job.
    pub job: String,
}

impl RunKey {
    /// Parses the key of a row.
    pub fn from_row(row: &KeyValue) -> Option<Self> {
        JOB_RUNS.key_of(row).map(|(replica, (number, job))| Self { replica, number, job })
    }

    /// Parses what [`token`](Self::token) has returned.
    pub fn from_token(replica: &ReplicaKey, token: &str) -> Option<Self> {
        let (number, job) = token.strip_prefix("job/")?.split_once('/')?;
        Some(Self { replica: replica.clone(), number: number.parse().ok()?, job: job.to_owned() })
    }

    /// Returns the run's identifier, which its container's labels have in place of a digest.
    pub fn token(&self) -> String {
        format!("job/{}/{}", self.number, self.job)
    }

    /// Returns the key of its row.
    pub fn row_key(&self) -> RowKey<JobRun> {
        JOB_RUNS.key((&self.replica, (self.number, &self.job)))
    }

    /// Returns the name of its container and of its log. A user's names have no dots.
    pub fn container_name(&self) -> String {
        let job = if self.job == OWN_JOB { String::new() } else { format!(".{}", self.job) };
        format!("{}{job}.job-{}", self.replica.generated_name(), self.number)
    }
}

/// Returns the key of one of the jobs on a replica's data.
pub fn data_job_key(replica: &ReplicaKey, job: DataJob) -> JobKey {
    JobKey { group: replica.group.clone(), name: replica.name.clone(), job: job.name().to_owned() }
}

/// Returns the key of a job's state.
pub fn job_state_key(job: &JobKey) -> RowKey<JobState> {
    SCHEDULES.key(((&job.group, &job.name), &job.job))
}

/// Returns the key of a job's run.
pub fn job_run_key(job: &JobKey, run: &JobRun) -> RowKey<JobRun> {
    JOB_RUNS.key((ReplicaKey::new(&job.group, &job.name, run.index), (run.number, &job.job)))
}

/// A run, with its key and its decoded task.
pub(crate) struct StoredRun {
    pub(crate) key: RunKey,
    pub(crate) task: Task,
    pub(crate) run: JobRun,
}

impl StoredRun {
    pub(crate) fn is_active(&self) -> bool {
        self.run.progress.state.is_active()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.run.progress.state == JobRunState::Running
    }

    /// Returns whether it is a part of a project's backup or restore that the leader has yet to decide on.
    pub(crate) fn is_open_part(&self) -> bool {
        self.run.part.as_ref().is_some_and(|part| part.is_open())
    }

    pub(crate) fn operation_id(&self) -> String {
        let RunKey { replica: ReplicaKey { group, name, .. }, number, job } = self.key.clone();
        JobKey { group, name, job }.operation_id(number)
    }
}

/// Returns whether the leader may yet act on the copy of this run.
pub(crate) fn may_still_switch(run: &JobRun) -> bool {
    run.progress.state == JobRunState::Running && !run.cancelled
}

/// A copy, with the parts of its key.
#[derive(Debug, Clone)]
pub struct StoredCopy {
    /// The first replica of its set.
    pub first: ReplicaKey,
    /// Id of the node that has it.
    pub node: u64,
    /// Its record.
    pub copy: VolumeCopy,
}

impl StoredCopy {
    pub(crate) fn row_key(&self) -> RowKey<VolumeCopy> {
        COPIES.key((&self.first, self.node))
    }
}

/// A set, and the node that has its data.
#[derive(Debug, Clone)]
pub(crate) struct PlacedSet {
    pub(crate) node: u64,
    pub(crate) set: DataSet,
}

impl PlacedSet {
    pub(crate) fn first(&self) -> &ReplicaKey {
        &self.set.members[0].key
    }
}

impl Plan<'_> {
    pub(crate) fn runs(&self, query: RangeQuery) -> Result<Vec<StoredRun>> {
        let rows = self.records.range(query)?;
        let runs = JOB_RUNS.readable(&rows).map(|((replica, (number, job)), run, _)| StoredRun {
            task: run.decode_task(&job),
            key: RunKey { replica, number, job },
            run,
        });
        Ok(runs.collect())
    }

    pub(crate) fn runs_of(&self, replica: &ReplicaKey) -> Result<Vec<StoredRun>> {
        self.runs(JOB_RUNS.under(replica).query())
    }

    /// Returns whether a node has claimed a move or a standby's update of this set, and not ended it.
    pub fn is_copying(&self, first: &ReplicaKey) -> Result<bool> {
        Ok(self.runs_of(first)?.iter().any(|stored| stored.task.is_copy() && stored.is_running()))
    }

    /// A damaged record is an error, because nothing would keep a replica off that copy.
    fn read_copies(&self, query: RangeQuery) -> Result<Vec<StoredCopy>> {
        let mut copies = Vec::new();
        for row in self.records.range(query)? {
            if let Some((first, node)) = COPIES.key_of(&row) {
                copies.push(StoredCopy { first, node, copy: COPIES.decode(&row)? });
            }
        }
        Ok(copies)
    }

    /// Returns all copies, except those on removed nodes.
    pub fn copies(&self) -> Result<Vec<StoredCopy>> {
        let mut copies = Vec::new();
        for stored in self.read_copies(COPIES.query())? {
            if stored.node == self.records.node_id()
                || self.row_exists(&MEMBERS.key(stored.node))?
            {
                copies.push(stored);
            }
        }
        Ok(copies)
    }

    pub(crate) fn copies_of(&self, first: &ReplicaKey) -> Result<Vec<StoredCopy>> {
        self.read_copies(COPIES.under(first).query())
    }

    /// Returns a replica with its current definition, if its object exists. It may be scaled away.
    pub(crate) fn defined_replica(&self, key: &ReplicaKey) -> Result<Option<DefinedReplica>> {
        Ok(self.object(&key.object())?.map(|StoredObject { uid, generation, definition }| {
            DefinedReplica { member: SetMember { key: key.clone(), uid, generation }, definition }
        }))
    }

    /// Returns a replica with its current definition, if it is assigned.
    pub(crate) fn assigned_replica(&self, key: &ReplicaKey) -> Result<Option<DefinedReplica>> {
        if self.row_exists(&ASSIGNMENTS.key(key))? { self.defined_replica(key) } else { Ok(None) }
    }

    /// Returns the volumes that pin a replica and that it writes to.
    pub fn written_volumes(&self, key: &ReplicaKey) -> Result<Vec<LocatedVolume>> {
        let Some(known) = self.read(&LOCATIONS.key(key))? else { return Ok(Vec::new()) };
        let pins = self.object(&key.object())?.map(|it| pinning_volumes(&known, &it.definition));
        Ok(pins
            .into_iter()
            .flatten()
            .filter(|(_, is_written)| *is_written)
            .map(|(it, _)| it.clone())
            .collect())
    }

    /// Returns the replicas that have a record of this volume, each with that record.
    pub fn holders(&self, node: u64, source: &str) -> Result<Vec<(ReplicaKey, LocatedVolume)>> {
        let locations = self.locations()?;
        let all =
            locations.iter().flat_map(|(key, known)| known.volumes.iter().map(move |it| (key, it)));
        let found = all.filter(|(_, volume)| volume.node == node && volume.source == source);
        Ok(found.map(|(key, volume)| (key.clone(), volume.clone())).collect())
    }

    /// Returns the record of the data in a volume, once the leader has made one.
    pub fn volume_data(&self, node: u64, source: &str) -> Result<Option<VolumeData>> {
        self.read(&VOLUME_DATA.key((node, source)))
    }

    /// Returns the name of a node for a message.
    pub fn node_name(&self, node: u64) -> String {
        let member = self.read(&MEMBERS.key(node)).ok().flatten();
        member.map_or_else(|| format!("node {node}"), |it| it.name)
    }

    /// Returns whether a node is a member and not down.
    pub(crate) fn is_up(&self, node: u64) -> Result<bool> {
        let is_down =
            self.read(&HEALTH.key(node))?.is_some_and(|health| health.state == Health::Down);
        Ok(!is_down && self.row_exists(&MEMBERS.key(node))?)
    }

    pub(crate) fn is_restricted(&self, node: u64) -> Result<bool> {
        Ok(self.read(&MEMBERS.key(node))?.is_some_and(|it| it.restricted))
    }
}
