//! `cargo xtask test`, with `--long` and `--platform`. Together they run every test.

pub(crate) mod arm;
mod cpu_time;
pub(crate) mod explore;
mod groups;
mod prepare;
mod report;
mod results;
mod runner;

use std::{panic::resume_unwind, thread};

use anyhow::{Context, Result, bail};
use smr_integration::{DockerVersion, Lab, RELEASES, ReleasedCommit};

pub(crate) use self::{cpu_time::measure_test, prepare::prepare};
use self::{
    report::{Step, Suite},
    runner::{Run, Runner, in_ci, make, target_dir},
};
use crate::{
    apt, npm, released,
    run::{output, say},
};

/// Runs all steps that can run, even after a failure.
pub(crate) fn test(words: &[&str]) -> Result<()> {
    let mut suite = Suite::start();
    match words {
        [] => main_tests(&mut suite),
        ["--long"] => long_tests(&mut suite, &groups::long(), prepare::prepare_long_tests),
        ["--ci"] => long_tests(&mut suite, &groups::ci()?, prepare::prepare_ci),
        ["--platform"] => platform_tests(&mut suite),
        names if names.iter().all(|name| !name.starts_with('-')) => named_tests(&mut suite, names),
        _ => {
            bail!("give one of `--long`, `--platform`, `--ci` and `--arm`, or parts of test names")
        }
    };
    suite.end()
}

/// Like the functions below, returns `None` if a failure, which `suite` has recorded, prevents the
/// remaining steps.
fn main_tests(suite: &mut Suite) -> Option<()> {
    suite.step("format", make(&["fmt", "--all", "--check"]));
    suite.attempt("JavaScript tools", npm::ensure_packages);
    let (runner, prepared) = build(suite, prepare::prepare_main_flows)?;
    let lab = prepared.and_then(|()| Lab::start());
    if let Err(error) = &lab {
        suite.note(format!("no Docker engine for the tests: {error:#}"));
    }

    let filter = &groups::main();
    let run = Run { filter, lab: lab.as_ref().ok(), may_skip: true, ..Run::default() };
    // Tests leave the CPU idle while they wait, so clippy runs beside them at the lowest priority.
    let results = thread::scope(|scope| {
        let lints = scope.spawn(|| Step::run("clippy, beside the tests", clippy));
        let results = runner.first_attempt(suite, "crate tests and main flows", &run);
        let lints = lints.join().unwrap_or_else(|panic| resume_unwind(panic));
        if let Some(warnings) = suite.record(lints).flatten() {
            suite.note(format!("WARNING, an error in CI: {warnings}"));
        }
        results
    });
    runner.retry_failures(suite, &run, results?);
    // `--doc` would ignore `doctest = false`. Only documentation tests have `.rs` in their names.
    suite.step("documentation tests", make(&["test", "--workspace", "--quiet", "--", ".rs"]));
    Some(())
}

/// Returns the warnings of clippy, if any. Each Rust release adds lints, which must not fail the
/// tests of an unchanged checkout, so they are an error only in CI.
fn clippy() -> Result<Option<String>> {
    // On Linux the priority belongs to the thread, and its child processes inherit it.
    rustix::process::nice(19).context("lower the priority")?;

    let mut clippy = make(&["clippy", "--workspace", "--all-targets", "--quiet"]);
    match output(clippy.args(["--", "-D", "warnings"])) {
        Ok(_) => Ok(None),
        Err(error) if in_ci() => Err(error),
        Err(error) => Ok(Some(format!("{error:#}"))),
    }
}

fn long_tests(suite: &mut Suite, filter: &str, prepare: fn() -> Result<()>) -> Option<()> {
    let [.., newest] = RELEASES;
    build_releases(suite, &[newest])?;
    let (runner, lab) = build_with_lab(suite, prepare)?;

    runner.run(suite, "long tests", &Run { filter, lab: Some(&lab), ..Run::default() });
    Some(())
}

fn platform_tests(suite: &mut Suite) -> Option<()> {
    build_releases(suite, &RELEASES)?;
    let (runner, lab) = build_with_lab(suite, prepare)?;

    let filter = &groups::platform();
    runner.run(suite, "platform tests", &Run { filter, lab: Some(&lab), ..Run::default() });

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
    let (runner, lab) = build_with_lab(suite, prepare)?;
    let run = Run { filter: &groups::named(names), lab: Some(&lab), ..Run::default() };
    let results = runner.first_attempt(suite, "tests", &run)?;
    suite.add("tests", results);
    Some(())
}

/// Builds those of these releases whose binaries are not cached.
fn build_releases(suite: &mut Suite, releases: &[ReleasedCommit]) -> Option<()> {
    suite.attempt("binaries of releases", || {
        anyhow::ensure!(apt::is_root(), "these tests start Docker hosts, which needs root");
        apt::ensure(&[apt::BUILD])?;
        releases.iter().try_for_each(|release| released::ensure(*release, target_dir()))
    })
}

/// Builds the tests, fills their caches, and starts an engine.
fn build_with_lab(suite: &mut Suite, prepare: fn() -> Result<()>) -> Option<(Runner, Lab)> {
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
