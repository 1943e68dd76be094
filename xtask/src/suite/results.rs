//! Reads the results of tests from the JUnit report of nextest and the output of libtest.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};

/// The time that a test took.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    /// The time of all its processes on any core.
    pub(super) cpu: Duration,
    pub(super) wall: Duration,
}

/// Counts of passed and failed tests. A failed non-test step counts as one failure.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) passed: u64,
    pub(super) failed: u64,
}

/// What test runners have reported.
#[derive(Debug, Default)]
pub(super) struct Results {
    pub(super) count: Count,
    /// The cost of each test, by `BINARY TEST`. Only nextest names single tests.
    costs: BTreeMap<String, Cost>,
    passed: BTreeSet<String>,
    pub(super) failed: BTreeSet<String>,
    /// Tests that could not run, with the reason.
    pub(super) skipped: BTreeMap<String, String>,
    /// Tests that passed only on retry.
    pub(super) flaky: BTreeSet<String>,
}

impl Results {
    pub(super) fn from_junit(report: &str) -> Result<Self> {
        let report = roxmltree::Document::parse(report)?;
        let mut results = Self::default();

        for case in report.descendants().filter(|node| node.has_tag_name("testcase")) {
            let attribute =
                |name| case.attribute(name).with_context(|| format!("a test has no `{name}`"));
            let has = |tag| case.children().any(|child| child.has_tag_name(tag));
            if has("skipped") {
                continue;
            }

            let test = format!("{} {}", attribute("classname")?, attribute("name")?);
            let wall = Duration::try_from_secs_f64(attribute("time")?.parse()?)?;
            results.costs.insert(test.clone(), Cost { wall, ..Cost::default() });

            if has("failure") || has("error") {
                results.count.failed += 1;
                results.failed.insert(test);
            } else {
                results.count.passed += 1;
                results.passed.insert(test);
            }
        }
        Ok(results)
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count.passed += other.count.passed;
        self.count.failed += other.count.failed;
        for (test, cost) in other.costs {
            // A test can run on several engines.
            let total = self.costs.entry(test).or_default();
            total.cpu += cost.cpu;
            total.wall += cost.wall;
        }
        self.flaky.extend(other.flaky);
        self.passed.extend(other.passed);
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
    }

    /// Counts the failed tests that passed a second attempt as passed and flaky.
    pub(super) fn apply_retry(&mut self, second: Self) {
        for test in second.passed {
            if self.failed.remove(&test) {
                self.count.failed -= 1;
                self.count.passed += 1;
                self.flaky.insert(test);
            }
        }
    }

    /// Stops counting tests as passed that have skipped themselves. `smr_testkit::skip` writes the lines.
    pub(super) fn apply_skips(&mut self, lines: &str) {
        for (test, reason) in lines.lines().filter_map(|line| line.split_once('\t')) {
            if self.passed.remove(test) {
                self.count.passed -= 1;
                self.skipped.insert(test.to_owned(), reason.to_owned());
            }
        }
    }

    /// Adds the milliseconds that `xtask measure-test` has recorded.
    pub(super) fn apply_cpu_times(&mut self, lines: &str) {
        for (test, millis) in lines.lines().filter_map(|line| line.split_once('\t')) {
            if let (Some(cost), Ok(millis)) = (self.costs.get_mut(test), millis.parse()) {
                cost.cpu = Duration::from_millis(millis);
            }
        }
    }

    /// Returns all tests, the one with the most CPU time first.
    pub(super) fn by_cost(&self) -> Vec<(Cost, &str)> {
        let mut costs: Vec<_> = self.costs.iter().map(|(test, cost)| (*cost, &**test)).collect();
        costs.sort_by(|a, b| b.cmp(a));
        costs
    }
}

/// Runs a command, shows its output and counts the tests it reports. Returns an error if it fails
/// without reporting a failed test.
pub(super) fn run_counting(command: &mut Command) -> Result<Results> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run `{}`", command.get_program().display()))?;
    let out = child.stdout.take().context("no standard output")?;
    let err = child.stderr.take().context("no standard error")?;
    let results = thread::scope(|scope| {
        let err = scope.spawn(|| forward(err, |line| eprintln!("{line}")));
        let mut results = forward(out, |line| println!("{line}"));
        results.add(err.join().unwrap_or_default());
        results
    });
    let status = child.wait()?;
    if !status.success() && results.count.failed == 0 {
        bail!("ended with {status}");
    }
    Ok(results)
}

fn forward(stream: impl Read, print: impl Fn(&str)) -> Results {
    let mut results = Results::default();
    // A failed test may print bytes that are not UTF-8, and the totals come after them.
    for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        print(&line);
        if let Some(count) = summary(&line) {
            results.add(Results { count, ..Results::default() });
        }
    }
    results
}

/// Parses the totals from the summary line of a libtest binary.
fn summary(line: &str) -> Option<Count> {
    let (_, numbers) = line.strip_prefix("test result: ")?.split_once(". ")?;
    let number =
        |label| numbers.split("; ").find_map(|part| part.strip_suffix(label)?.parse().ok());
    Some(Count { passed: number(" passed")?, failed: number(" failed")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Option<(u64, u64)>) {
        let expected = expected.map(|(passed, failed)| Count { passed, failed });
        assert_eq!(summary(line), expected);
    }

    #[test]
    fn totals_of_libtest_are_read() {
        let line = "test result: FAILED. 3 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out";
        check(line, Some((3, 1)));
        check("test passed::by ... ok", None);
        check(
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 4 filtered out",
            None,
        );
    }

    #[test]
    fn only_a_passed_retry_clears_a_failure_and_a_skipped_test_has_not_passed() {
        let first = r#"<testsuites><testsuite name="crate">
            <testcase name="quick" classname="crate" time="0.250"/>
            <testcase name="privileged" classname="crate" time="0.001"/>
            <testcase name="flaky" classname="crate" time="70.5"><failure>PASS</failure></testcase>
            <testcase name="hangs" classname="crate" time="600"><failure type="test timeout"/></testcase>
        </testsuite></testsuites>"#;
        let second = r#"<testsuites><testsuite name="crate">
            <testcase name="flaky" classname="crate" time="9"/>
            <testcase name="hangs" classname="crate" time="1"><error/></testcase>
        </testsuite></testsuites>"#;

        let mut results = Results::from_junit(first).unwrap();
        results.apply_skips("crate privileged\tneeds root\ncrate privileged\tneeds root\n");
        results.apply_cpu_times("crate quick\t20\ncrate flaky\t3000\n");
        results.apply_retry(Results::from_junit(second).unwrap());

        assert_eq!(results.count, Count { passed: 2, failed: 1 });
        assert_eq!(results.flaky, ["crate flaky".to_owned()].into());
        assert_eq!(results.failed, ["crate hangs".to_owned()].into());
        assert_eq!(results.skipped["crate privileged"], "needs root");
        let cost = Cost { cpu: Duration::from_secs(3), wall: Duration::from_millis(70_500) };
        assert_eq!(results.by_cost()[0], (cost, "crate flaky"));
    }
}
