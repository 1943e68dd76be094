//! Benchmarks the overlay device against wireguard-go and the plain link, over the same link.

use anyhow::{Result, bail};

use crate::{
    apt,
    run::{cargo, output, run, timed},
};

/// Tools that only this benchmark needs.
const TOOLS: &[apt::Tool] = &[
    ("ip", "iproute2"),
    ("nsenter", "util-linux"),
    ("ping", "iputils-ping"),
    ("iperf3", "iperf3"),
    ("wg", "wireguard-tools"),
    ("wireguard-go", "wireguard-go"),
];

/// Runs the benchmark. `rest` holds the seconds per measurement and the number of rounds.
pub(super) fn overlay(rest: &[&str]) -> Result<()> {
    apt::ensure(&[TOOLS])?;
    if !apt::is_root() {
        bail!("network namespaces need root");
    }
    let package = ["--profile", "staging", "--package", "smr-overlay"];
    timed("building the device (profile staging)", || {
        let examples = ["--example", "device", "--example", "device_bench"];
        output(cargo().args(["build", "--quiet"]).args(package).args(examples))
    })?;
    let bench = ["--example", "device_bench", "--"];
    run(cargo().args(["run", "--quiet"]).args(package).args(bench).args(rest))
}
