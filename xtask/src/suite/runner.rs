//! The commands that build, list and run the tests, with or without `cargo-nextest`.

use std::{
    collections::BTreeSet,
    env, fs, iter,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result};
use smr_integration::{Lab, vm};

use crate::{
    paths::{self, root},
    run::{cargo, output, say},
};

/// The limit of the group `engines` in `.config/nextest.toml`.
const ENGINE_THREADS: usize = 3;

/// Runs tests that are built already.
pub(super) struct Runner {
    /// The paths of all tests within their binaries.
    pub(super) tests: BTreeSet<String>,
    /// The binary under test.
    program: PathBuf,
    /// Nextest's list of binaries. With it, nextest does not take cargo's lock.
    binaries: Option<PathBuf>,
}

impl Runner {
    pub(super) fn new() -> Result<Self> {
        let built = target_dir().map_or_else(paths::target, Ok)?.join("debug");
        let listed = output(&mut make(&["test", "--workspace", "--tests", "--", "--list"]))?;
        let tests = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        let binaries = if output(cargo().args(["nextest", "--version"])).is_ok() {
            let list = ["nextest", "list", "--workspace", "--list-type", "binaries-only"];
            let file = built.join("test-binaries.json");
            fs::write(&file, output(make(&list).args(["--message-format", "json"]))?)?;
            Some(file)
        } else {
            say("cargo-nextest is not installed: tests are neither timed nor retried");
            None
        };
        let program = stripped(&built).context("strip the binaries")?;
        Ok(Self { tests: tests.map(str::to_owned).collect(), program, binaries })
    }

    /// Returns whether the tests would wait for another cargo command.
    pub(super) fn needs_cargo_lock(&self) -> bool {
        self.binaries.is_none()
    }

    /// Returns the command that runs these tests, of which there must be at least one.
    pub(super) fn only(&self, tests: &[String], lab: Option<&Lab>) -> Command {
        self.command(iter::once("--exact").chain(tests.iter().map(String::as_str)), lab)
    }

    /// Returns the command that runs all other tests.
    pub(super) fn except(&self, tests: &[String], lab: Option<&Lab>) -> Command {
        // Not with `--exact`, which makes nextest ignore `--skip` if no test is named.
        self.command(tests.iter().flat_map(|test| ["--skip", test]), lab)
    }

    fn command<'a>(&self, filters: impl Iterator<Item = &'a str>, lab: Option<&Lab>) -> Command {
        // One more than there are CPUs, because engine tests spend part of their time waiting.
        let threads = thread::available_parallelism().map_or(1, usize::from) + 1;
        let mut tests;
        if let Some(binaries) = &self.binaries {
            tests = make(&["nextest", "run", "--no-fail-fast", "--binaries-metadata"]);
            tests.arg(binaries).args(["--test-threads", &threads.to_string(), "--"]);
        } else {
            tests = make(&["test", "--workspace", "--tests", "--no-fail-fast", "--"]);
            tests.args(["--test-threads", &threads.min(ENGINE_THREADS).to_string()]);
        }
        tests.args(filters).env("SMR_BIN", &self.program);
        if in_ci() && env::var_os("SMR_KILLS").is_none() {
            // CI runs on every change, so it does 25 kills instead of the full 100.
            tests.env("SMR_KILLS", "25");
        }
        let Some(lab) = lab else { return tests };
        // Inside a lab, tests can reach its engine's containers by address.
        let mut tests = lab.wrap(&tests);
        tests.env("SMR_LAB", "required").env("SMR_TEST_DOCKER", lab.docker().socket());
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
    // disk. Panics show file and line without them.
    command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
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

fn in_ci() -> bool {
    env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}
