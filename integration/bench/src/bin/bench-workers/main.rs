//! Measures how the managers cope when all restricted workers join at once, and when they lose their manager.

mod nodes;
mod simulated;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::Parser;
use futures_util::{TryStreamExt as _, stream::FuturesUnordered};
use smr_integration::{
    Lab, cpu, enter_network,
    figures::{Summary, Target, table},
};
use smr_keyspace::ASSIGNMENTS;
use smr_model::{NodeRole, ReplicaKey};

use self::{
    nodes::{Cluster, MANAGERS},
    simulated::Simulated,
};

const RESUMES: usize = 5;
const ASSIGNMENT_SAMPLES: usize = 50;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const REST: Duration = Duration::from_secs(5);

#[derive(Parser)]
struct Arguments {
    /// The binary under test
    binary: PathBuf,
    /// Number of worker processes
    #[arg(long, default_value_t = 3)]
    processes: usize,
    /// Number of simulated workers
    #[arg(long, default_value_t = 1000)]
    simulated: usize,
}

type Rows = Vec<Vec<String>>;

fn main() -> Result<()> {
    let (arguments, lab) = (Arguments::parse(), Lab::start()?);
    std::thread::scope(|scope| {
        let run = scope.spawn(|| {
            enter_network(lab.namespace());
            // A client's time must not include waiting for a thousand workers in the same runtime.
            let workers = tokio::runtime::Runtime::new()?;
            tokio::runtime::Runtime::new()?.block_on(measure(&lab, &arguments, workers.handle()))
        });
        run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[expect(clippy::print_stderr, reason = "it shows the progress")]
fn row(name: &str, result: String) -> Vec<String> {
    eprintln!("{name}: {result}");
    vec![name.to_owned(), result]
}

async fn measure(lab: &Lab, arguments: &Arguments, runtime: &tokio::runtime::Handle) -> Result<()> {
    let mut cluster = Cluster::start(lab, &arguments.binary).await?;
    cluster.add(NodeRole::Worker, arguments.processes).await?;
    let all = MANAGERS + arguments.processes + arguments.simulated;
    let (endpoint, started) = (cluster.join_endpoint().await?, Instant::now());
    let join = async |number| {
        runtime.spawn(Simulated::join(endpoint.clone(), cluster.dir.clone(), number)).await?
    };
    let joins = async {
        let joining: FuturesUnordered<_> = (0..arguments.simulated).map(join).collect();
        let workers = joining.try_collect::<Vec<_>>().await?;
        cluster.wait_ready(all).await.map(|()| workers)
    };
    let mut writes = Vec::new();
    let workers = while_writing(&cluster, &mut writes, joins).await?;
    let mut rows = vec![
        row("all join at once, s", format!("{:.0}", started.elapsed().as_secs_f64())),
        row("a write during the joins, s", Summary::from_times(&writes).to_string()),
    ];
    rows.extend(at_rest(&cluster).await?);
    rows.push(row("an assignment arrives, s", assignments(&cluster, &workers).await?.to_string()));
    rows.extend(resumes(&mut cluster, &workers, all).await?);
    table(&[&format!("{} workers", arguments.simulated), "Result"], &rows);
    Ok(())
}

/// Times writes until `work` ends. Fails if a write does.
async fn while_writing<T>(
    cluster: &Cluster,
    times: &mut Vec<Duration>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let is_done = std::cell::Cell::new(false);
    let writes = async {
        while !is_done.get() {
            let started = Instant::now();
            cluster.write(times.len()).await.context("a write failed")?;
            times.push(started.elapsed());
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
        Ok(())
    };
    Ok(tokio::try_join!(writes, async { work.await.inspect(|_| is_done.set(true)) })?.1)
}

async fn at_rest(cluster: &Cluster) -> Result<Rows> {
    let pids = cluster.managers_by_role().await?;
    let times = || pids.iter().map(|pid| cpu::process_cpu_time(*pid)).collect::<Result<Vec<_>>>();
    tokio::time::sleep(REST).await;
    let before = times()?;
    tokio::time::sleep(REST).await;
    let shares = times()?.into_iter().zip(before).map(|(a, b)| (a - b).div_duration_f64(REST));
    let shares = Summary::from_results(shares.map(|it| it * 100.0));
    let heaps = pids.iter().map(|pid| Ok(cpu::heap_bytes(*pid)? as f64 / 1e6));
    let heaps = Summary::from_results(heaps.collect::<Result<Vec<_>>>()?);
    Ok(vec![
        row("a manager at rest, % of a core", format!("{shares:.0}")),
        row("its heap, MB", format!("{heaps:.0}")),
    ])
}

async fn assignments(cluster: &Cluster, workers: &[Simulated]) -> Result<Summary> {
    let mut delays = Vec::new();
    for (number, worker) in workers.iter().cycle().step_by(7).take(ASSIGNMENT_SAMPLES).enumerate() {
        let replica = ReplicaKey::new("assigned", format!("s{number}"), 1);
        let arrival = worker.arrival(ASSIGNMENTS.key(&replica).range())?;
        let placement = format!("spread: {{spread: specific, agents: [{}]}}", worker.id);
        let started = Instant::now();
        tokio::try_join!(cluster.apply(&replica, &placement), arrival)?;
        delays.push(started.elapsed());
    }
    Ok(Summary::from_times(&delays))
}

/// Kills the two followers in turn. From the second time on, the killed one has nearly all workers.
async fn resumes(cluster: &mut Cluster, workers: &[Simulated], all: usize) -> Result<Rows> {
    let (mut times, mut writes, mut counts) = (Vec::new(), Vec::new(), Vec::new());
    for lost in [2, 3].into_iter().cycle().take(RESUMES) {
        counts.push(workers.iter().filter(|it| it.manager() == Some(lost)).count() as f64);
        let killed_at = Instant::now();
        cluster.kill(lost)?;
        let resumed = async {
            for worker in workers {
                worker.resumed(lost).await?;
            }
            cluster.wait_resumed(lost).await.map(|()| killed_at.elapsed())
        };
        times.push(while_writing(cluster, &mut writes, resumed).await?);
        cluster.restart(lost).await?;
        cluster.wait_ready(all).await?;
    }
    let times = Summary::from_times(&times);
    Ok(vec![
        row("workers of a killed manager", format!("{:.0}", Summary::from_results(counts))),
        row("all resume, s", format!("{times}{}", Target::AtMost(5.0).verdict(times.highest))),
        row("a write meanwhile, s", Summary::from_times(&writes).to_string()),
    ])
}
