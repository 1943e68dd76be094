//! `cargo xtask bench NAME`: measures smr and a comparable product in the same run on the same
//! machine.

mod all;
mod api;
mod apply;
mod backup;
mod dashboard;
mod deploy;
mod dns;
mod docker;
mod failover;
mod gitops;
mod headlines;
mod hosts;
mod http;
mod idle;
mod idle_cluster;
mod ingress;
mod overlay;
mod page;
mod plain;
mod requests;
mod restart;
mod schedule;
mod services;
mod ship;
mod spread;
mod stats;
mod swarm;
mod traffic;
mod vip;
mod volume_move;

use std::{env, path::PathBuf};

use anyhow::{Context, Result, bail};
use smr_integration::{Lab, Rig};

use crate::{
    apt,
    paths::target,
    run::{cargo, run, timed},
};

/// Tools that only the store benchmarks need.
const STORE: &[apt::Tool] = &[("etcd", "etcd-server"), ("strace", "strace")];

/// The names of all benchmarks.
const NAMES: &[&str] = &[
    "deploy",
    "ship",
    "restart",
    "api",
    "apply",
    "store",
    "raft",
    "idle",
    "idle-cluster",
    "services",
    "workers",
    "backup",
    "move",
    "schedule",
    "failover",
    "spread",
    "overlay",
    "vip",
    "ingress",
    "http",
    "dns",
    "docker",
    "gitops",
    "dashboard",
];

/// Runs one benchmark. `rest` holds its arguments; `failover --alone` skips the comparison with
/// Swarm.
pub(crate) fn bench(name: &str, rest: &[&str]) -> Result<()> {
    match name {
        "all" => all::all(rest),
        "apply" => apply::apply(&rig()?),
        "store" => of_store("bench-store", rest),
        "raft" => of_store("bench-raft", rest),
        "workers" => {
            prepare()?;
            run(cargo()
                .args([
                    "run",
                    "--profile",
                    "staging",
                    "--package",
                    "smr-bench",
                    "--bin",
                    "bench-workers",
                    "--",
                ])
                .arg(binary()?)
                .args(rest))
        }
        "schedule" => schedule::schedule(),
        "overlay" => overlay::overlay(rest),
        "vip" => vip::vip(rest),
        "ingress" => ingress::ingress(rest),
        "http" => http::http(rest),
        "dns" => dns::dns(),
        "docker" => docker::docker(rest),
        "dashboard" => dashboard::dashboard(),
        "deploy" => deploy::deploy(&lab()?),
        "ship" => ship::ship(),
        "restart" => restart::restart(&lab()?),
        "backup" => backup::backup(&lab()?),
        "api" => api::api(&lab()?),
        "idle" => idle::idle(&lab()?),
        "gitops" => gitops::gitops(&lab()?),
        "failover" => failover::failover(&rig()?, rest.contains(&"--alone")),
        "move" => volume_move::volume_move(&rig()?),
        "spread" => spread::spread(&rig()?),
        "services" => services::services(&rig()?, rest),
        "idle-cluster" => idle_cluster::idle_cluster(&rig()?),
        other => bail!("no bench `{other}`; there are `all`, {}", NAMES.join(", ")),
    }
}

fn of_store(program: &str, rest: &[&str]) -> Result<()> {
    apt::ensure(&[STORE])?;
    run(cargo()
        .args(["run", "--profile", "staging", "--package", "smr-bench"])
        .args(["--bin", program, "--"])
        .args(rest))
}

/// Builds the optimized binary and starts several hosts with one engine each.
fn rig() -> Result<Rig> {
    prepare()?;
    Rig::start(hosts::HOSTS).context("cannot start a rig")
}

/// Builds the optimized binary and starts a lab with its own engine.
fn lab() -> Result<Lab> {
    prepare()?;
    Lab::start().context("cannot start a lab")
}

fn prepare() -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::TESTS])?;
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

/// Starts a node from the binary under test.
fn node<'lab>(lab: &'lab Lab, extra: &str) -> Result<smr_integration::Node<'lab>> {
    smr_integration::Node::start_binary(lab, &binary()?, extra)
}

/// Returns the binary under test: `SMR_BIN`, for example a release binary, or the `staging` build.
fn binary() -> Result<PathBuf> {
    match env::var_os("SMR_BIN") {
        Some(path) => Ok(path.into()),
        None => Ok(target()?.join("staging/smr")),
    }
}
