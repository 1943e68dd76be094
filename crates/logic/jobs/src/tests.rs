//! The decisions of `smr-jobs` in scripted situations, and its labels.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_model::{
    JobRun,
    JobRunState::{self, Completed, Failed, Lost, Missed, Running, Skipped, Waiting},
    JobState,
    spec::{Overlap, Schedule},
};

use crate::{Decision, Job, decide, schedules_in_labels};

/// A job that is due every minute, with times in seconds.
struct Leader {
    schedule: Schedule,
    replicas: BTreeSet<u32>,
    is_down: bool,
    state: JobState,
    runs: Vec<JobRun>,
}

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

impl Leader {
    fn new(schedule: Schedule) -> Self {
        let schedule = Schedule { cron: "* * * * *".to_owned(), ..schedule };
        let mut leader = Self {
            schedule,
            replicas: [1].into(),
            is_down: false,
            state: JobState::default(),
            runs: Vec::new(),
        };
        assert_eq!(leader.at(1), [], "nothing runs at the apply");
        leader
    }

    fn at(&mut self, second: i64) -> Vec<JobRunState> {
        let job = Job {
            schedule: &self.schedule,
            replicas: &self.replicas,
            is_down: &|_| self.is_down,
            is_stranded: None,
        };
        let decision = decide(time(second), job, self.state.clone(), self.runs.clone());
        let again = decide(time(second), job, decision.state.clone(), decision.runs.clone());
        assert_eq!(
            again,
            Decision { ended: Vec::new(), ..decision.clone() },
            "a decision is stable"
        );
        (self.state, self.runs) = (decision.state, decision.runs);
        self.runs.iter().map(|it| it.progress.state).collect()
    }

    fn report(&mut self, position: usize, state: JobRunState, second: i64) {
        let progress = &mut self.runs[position].progress;
        (progress.state, progress.node_id) = (state, Some(1));
        progress.finished = (state != Running).then(|| time(second));
    }
}

#[test]
fn a_due_time_gets_one_run_even_if_the_clock_goes_back() {
    let mut leader = Leader::new(Schedule::default());
    assert_eq!(leader.at(60), [Waiting]);
    leader.report(0, Completed, 61);
    for second in [62, 30, 60, 119] {
        assert_eq!(leader.at(second), [Completed]);
    }
    assert_eq!(leader.at(120), [Completed, Waiting]);
    assert_eq!((leader.state.last_success, leader.state.next), (Some(time(61)), Some(time(180))));
}

#[test]
fn each_overlap_policy_treats_a_slow_run_its_way() {
    for (overlap, expected, open) in [
        (Overlap::Skip, [Running, Skipped, Skipped], 0),
        (Overlap::Wait, [Running, Waiting, Skipped], 1),
        (Overlap::Replace, [Running, Skipped, Waiting], 1),
        (Overlap::Allow, [Running, Missed, Waiting], 1),
    ] {
        let mut leader = Leader::new(Schedule { overlap, ..Schedule::default() });
        leader.at(60);
        leader.report(0, Running, 60);
        leader.at(120);
        assert_eq!(leader.at(180), expected, "{overlap:?}");
        assert_eq!(leader.runs.iter().any(JobRun::is_open), overlap == Overlap::Allow);
        assert_eq!(leader.runs[0].cancelled, overlap == Overlap::Replace);
        leader.report(0, Completed, 190);
        leader.at(190);
        assert_eq!(leader.runs.iter().filter(|it| it.is_open()).count(), open, "{overlap:?}");
    }
}

#[test]
fn missed_times_are_one_record_and_never_a_burst() {
    for gap in [10 * 60, 400 * 86_400] {
        let mut leader = Leader::new(Schedule::default());
        assert_eq!(leader.at(gap + 5), [Missed, Waiting]);
        assert_eq!((leader.runs[1].due, leader.state.next), (time(gap), Some(time(gap + 60))));
        assert!(leader.state.problem.is_some());
        leader.report(1, Completed, gap + 6);
        leader.at(gap + 6);
        assert_eq!(leader.state.problem, None);
    }
    for (missed, expected) in
        [(smr_model::spec::Missed::Once, Waiting), (smr_model::spec::Missed::Skip, Missed)]
    {
        let mut leader = Leader::new(Schedule { missed, ..Schedule::default() });
        leader.schedule.cron = "@hourly".to_owned();
        leader.at(2);
        assert_eq!(leader.at(3600 + 61), [expected]);
    }
}

#[test]
fn a_pause_or_a_stop_misses_nothing() {
    let mut leader = Leader::new(Schedule::default());
    leader.state.paused = true;
    assert_eq!((leader.at(30), leader.at(600), leader.state.next), (vec![], vec![], None));
    leader.state.paused = false;
    assert_eq!(leader.at(610), []);
    leader.replicas.clear();
    leader.at(620);
    leader.replicas = [1, 2].into();
    assert_eq!((leader.at(1000), leader.at(1020)), (vec![], vec![Waiting, Waiting]));
}

#[test]
fn only_retries_repeat_a_failed_or_lost_run() {
    for (retries, expected) in [(0, &[Lost][..]), (1, &[Lost, Waiting])] {
        let mut leader = Leader::new(Schedule { retries, ..Schedule::default() });
        leader.at(60);
        leader.report(0, Running, 60);
        leader.is_down = true;
        assert_eq!(leader.at(70), expected);
        assert_eq!(leader.state.problem.is_some(), retries == 0);
    }
    let mut leader = Leader::new(Schedule { retries: 1, ..Schedule::default() });
    leader.at(60);
    leader.report(0, Failed, 61);
    assert_eq!((leader.at(62), leader.at(71)), (vec![Failed], vec![Failed, Waiting]));
    leader.report(1, Failed, 72);
    assert_eq!(leader.at(100), [Failed, Failed]);
    assert_eq!(leader.state.problem.map(|it| (it.attempt, it.due)), Some((1, time(60))));
}

#[test]
fn the_history_is_bounded_and_skipped_runs_displace_no_others() {
    let mut leader = Leader::new(Schedule { history: Some(2), ..Schedule::default() });
    for minute in 1..=5 {
        let last = leader.at(minute * 60).len() - 1;
        leader.report(last, if minute < 5 { Completed } else { Running }, minute * 60);
    }
    for minute in 6..20 {
        leader.at(minute * 60);
    }
    assert_eq!(leader.at(20 * 60), [Completed, Completed, Running, Skipped, Skipped]);
}

#[test]
fn labels_become_schedules_and_mistakes_name_their_label() {
    let own = schedules_in_labels([
        ("io.smr.schedule", "@daily"),
        ("io.smr.schedule.retries", "2"),
        ("io.smr.scheduler", "x"),
    ]);
    assert_eq!(
        own.unwrap().schedule,
        Some(Schedule { cron: "@daily".into(), retries: 2, ..Schedule::default() })
    );
    let job = |field, text| {
        schedules_in_labels([
            ("io.smr.jobs.a.cron", "* * * * *"),
            ("io.smr.jobs.a.command", r#"["ls"]"#),
            (field, text),
        ])
    };
    assert_eq!(job("other", "").unwrap().jobs[0].command, ["ls"]);
    assert_eq!(
        job("io.smr.jobs.a.command", "[ -d / ]").unwrap().jobs[0].command,
        ["sh", "-c", "[ -d / ]"]
    );
    assert_eq!(job("ofelia.job-exec.b.schedule", "@daily").unwrap().warnings.len(), 1);
    for (label, text, expected) in [
        ("io.smr.jobs.a.time-zone", "Mars", "`io.smr.jobs.a.time-zone`: unknown time zone"),
        ("io.smr.jobs.a.cron", "0 0 30 2 *", "`io.smr.jobs.a.cron`: `0 0 30 2 *` is never due"),
        ("io.smr.jobs.a.cron", "0 0 3 * * *", "leave out the seconds"),
        ("io.smr.jobs.a.colour", "red", "colour"),
        ("io.smr.jobs.b", "@daily", "lacks a field"),
        ("io.smr.jobs", "@daily", "lacks a name"),
    ] {
        let error = job(label, text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_backups_of_replicas_take_turns_and_a_job_without_a_schedule_comes_to_rest() {
    let (schedule, replicas) = (Schedule::default(), [1, 2, 3].into());
    let is_stranded = |run: &JobRun| run.index == 1;
    let job = Job {
        schedule: &schedule,
        replicas: &replicas,
        is_down: &|_| false,
        is_stranded: Some(&is_stranded),
    };
    let state = JobState { requested: vec![1], last_number: 1, ..JobState::default() };
    let first = decide(Timestamp::UNIX_EPOCH, job, state, Vec::new());
    assert_eq!(first.runs.iter().map(JobRun::is_open).collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(first.state.problem.as_ref().map(|it| it.index), Some(1));
    // The leader decides again after each write, so a change here would never end.
    let second =
        decide(Timestamp::from_second(100).unwrap(), job, first.state.clone(), first.runs.clone());
    assert_eq!((second.state, second.runs), (first.state, first.runs));
}
