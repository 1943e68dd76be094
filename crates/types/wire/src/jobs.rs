//! Scheduled jobs and their runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{JobKey, JobRun, JobState};

/// A job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobView {
    /// Which one.
    #[serde(flatten)]
    pub key: JobKey,
    /// Its schedule, and its latest runs.
    #[serde(flatten)]
    pub state: JobState,
}

/// All jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobList {
    /// The jobs, by group, object and name.
    pub items: Vec<JobView>,
}

/// The runs of a job that are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobHistory {
    /// The job.
    pub job: JobView,
    /// Its runs, by number and replica.
    pub runs: Vec<JobRun>,
}

/// What a user can do to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobAction {
    /// Run it now, even if it is paused.
    Run,
    /// Start no scheduled runs.
    Pause,
    /// Continue with the next due time.
    Resume,
    /// Stop its waiting and running runs.
    Cancel,
}

/// A request to change a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobRequest {
    /// What to do.
    pub action: JobAction,
}

/// The result of a [`JobRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobResponse {
    /// The numbers of the runs that were requested or cancelled.
    pub numbers: Vec<u64>,
}

/// A backup, check, restore, listing, move or update of a standby, for one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationView {
    /// `GROUP/NAME/KIND/NUMBER`. A backup or check has one id for all replicas.
    pub id: String,
    /// The job whose run it is.
    #[serde(flatten)]
    pub key: JobKey,
    /// That run.
    #[serde(flatten)]
    pub run: JobRun,
}

impl OperationView {
    /// Returns the operation that is this run.
    pub fn new(key: JobKey, run: JobRun) -> Self {
        Self { id: key.operation_id(run.number), key, run }
    }
}

/// The operations that are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationList {
    /// The operations, the oldest first.
    pub items: Vec<OperationView>,
}

/// What to do with the data of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataAction {
    /// List the snapshots of its object.
    #[default]
    Snapshots,
    /// Restore one.
    Restore,
    /// Try to restore one, without touching what runs.
    Check,
    /// Move it to `node`.
    Move,
    /// Check that move, and estimate its stop.
    Estimate,
}

/// A request for an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DataRequest {
    /// What to do.
    pub action: DataAction,
    /// Group of the object.
    pub group: String,
    /// Name of the object.
    pub name: String,
    /// Index of the replica.
    pub index: u32,
    /// Id of the snapshot to restore or check.
    pub snapshot: String,
    /// Name or id of the node; the replica's own when empty.
    pub node: String,
    /// `GROUP/NAME` of another object with the same target, whose snapshots are read.
    pub from: String,
    /// A new volume to fill instead of the replica's own.
    pub into: String,
    /// For a restore: replace the present data without making a snapshot of it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_save: bool,
    /// For a restore: what it starts from.
    #[serde(skip_serializing_if = "smr_model::RestoreMode::is_present")]
    pub mode: smr_model::RestoreMode,
    /// For a move: the longest stop that it may expect, in seconds; 30 when 0.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_stop: u32,
    /// For a move: stop a member even while another one of its set is not ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Only check the request.
    pub dry_run: bool,
}

/// A request to back up or restore the services of a project together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ProjectDataRequest {
    /// Group of the project.
    pub group: String,
    /// What to restore. Without it, the project is backed up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<ProjectRestoreParts>,
    /// Only check the request.
    pub dry_run: bool,
}

/// The snapshots that a project is restored from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ProjectRestoreParts {
    /// The `moment` of the snapshots, or `latest`. Messages name it.
    pub name: String,
    /// One for each replica to restore; at most 50.
    pub parts: Vec<PartSnapshot>,
    /// Group of another project with the same services and target, whose snapshots are read.
    pub from: String,
    /// Name or id of the node for the parts whose own is down; the scheduler's choice when empty.
    pub node: String,
    /// Replace the present data without making snapshots of it.
    pub no_save: bool,
    /// Load dumps into empty volumes, and restore files even if they may not fit.
    pub fresh: bool,
}

/// The snapshot for one replica of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PartSnapshot {
    /// Name of the object.
    pub name: String,
    /// Index of the replica.
    pub index: u32,
    /// Id of the snapshot.
    pub snapshot: String,
}

/// The backups of a volume's replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupState {
    /// When the last successful backup ended.
    #[schemars(with = "Option<String>")]
    pub last: Option<jiff::Timestamp>,
    /// When the last successful check ended.
    #[schemars(with = "Option<String>")]
    pub checked: Option<jiff::Timestamp>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}
