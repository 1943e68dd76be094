//! Benchmarks the DNS server against dnsmasq and unbound, for cluster names and cached forwarded
//! names.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use smr_integration::{cpu, free_port, wait};

use super::stats::{results, table, verdict_at_least};
use crate::{
    apt,
    paths::target,
    run::{cargo, output, run, timed},
};

/// Tools that only this benchmark needs.
const TOOLS: &[apt::Tool] = &[
    ("dnsperf", "dnsperf"),
    ("dnsmasq", "dnsmasq-base"),
    ("unbound", "unbound"),
    ("dig", "bind9-dnsutils"),
];

/// Number of distinct names queried.
const NAMES: usize = 1000;

/// Duration of one measurement in seconds.
const SECONDS: &str = "5";

/// Number of measurements per server. Servers alternate, because other load on the machine varies.
const ROUNDS: usize = 5;

/// The targets, as a fraction of the faster competitor's query rate.
const LIMITS: [(&str, f64); 2] = [("cluster names", 1.0), ("cached forwards", 0.7)];

const PATIENCE: Duration = Duration::from_secs(20);

/// A server under load.
struct Server {
    name: &'static str,
    port: u16,
    process: Child,
}

/// One measurement.
#[derive(Clone, Copy)]
struct Sample {
    rate: f64,
    lost: u64,
    latency: Duration,
    /// CPU time per query.
    cost: Duration,
}

/// Measures both kinds of names.
pub(super) fn dns() -> Result<()> {
    apt::ensure(&[TOOLS])?;
    timed("building the server (profile staging)", || {
        let package = ["--profile", "staging", "--package", "smr-dns", "--example", "dns-bench"];
        run(cargo().args(["build", "--quiet"]).args(package))
    })?;
    let folder = std::env::temp_dir().join(format!("smr-bench-dns-{}", std::process::id()));
    fs::create_dir_all(&folder)?;
    let result = measure(&folder);
    fs::remove_dir_all(&folder).context("remove the folder of the bench")?;
    result
}

fn measure(folder: &Path) -> Result<()> {
    let names: Vec<(String, String)> = (0..NAMES)
        .map(|number| {
            let replica = format!("bench-web-{}-{}", number / 10, number % 10 + 1);
            let address = format!("10.10.{}.{}", (number + 2) >> 8, (number + 2) & 255);
            (replica, address)
        })
        .collect();
    let mut missed = Vec::new();
    for (kind, limit) in LIMITS {
        let forwards = kind != "cluster names";
        let suffix = if forwards { "example.net" } else { "private" };
        let records: Vec<(String, String)> = names
            .iter()
            .map(|(name, address)| (format!("cluster.{name}.{suffix}"), address.clone()))
            .collect();
        let questions = folder.join("questions");
        fs::write(&questions, lines(&records, |name, _| format!("{name} A")))?;
        let samples = measure_servers(folder, &records, &questions, forwards)?;
        println!("\n{kind}: {NAMES} names, {ROUNDS} rounds of {SECONDS} s in turn, median\n");
        let rows = samples.iter().map(|(name, sample)| {
            vec![
                (*name).to_owned(),
                format!("{:.0}", sample.rate),
                sample.lost.to_string(),
                format!("{:.2} ms", sample.latency.as_secs_f64() * 1e3),
                format!("{:.1} us", sample.cost.as_secs_f64() * 1e6),
            ]
        });
        table(
            &[kind, "queries/s", "lost", "mean latency", "processor time per query"],
            &rows.collect::<Vec<_>>(),
        );
        let ours = samples[0].1;
        let best = samples[1..].iter().map(|it| it.1.rate).fold(0.0, f64::max);
        let ratio = ours.rate / best;
        results([("ratio to the faster peer", verdict_at_least(ratio, limit))]);
        if ours.lost > 0 {
            missed.push(kind);
        }
    }
    if !missed.is_empty() {
        bail!("queries were lost: {}", missed.join(", "));
    }
    Ok(())
}

/// Measures all servers and returns their results, smr first.
fn measure_servers(
    folder: &Path,
    records: &[(String, String)],
    questions: &Path,
    forwards: bool,
) -> Result<Vec<(&'static str, Sample)>> {
    let mut servers = Vec::new();
    // The upstream server for forwarded names. It is not measured.
    let origin = forwards.then(|| dnsmasq(folder, "origin", records, None)).transpose()?;
    let upstream = origin.as_ref().map(|it| it.port);
    let known = if forwards { &[] } else { records };
    servers.push(ours(folder, upstream)?);
    servers.push(dnsmasq(folder, "dnsmasq", known, upstream)?);
    servers.push(unbound(folder, known, upstream)?);
    for server in origin.iter().chain(&servers) {
        server.ready(&records[0].0)?;
    }
    let mut samples: Vec<Vec<Sample>> = vec![Vec::new(); servers.len()];
    for round in 0..=ROUNDS {
        for (server, samples) in servers.iter().zip(&mut samples) {
            let sample = server.load(questions)?;
            // The first round only warms the caches.
            if round > 0 {
                samples.push(sample);
            }
        }
    }
    Ok(servers.iter().map(|it| it.name).zip(samples.into_iter().map(middle)).collect())
}

fn middle(mut samples: Vec<Sample>) -> Sample {
    let lost = samples.iter().map(|it| it.lost).sum();
    samples.sort_by(|one, other| one.rate.total_cmp(&other.rate));
    Sample { lost, ..samples[samples.len() / 2] }
}

fn ours(folder: &Path, upstream: Option<u16>) -> Result<Server> {
    let port = free_port()?;
    let program = target()?.join("staging/examples/dns-bench");
    let mut command = Command::new(program);
    command.args(["--listen", &format!("127.0.0.1:{port}"), "--replicas", &NAMES.to_string()]);
    if let Some(upstream) = upstream {
        command.args(["--upstream", &format!("127.0.0.1:{upstream}")]);
    }
    Server::start("smr", port, command.stdin(Stdio::piped()), folder)
}

fn dnsmasq(
    folder: &Path,
    name: &'static str,
    records: &[(String, String)],
    upstream: Option<u16>,
) -> Result<Server> {
    let port = free_port()?;
    let hosts = folder.join(format!("{name}.hosts"));
    fs::write(&hosts, lines(records, |name, address| format!("{address} {name}")))?;
    let settings = folder.join(format!("{name}.conf"));
    let forward = upstream.map_or("local=/private/example.net/".to_owned(), |upstream| {
        format!("server=127.0.0.1#{upstream}")
    });
    fs::write(
        &settings,
        format!(
            "port={port}\nlisten-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\nuser=\n\
             addn-hosts={}\npid-file={}\nlocal-ttl=3600\ncache-size=10000\n{forward}\n",
            hosts.display(),
            folder.join(format!("{name}.pid")).display()
        ),
    )?;
    let mut command = Command::new("dnsmasq");
    command.arg("--no-daemon").arg(format!("--conf-file={}", settings.display()));
    Server::start(name, port, &mut command, folder)
}

fn unbound(folder: &Path, records: &[(String, String)], upstream: Option<u16>) -> Result<Server> {
    let port = free_port()?;
    let settings = folder.join("unbound.conf");
    let mut text = format!(
        "server:\n interface: 127.0.0.1\n port: {port}\n do-daemonize: no\n username: \"\"\n \
         chroot: \"\"\n use-syslog: no\n pidfile: \"\"\n num-threads: 2\n so-reuseport: yes\n \
         do-not-query-localhost: no\n module-config: \"iterator\"\n \
         access-control: 127.0.0.0/8 allow\n local-zone: \"private.\" static\n"
    );
    text += &lines(records, |name, address| format!(" local-data: \"{name}. 5 IN A {address}\""));
    text += "remote-control:\n control-enable: no\n";
    if let Some(upstream) = upstream {
        text += &format!("forward-zone:\n name: \".\"\n forward-addr: 127.0.0.1@{upstream}\n");
    }
    fs::write(&settings, text)?;
    let mut command = Command::new("unbound");
    command.arg("-d").arg("-c").arg(settings);
    Server::start("unbound", port, &mut command, folder)
}

impl Server {
    fn start(name: &'static str, port: u16, command: &mut Command, folder: &Path) -> Result<Self> {
        let log = File::create(log_of(folder, name))?;
        let process = command
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name, port, process })
    }

    fn ready(&self, name: &str) -> Result<()> {
        let port = self.port.to_string();
        wait(self.name, PATIENCE, || {
            let dig = ["@127.0.0.1", "-p", &port, "+short", "+time=1", "+tries=1", name];
            let found = output(Command::new("dig").args(dig)).unwrap_or_default();
            found.starts_with("10.").then_some(()).ok_or(found)
        })
    }

    fn load(&self, questions: &Path) -> Result<Sample> {
        let before = cpu::process_cpu_time(self.process.id())?;
        let port = self.port.to_string();
        let printed = output(
            Command::new("dnsperf")
                .args(["-s", "127.0.0.1", "-p", &port, "-l", SECONDS, "-c", "4", "-T", "1"])
                .arg("-d")
                .arg(questions),
        )?;
        let used = cpu::process_cpu_time(self.process.id())?.saturating_sub(before);
        let figure = |label: &str| -> Result<f64> {
            let (_, rest) = printed.split_once(label).with_context(|| printed.clone())?;
            let word = rest.split_whitespace().next().unwrap_or_default();
            word.parse().with_context(|| format!("`{label}` is `{word}`"))
        };
        Ok(Sample {
            rate: figure("Queries per second:")?,
            lost: figure("Queries lost:")? as u64,
            latency: Duration::from_secs_f64(figure("Average Latency (s):")?),
            cost: used.div_f64(figure("Queries completed:")?.max(1.0)),
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Ignore errors: it may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn log_of(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

fn lines(records: &[(String, String)], line: impl Fn(&str, &str) -> String) -> String {
    records.iter().map(|(name, address)| line(name, address) + "\n").collect()
}
