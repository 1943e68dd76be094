//! Benchmarks recovery from lost hosts and killed replicas, compared with Swarm mode.

use std::{
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use smr_integration::{
    Cluster, Docker, Rig,
    figures::{Target, comparison, table},
    wait,
};

use super::{
    hosts::{LIMIT, Starts, containers, definition, form_cluster, others, say_load, wait_gone},
    swarm::{self, Swarm},
};

/// Number of replicas, spread evenly over the hosts.
const REPLICAS: usize = 6;

/// Number of repetitions of each fault.
const ROUNDS: usize = 3;

/// Recovery timeout. Swarm mode may never recover from losing its leader.
const PATIENCE: Duration = Duration::from_secs(90);

/// The time between two attempts to write.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

const TARGET: Target = Target::AtMost(0.35);

/// One product's results, with one sample per round. A timeout counts as [`PATIENCE`].
#[derive(Default)]
struct Times {
    /// Time from partitioning a non-leader until its replicas run elsewhere.
    worker: Vec<Duration>,
    /// Time from partitioning the leader until every other host has accepted a write.
    writes: Vec<Duration>,
    /// Time from partitioning the leader until its replicas run elsewhere.
    leader: Vec<Duration>,
    /// Time from killing a replica until it runs again.
    killed: Vec<Duration>,
}

pub(super) fn failover(rig: &Rig) -> Result<()> {
    let (cluster, mut ours, mut peer) =
        (form_cluster(rig, "")?, Times::default(), Times::default());
    for round in 0..ROUNDS {
        say_load();
        smr(rig, &cluster, round, &mut ours)?;
        swarm_mode(rig, round, &mut peer)?;
        cluster.wait_ready()?;
    }
    let row = |name, times: fn(&Times) -> &[Duration], target| {
        comparison(
            name,
            [&ours, &peer].map(|it| times(it).iter().map(Duration::as_secs_f64)),
            target,
        )
    };
    let rows = [
        row("worker cut, replicas elsewhere", |it| &it.worker, TARGET),
        row("leader cut, writes accepted", |it| &it.writes, TARGET),
        row("leader cut, replicas elsewhere", |it| &it.leader, TARGET),
        row("replica killed, running again", |it| &it.killed, Target::None),
    ];
    table(&["Seconds", "smr", &Swarm::name(rig)?, "Ratio"], &rows);
    Ok(())
}

fn smr(rig: &Rig, cluster: &Cluster, round: usize, times: &mut Times) -> Result<()> {
    for cut_leader in [false, true] {
        let leader = cluster.leader(1)?;
        let victim = if cut_leader { leader } else { others(rig, leader)[0] };
        let rest = others(rig, victim);
        let name = if cut_leader { format!("lead{round}") } else { format!("work{round}") };
        let prefix = format!("bench-{name}-");
        cluster[rest[0]].apply(&definition(&name, REPLICAS))?;
        let lost = containers(rig, &[victim], &prefix)?.len();
        ensure!(lost > 0, "no replica on host {victim}");
        if !cut_leader {
            let before = containers(rig, &rest, &prefix)?;
            let (host, killed) = before.first().context("a replica")?.clone();
            kill(rig, host, &killed, &prefix, times)?;
        }
        let starts = Starts::watch(rig, &rest)?;
        let start = Instant::now();
        rig.cut(victim)?;
        let clients: Vec<_> = rest.iter().map(|host| cluster[*host].clone()).collect();
        let writes = cut_leader.then(|| {
                first_writes(clients, move |client, attempt| {
                    let yaml = format!(
                        "prefix: simplecontainer.io/v1\nkind: configuration\n\
                         meta: {{group: bench, name: w{round}-{attempt}}}\nspec: {{data: {{a: b}}}}\n"
                    );
                    let path = client.file(&format!("write-{attempt}.yaml"), &yaml)?;
                    client.ok(&["apply", &path]).map(drop)
                })
            });
        let back = starts.wait(&prefix, lost, PATIENCE)?;
        let back = back.map_or(PATIENCE, |at| at - start);
        if let Some(writes) = writes {
            times.writes.push(all_written(&writes, rest.len(), start));
            times.leader.push(back);
        } else {
            times.worker.push(back);
        }
        println!("smr, host {victim} cut (leader {leader}): {back:.2?}");
        rig.join(victim)?;
        cluster.wait_ready()?;
        cluster[rest[0]].ok(&["remove", &format!("containers/bench/{name}")])?;
        wait_gone(rig, &[1, 2, 3], &prefix)?;
    }
    Ok(())
}

fn swarm_mode(rig: &Rig, round: usize, times: &mut Times) -> Result<()> {
    // Form a new swarm each round, because it does not always recover from a partitioned
    // leader.
    let swarm = Swarm::form(rig)?;
    for cut_leader in [false, true] {
        let leader = swarm.leader(1)?;
        let victim = if cut_leader { leader } else { others(rig, leader)[0] };
        let rest = others(rig, victim);
        let name = if cut_leader { format!("lead{round}") } else { format!("work{round}") };
        let prefix = format!("{name}.");
        swarm.create(rest[0], &name, REPLICAS)?;
        let lost = containers(rig, &[victim], &prefix)?.len();
        ensure!(lost > 0, "no replica on host {victim}");
        if !cut_leader {
            let before = containers(rig, &rest, &prefix)?;
            let (host, killed) = before.first().context("a replica")?.clone();
            kill(rig, host, &killed, &prefix, times)?;
        }
        let starts = Starts::watch(rig, &rest)?;
        let start = Instant::now();
        rig.cut(victim)?;
        let engines: Vec<Docker> = rest.iter().map(|host| rig[*host].docker().clone()).collect();
        let writes = cut_leader.then(|| {
            first_writes(engines, move |docker, attempt| {
                swarm::write(docker, &format!("w{round}-{attempt}"))
            })
        });
        let back = starts.wait(&prefix, lost, PATIENCE)?;
        let back = back.map_or(PATIENCE, |at| at - start);
        println!("Swarm, host {victim} cut (leader {leader}): {back:.2?}");
        if let Some(writes) = writes {
            times.writes.push(all_written(&writes, rest.len(), start));
            times.leader.push(back);
            rig.join(victim)?;
        } else {
            times.worker.push(back);
            rig.join(victim)?;
            swarm.wait_whole(rest[0])?;
            swarm.remove(rest[0], &name, &[1, 2, 3])?;
        }
    }
    swarm.dissolve()?;
    for host in rig.hosts() {
        for (_, name) in containers(rig, &[host.number()], "")? {
            // Ignore errors: it may be gone already.
            let _ = host.docker().remove(&name);
        }
    }
    Ok(())
}

/// Times the restart of a killed replica.
fn kill(rig: &Rig, host: u32, name: &str, prefix: &str, times: &mut Times) -> Result<()> {
    let docker = rig[host].docker();
    let starts = Starts::watch(rig, &[1, 2, 3])?;
    let start = Instant::now();
    docker.kill(name)?;
    let back = starts.all(prefix, 1)? - start;
    times.killed.push(back);
    wait("all replicas to run", LIMIT, || {
        let running = |number: u32| {
            let all = rig[number].docker().containers(&serde_json::json!({"status": ["running"]}));
            all.map(|all| all.iter().filter(|it| it.name.starts_with(prefix)).count()).unwrap_or(0)
        };
        let count: usize = (1..=3).map(running).sum();
        if count == REPLICAS { Ok(()) } else { Err(format!("{count} run")) }
    })
}

/// Writes through each target until it accepts, and sends the time of its first success.
///
/// An in-flight write to the lost leader blocks until its timeout, although later writes would
/// succeed. Attempts therefore run concurrently.
fn first_writes<T: Clone + Send + 'static>(
    targets: Vec<T>,
    write: impl Fn(&T, String) -> Result<()> + Clone + Send + 'static,
) -> mpsc::Receiver<Instant> {
    let (sender, receiver) = mpsc::channel();
    for (number, target) in targets.into_iter().enumerate() {
        let (sender, write) = (sender.clone(), write.clone());
        thread::spawn(move || {
            let (accepted, first) = mpsc::channel();
            for attempt in 0..PATIENCE.as_millis() / WRITE_INTERVAL.as_millis() {
                let (accepted, write, target) = (accepted.clone(), write.clone(), target.clone());
                thread::spawn(move || {
                    if write(&target, format!("{number}-{attempt}")).is_ok() {
                        let _ = accepted.send(Instant::now());
                    }
                });
                if let Ok(at) = first.recv_timeout(WRITE_INTERVAL) {
                    let _ = sender.send(at);
                    return;
                }
            }
        });
    }
    receiver
}

/// Returns the time until all targets accepted a write.
fn all_written(writes: &mpsc::Receiver<Instant>, count: usize, start: Instant) -> Duration {
    let mut last = Duration::ZERO;
    for _ in 0..count {
        let left = (start + PATIENCE).saturating_duration_since(Instant::now());
        match writes.recv_timeout(left) {
            Ok(at) => last = last.max(at - start),
            Err(_) => return PATIENCE,
        }
    }
    last
}
