//! Decides which runs a scheduled job gets, and what becomes of them. Start at [`decide`].
//! [`schedules_in_labels`] reads the schedules of Docker's clients. [`updates`] decides the steps of image updates.
//!
//! Out of scope: due times (`smr-model`), storing a decision (`smr-operations`), and starting a run
//! (`smr-agent`).
//!
//! Invariants: a due time gets at most one first attempt per replica, provided that the state is
//! written together with the runs and only if it is unchanged. A run that a node has claimed is never
//! given to another.

mod labels;
mod runs;
mod schedules;
#[cfg(test)]
mod tests;
pub mod updates;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    JobRun, JobRunState, JobState, Mask,
    spec::{Calendar, Missed, Schedule},
};

pub use crate::labels::{LabelledSchedules, schedules_in_labels};
use crate::runs::Runs;
pub use crate::schedules::{copies_data, schedule_of, schedules};

/// A run that begins later than this has missed its time.
const MAX_DELAY: SignedDuration = SignedDuration::from_secs(60);
/// The most missed times that are counted one by one.
const MAX_COUNTED: usize = 2000;

/// What the leader knows of a job.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// Its schedule.
    pub schedule: &'a Schedule,
    /// The indexes of the replicas that run it.
    pub replicas: &'a BTreeSet<u32>,
    /// Returns whether a node is down or removed.
    pub is_down: &'a dyn Fn(u64) -> bool,
    /// Set only for data jobs, which run on one replica at a time. Returns whether a run has no node that is up.
    pub is_stranded: Option<&'a dyn Fn(&JobRun) -> bool>,
}

/// The new records of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Its state.
    pub state: JobState,
    /// All runs that are kept.
    pub runs: Vec<JobRun>,
    /// The runs that have ended and were not reported yet.
    pub ended: Vec<JobRun>,
    /// When to decide again, if nothing changes before.
    pub wake_at: Option<Timestamp>,
}

/// Brings the records of a job up to `now`.
pub fn decide(now: Timestamp, job: Job<'_>, mut state: JobState, runs: Vec<JobRun>) -> Decision {
    let Schedule { cron, time_zone, .. } = job.schedule;
    // A new, changed or resumed schedule begins now.
    if state.next.is_none() || (&state.cron, &state.time_zone) != (cron, time_zone) {
        // Without an expression there is never a next time, and every decision would be a change.
        let is_on = !state.paused && !job.replicas.is_empty() && !cron.is_empty();
        state.until = if is_on { state.until.max(now) } else { state.until };
        (state.cron, state.time_zone) = (cron.clone(), time_zone.clone());
    }
    let mut runs = Runs::new(now, job, runs);
    runs.end_abandoned();
    // Just after an apply, there is no replica yet.
    for number in state.requested.extract_if(.., |_| !job.replicas.is_empty()) {
        runs.add(&JobRun { number, due: now, manual: true, ..JobRun::default() });
    }
    let calendar =
        job.schedule.calendar().ok().filter(|_| !state.paused && !job.replicas.is_empty());
    if let Some(calendar) = &calendar {
        add_due(now, job, calendar, &mut state, &mut runs);
    }
    state.next = calendar.and_then(|calendar| calendar.next_after(state.until));
    runs.finish(state)
}

fn add_due(
    now: Timestamp,
    job: Job<'_>,
    calendar: &Calendar,
    state: &mut JobState,
    runs: &mut Runs<'_>,
) {
    let due_after = |start| {
        let all =
            std::iter::successors(calendar.next_after(start), |time| calendar.next_after(*time));
        all.take_while(|time| *time <= now).take(MAX_COUNTED)
    };
    let times: Vec<Timestamp> = due_after(state.until).collect();
    let Some((&first, &last)) = times.first().zip(times.last()) else { return };
    // After a very long gap, the latest one is not among those that were counted.
    let is_cut = times.len() == MAX_COUNTED;
    let latest = if is_cut {
        due_after(now - MAX_DELAY).last().unwrap_or(now - MAX_DELAY * 2)
    } else {
        last
    };
    let starts = job.schedule.missed == Missed::Once || now.duration_since(latest) <= MAX_DELAY;
    let mut number = || {
        state.last_number += 1;
        state.last_number
    };
    let count = times.len() - usize::from(starts);
    if count > 0 {
        let mut missed = JobRun { number: number(), due: first, ..JobRun::default() };
        let times = if count == 1 { "1 due time".to_owned() } else { format!("{count} due times") };
        let more = if is_cut { " or more" } else { "" };
        missed.progress.state = JobRunState::Missed;
        missed.progress.message =
            Mask::default().message(&format!("the cluster had no leader for {times}{more}"));
        runs.add_missed(missed);
    }
    if starts {
        runs.add(&JobRun { number: number(), due: latest, ..JobRun::default() });
    }
    state.until = if is_cut { now } else { last };
}
