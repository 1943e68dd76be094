//! Measures what restricted workers cost the managers, how soon they get an assignment, and how soon
//! they resume after losing their manager. The peer is the same cluster without workers.

#![allow(clippy::print_stdout, reason = "it prints a table")]

mod nodes;
mod simulated;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::Parser;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use smr_integration::{Lab, cpu, enter_network};
use smr_keyspace::{ASSIGNMENTS, OBJECTS};
use smr_model::ReplicaKey;
use smr_wire::ApplyQuery;

use self::{
    nodes::{Cluster, MANAGERS},
    simulated::Simulated,
};

const WRITES: u32 = 2000;
const ASSIGNMENT_SAMPLES: usize = 200;
const REST: Duration = Duration::from_secs(10);
/// The number of simulated workers beside the processes, at which arrivals are timed.
const PROBES: usize = 5;

/// The number of simulated workers that join at a time.
const JOINING: usize = 20;

#[derive(Parser)]
struct Arguments {
    /// The binary under test
    binary: PathBuf,
    /// Number of worker processes
    #[arg(long, default_value_t = 100)]
    processes: usize,
    /// Number of simulated workers
    #[arg(long, default_value_t = 1000)]
    simulated: usize,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!(
        "| workers | leader's CPU per write | ratio to none (limit 1.20) | at rest: leader, follower | memory: leader, \
         follower | assignment p50, p99 (limit 250 ms) | published port reaches all | all resume (limit 5 s) |"
    );
    println!("|{}", " --- |".repeat(8));
    for (processes, simulated) in [(arguments.processes, PROBES), (0, arguments.simulated)] {
        if processes == 0 && simulated == PROBES {
            continue;
        }
        let lab = Lab::start()?;
        std::thread::scope(|scope| {
            let run = scope.spawn(|| {
                enter_network(lab.namespace());
                let runtime = tokio::runtime::Runtime::new()?;
                runtime.block_on(measure(
                    Cluster::start(&lab, &arguments.binary),
                    processes,
                    simulated,
                ))
            });
            run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
    }
    Ok(())
}

async fn measure(
    cluster: impl Future<Output = Result<Cluster>>,
    processes: usize,
    simulated: usize,
) -> Result<()> {
    let mut cluster = cluster.await?;
    let alone = Cost::measure(&cluster).await?;
    println!("| none | {} | | | |", alone.cells(&alone));
    cluster.add_workers(processes).await?;
    let mut workers = Vec::new();
    for first in (0..simulated).step_by(JOINING) {
        let batch = (first..simulated.min(first + JOINING)).map(|it| Simulated::join(&cluster, it));
        let starts: Vec<_> = stream::iter(batch).buffered(1).try_collect().await?;
        workers.extend(try_join_all(starts).await?);
        cluster.wait_ready(MANAGERS + processes + workers.len()).await?;
    }
    let cost = Cost::measure(&cluster).await?;

    let mut delays = Vec::new();
    for (number, worker) in workers.iter().cycle().step_by(7).take(ASSIGNMENT_SAMPLES).enumerate() {
        let replica = ReplicaKey::new("assigned", format!("s{number}"), 1);
        let arrival = worker.arrival(ASSIGNMENTS.key(&replica).range())?;
        let placement = format!("spread: {{spread: specific, agents: [{}]}}", worker.id);
        delays.push(timed(cluster.apply(&replica, &placement), [arrival]).await?);
    }
    delays.sort_unstable();
    let [p50, p99] = [50, 99].map(|share| delays[delays.len() * share / 100 - 1]);

    let replica = ReplicaKey::new("published", "web", 1);
    let arrivals = workers.iter().map(|it| it.arrival(OBJECTS.key(replica.object()).range()));
    let spec = format!(
        "ports: [{{container: '80', host: '8080', mode: ingress}}], spread: {{spread: specific, agents: [{}]}}",
        workers[0].id
    );
    let published =
        timed(cluster.apply(&replica, &spec), arrivals.collect::<Result<Vec<_>>>()?).await?;

    let lost = workers.iter().find_map(Simulated::manager).context("no worker has a manager")?;
    let killed_at = Instant::now();
    cluster.kill(lost)?;
    tokio::try_join!(
        cluster.wait_resumed(lost),
        try_join_all(workers.iter().map(|it| it.resumed(lost)))
    )?;
    let name = if processes > 0 {
        format!("{processes} processes")
    } else {
        format!("{simulated} simulated")
    };
    let resumed = killed_at.elapsed();
    println!(
        "| {name} | {} | {p50:.0?}, {p99:.0?}{} | {published:.0?} | {resumed:.1?}{} |",
        cost.cells(&alone),
        mark(p99 <= Duration::from_millis(250)),
        mark(resumed <= Duration::from_secs(5))
    );
    Ok(())
}

fn mark(is_met: bool) -> &'static str {
    if is_met { "" } else { ", **not met**" }
}

/// Returns the time from the start of a request to the last arrival.
async fn timed(
    request: impl Future<Output = Result<()>>,
    arrivals: impl IntoIterator<Item: Future<Output = Result<()>>>,
) -> Result<Duration> {
    let started = Instant::now();
    let arrived = async { try_join_all(arrivals).await.map(|_| started.elapsed()) };
    Ok(tokio::try_join!(request, arrived)?.1)
}

/// The load on the leader, and on the busiest follower.
struct Cost {
    per_write: Duration,
    /// Shares of a core.
    at_rest: [f64; 2],
    memory: [u64; 2],
}

impl Cost {
    async fn measure(cluster: &Cluster) -> Result<Self> {
        let pids = cluster.managers_by_role().await?;
        let write = async |number: u32| {
            let object = format!(
                "kind: configuration\nmeta: {{group: written, name: c{}}}\nspec: {{data: {{n: '{number}'}}}}\n",
                number % 50
            );
            cluster.leader.apply(&ApplyQuery::default(), object).await
        };
        // Both measurements then find the same objects, each with a full history.
        for number in WRITES..WRITES + 600 {
            write(number).await?;
        }
        let times =
            || pids.iter().map(|pid| cpu::process_cpu_time(*pid)).collect::<Result<Vec<_>>>();
        tokio::time::sleep(REST).await;
        let before = times()?;
        tokio::time::sleep(REST).await;
        let rested = times()?;
        let rest: Vec<f64> = rested
            .iter()
            .zip(before)
            .map(|(it, before)| (*it - before).div_duration_f64(REST))
            .collect();
        let started = Instant::now();
        for number in 0..WRITES {
            write(number).await?;
        }
        let used = (times()?[0] - rested[0]).saturating_sub(started.elapsed().mul_f64(rest[0]));
        let memory =
            pids.iter().map(|pid| cpu::resident_bytes(*pid)).collect::<Result<Vec<_>>>()?;
        Ok(Self {
            per_write: used / WRITES,
            at_rest: [rest[0], rest[1].max(rest[2])],
            memory: [memory[0], memory[1].max(memory[2])],
        })
    }

    fn cells(&self, alone: &Self) -> String {
        let ([leader, follower], [leader_mb, follower_mb]) =
            (self.at_rest.map(|it| it * 100.0), self.memory.map(|it| it / 1_000_000));
        let ratio = self.per_write.div_duration_f64(alone.per_write);
        format!(
            "{:.2?} | {ratio:.2}{} | {leader:.1} %, {follower:.1} % | {leader_mb} MB, {follower_mb} MB",
            self.per_write,
            mark(ratio <= 1.2)
        )
    }
}
