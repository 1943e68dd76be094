//! The records of scheduled jobs: how far a schedule has got, and its runs.

use std::fmt;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use smr_values::quantity::GoDuration;

use super::{DataTask, PartStage, ProjectPart, Snapshot, Task, spec::is_default};
use crate::MaskedText;

/// The name of an object's own `schedule` among its jobs. No job can have it.
pub const OWN_JOB: &str = "-";

/// Identifies a job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct JobKey {
    /// Group of its object.
    pub group: String,
    /// Name of its object.
    pub name: String,
    /// Its name in `jobs`, or `-` for the object's `schedule`.
    pub job: String,
}

impl JobKey {
    /// Returns the id of the operation that a run of a [`DataJob`](super::DataJob) is.
    pub fn operation_id(&self, number: u64) -> String {
        format!("{}/{}/{}/{number}", self.group, self.name, self.job.trim_start_matches("volume."))
    }
}

impl fmt::Display for JobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.name)?;
        if self.job == OWN_JOB { Ok(()) } else { write!(f, "/{}", self.job) }
    }
}

/// How far a schedule has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JobState {
    /// The expression that `until` refers to.
    pub cron: String,
    /// Its time zone; UTC when empty.
    pub time_zone: String,
    /// All due times up to this one have been dealt with. It never goes back.
    #[schemars(with = "String")]
    pub until: Timestamp,
    /// The next due time, unless the job is paused or has no replica.
    #[schemars(with = "Option<String>")]
    pub next: Option<Timestamp>,
    /// Whether a user has paused it.
    pub paused: bool,
    /// The highest number that a run has got.
    pub last_number: u64,
    /// The numbers of runs that users have asked for, until the leader has created them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requested: Vec<u64>,
    /// The latest run, other than a skipped one.
    pub last: Option<JobRun>,
    /// The latest failed, lost or missed run, until a later one has succeeded.
    pub problem: Option<JobRun>,
    /// When the last successful run ended.
    #[schemars(with = "Option<String>")]
    pub last_success: Option<Timestamp>,
    /// The same for each replica, if it is a job of a backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<(u32, String)>")]
    pub successes: Vec<(u32, Timestamp)>,
    /// Identifies the version of the backup target that was last tried.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tried_target: String,
    /// A replica whose last success is older than this raises an alert.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<GoDuration>,
}

impl JobState {
    /// Asks the leader for a run, and returns its number.
    pub fn request_start(&mut self) -> u64 {
        self.last_number += 1;
        self.requested.push(self.last_number);
        self.last_number
    }
}

/// One run of a job in one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JobRun {
    /// Counts the runs of the job.
    pub number: u64,
    /// The index of its replica.
    pub index: u32,
    /// When it was due, or asked for.
    #[schemars(with = "String")]
    pub due: Timestamp,
    /// Whether a user asked for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub manual: bool,
    /// The number of earlier attempts for the same due time.
    pub attempt: u32,
    /// Its time limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
    /// Whether it waits for the previous run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Whether a user or a later run has asked it to stop.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// Whether the leader has dealt with its end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub settled: bool,
    /// What a user has asked of a restore, a listing or a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<DataTask>,
    /// Its share in a backup or a restore of its project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<Box<ProjectPart>>,
    /// What has become of it.
    #[serde(flatten)]
    pub progress: JobProgress,
}

/// The part of a [`JobRun`] that its node writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JobProgress {
    /// Its state.
    pub state: JobRunState,
    /// Id of the node that has claimed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// Name of that node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// When it started.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub started: Option<Timestamp>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub finished: Option<Timestamp>,
    /// The exit code of its command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i64>,
    /// Why it did not succeed.
    #[serde(skip_serializing_if = "MaskedText::is_empty")]
    #[schemars(with = "String")]
    pub message: MaskedText,
    /// What an operation is doing, or has done.
    #[serde(skip_serializing_if = "MaskedText::is_empty")]
    #[schemars(with = "String")]
    pub step: MaskedText,
    /// The snapshots that an operation has made, used or listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    /// How far a part of a project's backup or restore has got.
    #[serde(skip_serializing_if = "is_default")]
    pub reached: PartStage,
    /// Set once a move or an update of a standby has copied everything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied: Option<super::Copied>,
}

/// The state of a [`JobRun`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobRunState {
    /// No node has started it yet.
    #[default]
    Waiting,
    /// A node has claimed it.
    Running,
    /// It exited with code 0.
    Completed,
    /// It exited with another code, could not start, or was stopped.
    Failed,
    /// Its node went down, so nobody knows how far it got.
    Lost,
    /// It could not start in time.
    Missed,
    /// It was left out on purpose.
    Skipped,
}

impl JobRunState {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Lost => "lost",
            Self::Missed => "missed",
            Self::Skipped => "skipped",
        }
    }

    /// Returns whether the run is waiting or running.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Waiting | Self::Running)
    }
}

impl JobRun {
    /// Returns it without the snapshots of a listing, which are many.
    #[must_use]
    pub fn summary(&self) -> Self {
        let mut run = self.clone();
        run.progress.snapshots.truncate(usize::from(run.progress.snapshots.len() == 1));
        run
    }

    /// Returns what it does as a run of the job with this name.
    pub fn decode_task(&self, job: &str) -> Task {
        Task::decode(job, self.task.as_ref())
    }

    /// Returns the node that may claim it, if its replica is assigned to `assigned`.
    pub fn node(&self, job: &str, assigned: Option<u64>) -> Option<u64> {
        if job == super::UPDATE_JOB {
            return None;
        }
        let Some(chosen) = self.task.as_ref().map(|it| it.node) else { return assigned };
        match self.decode_task(job) {
            // A restore waits for its replica.
            Task::Restore { .. } => assigned.filter(|node| *node == chosen),
            _ => Some(chosen),
        }
    }

    /// Returns whether a node may claim it now.
    pub fn is_open(&self) -> bool {
        self.progress.state == JobRunState::Waiting && !self.held && !self.cancelled
    }

    /// Returns whether it is the backup of a member that only waits for the rest of its project.
    pub fn has_had_its_turn(&self) -> bool {
        self.progress.reached == PartStage::Done
            && self.part.as_ref().is_some_and(|part| part.takes_turn && part.is_open())
    }

    /// Returns whether this node has started it and has not reported its end.
    pub fn is_owed_by(&self, node: u64) -> bool {
        let JobProgress { state, node_id, finished, .. } = self.progress;
        node_id == Some(node)
            && matches!(state, JobRunState::Running | JobRunState::Lost)
            && finished.is_none()
    }

    /// Returns whether it has ended in a way that a user should hear of.
    pub fn is_problem(&self) -> bool {
        use JobRunState::{Failed, Lost, Missed};
        matches!(self.progress.state, Failed | Lost | Missed) && !self.cancelled
    }

    /// Describes how it ended, or its state until then.
    pub fn outcome(&self) -> String {
        let JobProgress { state, exit_code, message, .. } = &self.progress;
        let code =
            exit_code.filter(|code| *code != 0).map(|code| format!(" with exit code {code}"));
        let colon = if message.is_empty() { "" } else { ": " };
        format!(
            "run {} {}{}{colon}{message}",
            self.number,
            state.as_str(),
            code.unwrap_or_default()
        )
    }
}
