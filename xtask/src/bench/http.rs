//! Benchmarks the node's HTTP proxy against HAProxy and nginx.
//!
//! All three run on the same host and forward to the same nginx replica. The client shares the
//! machine's cores with them, so they are compared by CPU time instead of by request rate.

mod load;
mod websockets;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use smr_integration::{Cluster, Rig, cpu};

use self::load::{Client, LOADS};
use super::{
    hosts::say_load,
    stats::{median, percentile, table, verdict, verdict_at_least},
    traffic::{self, CONNECTIONS, Rounds, Server, command, first_response},
};
use crate::{
    apt,
    run::{output, timed},
};

/// Tools that this benchmark needs besides those of the tests.
const TOOLS: &[apt::Tool] = &[
    ("haproxy", "haproxy"),
    ("nginx", "nginx"),
    ("h2load", "nghttp2-client"),
    ("ab", "apache2-utils"),
];

/// The limit for our figure divided by the better peer's.
const TARGET: f64 = 1.1;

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
    let nginx = start_nginx(&rig, &backend, &certificate, &key)?;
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
        proxy("nginx", nginx.pid(), 9080, 9443),
    ];
    for proxy in &proxies {
        proxy.wait_ready(client)?;
    }
    say_load();
    // Memory comes first: what an allocator keeps after a load would hide part of the growth.
    timed(&format!("opening {sockets} WebSockets"), || {
        websockets::measure(&rig, client, rig[1].container_pid(BACKEND)?, &proxies[0], sockets)
    })?;
    compare_requests(&Client { namespace: client, dir: rig.dir() }, &proxies, rounds)?;
    compare_handshakes(client, [&proxies[0], &proxies[1]], rounds)
}

/// Compares `smr`, the first of `proxies`, with the better of the others under each load.
fn compare_requests(client: &Client<'_>, proxies: &[Proxy; 3], rounds: Rounds) -> Result<()> {
    let (mut cpu_rows, mut latency_rows) = (Vec::new(), Vec::new());
    for load in LOADS {
        let mut latencies = Vec::new();
        let micros = timed(&format!("measuring {}", load.name), || {
            // Open the connections to the backend.
            for proxy in proxies {
                load.run(client, proxy, 1)?;
            }
            rounds.medians(proxies.each_ref(), |proxy| {
                let (times, used) =
                    proxy.cpu_seconds(|| load.run(client, proxy, rounds.seconds))?;
                latencies.push(percentile(&times, 0.99));
                Ok(used * 1e6 / times.len() as f64)
            })
        })?;
        let p99 = [0, 1, 2].map(|first| {
            let own: Vec<_> = latencies.iter().copied().skip(first).step_by(3).collect();
            median(&own).as_secs_f64() * 1e3
        });
        let row = |figures: [f64; 3], unit: &str| {
            let ratio = verdict(figures[0] / figures[1].min(figures[2]), TARGET);
            let cells = figures.map(|it| format!("{it:.1} {unit}"));
            [load.name.to_owned()].into_iter().chain(cells).chain([ratio]).collect()
        };
        cpu_rows.push(row(micros, "µs"));
        latency_rows.push(row(p99, "ms"));
    }
    let header = |title| [title, "smr", "HAProxy", "nginx", "Ratio to the better one"];
    table(&header("CPU time per request"), &cpu_rows);
    table(&header("p99 latency"), &latency_rows);
    Ok(())
}

fn compare_handshakes(client: u32, proxies: [&Proxy; 2], rounds: Rounds) -> Result<()> {
    let mut parameters = None;
    let [ours, haproxy] = timed("measuring TLS handshakes", || {
        rounds.medians(proxies, |proxy| {
            let (rate, used) = proxy.handshakes(client, rounds.seconds)?;
            let first = parameters.get_or_insert_with(|| used.clone());
            ensure!(*first == used, "{} negotiated `{used}` instead of `{first}`", proxy.name);
            Ok(rate)
        })
    })?;
    let row = vec![
        "full handshakes per CPU second".to_owned(),
        format!("{ours:.0}"),
        format!("{haproxy:.0}"),
        verdict_at_least(ours / haproxy, 0.9),
    ];
    table(&["TLS 1.3", "smr", "HAProxy", "Ratio"], &[row]);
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

    /// Returns the handshakes per CPU second, each with one request, and the negotiated parameters.
    fn handshakes(&self, client: u32, seconds: u32) -> Result<(f64, String)> {
        // `ab` never resumes a session, and takes the server name from `Host`.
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
         frontend all\n bind :8080\n bind :8443 ssl crt {} alpn h2,http/1.1\n \
         use_backend web if {{ req.hdr(host),field(1,:) {PLAIN_HOST} {TLS_HOST} }}\n\
         backend web\n server web {backend}:80\n",
        certificate.display()
    );
    Server::haproxy(rig[1].namespace(), &rig.dir().join("haproxy.cfg"), 1024, &sections)
}

/// Starts nginx as one process that does the same, and like the others never spools to disk.
fn start_nginx(rig: &Rig, backend: &str, certificate: &Path, key: &Path) -> Result<Server> {
    let (dir, certificate, key) = (rig.dir().display(), certificate.display(), key.display());
    let text = format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; error_log stderr; events {{}}\n\
         http {{\n access_log off; keepalive_requests 1000000000;\n \
         upstream web {{ server {backend}:80; keepalive 64; keepalive_requests 1000000000; }}\n \
         server {{\n  listen 9080; listen 9443 ssl http2; server_name {PLAIN_HOST} {TLS_HOST};\n  \
         ssl_certificate {certificate}; ssl_certificate_key {key}; ssl_protocols TLSv1.3;\n  \
         location / {{\n   proxy_pass http://web; proxy_http_version 1.1; proxy_max_temp_file_size 0;\n   \
         proxy_set_header Connection ''; proxy_set_header Host $host;\n   \
         proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n  }}\n }}\n}}\n"
    );
    let config = rig.dir().join("proxy.conf");
    fs::write(&config, text)?;
    let mut nginx = command(rig[1].namespace(), "nginx");
    Server::start(nginx.args(["-e", "stderr", "-c"]).arg(&config), &config.with_extension("log"))
}
