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
