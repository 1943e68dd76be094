//! Benchmarks virtual service addresses against direct replica addresses, and rule updates with
//! many services.

use anyhow::{Result, bail};

use crate::{
    apt,
    run::{cargo, run},
};

/// Tools that this benchmark needs.
const TOOLS: &[apt::Tool] =
    &[("ip", "iproute2"), ("unshare", "util-linux"), ("iperf3", "iperf3"), ("nft", "nftables")];

/// Runs the benchmark. `rest` holds the seconds per measurement and the number of rounds.
pub(super) fn vip(rest: &[&str]) -> Result<()> {
    apt::ensure(&[TOOLS])?;
    if !apt::is_root() {
        bail!("network namespaces need root");
    }
    let bench = ["--profile", "staging", "--package", "smr-host-net", "--example", "service_bench"];
    run(cargo().args(["run", "--quiet"]).args(bench).arg("--").args(rest))
}
