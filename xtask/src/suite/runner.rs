//! Builds and runs tests with `cargo-nextest`, which gives each a process and a time limit.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use smr_integration::{Lab, vm};

use super::{cpu_time, report::Suite, results::Results};
use crate::{
    paths::{self, root},
    run::{self, cargo, output, timed},
};

/// What is installed where `.config/nextest.toml` accepts no present version.
const NEXTEST: &str = "cargo-nextest@0.9.143";

/// A test on real hosts waits for part of its time, so two keep a core busy. More only make each one
/// slower. `.config/nextest.toml` gives several slots to those that never wait.
const SLOTS_PER_CORE: usize = 2;

/// More hosts at a time exceed the kernel's default limits for neighbours and inotify.
const MAX_SLOTS: usize = 12;

/// More failures are no accident, and repeating them one by one would take too long.
const MAX_RETRIES: usize = 8;

/// Installs nextest if it is missing or too old.
pub(super) fn install() -> Result<()> {
    if output(cargo().args(["nextest", "show-config", "version"])).is_ok() {
        return Ok(());
    }
    // An optimized build would take longer than it ever saves.
    let mut install = make(&["install", "--quiet", "--locked", "--debug", "--force", NEXTEST]);
    timed(&format!("installing {NEXTEST}"), || run::run(&mut install))
}

/// Which tests to run, and how.
#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    /// A profile in `.config/nextest.toml`.
    pub(super) profile: &'a str,
    /// A nextest filterset, in which `default()` stands for the profile's tests.
    pub(super) filter: &'a str,
    /// The host in which the tests run, so that they reach its containers by address.
    pub(super) lab: Option<&'a Lab>,
    /// Whether a test that cannot run on this machine is reported instead of failing.
    pub(super) may_skip: bool,
    pub(super) slots_per_core: usize,
    pub(super) variables: &'a [(&'a str, String)],
    /// More arguments for nextest.
    pub(super) arguments: &'a [&'a str],
}

impl Default for Run<'_> {
    fn default() -> Self {
        Self {
            profile: "default",
            filter: "default()",
            lab: None,
            may_skip: false,
            slots_per_core: SLOTS_PER_CORE,
            variables: &[],
            arguments: &[],
        }
    }
}

/// Runs tests that are built already.
pub(super) struct Runner {
    /// The binary under test.
    program: PathBuf,
    /// Nextest's list of binaries. With it, nextest does not take cargo's lock.
    binaries: PathBuf,
}

impl Runner {
    pub(super) fn new() -> Result<Self> {
        let built = target_dir().map_or_else(paths::target, Ok)?.join("debug");
        let list = ["nextest", "list", "--workspace", "--list-type", "binaries-only"];
        let binaries = built.join("test-binaries.json");
        fs::write(&binaries, output(make(&list).args(["--message-format", "json"]))?)?;
        Ok(Self { program: stripped(&built).context("strip the binaries")?, binaries })
    }

    /// Runs tests, retries those that fail, and records the results.
    pub(super) fn run(&self, suite: &mut Suite, what: &str, run: &Run<'_>) {
        if let Some(results) = self.first_attempt(suite, what, run) {
            self.retry_failures(suite, run, results);
        }
    }

    /// Runs tests side by side. The caller records the results.
    pub(super) fn first_attempt(
        &self,
        suite: &mut Suite,
        what: &str,
        run: &Run<'_>,
    ) -> Option<Results> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        suite.attempt(what, || self.nextest(run, MAX_SLOTS.min(cores * run.slots_per_core)))
    }

    /// Runs each failed test once more and records the results. Nextest's own retry would run beside
    /// the same load, under which a stall can look like a failed node.
    pub(super) fn retry_failures(&self, suite: &mut Suite, run: &Run<'_>, mut results: Results) {
        if (1..=MAX_RETRIES).contains(&results.failed.len()) {
            let tests = results.failed.iter().filter_map(|test| test.split_once(' '));
            let filters: Vec<_> = tests
                .map(|(binary, test)| format!("(binary_id(={binary}) & test(={test}))"))
                .collect();
            let retry = || self.nextest(&Run { filter: &filters.join(" | "), ..*run }, 1);
            if let Some(second) = suite.attempt("failed tests, once more and alone", retry) {
                results.apply_retry(second);
            }
        }
        suite.add("tests", results);
    }

    fn nextest(&self, run: &Run<'_>, slots: usize) -> Result<Results> {
        let skips = tempfile::NamedTempFile::new()?;
        let cpu_times = tempfile::NamedTempFile::new()?;
        let junit = tempfile::NamedTempFile::new()?;

        // Each run has its own report, so that two can run side by side.
        let config = tempfile::Builder::new().suffix(".toml").tempfile()?;
        fs::write(
            &config,
            format!("[profile.{}.junit]\npath = {}\n", run.profile, json!(junit.path())),
        )?;
        let wrapper = json!([self.program.with_file_name("xtask"), "measure-test"]);

        let mut tests = self.command(run, slots);
        tests.arg(format!("--tool-config-file=xtask:{}", config.path().display()));
        tests.arg(format!("--config=target.'cfg(unix)'.runner={wrapper}"));
        tests.env("SMR_SKIPS", skips.path()).env(cpu_time::FILE_VARIABLE, cpu_times.path());
        let status = tests.status().context("cannot run nextest")?;

        let mut results = Results::from_junit(&fs::read_to_string(&junit)?)
            .with_context(|| format!("nextest ended with {status} and left no report"))?;
        ensure!(status.success() || !results.failed.is_empty(), "nextest ended with {status}");
        results.apply_skips(&fs::read_to_string(skips)?);
        results.apply_cpu_times(&fs::read_to_string(cpu_times)?);
        Ok(results)
    }

    fn command(&self, run: &Run<'_>, slots: usize) -> Command {
        let mut tests = make(&["nextest", "run", "--no-fail-fast"]);
        tests.arg("--binaries-metadata").arg(&self.binaries);
        tests.args(["--profile", run.profile, "--ignore-default-filter", "-E", run.filter]);
        tests.args(["--test-threads", &slots.to_string()]).args(run.arguments);

        tests.env("SMR_BIN", &self.program);
        // Polling creates thousands of errors, and each would capture a backtrace.
        tests.env("RUST_LIB_BACKTRACE", "0");
        tests.envs(run.variables.iter().cloned());
        if !run.may_skip {
            tests.env("SMR_LAB", "required");
        }
        match run.lab {
            Some(lab) => tests = lab.wrap(tests.env("SMR_TEST_DOCKER", lab.docker().socket())),
            None => _ = tests.env("SMR_NO_ENGINE", "1"),
        }
        tests
    }
}

/// Returns a cargo command with the suite's build directory and settings.
pub(super) fn make(arguments: &[&str]) -> Command {
    let mut command = cargo();
    command.args(arguments);
    if let Some(target) = target_dir() {
        command.env("CARGO_TARGET_DIR", target);
    }
    // Incremental artifacts and debug info slow down the build of all test binaries and fill the
    // disk. Panics show file and line without them. A developer who rebuilds often can opt in.
    let incremental = env::var_os("CARGO_INCREMENTAL").unwrap_or_else(|| "0".into());
    command.env("CARGO_INCREMENTAL", incremental).env("CARGO_PROFILE_DEV_DEBUG", "false");
    command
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

/// Returns the configured build directory. In CI, where checkouts are temporary, it defaults to the
/// user's cache.
pub(super) fn target_dir() -> Option<PathBuf> {
    let given = ["SMR_TARGET_DIR", "CARGO_TARGET_DIR"]
        .iter()
        .find_map(|name| env::var_os(name).filter(|value| !value.is_empty()));
    if let Some(dir) = given {
        return Some(root().join(dir));
    }
    let home = env::var_os("HOME").filter(|_| in_ci())?;
    let dir = PathBuf::from(home).join(".cache/smr-target");
    fs::create_dir_all(&dir).ok().map(|()| dir)
}

pub(super) fn in_ci() -> bool {
    env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}
