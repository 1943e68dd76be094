//! Runs the steps of a suite, and reports their results and times.

use std::{
    collections::BTreeMap,
    fs,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{
    results::{Cost, Count, Results, run_counting},
    runner::target_dir,
};
use crate::{
    paths,
    run::{say, timed},
};

/// How many of the costliest tests are printed.
const COSTLIEST: usize = 20;

/// The results so far.
#[derive(Debug)]
pub(super) struct Suite {
    start: Instant,
    results: Results,
    steps: Vec<(Duration, String)>,
    notes: Vec<String>,
    failures: Vec<String>,
}

impl Suite {
    pub(super) fn start() -> Self {
        Self {
            start: Instant::now(),
            results: Results::default(),
            steps: Vec::new(),
            notes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Runs a command and records the tests that it reports. Returns whether all went well.
    pub(super) fn step(&mut self, what: &str, mut command: Command) -> bool {
        let Some(seen) = self.attempt(what, || run_counting(&mut command)) else { return false };
        self.add(what, seen)
    }

    /// Records the results of tests. Returns whether none failed.
    pub(super) fn add(&mut self, what: &str, seen: Results) -> bool {
        let failed = seen.count.failed;
        if failed > 0 {
            self.failures.push(format!("{what}: {failed} failed"));
        }
        self.results.add(seen);
        failed == 0
    }

    /// Runs a step and records its time. An error counts as one failure.
    pub(super) fn attempt<T>(&mut self, what: &str, work: impl FnOnce() -> Result<T>) -> Option<T> {
        self.record(Step::run(what, work))
    }

    /// Records a step that another thread has run.
    pub(super) fn record<T>(&mut self, Step { what, time, outcome }: Step<T>) -> Option<T> {
        if let Err(error) = &outcome {
            self.results.count.failed += 1;
            self.failures.push(format!("{what}: {error:#}"));
        }
        self.steps.push((time, what));
        outcome.ok()
    }

    /// Counts a check that no test runner has reported.
    pub(super) fn pass(&mut self) {
        self.results.count.passed += 1;
    }

    /// Adds a line to the report.
    pub(super) fn note(&mut self, line: String) {
        self.notes.push(line);
    }

    /// Prints the costliest tests, and saves the whole list.
    fn report_costs(&self) -> Result<()> {
        let costs = self.results.by_cost();
        if costs.is_empty() {
            return Ok(());
        }

        let file = target_dir().map_or_else(paths::target, Ok)?.join("test-times.tsv");
        say(&format!("CPU and wall time of the costliest tests; all are in {}", file.display()));
        for (cost, test) in costs.iter().take(COSTLIEST) {
            println!("    {} {}  {test}", minutes(cost.cpu), minutes(cost.wall));
        }

        let mut table = "cpu_seconds\twall_seconds\ttest\n".to_owned();
        for (Cost { cpu, wall }, test) in costs {
            table += &format!("{:.2}\t{:.2}\t{test}\n", cpu.as_secs_f64(), wall.as_secs_f64());
        }
        Ok(fs::write(file, table)?)
    }

    /// Prints the report, which ends with the summary line that CI parses.
    pub(super) fn end(self) -> Result<()> {
        if let Err(error) = self.report_costs() {
            say(&format!("cannot save the times of the tests: {error:#}"));
        }

        let row = |time: Duration, what: &str| println!("    {}  {what}", minutes(time));
        say("time by step");
        for (time, what) in &self.steps {
            row(*time, what);
        }
        row(self.start.elapsed(), "total");
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (test, reason) in &self.results.skipped {
            by_reason.entry(reason).or_default().push(test);
        }
        for (reason, tests) in by_reason {
            say(&format!("LEFT OUT: {reason}"));
            for test in tests {
                println!("    {test}");
            }
        }
        for test in &self.results.flaky {
            say(&format!("FLAKY, passed only alone: {test}"));
        }
        for test in &self.results.failed {
            say(&format!("FAILED: {test}"));
        }
        for line in self.notes.iter().chain(&self.failures) {
            say(line);
        }
        let Count { passed, failed } = self.results.count;
        println!("{passed} passed, {failed} failed, {} skipped", self.results.skipped.len());
        ensure!(self.failures.is_empty(), "{} steps failed", self.failures.len());
        Ok(())
    }
}

fn minutes(time: Duration) -> String {
    format!("{:3}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

/// A finished step.
pub(super) struct Step<T> {
    what: String,
    time: Duration,
    outcome: Result<T>,
}

impl<T> Step<T> {
    pub(super) fn run(what: &str, work: impl FnOnce() -> Result<T>) -> Self {
        let start = Instant::now();
        let outcome = timed(what, work);
        Self { what: what.to_owned(), time: start.elapsed(), outcome }
    }
}
