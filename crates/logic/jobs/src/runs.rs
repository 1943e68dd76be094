//! The runs of one job during a decision: overlaps, losses, retries and history.

use std::collections::BTreeMap;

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
                (Waiting, _) if self.job.is_stranded.is_some_and(|it| it(run)) => {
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
            let (mut new, runs) = (
                JobRun { index, timeout: schedule.timeout, ..run.clone() },
                self.all.entry(index).or_default(),
            );
            // Otherwise one run that cannot start would skip all later ones without an alert.
            for stuck in runs.iter_mut().filter(|it| it.is_open() && !new.manual && !it.manual) {
                end(stuck, Missed, "its replica could not start it before the next one was due");
            }
            let active = || runs.iter().filter(|it| it.progress.state.is_active());
            let (count, is_one_held) = (active().count(), active().any(|it| it.held));
            match schedule.overlap {
                _ if count == 0 => new.held = self.job.is_stranded.is_some(),
                Overlap::Allow if count < MAX_PARALLEL => {}
                Overlap::Wait if !is_one_held => new.held = true,
                Overlap::Replace => {
                    new.held = true;
                    runs.iter_mut()
                        .filter(|it| it.progress.state.is_active())
                        .for_each(|it| it.cancelled = true);
                }
                _ => end(&mut new, Skipped, "the previous run had not ended"),
            }
            runs.push(new);
        }
    }

    /// Releases, repeats and forgets runs, and sums them up in the state.
    pub(crate) fn finish(mut self, mut state: JobState) -> Decision {
        self.end_abandoned();
        let (schedule, mut ended, mut wake_at) = (self.job.schedule, Vec::new(), state.next);
        let is_going = |it: &JobRun| it.progress.state.is_active() && !it.held;
        // The replicas of a service are not all paused at once, and they share a repository.
        let takes_turns = self.job.is_stranded.is_some();
        let mut is_taken = takes_turns && self.all.values().flatten().any(is_going);
        for (index, runs) in &mut self.all {
            if !is_taken
                && !runs.iter().any(is_going)
                && let Some(next) = runs.iter_mut().find(|it| it.held)
            {
                (next.held, is_taken) = (false, takes_turns);
            }
            let latest = runs.iter().rposition(|it| it.progress.state != Skipped);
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
                let at = run
                    .progress
                    .finished
                    .filter(|it| *it <= self.now + RETRY_DELAY)
                    .map(|it| it + RETRY_DELAY);
                if let Some(at) = at.filter(|at| is_repeated && *at > self.now) {
                    wake_at = Some(wake_at.map_or(at, |next| next.min(at)));
                    continue;
                }
                run.settled = true;
                ended.push(run.clone());
                if is_repeated {
                    state.last_number += 1;
                    let (number, attempt, timeout) =
                        (state.last_number, run.attempt + 1, schedule.timeout);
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
                    && state.problem.as_ref().is_none_or(|it| it.number <= run.number)
                {
                    state.problem = Some(run.clone());
                }
            }
            runs.extend(retry);
            forget_oldest(runs, schedule.history_length(), self.job.replicas.contains(index));
        }
        let runs: Vec<JobRun> = self.all.into_values().flatten().collect();
        for success in runs.iter().filter(|it| it.progress.state == Completed) {
            state.last_success = state.last_success.max(success.progress.finished);
            if let Some(finished) = success.progress.finished.filter(|_| takes_turns) {
                state
                    .successes
                    .retain(|it| it.0 != success.index && self.job.replicas.contains(&it.0));
                state.successes.push((success.index, finished));
                state.successes.sort_unstable();
            }
            // The success of another replica says nothing, unless the failed one is gone.
            let is_same =
                |it: &JobRun| it.index == success.index || !self.job.replicas.contains(&it.index);
            state.problem.take_if(|it| it.number <= success.number && is_same(it));
        }
        let shown = runs.iter().filter(|it| it.progress.state != Skipped);
        state.last = shown
            .max_by_key(|it| (it.number, it.is_problem(), it.progress.state.is_active()))
            .map(JobRun::summary)
            .or(state.last);
        Decision { state, runs, ended, wake_at }
    }
}

/// Keeps the latest finished runs. Skipped ones are counted apart, so that they displace no log.
fn forget_oldest(runs: &mut Vec<JobRun>, kept: usize, has_replica: bool) {
    let kept = if has_replica { kept } else { 1 };
    for is_skipped in [false, true] {
        let is_old = |it: &JobRun| it.settled && (it.progress.state == Skipped) == is_skipped;
        let mut excess = runs.iter().filter(|it| is_old(it)).count().saturating_sub(kept);
        runs.retain(|it| {
            let goes = excess > 0 && is_old(it);
            excess -= usize::from(goes);
            !goes
        });
    }
}
