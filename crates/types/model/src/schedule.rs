//! When a job runs ([`Schedule`]), the records of its runs ([`JobRun`]), and the jobs that a [`Backup`]
//! stands for.
//!
//! Out of scope: which runs a job gets (`smr-jobs`).
//!
//! Invariant: all nodes compute the same due times, because the time zones are part of the binary.

mod backup;
mod expression;
mod image_update;
mod operation;
pub(crate) mod pipes;
mod project;
mod run;
mod spec;
mod standby;

pub use backup::{Backup, BackupCheck, BackupMode, BackupTargetSpec, Keep, Mistake};
pub use image_update::{AutoUpdate, ImageCheck, ImageNews, ImageUpdate, UPDATE_JOB};
pub use operation::{DataJob, DataTask, RestoreMode, Snapshot, Task};
pub use project::{PartStage, ProjectPart, ProjectRestore};
pub use run::{JobKey, JobProgress, JobRun, JobRunState, JobState, OWN_JOB};
pub use spec::{Calendar, CalendarError, Job, JobPlace, Missed, Overlap, Schedule};
pub use standby::{Copied, CopiedVolume, MoveTask, Standby};
