//! `cargo xtask test`: runs all checks, on a fresh clone and in CI.

pub(crate) mod arm;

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

/// The two parts of the test suite. `.config/nextest.toml` lists the long tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// The lints and tests that CI runs for every change.
    Regular,
    /// The tests on real hosts that do not fit into CI's time.
    Long,
}

/// Runs all steps, even after a failure.
pub(crate) fn test(tier: Tier) -> Result<()> {
    let mut suite = Suite::default();
    match apt::ensure(&[apt::BUILD]) {
        // Downloads mostly wait for the mirror and the disk, so they run alongside the compiler.
        Ok(()) => thread::scope(|scope| run_all(&mut suite, tier, scope.spawn(prepare))),
        Err(error) => suite.fail("packages", &error),
    }
    suite.end()
}

fn run_all(suite: &mut Suite, tier: Tier, preparing: ScopedJoinHandle<'_, Result<()>>) {
    let target = target_dir();
    if let Some(target) = &target {
        say(&format!("building in {}", target.display()));
    }
    if tier == Tier::Regular {
        suite.step("format", make(&["fmt", "--all", "--check"]));
    }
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
    let built = target.unwrap_or_else(|| root().join("target")).join("debug");
    let tests = match test_command(tier, &built) {
        Ok(tests) => tests,
        Err(error) => return suite.fail("preparing the tests", &error),
    };
    let lab = lab().unwrap_or_else(|error| {
        suite.fail("Docker engine", &error);
        None
    });
    let tests = match &lab {
        Some(lab) => in_lab(lab, &tests),
        None => tests,
    };
    if tier == Tier::Long {
        return suite.step("long tests", tests);
    }
    run_with_clippy(suite, tests);
    if lab.is_some() {
        check_other_engines(suite);
    }
    drop(lab);
    suite.step("documentation tests", make(&["test", "--workspace", "--doc", "--quiet"]));
}

/// Returns a cargo command with the suite's build directory and settings.
fn make(arguments: &[&str]) -> Command {
    let mut command = cargo();
    command.args(arguments);
    if let Some(target) = target_dir() {
        command.env("CARGO_TARGET_DIR", target);
    }
    if in_ci() {
        // Every run builds a different change, so incremental artifacts would only fill the disk.
        command.env("CARGO_INCREMENTAL", "0");
        // Panics show file and line without debug info, and omitting it halves the size of the
        // test binaries.
        command.env("CARGO_PROFILE_DEV_DEBUG", "0");
    }
    command
}

/// Returns the command that runs the tests. Without nextest, it runs those of both tiers.
fn test_command(tier: Tier, built: &Path) -> Result<Command> {
    let mut tests = if has_nextest() {
        // Given a list of binaries, nextest does not take cargo's lock, which clippy will hold.
        let list = ["nextest", "list", "--workspace", "--list-type", "binaries-only"];
        let binaries = built.join("test-binaries.json");
        fs::write(&binaries, output(make(&list).args(["--message-format", "json"]))?)?;
        let mut tests = make(&["nextest", "run", "--profile", "regular", "--no-fail-fast"]);
        tests.args(["--test-threads", &test_threads().to_string()]);
        tests.arg("--binaries-metadata").arg(binaries);
        if tier == Tier::Long {
            tests.args(["--ignore-default-filter", "--filterset", "not default()"]);
        }
        tests
    } else {
        say("cargo-nextest is not installed: running all tests, long ones too, with cargo test");
        make(&["test", "--workspace", "--all-targets", "--no-fail-fast"])
    };
    tests.env("SMR_BIN", stripped(built).context("strip the binaries")?);
    if in_ci() && env::var_os("SMR_KILLS").is_none() {
        // CI runs on every change, so it does 25 kills instead of the full 100.
        tests.env("SMR_KILLS", "25");
    }
    Ok(tests)
}

/// Runs the tests and clippy. Tests on real hosts leave a quarter of the CPU idle, so clippy runs
/// beside them at the lowest priority.
fn run_with_clippy(suite: &mut Suite, tests: Command) {
    let what = "tests (unit, property, conformance, command line, real engine)";
    let clippy = ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
    let mut clippy = make(&clippy);
    if !has_nextest() {
        suite.step("clippy", clippy);
        return suite.step(what, tests);
    }
    thread::scope(|scope| {
        let lints = scope.spawn(move || {
            // On Linux the priority belongs to the thread, and its child processes inherit it.
            rustix::process::nice(19).context("lower the priority")?;
            timed("clippy", || output(&mut clippy))
        });
        suite.step(what, tests);
        if let Err(error) = lints.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            suite.fail("clippy", &error);
        }
    });
}

/// Runs the engine conformance tests on the Docker versions that the main run did not use.
fn check_other_engines(suite: &mut Suite) {
    // Several test binaries are named `suite`, but only one has these tests.
    let cases = ["test", "--workspace", "--test", "suite", "--quiet", "--", "on_docker"];
    for version in [DockerVersion::V26, DockerVersion::V28Containerd] {
        match Lab::start_on(version) {
            Ok(lab) => {
                suite
                    .step(&format!("conformance of Docker {version}"), in_lab(&lab, &make(&cases)));
            }
            Err(error) => suite.fail(&format!("Docker {version}"), &error),
        }
    }
}

/// Moves tests into a lab, so that they can reach its engine's containers by address.
fn in_lab(lab: &Lab, tests: &Command) -> Command {
    let mut tests = lab.wrap(tests);
    tests.env("SMR_LAB", "required").env("SMR_TEST_DOCKER", lab.docker().socket());
    tests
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
    if let Err(error) = smr_integration::vm::server::tree(&say) {
        say(&format!("warning: no server without Docker for tests: {error:#}"));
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
