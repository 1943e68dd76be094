//! The runs of one job during a decision: overlaps, losses, retries and history.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    JobRun,
    JobRunState::{self, Completed, Failed, Lost, Missed, Running, Skipped, Waiting},
    JobState,
    spec::Overlap,
};

use crate::{Decision, Job};

/// The time between a failure and its retry.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// The most runs of one replica at a time with `overlap: allow`.
const MAX_PARALLEL: usize = 20;

pub(crate) struct Runs<'a> {
    now: Timestamp,
    job: Job<'a>,
    /// By replica, in the order of their numbers.
    all: BTreeMap<u32, Vec<JobRun>>,
}

fn end(run: &mut JobRun, state: JobRunState, message: &'static str) {
    run.progress.state = state;
    run.progress.message = message.into();
    run.held = false;
}

fn record_success(
    state: &mut JobState,
    success: &JobRun,
    replicas: &BTreeSet<u32>,
    takes_turns: bool,
) {
    state.last_success = state.last_success.max(success.progress.finished);
    if let Some(finished) = success.progress.finished.filter(|_| takes_turns) {
        state.successes.retain(|(index, _)| *index != success.index && replicas.contains(index));
        state.successes.push((success.index, finished));
        state.successes.sort_unstable();
    }

    // The success of another replica says nothing, unless the failed one is gone.
    let is_same =
        |problem: &JobRun| problem.index == success.index || !replicas.contains(&problem.index);
    state.problem.take_if(|problem| problem.number <= success.number && is_same(problem));
}

impl<'a> Runs<'a> {
    pub(crate) fn new(now: Timestamp, job: Job<'a>, mut runs: Vec<JobRun>) -> Self {
        let mut all: BTreeMap<u32, Vec<JobRun>> = BTreeMap::new();
        runs.sort_by_key(|run| run.number);
        for run in runs {
            all.entry(run.index).or_default().push(run);
        }
        Self { now, job, all }
    }

    /// Ends the runs that no node will finish.
    pub(crate) fn end_abandoned(&mut self) {
        for run in self.all.values_mut().flatten() {
            match (run.progress.state, run.progress.node_id) {
                (Waiting, _) if run.cancelled => end(run, Skipped, "it was cancelled"),
                (Waiting, _) if !self.job.replicas.contains(&run.index) => {
                    end(run, Skipped, "its replica was stopped or removed");
                }
                (Waiting, _)
                    if self.job.is_stranded.is_some_and(|is_stranded| is_stranded(run)) =>
                {
                    end(run, Missed, "its replica has no node that is up");
                }
                (Running, Some(node)) if (self.job.is_down)(node) => {
                    end(run, Lost, "its node went down")
                }
                _ => {}
            }
        }
    }

    /// Records due times that got no run.
    pub(crate) fn add_missed(&mut self, run: JobRun) {
        let index = self.job.replicas.first().copied().unwrap_or_default();
        self.all.entry(index).or_default().push(JobRun { index, ..run });
    }

    /// Adds a run to each replica.
    pub(crate) fn add(&mut self, run: &JobRun) {
        let schedule = self.job.schedule;
        for &index in self.job.replicas {
            let mut new = JobRun { index, timeout: schedule.timeout, ..run.clone() };
            let runs = self.all.entry(index).or_default();
            // Otherwise one run that cannot start would skip all later ones without an alert.
            for stuck in runs
                .iter_mut()
                .filter(|earlier| earlier.is_open() && !new.manual && !earlier.manual)
            {
                end(stuck, Missed, "its replica could not start it before the next one was due");
            }
            let active = || runs.iter().filter(|it| it.progress.state.is_active());
            let count = active().count();
            let is_one_held = active().any(|it| it.held);
            match schedule.overlap {
                _ if count == 0 => new.held = self.job.is_stranded.is_some(),
                Overlap::Allow if count < MAX_PARALLEL => {}
                Overlap::Wait if !is_one_held => new.held = true,
                Overlap::Replace => {
                    new.held = true;
                    runs.iter_mut()
                        .filter(|it| it.progress.state.is_active())
                        .for_each(|earlier| earlier.cancelled = true);
                }
                _ => end(&mut new, Skipped, "the previous run had not ended"),
            }
            runs.push(new);
        }
    }

    /// Releases held runs, retries failed ones, trims the history and updates the job's state.
    pub(crate) fn finish(mut self, mut state: JobState) -> Decision {
        self.end_abandoned();
        let schedule = self.job.schedule;
        let mut ended = Vec::new();
        let mut wake_at = state.next;
        let is_in_progress =
            |run: &JobRun| run.progress.state.is_active() && !run.held && !run.has_had_its_turn();
        // The replicas of a service are not all paused at once, and they share a repository.
        let takes_turns = self.job.is_stranded.is_some();
        let mut is_taken = takes_turns && self.all.values().flatten().any(is_in_progress);

        for (index, runs) in &mut self.all {
            if !is_taken
                && !runs.iter().any(is_in_progress)
                && let Some(next) = runs.iter_mut().find(|it| it.held)
            {
                next.held = false;
                is_taken = takes_turns;
            }

            let latest = runs.iter().rposition(|run| run.progress.state != Skipped);
            let mut retry = None;
            for (position, run) in runs.iter_mut().enumerate() {
                if run.settled || run.progress.state.is_active() {
                    continue;
                }

                let is_repeated = matches!(run.progress.state, Failed | Lost)
                    && !run.cancelled
                    && !state.paused
                    && run.attempt < schedule.retries
                    && Some(position) == latest
                    && self.job.replicas.contains(index);
                // A node's clock may be far ahead.
                let retry_at = run
                    .progress
                    .finished
                    .filter(|finished| *finished <= self.now + RETRY_DELAY)
                    .map(|finished| finished + RETRY_DELAY);
                if let Some(retry_at) =
                    retry_at.filter(|retry_at| is_repeated && *retry_at > self.now)
                {
                    wake_at = Some(wake_at.map_or(retry_at, |next| next.min(retry_at)));
                    continue;
                }

                run.settled = true;
                ended.push(run.clone());
                if is_repeated {
                    state.last_number += 1;
                    let number = state.last_number;
                    let attempt = run.attempt + 1;
                    let timeout = schedule.timeout;
                    retry = Some(JobRun {
                        number,
                        index: *index,
                        due: run.due,
                        manual: run.manual,
                        attempt,
                        timeout,
                        ..JobRun::default()
                    });
                } else if run.is_problem()
                    && state.problem.as_ref().is_none_or(|problem| problem.number <= run.number)
                {
                    state.problem = Some(run.clone());
                }
            }

            runs.extend(retry);
            forget_oldest(runs, schedule.history_length(), self.job.replicas.contains(index));
        }

        let runs: Vec<JobRun> = self.all.into_values().flatten().collect();
        for success in runs.iter().filter(|run| run.progress.state == Completed) {
            record_success(&mut state, success, self.job.replicas, takes_turns);
        }

        let shown = runs.iter().filter(|run| run.progress.state != Skipped);
        state.last = shown
            .max_by_key(|run| (run.number, run.is_problem(), run.progress.state.is_active()))
            .map(JobRun::summary)
            .or(state.last);
        Decision { state, runs, ended, wake_at }
    }
}

/// Keeps the latest finished runs. Skipped ones are counted apart, so that they displace no log.
fn forget_oldest(runs: &mut Vec<JobRun>, kept: usize, has_replica: bool) {
    let kept = if has_replica { kept } else { 1 };
    for is_skipped in [false, true] {
        let is_old = |run: &JobRun| run.settled && (run.progress.state == Skipped) == is_skipped;
        let mut excess = runs.iter().filter(|run| is_old(run)).count().saturating_sub(kept);
        runs.retain(|run| {
            let should_remove = excess > 0 && is_old(run);
            excess -= usize::from(should_remove);
            !should_remove
        });
    }
}
