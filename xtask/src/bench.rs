//! `cargo xtask bench NAME`: measures smr and a comparable product in the same run on the same
//! machine.

mod all;
mod apply;
mod dashboard;
mod distance;
mod failover;
mod growth;
mod headlines;
mod hosts;
mod http;
mod idle_cluster;
mod overlay;
mod page;
mod pause;
mod services;
mod ship;
mod survive;
mod swarm;
mod take_over;
mod traffic;
mod volume_move;

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, bail};
use smr_integration::Rig;

use crate::{
    apt,
    paths::target,
    run::{cargo, run, timed},
};

/// The names of all benchmarks.
const NAMES: &[&str] = &[
    "services",
    "ship",
    "failover",
    "survive",
    "http",
    "overlay",
    "move",
    "pause",
    "take-over",
    "distance",
    "workers",
    "idle-cluster",
    "apply",
    "growth",
    "dashboard",
    "raft",
];

/// Runs one benchmark. `rest` holds its arguments.
pub(crate) fn bench(name: &str, rest: &[&str]) -> Result<()> {
    match name {
        "all" => all::all(rest),
        "services" => services::services(&rig()?),
        "ship" => ship::ship(rest),
        "failover" => failover::failover(&rig()?),
        "survive" => survive::survive(rest),
        "http" => http::http(rest),
        "overlay" => overlay::overlay(rest),
        "move" => volume_move::volume_move(&rig()?),
        "pause" => pause::pause(rig()?),
        "distance" => distance::distance(&rig()?),
        "take-over" => {
            prepare()?;
            take_over::take_over()
        }
        "workers" => {
            prepare()?;
            run(program("bench-workers").arg(binary()?).args(rest))
        }
        "idle-cluster" => idle_cluster::idle_cluster(&rig()?),
        "apply" => prepare().and_then(|()| apply::apply()),
        "growth" => prepare().and_then(|()| growth::growth()),
        "dashboard" => {
            prepare()?;
            dashboard::dashboard()
        }
        "raft" => run(program("bench-raft").args(rest)),
        other => bail!("no bench `{other}`; there are `all`, {}", NAMES.join(", ")),
    }
}

/// Returns the command that runs a benchmark which links crates of the product.
fn program(name: &str) -> Command {
    let mut command = cargo();
    command.args(["run", "--profile", "staging", "--package", "smr-bench", "--bin", name, "--"]);
    command
}

/// Builds the optimized binary and starts several hosts with one engine each.
fn rig() -> Result<Rig> {
    prepare()?;
    Rig::start(hosts::HOSTS).context("cannot start a rig")
}

fn prepare() -> Result<()> {
    apt::ensure_test_tools()?;
    if !apt::is_root() {
        bail!("benches start an engine of their own, which needs root");
    }
    build_binary().map(drop)
}

/// Builds the optimized binary unless `SMR_BIN` names one, and returns its path.
pub(crate) fn build_binary() -> Result<PathBuf> {
    if env::var_os("SMR_BIN").is_none() {
        timed("building smr (profile staging)", || {
            run(cargo().args(["build", "--quiet", "--profile", "staging", "--package", "smr"]))
        })?;
    }
    binary()
}

/// Returns the binary under test: `SMR_BIN`, for example a release binary, or the `staging` build.
fn binary() -> Result<PathBuf> {
    match env::var_os("SMR_BIN") {
        Some(path) => Ok(path.into()),
        None => Ok(target()?.join("staging/smr")),
    }
}

/// Returns the binary under test, and the earlier one that `SMR_BIN_BEFORE` names, each with its name in tables.
fn binaries() -> Result<Vec<(&'static str, PathBuf)>> {
    let before = env::var_os("SMR_BIN_BEFORE").map(|path| ("before", path.into()));
    Ok([("smr", binary()?)].into_iter().chain(before).collect())
}
