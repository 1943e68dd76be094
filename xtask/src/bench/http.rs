//! Benchmarks the node's HTTP proxy against HAProxy and Caddy.
//!
//! All three run on the same host and forward to the same nginx replica. The client shares the
//! machine's cores with them, so they are compared by CPU time instead of by request rate.

mod websockets;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use smr_integration::{Cluster, Rig, cpu};

use super::{
    hosts::say_load,
    stats::{table, verdict, verdict_at_least},
    traffic::{self, CONNECTIONS, Rounds, Server, command, first_response},
};
use crate::{
    apt,
    run::{output, timed},
};

/// Tools that this benchmark needs besides those of the tests.
const TOOLS: &[apt::Tool] =
    &[("haproxy", "haproxy"), ("caddy", "caddy"), ("wrk", "wrk"), ("ab", "apache2-utils")];

const BACKEND: &str = "bench-web-1";
const PLAIN_HOST: &str = "plain.test";
const TLS_HOST: &str = "tls.test";

/// A proxy under load.
struct Proxy {
    name: &'static str,
    pid: u32,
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
    let mut rig = Rig::start(1).context("cannot start a rig")?;
    let client = rig.add_bare_machine(100)?;
    let cluster = timed("starting a node and its replica", || {
        let cluster = Cluster::form_binary(&rig, &super::binary()?, "")?;
        let routes = format!(
            "routes: [{{host: {PLAIN_HOST}, tls: 'off'}}, {TLS_HOST}, {{host: {}, port: '{}'}}]",
            websockets::HOST,
            websockets::PORT
        );
        cluster[1].apply(&traffic::nginx(&rig, 1, "web", &routes)?)?;
        Ok(cluster)
    })?;
    let (certificate, key) = create_certificate(rig.dir())?;
    let backend = traffic::address(&rig, 1, BACKEND, "bridge")?;
    let haproxy = start_haproxy(&rig, &backend, &certificate)?;
    let caddy = start_caddy(&rig, &backend, &certificate, &key)?;
    let proxy = |name, pid, http_port, https_port| Proxy {
        name,
        pid,
        address: rig[1].address(),
        http_port,
        https_port,
    };
    let proxies = [
        proxy("smr", cluster[1].pid(), 80, 443),
        proxy("HAProxy", haproxy.pid(), 8080, 8443),
        proxy("Caddy", caddy.pid(), 9080, 9443),
    ];
    for proxy in &proxies {
        proxy.wait_ready(client)?;
    }
    say_load();
    // Memory comes first: what an allocator keeps after a load would hide part of the growth.
    timed(&format!("opening {sockets} WebSockets"), || {
        websockets::measure(&rig, client, rig[1].container_pid(BACKEND)?, &proxies[0], sockets)
    })?;
    compare_cpu_time(client, &proxies, rounds)
}

fn compare_cpu_time(client: u32, proxies: &[Proxy; 3], rounds: Rounds) -> Result<()> {
    let [ours, haproxy, caddy] = timed("measuring requests", || {
        // Open the connections to the backend.
        for proxy in proxies {
            proxy.request_micros(client, 1)?;
        }
        rounds.medians(proxies.each_ref(), |proxy| proxy.request_micros(client, rounds.seconds))
    })?;
    let mut parameters = None;
    let [our_rate, haproxy_rate] = timed("measuring TLS handshakes", || {
        rounds.medians([&proxies[0], &proxies[1]], |proxy| {
            let (rate, used) = proxy.handshakes(client, rounds.seconds)?;
            let first = parameters.get_or_insert_with(|| used.clone());
            ensure!(*first == used, "{} negotiated `{used}` instead of `{first}`", proxy.name);
            Ok(rate)
        })
    })?;
    let request = |name: &str, peer: f64, limit| {
        vec![
            "CPU time per request".to_owned(),
            format!("{ours:.1} us"),
            format!("{name}: {peer:.1} us"),
            verdict(ours / peer, limit),
        ]
    };
    let handshakes = vec![
        "full handshakes per CPU second".to_owned(),
        format!("{our_rate:.0}"),
        format!("HAProxy: {haproxy_rate:.0}"),
        verdict_at_least(our_rate / haproxy_rate, 0.9),
    ];
    println!("\nmedian of {} alternating rounds of {} s", rounds.count, rounds.seconds);
    println!("handshakes: {}\n", parameters.unwrap_or_default());
    table(
        &["", "smr", "baseline", "ratio"],
        &[request("HAProxy", haproxy, 1.5), request("Caddy", caddy, 0.5), handshakes],
    );
    Ok(())
}

impl Proxy {
    fn plain_url(&self) -> String {
        format!("http://{}:{}/", self.address, self.http_port)
    }

    fn wait_ready(&self, client: u32) -> Result<()> {
        first_response(client, &["--header", &format!("Host: {PLAIN_HOST}"), &self.plain_url()])?;
        let resolve = format!("{TLS_HOST}:{}:{}", self.https_port, self.address);
        let url = format!("https://{TLS_HOST}:{}/", self.https_port);
        first_response(client, &["--insecure", "--resolve", &resolve, &url]).map(drop)
    }

    /// Runs `load` and returns its result with the seconds of CPU time that the proxy used.
    fn cpu_seconds<T>(&self, load: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
        let before = cpu::process_cpu_time(self.pid)?;
        let result = load().with_context(|| format!("measure {}", self.name))?;
        Ok((result, cpu::process_cpu_time(self.pid)?.saturating_sub(before).as_secs_f64()))
    }

    /// Returns the CPU time of a plain HTTP/1.1 request on an open connection, in microseconds.
    fn request_micros(&self, client: u32, seconds: u32) -> Result<f64> {
        let header = format!("Host: {PLAIN_HOST}");
        let (requests, used) =
            self.cpu_seconds(|| traffic::wrk(client, &self.plain_url(), &header, seconds))?;
        Ok(used * 1e6 / requests)
    }

    /// Returns the handshakes per CPU second, each with one request, and the negotiated parameters.
    fn handshakes(&self, client: u32, seconds: u32) -> Result<(f64, String)> {
        // Unlike `wrk`, `ab` never resumes a session, and takes the server name from `Host`.
        let mut ab = command(client, "ab");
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

/// Creates a certificate with an ECDSA P-256 key, as the cluster's authority does. Returns the
/// paths of the certificate and the key, which is where HAProxy looks for it.
fn create_certificate(dir: &Path) -> Result<(PathBuf, PathBuf)> {
    let (certificate, key) = (dir.join("peers.pem"), dir.join("peers.pem.key"));
    let names = format!("subjectAltName=DNS:{TLS_HOST}");
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]);
    openssl.args(["-nodes", "-subj", "/CN=bench", "-addext", &names]);
    output(openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key))?;
    Ok((certificate, key))
}

/// Starts HAProxy with the work that the others do by default: it routes by host name, adds
/// `X-Forwarded-For` and shares backend connections among clients.
fn start_haproxy(rig: &Rig, backend: &str, certificate: &Path) -> Result<Server> {
    let sections = format!(
        " mode http\n option forwardfor\n http-reuse always\n\
         frontend all\n bind :8080\n bind :8443 ssl crt {}\n \
         use_backend web if {{ req.hdr(host),field(1,:) {PLAIN_HOST} {TLS_HOST} }}\n\
         backend web\n server web {backend}:80\n",
        certificate.display()
    );
    Server::haproxy(rig[1].namespace(), &rig.dir().join("haproxy.cfg"), 1024, &sections)
}

fn start_caddy(rig: &Rig, backend: &str, certificate: &Path, key: &Path) -> Result<Server> {
    let tls = format!("tls {} {}", certificate.display(), key.display());
    let text = format!(
        "{{\n admin off\n auto_https off\n}}\n\
         http://{PLAIN_HOST}:9080 {{\n reverse_proxy {backend}:80\n}}\n\
         https://{TLS_HOST}:9443 {{\n {tls}\n reverse_proxy {backend}:80\n}}\n"
    );
    let config = rig.dir().join("Caddyfile");
    fs::write(&config, text)?;
    let mut caddy = command(rig[1].namespace(), "caddy");
    caddy.args(["run", "--adapter", "caddyfile", "--config"]).arg(&config);
    // The machine's variables could name an outgoing proxy, or directories outside the rig.
    caddy.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    caddy.env("HOME", rig.dir()).env("GOMAXPROCS", "1");
    Server::start(&mut caddy, &rig.dir().join("caddy.log"))
}
