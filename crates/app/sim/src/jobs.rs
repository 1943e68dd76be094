//! A job that is due every minute, with the real `smr-jobs`. Leaders have wrong clocks, take turns, and
//! store decisions that they made from an earlier state.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_jobs::{Decision, Job, decide};
use smr_model::{JobRunState, JobState, spec::Schedule};

use crate::{Bug, Check, Failure, Options, random::Random};

const LEADERS: usize = 3;

/// Returns the number of runs that have started.
///
/// # Errors
/// Fails if two of them had the same due time.
pub fn scheduled_job(options: &Options) -> Result<usize, Failure> {
    let (mut random, replicas) = (Random::new(options.seed), BTreeSet::from([1]));
    let schedule = Schedule { cron: "* * * * *".to_owned(), ..Schedule::default() };
    let skews = [(); LEADERS].map(|()| random.between(0, 180));
    let (mut state, mut runs, mut revision) = (JobState::default(), Vec::new(), 0);
    let mut decided: [Option<(u64, Decision)>; LEADERS] = Default::default();
    let (mut second, mut started) = (1_800_000_000, BTreeSet::new());
    for _ in 0..options.steps {
        second += if random.chance(10) { 600 } else { random.below(8) };
        let leader = random.below(LEADERS as u64) as usize;
        match (random.below(3), decided[leader].take()) {
            (0, _) => {
                let now = Timestamp::from_second((second + skews[leader]).cast_signed())
                    .unwrap_or_default();
                let is_down = random.chance(100);
                let job = Job {
                    schedule: &schedule,
                    replicas: &replicas,
                    is_down: &|_| is_down,
                    is_stranded: None,
                };
                decided[leader] = Some((revision, decide(now, job, state.clone(), runs.clone())));
            }
            (1, Some((seen, decision)))
                if seen == revision || options.bug == Some(Bug::RunTwice) =>
            {
                (state, runs, revision) = (decision.state, decision.runs, revision + 1);
            }
            (_, pending) => {
                decided[leader] = pending;
                let Some(run) = runs.iter_mut().find(|it| it.progress.state.is_active()) else {
                    continue;
                };
                if run.is_open() && !started.insert(run.due) {
                    return Err(Failure {
                        check: Check::RunOnce,
                        message: format!("{} runs twice", run.due),
                    });
                }
                run.progress.state =
                    if run.is_open() { JobRunState::Running } else { JobRunState::Completed };
                (run.progress.node_id, revision) = (Some(1), revision + 1);
            }
        }
    }
    Ok(started.len())
}
