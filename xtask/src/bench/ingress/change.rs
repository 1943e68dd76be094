//! Measures how long a change to one ingress port takes, alone and among many others.
//!
//! Each change replaces the port's `allow` list, which leaves all containers running. It is timed
//! from the start of `smrctl apply` until the newly allowed client connects.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use smr_integration::{Client, Rig, in_network, pace, wait};

use crate::{
    bench::{
        deploy::definition,
        stats::{median, ms, percentile, table, verdict},
        traffic::{self, PATIENCE, Rounds, first_response},
    },
    run::timed,
};

/// An object can have at most 256 ingress ports, so the ports are divided among several.
const OBJECTS: u16 = 4;
const PORTS_PER_OBJECT: u16 = 250;
/// Above the resolver's port, 10053.
const FIRST_PORT: u16 = 20_000;
const REPLICAS: usize = 10;

const CHANGED_PORT: u16 = 8090;
const CHANGES_PER_ROUND: usize = 10;

/// The resolution of the measurement. A dropped SYN is retransmitted only after a second, so the
/// client starts a new connection at this interval instead.
const ATTEMPT: Duration = Duration::from_millis(1);

/// Runs the measurement. Each client is a process in its network namespace, and its address.
pub(super) fn measure(
    rig: &Rig,
    node: &Client,
    clients: &[(u32, String); 2],
    rounds: Rounds,
) -> Result<()> {
    let target = SocketAddr::new(rig[1].address().parse()?, CHANGED_PORT);
    let allowing = |address: &str| {
        let port = format!("container: '80', host: '{CHANGED_PORT}', mode: ingress");
        traffic::nginx(rig, 1, "changed", &format!("ports: [{{{port}, allow: [{address}]}}]"))
    };
    node.apply(&allowing(&clients[1].1)?)?;
    first_response(clients[1].0, &[&format!("http://{target}/")])?;
    let container = rig[1].container_pid("bench-changed-1")?;
    // An even number of changes ends with the second client allowed again.
    let changes = || {
        let turns = clients.iter().cycle().take(CHANGES_PER_ROUND * rounds.count as usize);
        let times = turns.map(|(client, address)| {
            time_change(node, &node.file("changed.yaml", &allowing(address)?)?, *client, target)
        });
        times.collect::<Result<Vec<_>>>()
    };

    let alone = changes()?;
    let ports = OBJECTS * PORTS_PER_OBJECT;
    timed(&format!("publishing {ports} ports with {REPLICAS} replicas each"), || {
        publish_many(rig, node, clients[0].0)
    })?;
    let among_many = changes()?;
    let is_same_container = rig[1].container_pid("bench-changed-1")? == container;
    ensure!(is_same_container, "changing `allow` replaced the container");

    let row = |name: String, times: &[Duration], result: String| {
        vec![name, ms(median(times)), ms(percentile(times, 1.0)), result]
    };
    let result = format!("median ms {}", verdict(median(&among_many).as_secs_f64() * 1e3, 50.0));
    println!("\nfrom the start of `smrctl apply` until a client connects, {} times\n", alone.len());
    table(
        &["one change", "median", "worst", "result"],
        &[
            row("before publishing them".to_owned(), &alone, String::new()),
            row(format!("among {ports} ports"), &among_many, result),
        ],
    );
    Ok(())
}

/// Publishes the other ports and waits until each object's last port leads to a replica.
fn publish_many(rig: &Rig, node: &Client, client: u32) -> Result<()> {
    let last_port = |object: u16| FIRST_PORT + (object + 1) * PORTS_PER_OBJECT - 1;
    for object in 0..OBJECTS {
        let last = last_port(object);
        let range = format!("{}-{last}", last + 1 - PORTS_PER_OBJECT);
        let spec = definition(&format!("many{object}"), REPLICAS)
            .replace("[sleep, '3600']", &format!("[nc, -ll, -p, '{last}', -e, 'true']"));
        node.apply(&format!(
            "{spec}  spread: {{spread: uniform}}\n  \
             ports: [{{container: '{range}', host: '{range}', mode: ingress}}]\n"
        ))?;
    }
    for object in 0..OBJECTS {
        let target = SocketAddr::new(rig[1].address().parse()?, last_port(object));
        wait(&format!("{target} to accept connections"), PATIENCE, || {
            in_network(client, || TcpStream::connect_timeout(&target, Duration::from_secs(1)))
                .map_err(|error| error.to_string())
        })?;
    }
    Ok(())
}

/// Applies `file` and returns the time until `client` can connect to `target`.
fn time_change(node: &Client, file: &str, client: u32, target: SocketAddr) -> Result<Duration> {
    in_network(client, || {
        let is_blocked = TcpStream::connect_timeout(&target, ATTEMPT * 50).is_err();
        ensure!(is_blocked, "{target} accepts a client that `allow` does not list");
        thread::scope(|scope| {
            let start = Instant::now();
            let apply = scope.spawn(|| node.ok(&["apply", file]));
            let connected = connect(target).map(|()| start.elapsed());
            apply.join().map_err(|_| anyhow!("the thread of `smrctl apply` panicked"))??;
            connected
        })
    })
}

fn connect(target: SocketAddr) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match TcpStream::connect_timeout(&target, ATTEMPT) {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error).with_context(|| format!("{target} still blocks the client"));
            }
            Err(error) if error.kind() == ErrorKind::TimedOut => {}
            Err(_) => pace(ATTEMPT),
        }
    }
}
