//! A server with a configurable number of names, for benchmarks and manual queries: `dns-bench
//! --listen 127.0.0.1:5300 --replicas 1000 --upstream 127.0.0.1:5301`. It prints its counters and
//! exits when standard input closes.

#![expect(clippy::print_stdout, reason = "a program for the terminal")]

use std::{
    collections::BTreeSet,
    io::Read,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use smr_dns::{Options, Port, Protocol, Replica, Server, Zone, ZoneBuilder};

/// Replicas per object.
const REPLICAS: u32 = 10;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), AnyError> {
    let mut listen = BTreeSet::new();
    let mut replicas = 1000;
    let mut upstreams = Vec::new();
    let mut workers = 0;
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("`{name}` needs a value"))?;
        match name.as_str() {
            "--listen" => drop(listen.insert(value.parse::<SocketAddr>()?)),
            "--replicas" => replicas = value.parse()?,
            "--upstream" => upstreams.push(value.parse()?),
            "--workers" => workers = value.parse()?,
            other => return Err(format!("no argument `{other}`").into()),
        }
    }
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut options = Options::new(zone(replicas)?);
        options.upstreams = upstreams;
        options.workers = workers;
        let server = Server::start(options)?;
        if let Some(error) = server.listen(&listen).into_iter().next() {
            return Err(error.into());
        }
        println!("listening on {:?}", server.listening());
        tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
        println!("{:#?}", server.stats());
        server.stop().await;
        Ok(())
    })
}

/// Builds a zone with objects `web-0`, `web-1`, ... in group `bench` on network `cluster`, with 10
/// replicas each.
fn zone(replicas: u32) -> Result<Zone, AnyError> {
    let mut builder = ZoneBuilder::new(smr_dns::DEFAULT_DOMAIN)?;
    builder.revision(1).local_node(&[IpAddr::V4(Ipv4Addr::LOCALHOST)]);
    let ports = [Port { name: Some("http".into()), number: 80, protocol: Protocol::Tcp }];
    for number in 0..replicas {
        let (object, index) = (number / REPLICAS, number % REPLICAS + 1);
        let address = Ipv4Addr::from_bits(0x0a0a_0000 + 2 + number);
        builder.replica(&Replica {
            network: "cluster",
            group: "bench",
            name: &format!("web-{object}"),
            replica: &format!("bench-web-{object}-{index}"),
            addresses: &[IpAddr::V4(address)],
            ports: &ports,
            revision: "1",
        });
    }
    Ok(builder.build())
}
