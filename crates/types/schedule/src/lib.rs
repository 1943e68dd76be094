//! When a job runs ([`Schedule`]), and the records of its runs ([`JobRun`]). `smr-model` exports all of
//! it again.
//!
//! Out of scope: which runs a job gets (`smr-jobs`).
//!
//! Invariant: all nodes compute the same due times, because the time zones are part of the binary.

mod run;
mod spec;

pub use run::{JobKey, JobProgress, JobRun, JobRunState, JobState, OWN_JOB};
pub use spec::{Calendar, CalendarError, Job, JobPlace, Missed, Overlap, Schedule};
