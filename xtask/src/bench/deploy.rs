//! Benchmarks 50 replicas from `apply` until all run, compared with a plain parallel Docker API
//! client.

use std::time::{Duration, Instant};

use anyhow::Result;
use smr_integration::{Lab, Node, cpu, events::Events, wait};

use super::{
    node, plain,
    stats::{median, ratio, results, s, table, verdict},
};

/// Containers per round.
const COUNT: usize = 50;

/// Number of alternating rounds of each kind.
const ROUNDS: usize = 3;

const LIMIT: Duration = Duration::from_mins(5);

/// The wall time, engine CPU time and smr CPU time of one round.
struct Round {
    wall: Duration,
    engine: Duration,
    own: Duration,
}

pub(super) fn deploy(lab: &Lab) -> Result<()> {
    let node = node(lab, "")?;
    let (mut peer, mut ours) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        peer.push(plain_round(lab)?);
        ours.push(smr_round(lab, &node)?);
    }
    let of = |rounds: &[Round], what: fn(&Round) -> Duration| {
        median(&rounds.iter().map(what).collect::<Vec<_>>())
    };
    let walls = (of(&ours, |r| r.wall), of(&peer, |r| r.wall));
    let (engine, own) = (of(&ours, |r| r.engine), of(&ours, |r| r.own));
    println!("\n{COUNT} containers until all run, median of {ROUNDS} rounds taken in turn\n");
    table(
        &["", "Wall time", "Docker's CPU time", "Own CPU time"],
        &[
            vec![
                format!("Docker API, {} parallel calls", plain::PARALLEL),
                s(walls.1),
                s(of(&peer, |r| r.engine)),
                "-".to_owned(),
            ],
            vec!["smrctl apply".to_owned(), s(walls.0), s(engine), s(own)],
        ],
    );
    results([
        ("wall time, ratio", verdict(ratio(walls.0, walls.1), 1.10)),
        ("own CPU time, % of Docker's", verdict(ratio(own, engine) * 100.0, 3.0)),
    ]);
    Ok(())
}

fn plain_round(lab: &Lab) -> Result<Round> {
    let engine = lab.engine_cpu().unwrap_or_default();
    let start = Instant::now();
    let ids = plain::start(lab.docker(), COUNT)?;
    let wall = start.elapsed();
    let engine = lab.engine_cpu().unwrap_or_default().saturating_sub(engine);
    plain::remove(lab.docker(), &ids)?;
    Ok(Round { wall, engine, own: Duration::ZERO })
}

fn smr_round(lab: &Lab, node: &Node) -> Result<Round> {
    let path = node.file("deploy.yaml", &definition("deploy", COUNT))?;
    let mut events = Events::subscribe(lab.docker(), &["start"])?;
    let engine = lab.engine_cpu().unwrap_or_default();
    let own = own_cpu(node)?;
    let start = Instant::now();
    node.ok(&["apply", &path])?;
    events.wait_started("bench-deploy-", COUNT, LIMIT)?;
    let wall = start.elapsed();
    let engine = lab.engine_cpu().unwrap_or_default().saturating_sub(engine);
    let own = own_cpu(node)?.saturating_sub(own);
    remove(node, "deploy")?;
    Ok(Round { wall, engine, own })
}

/// Returns the CPU time of the node and of exited clients.
fn own_cpu(node: &Node) -> Result<Duration> {
    Ok(cpu::process_cpu_time(node.pid())? + cpu::reaped_children_cpu_time()?)
}

/// Returns a definition of containers that sleep and stop immediately.
pub(super) fn definition(name: &str, replicas: usize) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: bench, name: {name}}}\n\
         spec:\n  image: busybox\n  tag: latest\n  replicas: {replicas}\n  args: [sleep, '3600']\n  \
         stopSignal: SIGKILL\n"
    )
}

/// Removes an object created from [`definition`] and waits until its containers are gone.
pub(super) fn remove(node: &Node, name: &str) -> Result<()> {
    node.ok(&["remove", &format!("containers/bench/{name}")])?;
    let prefix = format!("bench-{name}-");
    wait("removed replicas to go", LIMIT, || match node.containers(&prefix) {
        Ok(left) if left.is_empty() => Ok(()),
        Ok(left) => Err(format!("{} left", left.len())),
        Err(error) => Err(format!("{error:#}")),
    })
}
