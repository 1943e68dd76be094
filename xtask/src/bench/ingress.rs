//! Benchmarks ports with `mode: ingress` against Docker's published ports, the plain overlay and
//! HAProxy in TCP mode.
//!
//! The client is a machine outside the cluster and always connects to host 1. The replica `near`
//! runs on that host, and `far` on host 2.

mod change;

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use smr_integration::{Cluster, Rig, in_network};

use super::{
    hosts::say_load,
    stats::{percentile, table, verdict, verdict_at_least},
    traffic::{self, PATIENCE, Rounds, Server, first_response},
};
use crate::{apt, run::timed};

/// Tools that this benchmark needs besides those of the tests.
const TOOLS: &[apt::Tool] = &[("wrk", "wrk")];

/// Requests per latency measurement.
const REQUESTS: usize = 2000;

const NEAR: &str = "bench-near-1";
const FAR: &str = "bench-far-1";

/// Ports from 8080 lead to nginx, and those from 5201 to iperf3.
const NEAR_SPEC: &str = "networks: [{group: internal, name: cluster}]
  ports:
    - {container: '80', host: '8080', mode: ingress}
    - {container: '81', host: '8081', mode: host}
    - {container: '5201', host: '5201', mode: ingress}
    - {container: '5202', host: '5202', mode: host}";
const FAR_SPEC: &str = "networks: [{group: internal, name: cluster}]
  ports:
    - {container: '80', host: '8082', mode: ingress}
    - {container: '5203', host: '5203', mode: ingress}";
const HAPROXY_PORT: u16 = 8083;

/// One way from a client to a replica.
struct Path {
    /// A process in the client's network namespace.
    client: u32,
    nginx: SocketAddr,
    /// The port of iperf3, which is the same on the host and in the container.
    iperf_port: u16,
    /// The replica's process.
    replica: u32,
}

/// Runs the benchmark. `rest` holds the seconds per measurement and the number of rounds.
pub(super) fn ingress(rest: &[&str]) -> Result<()> {
    let rounds = Rounds::parse(rest)?;
    super::prepare()?;
    apt::ensure(&[TOOLS])?;
    let mut rig = Rig::start(2).context("cannot start a rig")?;
    let mut machine = |number| anyhow::Ok((rig.add_bare_machine(number)?, rig.address_of(number)));
    let clients = [machine(100)?, machine(101)?];
    let cluster = timed("starting two nodes and their replicas", || {
        let cluster = Cluster::form_binary(&rig, &super::binary()?, "")?;
        cluster[1].apply(&traffic::nginx(&rig, 1, "near", NEAR_SPEC)?)?;
        cluster[1].apply(&traffic::nginx(&rig, 2, "far", FAR_SPEC)?)?;
        Ok(cluster)
    })?;
    say_load();
    compare(&rig, &clients[0], rounds)?;
    change::measure(&rig, &cluster[1], &clients, rounds)
}

fn compare(rig: &Rig, (client, client_address): &(u32, String), rounds: Rounds) -> Result<()> {
    let (client, entry) = (*client, rig[1].address());
    let (near, far) = (rig[1].container_pid(NEAR)?, rig[2].container_pid(FAR)?);
    let path = |client, address: &str, port, iperf_port, replica| {
        let nginx = SocketAddr::new(address.parse()?, port);
        anyhow::Ok(Path { client, nginx, iperf_port, replica })
    };
    let local = path(client, &entry, 8080, 5201, near)?;
    let docker = path(client, &entry, 8081, 5202, near)?;
    let remote = path(client, &entry, 8082, 5203, far)?;
    // The overlay accepts no outside clients, so this baseline starts in a container on host 1.
    let overlay = path(near, &traffic::address(rig, 2, FAR, "cluster")?, 80, 5204, far)?;

    let backend = traffic::address(rig, 1, NEAR, "bridge")?;
    let section = format!("listen tcp\n bind :{HAPROXY_PORT}\n server near {backend}:80\n");
    let config = rig.dir().join("haproxy.cfg");
    let _haproxy = Server::haproxy(rig[1].namespace(), &config, 256, &section)?;
    let haproxy_url = format!("http://{entry}:{HAPROXY_PORT}/");
    first_response(client, &[&haproxy_url])?;
    first_response(near, &[&overlay.url()])?;
    for path in [&local, &docker, &remote] {
        // Any other address means that a process relays the connection, not the kernel.
        let seen = first_response(client, &[&path.url()])?;
        ensure!(seen == *client_address, "the replica behind {} sees `{seen}`", path.nginx);
    }

    let mut rows = Vec::new();
    let pairs = [
        ("local replica", &local, "Docker's port", &docker, 0.95),
        ("remote replica", &remote, "plain overlay", &overlay, 0.9),
    ];
    for (name, ours, peer_name, peer, limit) in pairs {
        timed(&format!("measuring the {name}"), || {
            let [our_rate, peer_rate] =
                rounds.medians([ours, peer], |path| path.throughput(rig, rounds.seconds))?;
            rows.push(vec![
                format!("{name}, throughput"),
                format!("{our_rate:.2} Gbit/s"),
                format!("{peer_name}: {peer_rate:.2} Gbit/s"),
                format!("ratio {}", verdict_at_least(our_rate / peer_rate, limit)),
            ]);
            let [our_time, peer_time] = rounds.medians([ours, peer], |path| path.p99_ms())?;
            rows.push(vec![
                format!("{name}, p99 of a request"),
                format!("{our_time:.3} ms"),
                format!("{peer_name}: {peer_time:.3} ms"),
                format!("added ms {}", verdict(our_time - peer_time, 0.3)),
            ]);
            Ok(())
        })?;
    }
    // Docker's port is the same kernel NAT without our rules, so it shows what can be reached.
    let [ours, peer, limit] = timed("measuring new connections", || {
        rounds.medians([local.url(), haproxy_url, docker.url()], |url| {
            let requests = traffic::wrk(client, url, "Connection: close", rounds.seconds)?;
            Ok(requests / f64::from(rounds.seconds))
        })
    })?;
    rows.push(vec![
        "new connections".to_owned(),
        format!("{ours:.0}/s"),
        format!("HAProxy: {peer:.0}/s"),
        format!("ratio {}", verdict_at_least(ours / peer, 1.5)),
    ]);
    rows.push(vec![
        "new connections".to_owned(),
        format!("{ours:.0}/s"),
        format!("Docker's port: {limit:.0}/s"),
        format!("ratio {:.2}", ours / limit),
    ]);
    println!("\nmedian of {} alternating rounds of {} s\n", rounds.count, rounds.seconds);
    table(&["", "smr", "baseline", "result"], &rows);
    println!();
    Ok(())
}

impl Path {
    fn url(&self) -> String {
        format!("http://{}/", self.nginx)
    }

    /// Returns the throughput of one TCP stream to the replica, in Gbit/s.
    fn throughput(&self, rig: &Rig, seconds: u32) -> Result<f64> {
        let address = SocketAddr::new(self.nginx.ip(), self.iperf_port);
        traffic::iperf(rig, self.client, (self.replica, address), 1, seconds)
    }

    /// Returns the 99th percentile of sequential requests, in milliseconds. Each opens a new
    /// connection, because only a connection's first packet passes the rules.
    fn p99_ms(&self) -> Result<f64> {
        let request = |_| {
            let start = Instant::now();
            let mut stream = TcpStream::connect_timeout(&self.nginx, PATIENCE)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut response = Vec::with_capacity(1024);
            stream.take(1024).read_to_end(&mut response)?;
            ensure!(response.starts_with(b"HTTP/1.1 200"), "the response is not `200 OK`");
            Ok(start.elapsed())
        };
        let times =
            in_network(self.client, || (0..REQUESTS).map(request).collect::<Result<Vec<_>>>());
        let times = times.with_context(|| format!("request to {}", self.nginx))?;
        Ok(percentile(&times, 0.99).as_secs_f64() * 1e3)
    }
}
