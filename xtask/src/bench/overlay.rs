//! Benchmarks the overlay between two real nodes against wireguard-go on the same hosts.

use std::{net::SocketAddr, path::Path};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{
    Cluster, CurrentProgram, Rig, cpu,
    figures::{Target, comparison, table},
    program_version, wait,
};

use super::{
    hosts::say_load,
    traffic::{self, PATIENCE, Rounds, Server, command},
};
use crate::run::output;

/// wireguard-go's hosts have this address and their number.
const PEER_NETWORK: &str = "10.89.0.";

/// A tunnel from the first host to the second.
struct Tunnel<'rig> {
    rig: &'rig Rig,
    address: String,
    /// The processes at both ends.
    pids: [u32; 2],
}

/// Runs the benchmark. `rest` holds the seconds per measurement and the number of rounds.
pub(super) fn overlay(rest: &[&str]) -> Result<()> {
    let rounds = Rounds::parse(rest)?;
    super::prepare()?;
    let program = CurrentProgram::WIREGUARD_GO.program()?;
    let binaries = super::binaries()?;
    let rigs = binaries.iter().map(|_| Rig::start(2).context("cannot start a rig"));
    let rigs = rigs.collect::<Result<Vec<_>>>()?;

    let rig = &rigs[0];
    eventually(rig, 1, "umask 077; wg genkey >key1; wg genkey >key2")?;
    let peers = [start_peer(rig, &program, 1)?, start_peer(rig, &program, 2)?];
    let (address, pids) = (format!("{PEER_NETWORK}2"), peers.each_ref().map(Server::pid));
    let (mut tunnels, mut clusters) = (vec![Tunnel { rig, address, pids }], Vec::new());
    for ((_, binary), rig) in binaries.iter().zip(&rigs) {
        let cluster = Cluster::form_binary(rig, binary, "")?;
        tunnels.push(Tunnel::of_nodes(rig, &cluster)?);
        clusters.push(cluster);
    }
    for tunnel in &tunnels {
        eventually(tunnel.rig, 1, &format!("ping -c1 -W1 {}", tunnel.address))?;
    }
    say_load();

    let mut rows = Vec::new();
    for (name, streams) in [("1 stream", 1), ("4 streams", 4)] {
        let samples = rounds.samples(&tunnels, |it| it.measure(streams, rounds.seconds))?;
        let units = [("Gbit/s", Target::AtLeast(2.5)), ("CPU seconds per Gbit", Target::None)];

        for (figure, (unit, target)) in units.into_iter().enumerate() {
            for (own, prefix) in samples[1..].iter().zip(["", "before: "]) {
                let figures = [own, &samples[0]].map(|all| all.iter().map(|it| it[figure]));
                rows.push(comparison(&format!("{prefix}{name}, {unit}"), figures, target));
            }
        }
    }
    let peer = format!("wireguard-go {}", program_version(&program, "--version")?);
    table(&["TCP", "smr", &peer, "Ratio"], &rows);
    Ok(())
}

impl<'rig> Tunnel<'rig> {
    fn of_nodes(rig: &'rig Rig, cluster: &Cluster<'_>) -> Result<Self> {
        let link = eventually(rig, 2, "ip -4 -j address show smr0 | grep local")?;
        let link: Value = serde_json::from_str(&link)?;
        let address = link[0]["addr_info"][0]["local"].as_str().context("`smr0` has no address")?;

        Ok(Self { rig, address: address.to_owned(), pids: [1, 2].map(|host| cluster[host].pid()) })
    }

    /// Returns the throughput, and the CPU time of both ends per Gbit.
    fn measure(&self, streams: u32, seconds: u32) -> Result<[f64; 2]> {
        let rig = self.rig;
        let used = || -> Result<f64> {
            self.pids.iter().map(|pid| Ok(cpu::process_cpu_time(*pid)?.as_secs_f64())).sum()
        };
        let server = (rig[2].namespace(), SocketAddr::new(self.address.parse()?, 5201));
        let before = used()?;
        let rate = traffic::iperf(rig, rig[1].namespace(), server, streams, seconds)?;
        Ok([rate, (used()? - before) / (rate * f64::from(seconds))])
    }
}

fn start_peer(rig: &Rig, program: &Path, host: u32) -> Result<Server> {
    // All hosts share the directory of the control sockets, which are named after their devices.
    let (device, other) = (format!("smr-bench{host}"), 3 - host);
    let mut peer = command(rig[host].namespace(), program);
    let server = Server::start(peer.args(["-f", &device]), &rig.dir().join(&device))?;
    let script = format!(
        "wg set {device} private-key key{host} listen-port 51821 peer $(wg pubkey <key{other}) \
         endpoint {}:51821 allowed-ips {PEER_NETWORK}{other}
         ip address replace {PEER_NETWORK}{host}/24 dev {device}; ip link set {device} up",
        rig[other].address()
    );
    eventually(rig, host, &script)?;
    Ok(server)
}

/// Repeats a script on a host until it succeeds, and returns its output.
fn eventually(rig: &Rig, host: u32, script: &str) -> Result<String> {
    wait(script, PATIENCE, || {
        let mut shell = command(rig[host].namespace(), "sh");
        output(shell.args(["-ec", script]).current_dir(rig.dir())).map_err(|it| format!("{it:#}"))
    })
}
