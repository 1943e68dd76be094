//! Benchmark of durable write throughput and tail latency: three smr store members against three
//! etcd members, on one disk.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Parser;
use smr_bench::{
    etcd::Etcd,
    load::{self, Figures},
    member::{self, Members},
};
use smr_integration::{
    CurrentProgram, cpu,
    figures::{Target, comparison, table},
    program_version,
};

/// Number of members in each cluster.
const MEMBERS: usize = 3;

/// Compares writes per second and p99 latency of three-member clusters of the store and of etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// Directory on the disk to measure; a temporary subdirectory is created in it.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Number of rounds. The order of the two systems alternates; the table shows the median of
    /// each figure.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds per measurement.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Warm-up seconds before each measurement.
    #[arg(long, default_value_t = 0.5)]
    warm: f64,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Numbers of concurrent clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    clients: Vec<usize>,
    /// Send all writes to the leader. By default, clients are spread round-robin, starting with the
    /// leader.
    #[arg(long)]
    leader: bool,
}

/// The result of one measurement.
#[derive(Clone, Copy)]
struct Sample {
    figures: Figures,
    /// CPU time of all members per write, in microseconds.
    cpu: f64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let Some((member::CHILD, rest)) =
        words.split_first().map(|(first, rest)| (first.as_str(), rest))
    {
        return member::child(rest).await;
    }
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("bench-raft-").tempdir_in(&arguments.dir)?;
    let etcd = Etcd::start(&scratch.path().join("etcd"), MEMBERS).await?;
    let ours = Members::start(&scratch.path().join("smr"), MEMBERS).await?;
    let mut samples = vec![(Vec::new(), Vec::new()); arguments.clients.len()];
    for round in 0..arguments.rounds {
        for (&clients, (of_etcd, of_ours)) in arguments.clients.iter().zip(&mut samples) {
            if round % 2 == 0 {
                of_etcd.push(measure_etcd(&etcd, &arguments, clients).await?);
                of_ours.push(measure_ours(&ours, &arguments, clients).await?);
            } else {
                of_ours.push(measure_ours(&ours, &arguments, clients).await?);
                of_etcd.push(measure_etcd(&etcd, &arguments, clients).await?);
            }
        }
    }
    print_table(&arguments, &samples)
}

/// Returns the member that a client writes to.
fn member_of(client: usize, leader: usize, only_leader: bool) -> usize {
    if only_leader { leader } else { (leader + client) % MEMBERS }
}

async fn measure_etcd(
    etcd: &Etcd,
    arguments: &Arguments,
    clients: usize,
) -> anyhow::Result<Sample> {
    let leader = etcd.leader().await?;
    let putters: Vec<_> = (0..MEMBERS).map(|member| etcd.putter(member)).collect();
    let (value, only_leader) = (vec![b'v'; arguments.value_bytes], arguments.leader);
    let write = move |client, i| {
        let putter = putters[member_of(client, leader, only_leader)].clone();
        let value = value.clone();
        async move { putter.put(key(client, i).into_bytes(), value).await }
    };
    measure(&etcd.pids(), arguments, clients, write).await
}

async fn measure_ours(
    members: &Members,
    arguments: &Arguments,
    clients: usize,
) -> anyhow::Result<Sample> {
    let leader = members.leader().await?;
    let putters: Vec<_> = (0..MEMBERS).map(|member| members.putter(member)).collect();
    let (value, only_leader) = (vec![b'v'; arguments.value_bytes], arguments.leader);
    let write = move |client, i| {
        let putter = putters[member_of(client, leader, only_leader)].clone();
        let value = value.clone();
        async move { putter.put(&key(client, i), &value).await }
    };
    measure(&members.pids(), arguments, clients, write).await
}

fn key(client: usize, i: u64) -> String {
    format!("/bench/{client}/{}", i % 1000)
}

async fn measure<W, F>(
    pids: &[u32],
    arguments: &Arguments,
    clients: usize,
    write: W,
) -> anyhow::Result<Sample>
where
    W: Fn(usize, u64) -> F + Clone + Send + 'static,
    F: Future<Output = anyhow::Result<()>> + Send,
{
    load::run(clients, Duration::from_secs_f64(arguments.warm), write.clone()).await?;
    let time = Duration::from_secs_f64(arguments.seconds);
    let (before, start) = (cpu_seconds(pids)?, Instant::now());
    let figures = load::run(clients, time, write).await?;
    let used = cpu_seconds(pids)? - before;
    let writes = figures.per_second * start.elapsed().as_secs_f64();
    Ok(Sample { figures, cpu: used * 1e6 / writes })
}

/// Returns the total CPU time of these processes in seconds.
fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| Ok(cpu::process_cpu_time(*pid)?.as_secs_f64())).sum()
}

fn print_table(
    arguments: &Arguments,
    samples: &[(Vec<Sample>, Vec<Sample>)],
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for (clients, (etcd, ours)) in arguments.clients.iter().zip(samples) {
        let mut add = |name: &str, figure: fn(&Sample) -> f64| {
            let figures = [ours, etcd].map(|it| it.iter().map(figure));
            rows.push(comparison(&format!("{clients}: {name}"), figures, Target::None));
        };
        add("writes per second", |it| it.figures.per_second);
        add("p99, ms", |it| it.figures.p99.as_secs_f64() * 1e3);
        add("CPU per write, µs", |it| it.cpu);
    }
    let version = program_version(&CurrentProgram::ETCD.program()?, "--version")?;
    table(&["Clients", "smr", &format!("etcd {version}"), "Ratio"], &rows);
    Ok(())
}
