//! Benchmarks the node's HTTP proxy against HAProxy, nginx, Traefik and Caddy.
//!
//! All run on the same host and forward to the same nginx replica. The client shares the machine's
//! cores with them, so CPU time tells more than the request rate.

mod load;
mod peers;
mod report;
mod websockets;

use std::{env, path::Path};

use anyhow::{Context, Result, ensure};
use smr_integration::{
    Cluster, Rig, cpu,
    figures::{Target, comparison, table},
};

use self::{
    load::{LOADS, Load},
    report::Sample,
};
use super::{
    hosts::say_load,
    traffic::{self, CONNECTIONS, Rounds, command, first_response},
};
use crate::{
    apt,
    run::{output, timed},
};

/// Tools that this benchmark needs besides those of the tests.
const TOOLS: &[apt::Tool] =
    &[("h2load", "nghttp2-client"), ("wrk", "wrk"), ("ab", "apache2-utils")];

const BACKEND: &str = "bench-web-1";
const PLAIN_HOST: &str = "plain.test";
const TLS_HOST: &str = "tls.test";

/// Ratios are to the better proxy of a kind.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Ours,
    /// The binary in `SMR_BIN_BEFORE`.
    Before,
    InC,
    InGo,
}

/// A proxy under load.
#[derive(Clone)]
struct Proxy {
    name: String,
    kind: Kind,
    pid: u32,
    /// A process in the network namespace of its client.
    client: u32,
    address: String,
    http_port: u16,
    https_port: u16,
}

/// Runs the benchmark. `rest` holds the seconds per measurement and the number of rounds.
pub(super) fn http(rest: &[&str]) -> Result<()> {
    let rounds = Rounds::parse(rest)?;
    super::prepare()?;
    apt::ensure(&[TOOLS])?;
    let sockets = websockets::raise_file_limit()?;
    let mut nodes = vec![("smr", Kind::Ours, super::binary()?)];
    nodes.extend(env::var_os("SMR_BIN_BEFORE").map(|it| ("before", Kind::Before, it.into())));
    let rigs = nodes.iter().map(|_| start_rig()).collect::<Result<Vec<_>>>()?;
    let (mut clusters, mut proxies) = (Vec::new(), Vec::new());
    for ((name, kind, binary), &(ref rig, client)) in nodes.into_iter().zip(&rigs) {
        let cluster = timed("starting a node and its replica", || start_node(rig, &binary))?;
        let (name, pid, address) = (name.to_owned(), cluster[1].pid(), rig[1].address());
        proxies.push(Proxy { name, kind, pid, client, address, http_port: 80, https_port: 443 });
        clusters.push(cluster);
    }
    let (rig, _) = &rigs[0];
    let (peers, _servers) = timed("starting the peers", || peers::start(rig, &proxies[0]))?;
    proxies.extend_from_slice(&peers);
    proxies.iter().try_for_each(Proxy::wait_ready)?;
    say_load();
    // Memory comes first: what an allocator keeps after a load would hide part of the growth.
    for ((rig, client), node) in rigs.iter().zip(&proxies) {
        timed(&format!("opening {sockets} WebSockets: {}", node.name), || {
            websockets::measure(rig, *client, rig[1].container_pid(BACKEND)?, node, sockets)
        })?;
    }
    let measure = |load: &Load| {
        timed(&format!("measuring {}", load.name), || {
            // Open the connections to the backend.
            proxies.iter().try_for_each(|proxy| load.run(rig.dir(), proxy, 1).map(drop))?;
            rounds.samples(&proxies, |proxy| proxy.sample(load, rig.dir(), rounds.seconds))
        })
    };
    report::print(&proxies, &LOADS.iter().map(measure).collect::<Result<Vec<_>>>()?);
    compare_handshakes([&proxies[0], &peers[0]], rounds)
}

/// Returns one host, and a process in the namespace of its client.
fn start_rig() -> Result<(Rig, u32)> {
    let mut rig = Rig::start(1).context("cannot start a rig")?;
    let client = rig.add_bare_machine(100)?;
    Ok((rig, client))
}

fn start_node<'rig>(rig: &'rig Rig, binary: &Path) -> Result<Cluster<'rig>> {
    let cluster = Cluster::form_binary(rig, binary, "")?;
    let routes = format!(
        "routes: [{{host: {PLAIN_HOST}, tls: 'off'}}, {TLS_HOST}, {{host: {}, port: '{}'}}]",
        websockets::HOST,
        websockets::PORT
    );
    let file = cluster[1].file("web.yaml", &traffic::nginx(rig, 1, "web", &routes)?)?;

    // `--wait` would wait for the port of the WebSockets, which opens later.
    cluster[1].ok(&["apply", &file])?;
    cluster.wait_running("the backend", BACKEND, traffic::PATIENCE, |it| !it.is_empty())?;
    Ok(cluster)
}

fn compare_handshakes(proxies: [&Proxy; 2], rounds: Rounds) -> Result<()> {
    let mut parameters = None;
    let rates = timed("measuring TLS handshakes", || {
        rounds.samples(&proxies, |proxy| {
            let (rate, used) = proxy.handshakes(rounds.seconds)?;
            let first = parameters.get_or_insert_with(|| used.clone());
            ensure!(*first == used, "{} negotiated `{used}` instead of `{first}`", proxy.name);
            Ok(rate)
        })
    })?;
    let rates = [0, 1].map(|proxy| rates[proxy].clone());
    let row = comparison("full handshakes per CPU second", rates, Target::None);
    table(&["TLS 1.3", "smr", &proxies[1].name, "Ratio"], &[row]);
    Ok(())
}

impl Proxy {
    fn plain_url(&self) -> String {
        format!("http://{}:{}/", self.address, self.http_port)
    }

    fn wait_ready(&self) -> Result<()> {
        first_response(
            self.client,
            &["--header", &format!("Host: {PLAIN_HOST}"), &self.plain_url()],
        )?;
        let resolve = format!("{TLS_HOST}:{}:{}", self.https_port, self.address);
        let url = format!("https://{TLS_HOST}:{}/", self.https_port);
        first_response(self.client, &["--insecure", "--resolve", &resolve, &url]).map(drop)
    }

    /// Runs `load` and returns its result with the seconds of CPU time that the proxy used.
    fn cpu_seconds<T>(&self, load: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
        let before = cpu::process_cpu_time(self.pid)?;
        let result = load().with_context(|| format!("measure {}", self.name))?;
        Ok((result, cpu::process_cpu_time(self.pid)?.saturating_sub(before).as_secs_f64()))
    }

    fn sample(&self, load: &Load, dir: &Path, seconds: u32) -> Result<Sample> {
        let (responses, used) = self.cpu_seconds(|| load.run(dir, self, seconds))?;
        Ok(Sample {
            cpu_micros: used * 1e6 / responses.count,
            rate: responses.count / responses.seconds,
            p99_millis: responses.p99_micros / 1e3,
        })
    }

    /// Returns the handshakes per CPU second, each with one request, and the negotiated parameters.
    fn handshakes(&self, seconds: u32) -> Result<(f64, String)> {
        // `ab` never resumes a session, and takes the server name from `Host`.
        let mut ab = command(self.client, "ab");
        // Servers differ in whether they follow a machine's preference for another key exchange.
        ab.env("OPENSSL_CONF", "/dev/null");
        ab.args(["-q", "-f", "TLS1.3", "-c", CONNECTIONS, "-t", &seconds.to_string()]);
        ab.args(["-n", "1000000", "-H", &format!("Host: {TLS_HOST}")]);
        ab.arg(format!("https://{}:{}/", self.address, self.https_port));
        let (report, used) = self.cpu_seconds(|| output(&mut ab))?;
        let field = |label: &str| {
            let value = report.lines().find_map(|line| line.strip_prefix(label));
            value.map(str::trim).with_context(|| format!("no `{label}` in:\n{report}"))
        };
        let has_failures = field("Failed requests:")? != "0" || field("Non-2xx").is_ok();
        ensure!(!has_failures, "requests through {} failed:\n{report}", self.name);
        // These name the version, the cipher, the size of the server's key and the key exchange.
        let parameters = format!("{}, {}", field("SSL/TLS Protocol:")?, field("Server Temp Key:")?);
        Ok((field("Complete requests:")?.parse::<f64>()? / used, parameters))
    }
}
