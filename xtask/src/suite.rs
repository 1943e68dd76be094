//! `cargo xtask test` and `cargo xtask test --long`. Together they run every test, and
//! `.config/nextest.toml` says which runs where.

pub(crate) mod arm;
pub(crate) mod explore;
mod guards;
mod prepare;
mod report;
mod results;
mod runner;

use std::{panic::resume_unwind, thread};

use anyhow::{Context, Result, bail};
use smr_integration::{DockerVersion, Lab, RELEASES};

pub(crate) use self::prepare::prepare;
use self::{
    report::{Step, Suite},
    runner::{Run, Runner, in_ci, make, target_dir},
};
use crate::{
    apt, released,
    run::{output, say},
};

/// Runs all steps that can run, even after a failure.
pub(crate) fn test(words: &[&str]) -> Result<()> {
    let mut suite = Suite::start();
    match words {
        [] => main_tests(&mut suite),
        ["--long"] => long_tests(&mut suite, "all()"),
        ["--guards"] => long_tests(&mut suite, &guards::filter()?),
        names if names.iter().all(|name| !name.starts_with('-')) => named_tests(&mut suite, names),
        _ => bail!("give one of `--long`, `--guards` and `--arm`, or parts of test names"),
    };
    suite.end()
}

/// Like the functions below, returns `None` if a failure, which `suite` has recorded, prevents the
/// remaining steps.
fn main_tests(suite: &mut Suite) -> Option<()> {
    suite.step("format", make(&["fmt", "--all", "--check"]));
    let (runner, prepared) = build(suite, prepare::prepare_main_flows)?;
    let lab = prepared.and_then(|()| Lab::start());
    if let Err(error) = &lab {
        suite.note(format!("no Docker engine for the tests: {error:#}"));
    }
    let run = Run { profile: "main", lab: lab.as_ref().ok(), may_skip: true, ..Run::default() };
    // Tests leave the CPU idle while they wait, so clippy runs beside them at the lowest priority.
    let results = thread::scope(|scope| {
        let lints = scope.spawn(|| Step::run("clippy, beside the tests", clippy));
        let results = runner.first_attempt(suite, "crate tests and main flows", &run);
        suite.record(lints.join().unwrap_or_else(|panic| resume_unwind(panic)));
        results
    });
    runner.retry_failures(suite, &run, results?);
    // `--doc` would ignore `doctest = false`. Only documentation tests have `.rs` in their names.
    suite.step("documentation tests", make(&["test", "--workspace", "--quiet", "--", ".rs"]));
    Some(())
}

fn clippy() -> Result<String> {
    // On Linux the priority belongs to the thread, and its child processes inherit it.
    rustix::process::nice(19).context("lower the priority")?;
    output(&mut make(&[
        "clippy",
        "--workspace",
        "--all-targets",
        "--quiet",
        "--",
        "-D",
        "warnings",
    ]))
}

fn long_tests(suite: &mut Suite, filter: &str) -> Option<()> {
    let of_missing_releases = build_releases(suite)?;
    let (runner, lab) = build_with_lab(suite)?;
    let filter = format!("({filter}) and not default() and not ({of_missing_releases})");
    let run = Run { profile: "main", filter: &filter, lab: Some(&lab), ..Run::default() };
    runner.run(suite, "long tests", &run);
    for version in DockerVersion::ALL.into_iter().filter(|version| *version != DockerVersion::V28) {
        let lab =
            suite.attempt(&format!("starting Docker {version}"), || Lab::start_on(version))?;
        let variables = &[("SMR_ENGINE", version.to_string())];
        let run = Run { profile: "engines", lab: Some(&lab), variables, ..Run::default() };
        runner.run(suite, &format!("tests on Docker {version}"), &run);
    }
    Some(())
}

fn named_tests(suite: &mut Suite, names: &[&str]) -> Option<()> {
    let (runner, lab) = build_with_lab(suite)?;
    let run = Run { filter: &filter_by_names(names), lab: Some(&lab), ..Run::default() };
    let results = runner.first_attempt(suite, "tests", &run)?;
    suite.add("tests", results);
    Some(())
}

fn filter_by_names(names: &[&str]) -> String {
    names.iter().map(|name| format!("test(~{name})")).collect::<Vec<_>>().join(" | ")
}

/// Builds the releases whose binaries are not cached. Each takes minutes, so CI builds only the newest.
/// Returns a filter for the tests that lack their binary.
fn build_releases(suite: &mut Suite) -> Option<String> {
    suite.attempt("tools for releases", || {
        anyhow::ensure!(apt::is_root(), "the long tests start Docker hosts, which needs root");
        apt::ensure(&[apt::BUILD])
    })?;
    let mut left_out = "none()".to_owned();
    for release in RELEASES.into_iter().filter(|release| !release.binary_path().exists()) {
        let name = release.name();
        if in_ci() && RELEASES.last() != Some(&release) {
            suite.note(format!(
                "LEFT OUT: upgrades from {name}; `cargo xtask released {name}` builds its binary"
            ));
            left_out += &format!(" | test(from_{name}::)");
        } else {
            suite
                .attempt(&format!("release {name}"), || released::ensure(release, target_dir()))?;
        }
    }
    Some(left_out)
}

/// Builds and caches all that any test needs, and starts an engine.
fn build_with_lab(suite: &mut Suite) -> Option<(Runner, Lab)> {
    let (runner, prepared) = build(suite, prepare)?;
    let lab = suite.attempt("starting Docker", || prepared.and_then(|()| Lab::start()))?;
    Some((runner, lab))
}

/// Builds the tests. Also returns the result of `prepare`, without which some of them can still run.
fn build(suite: &mut Suite, prepare: fn() -> Result<()>) -> Option<(Runner, Result<()>)> {
    suite.attempt("build tools", || apt::ensure(&[apt::BUILD]).and_then(|()| runner::install()))?;
    if let Some(target) = target_dir() {
        say(&format!("building in {}", target.display()));
    }
    let prepared = thread::scope(|scope| {
        // Downloads mostly wait for the mirror and the disk, so they run alongside the compiler.
        let preparing =
            scope.spawn(|| Step::run("packages and images, beside the build", || Ok(prepare())));
        // Build all targets, so that the binary is built only once, with the same features as the
        // tests.
        let is_built =
            suite.step("build", make(&["build", "--workspace", "--all-targets", "--quiet"]));
        suite
            .record(preparing.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .filter(|_| is_built)
    })?;
    Some((suite.attempt("listing the tests", Runner::new)?, prepared))
}
