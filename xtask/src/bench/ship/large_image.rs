//! The release of one changed line in an image of 200 MB, to one node and to three.

use std::{
    fmt::Write as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use smr_integration::{
    Cluster, Developer, Rig,
    figures::{Target, comparison, table},
    wait,
};

use super::{ROUNDS, Registry, docker};
use crate::bench::{binaries, hosts::LIMIT, swarm::Swarm};

/// The published ports of `smr` and of Swarm, which share the hosts.
const PORTS: [u16; 2] = [8080, 8090];

const COMPOSE: &str = "services:
  web:
    build: .
    image: $IMAGE
    command: httpd -f -h /www
    stop_signal: SIGKILL
    ports: [{target: 80, published: $PORT, mode: host}]
    deploy: {mode: global, update_config: {parallelism: 0}}
";

/// The results of each round, for `smr` and for Swarm.
type Results = [Vec<f64>; 2];

pub(super) fn compare() -> Result<()> {
    let (mut rows, mut peer) = (Vec::new(), String::new());
    for (name, binary) in binaries()? {
        for (nodes, label) in [(1, "one node"), (3, "three nodes")] {
            let rig = Rig::start(nodes + 1)?;
            let [seconds, kilobytes] = measure(&rig, &binary, nodes)?;

            rows.push(comparison(&format!("{name}: {label}, s"), seconds, Target::AtMost(0.5)));
            rows.push(comparison("sent by the laptop, kB", kilobytes, Target::None));
            peer = Swarm::name(&rig)?;
        }
    }
    table(&["", "smr", &peer, "Ratio"], &rows);
    Ok(())
}

/// The last host is the laptop. Returns the seconds, and the kilobytes that it sent.
fn measure(rig: &Rig, binary: &Path, nodes: u32) -> Result<[Results; 2]> {
    let registry = Registry::start(rig, 1)?;
    let cluster = Cluster::prepare_binary(rig, binary, "")?.without_last().start()?;
    let developer = &Developer::new(&rig[nodes + 1], binary, &cluster[1])?;
    developer.write("compose.yaml", COMPOSE)?;
    developer.write("Dockerfile", "FROM busybox\nCOPY library /\nCOPY index.html /www/\n")?;
    developer.ok("head -c 200000000 /dev/urandom >library")?;

    let (manager, address) = (docker(rig, 1), rig[1].address());
    developer.ok(&format!("{manager} swarm init --advertise-addr {address}"))?;
    for host in 2..=nodes {
        let token = format!("$({manager} swarm join-token -q manager)");
        developer.ok(&format!("{} swarm join --token {token} {address}", docker(rig, host)))?;
    }

    // Swarm pulls nothing by itself on these hosts.
    let mut pulls = String::new();
    (1..=nodes).try_for_each(|it| write!(pulls, "{} pull $IMAGE & ", docker(rig, it)))?;
    let scripts = [
        "IMAGE=web smrctl apply . --build --wait".to_owned(),
        format!(
            "export IMAGE={}/web:$(cat index.html); docker build -t $IMAGE .; docker push $IMAGE; \
             {pulls} wait; timeout 120 {manager} stack deploy --detach=false -c compose.yaml shop",
            registry.address
        ),
    ];

    let [mut seconds, mut kilobytes] = <[Results; 2]>::default();
    for round in 0..=ROUNDS {
        for (way, (script, port)) in scripts.iter().zip(PORTS).enumerate() {
            let (before, version) = (bytes_sent(developer)?, format!("{round}-{way}"));
            developer.write("index.html", &version)?;
            let deploy = || developer.ok(&format!("export PORT={port}; {script}")).map(drop);
            let time = time_until(deploy, || answers(rig, nodes, port, &version))?;

            // The first round sends the whole image.
            if round > 0 {
                seconds[way].push(time.as_secs_f64());
                kilobytes[way].push((bytes_sent(developer)? - before) as f64 / 1e3);
            }
        }
    }
    Ok([seconds, kilobytes])
}

/// Waits until every node serves this version.
fn answers(rig: &Rig, nodes: u32, port: u16, version: &str) -> Result<()> {
    let url = format!("http://127.0.0.1:{port}/");
    (1..=nodes).try_for_each(|host| {
        wait("the new version", LIMIT, || match rig[host].curl(&["--max-time", "0.2", &url]) {
            Ok(page) if page.trim() == version => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

/// Runs both to their ends, and returns the time that `effect` took.
fn time_until(
    cause: impl FnOnce() -> Result<()>,
    effect: impl FnOnce() -> Result<()> + Send,
) -> Result<Duration> {
    let start = Instant::now();
    thread::scope(|scope| {
        let effect = scope.spawn(|| effect().map(|()| start.elapsed()));
        cause().inspect_err(|error| eprintln!("{error}"))?;
        effect.join().ok().context("the requests panicked")?
    })
}

/// Returns what all links of the laptop have sent, except for loopback.
fn bytes_sent(developer: &Developer) -> Result<u64> {
    let links = developer.ok("grep -v lo: /proc/net/dev")?.stdout;
    Ok(links
        .lines()
        .filter_map(|it| it.split_once(':')?.1.split_whitespace().nth(8)?.parse::<u64>().ok())
        .sum())
}
