//! `cargo xtask test`: runs all checks, on a fresh clone and in CI.

use std::{
    env, fs,
    io::{BufRead, BufReader, Read},
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread::{self, ScopedJoinHandle},
};

use anyhow::{Context, Error, Result, bail, ensure};
use smr_integration::{
    DockerVersion, Lab, compose, images,
    vm::{self, Kernel, Release},
};

use crate::{
    apt,
    paths::root,
    released,
    run::{cargo, describe, output, say, timed},
};

/// Counts of passed and failed tests. A failed non-test step counts as one failure.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Count {
    passed: u64,
    failed: u64,
}

/// The results so far.
#[derive(Debug, Default)]
struct Suite {
    count: Count,
    failures: Vec<String>,
}

impl Suite {
    /// Runs one step and records its result. A failure does not stop later steps.
    fn step(&mut self, what: &str, mut command: Command) {
        match timed(what, || run_counting(&mut command)) {
            Ok(seen) => {
                self.count.passed += seen.passed;
                self.count.failed += seen.failed;
                if seen.failed > 0 {
                    self.failures.push(format!("{what}: {} failed", seen.failed));
                }
            }
            Err(error) => self.fail(what, &error),
        }
    }

    fn fail(&mut self, what: &str, error: &Error) {
        self.count.failed += 1;
        self.failures.push(format!("{what}: {error:#}"));
    }

    /// Prints the failures and the summary line that CI parses.
    fn end(self) -> Result<()> {
        for failure in &self.failures {
            say(failure);
        }
        println!("{} passed, {} failed", self.count.passed, self.count.failed);
        ensure!(self.failures.is_empty(), "{} steps failed", self.failures.len());
        Ok(())
    }
}

/// Runs all steps, even after a failure.
pub(crate) fn test() -> Result<()> {
    let mut suite = Suite::default();
    match apt::ensure(&[apt::BUILD]) {
        // Downloads mostly wait for the mirror and the disk, so they run alongside the compiler.
        Ok(()) => thread::scope(|scope| run_all(&mut suite, scope.spawn(prepare))),
        Err(error) => suite.fail("packages", &error),
    }
    suite.end()
}

fn run_all(suite: &mut Suite, preparing: ScopedJoinHandle<'_, Result<()>>) {
    let target = target_dir();
    if let Some(target) = &target {
        say(&format!("building in {}", target.display()));
    }
    let make = |arguments: &[&str]| {
        let mut command = cargo();
        command.args(arguments);
        if let Some(target) = &target {
            command.env("CARGO_TARGET_DIR", target);
        }
        if in_ci() {
            // Every run builds a different change, so incremental artifacts would only fill the
            // disk.
            command.env("CARGO_INCREMENTAL", "0");
            // Panics show file and line without debug info, and omitting it halves the size of
            // nearly 200 binaries.
            command.env("CARGO_PROFILE_DEV_DEBUG", "0");
        }
        command
    };
    suite.step("format", make(&["fmt", "--all", "--check"]));
    let clippy = ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
    suite.step("clippy", make(&clippy));
    // Build this before the current binary, which has the same output path.
    if apt::is_root()
        && let Err(error) = released::ensure(target.as_deref())
    {
        suite.fail("the program of the last release", &error);
    }
    // Build all targets, so that the binary is built only once, with the same features as the
    // tests.
    suite.step("build", make(&["build", "--workspace", "--all-targets", "--quiet"]));
    if let Err(error) = preparing.join().unwrap_or_else(|panic| resume_unwind(panic)) {
        return suite.fail("packages and images for the tests", &error);
    }
    let mut tests = if has_nextest() {
        let lanes = test_threads().to_string();
        make(&["nextest", "run", "--workspace", "--no-fail-fast", "--test-threads", &lanes])
    } else {
        say("no cargo-nextest here: using cargo test");
        make(&["test", "--workspace", "--all-targets", "--no-fail-fast"])
    };
    let built = target.clone().unwrap_or_else(|| root().join("target")).join("debug");
    match stripped(&built) {
        Ok(binary) => drop(tests.env("SMR_BIN", binary)),
        Err(error) => suite.fail("programs without their symbols", &error),
    }
    if in_ci() && env::var_os("SMR_KILLS").is_none() {
        // CI runs on every change, so it does 25 kills instead of the full 100.
        tests.env("SMR_KILLS", "25");
    }
    let lab = lab().unwrap_or_else(|error| {
        suite.fail("Docker engine", &error);
        None
    });
    if let Some(lab) = &lab {
        // Run inside the lab, so that tests can reach its engine's containers by address.
        tests = lab.wrap(&tests);
        tests.env("SMR_LAB", "required").env("SMR_TEST_DOCKER", lab.docker().socket());
    }
    suite.step("tests (unit, property, conformance, command line, real engine)", tests);
    if lab.is_some() {
        // The tests above used this machine's Docker version. Several test binaries are named
        // `suite`, but only one has these tests.
        let cases = ["test", "--workspace", "--test", "suite", "--quiet", "--", "on_docker"];
        for version in [DockerVersion::V26, DockerVersion::V28Containerd] {
            match Lab::start_on(version) {
                Ok(lab) => {
                    let mut tests = lab.wrap(&make(&cases));
                    tests.env("SMR_LAB", "required").env("SMR_TEST_DOCKER", lab.docker().socket());
                    suite.step(&format!("conformance of Docker {version}"), tests);
                }
                Err(error) => suite.fail(&format!("Docker {version}"), &error),
            }
        }
    }
    drop(lab);
    suite.step("documentation tests", make(&["test", "--workspace", "--doc", "--quiet"]));
}

/// Returns the test concurrency: one more than the CPU count, because engine tests spend part of
/// their time waiting.
fn test_threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from) + 1
}

/// Makes stripped, half-size copies of the binaries under test, because many tests hash, pack or
/// transfer them. Returns the path of `smr`; the others keep their relative locations.
fn stripped(built: &Path) -> Result<PathBuf> {
    let dir = built.join("stripped");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(dir.join("examples"))?;
    for program in ["smr", "examples/smr-next"] {
        vm::stripped(&built.join(program), &dir.join(program))?;
    }
    for program in ["xtask", "examples/played"] {
        fs::hard_link(built.join(program), dir.join(program))?;
    }
    Ok(dir.join("smr"))
}

/// Starts an engine for the tests if running as root.
fn lab() -> Result<Option<Lab>> {
    if !apt::is_root() {
        say("not root: tests that need a real engine skip themselves");
        return Ok(None);
    }
    timed("starting a Docker engine for the tests", Lab::start).map(Some)
}

/// Installs packages and caches images, engines and kernels, because a lab has no network access.
fn prepare() -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::OTHER_ENGINES, apt::TESTS])?;
    if !apt::is_root() {
        return Ok(());
    }
    for recipe in images::RECIPES {
        images::prepare(recipe.name, &say)?;
    }
    // Download concurrently, since each mostly waits for the mirror.
    thread::scope(|scope| {
        for version in DockerVersion::ALL {
            scope.spawn(move || {
                if let Err(error) = version.programs(&say) {
                    say(&format!("warning: no Docker {version} for tests: {error:#}"));
                }
            });
        }
    });
    // Only warn: the tests that need these report their absence.
    for version in compose::Version::ALL {
        if let Err(error) = version.program() {
            say(&format!("warning: no Docker Compose to compare with: {error:#}"));
        }
    }
    if let Err(error) = Kernel::get(&say) {
        say(&format!("warning: no kernel for virtual machines: {error:#}"));
    }
    for release in [Release::Bookworm, Release::Trixie] {
        if let Err(error) = release.tree(&say) {
            say(&format!("warning: no Debian {} for tests: {error:#}", release.suite()));
        }
    }
    Ok(())
}

/// Returns the configured build directory. In CI, where checkouts are temporary, it defaults to the
/// user's cache.
fn target_dir() -> Option<PathBuf> {
    let given = ["SMR_TARGET_DIR", "CARGO_TARGET_DIR"]
        .iter()
        .find_map(|name| env::var_os(name).filter(|value| !value.is_empty()));
    if let Some(dir) = given {
        return Some(root().join(dir));
    }
    let home = env::var_os("HOME").filter(|_| in_ci())?;
    let dir = PathBuf::from(home).join(".cache/smr-target");
    std::fs::create_dir_all(&dir).ok().map(|()| dir)
}

fn in_ci() -> bool {
    env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}

fn has_nextest() -> bool {
    output(cargo().args(["nextest", "--version"])).is_ok()
}

/// Runs a command, shows its output and counts the tests it reports. Returns an error if it fails
/// without reporting a failed test.
fn run_counting(command: &mut Command) -> Result<Count> {
    let text = describe(command);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run `{text}`"))?;
    let out = child.stdout.take().context("no standard output")?;
    let err = child.stderr.take().context("no standard error")?;
    let count = thread::scope(|scope| {
        let err = scope.spawn(|| forward(err, |line| eprintln!("{line}")));
        let mut count = forward(out, |line| println!("{line}"));
        let other = err.join().unwrap_or_default();
        count.passed += other.passed;
        count.failed += other.failed;
        count
    });
    let status = child.wait()?;
    if !status.success() && count.failed == 0 {
        bail!("`{text}` ended with {status}");
    }
    Ok(count)
}

fn forward(stream: impl Read, print: impl Fn(&str)) -> Count {
    let mut count = Count::default();
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        print(&line);
        if let Some(seen) = summary(&line) {
            count.passed += seen.passed;
            count.failed += seen.failed;
        }
    }
    count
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
}
