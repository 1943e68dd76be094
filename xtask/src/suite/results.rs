//! Reads the results of tests from the output of nextest and libtest.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};

/// How many of the slowest tests are listed.
const SLOWEST: usize = 20;

/// Counts of passed and failed tests. A failed non-test step counts as one failure.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) passed: u64,
    pub(super) failed: u64,
}

/// What the output of test runners says.
#[derive(Debug, Default)]
pub(super) struct Results {
    pub(super) count: Count,
    /// The time of each test, by `BINARY TEST`. Only nextest names single tests.
    times: BTreeMap<String, Duration>,
    passed: BTreeSet<String>,
    pub(super) failed: BTreeSet<String>,
    /// Tests that could not run, with the reason.
    pub(super) skipped: BTreeMap<String, String>,
    /// Tests that passed only on retry.
    pub(super) flaky: BTreeSet<String>,
}

impl Results {
    fn read(&mut self, line: &str) {
        if let Some(seen) = summary(line) {
            self.count.passed += seen.passed;
            self.count.failed += seen.failed;
        } else if let Some((status, time, test)) = finished_test(line) {
            if matches!(status, "PASS" | "LEAK") {
                self.passed.insert(test.clone());
            } else {
                self.failed.insert(test.clone());
            }
            self.times.insert(test, time);
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count.passed += other.count.passed;
        self.count.failed += other.count.failed;
        self.times.extend(other.times);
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

    pub(super) fn slowest(&self) -> Vec<(Duration, &str)> {
        let mut times: Vec<_> = self.times.iter().map(|(test, time)| (*time, &**test)).collect();
        times.sort_by(|a, b| b.cmp(a));
        times.truncate(SLOWEST);
        times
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
        results.read(&line);
    }
    results
}

/// Parses nextest's line for a finished test into its status, time and name.
fn finished_test(line: &str) -> Option<(&str, Duration, String)> {
    let (status, rest) = line.trim_start().split_once(" [")?;
    let (seconds, rest) = rest.split_once("s] ")?;
    let time = Duration::try_from_secs_f64(seconds.trim().parse().ok()?).ok()?;
    let mut words = rest.split_whitespace().rev();
    let (test, binary) = (words.next()?, words.next()?);
    (!status.contains(char::is_lowercase)).then(|| (status, time, format!("{binary} {test}")))
}

/// Parses the totals from the summary line of nextest or a libtest binary.
fn summary(line: &str) -> Option<Count> {
    let is_nextest = line.contains("Summary [") && line.contains(" run: ");
    let numbers = if is_nextest {
        line.split_once(" run: ")?.1
    } else {
        // Ignore indented lines, which are nextest's output for a single failed test or attempt.
        line.strip_prefix("test result: ")?.split_once(". ")?.1
    };
    let mut count = Count::default();
    for part in numbers.split([',', ';']) {
        let mut words = part.split_whitespace();
        let (Some(number), Some(word)) = (words.next(), words.next()) else { continue };
        let Ok(number) = number.parse::<u64>() else { continue };
        match (word, words.next()) {
            ("passed", _) => count.passed += number,
            ("failed", _) | ("timed", Some("out")) | ("exec", Some("failed")) => {
                count.failed += number;
            }
            _ => {}
        }
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Option<(u64, u64)>) {
        let expected = expected.map(|(passed, failed)| Count { passed, failed });
        assert_eq!(summary(line), expected);
    }

    #[test]
    fn totals_of_nextest_are_read() {
        check("     Summary [  12.631s] 14 tests run: 14 passed, 0 skipped", Some((14, 0)));
        check(
            "     Summary [  63.463s] 14 tests run: 12 passed (1 slow), 1 failed, 1 timed out, 0 skipped",
            Some((12, 2)),
        );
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
        let first: &[u8] = b"\
        PASS [   0.250s] (1/4) crate quick
        PASS [   0.001s] (2/4) crate privileged
        SLOW [> 60.000s] (---) crate hangs
        FAIL [  70.500s] (3/4) crate flaky
    node said [ 99.000s] \xff something else
     TIMEOUT [ 600.000s] (4/4) crate hangs
     Summary [ 612.631s] 4 tests run: 2 passed, 1 failed, 1 timed out, 9 skipped
        FAIL [  70.500s] (3/4) crate flaky
";
        let second: &[u8] =
            b"PASS [ 9.000s] (1/2) crate flaky\nSIGSEGV [ 1.000s] (2/2) crate hangs\n";
        let mut results = forward(first, |_| {});
        results.apply_skips("crate privileged\tneeds root\ncrate privileged\tneeds root\n");
        results.apply_retry(forward(second, |_| {}));
        assert_eq!(results.count, Count { passed: 2, failed: 1 });
        assert_eq!(results.flaky, ["crate flaky".to_owned()].into());
        assert_eq!(results.failed, ["crate hangs".to_owned()].into());
        assert_eq!(results.skipped["crate privileged"], "needs root");
        assert_eq!(results.slowest()[0], (Duration::from_mins(10), "crate hangs"));
    }
}
