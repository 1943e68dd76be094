//! Benchmarks virtual service addresses against direct replica addresses in separate network
//! namespaces, and measures how long a rule update takes with many services.
//!
//! `service_bench [SECONDS [ROUNDS]]` needs root, `nft` and `iperf3`. Each figure is the median of the
//! rounds. Every round measures both variants, so background load affects them equally.

use std::{
    collections::BTreeMap,
    env,
    error::Error,
    fs::File,
    io::{self, Read as _, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::fd::AsFd as _,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use smr_host_net::{Service, ServiceBridge, ServiceRouting, ServiceRules};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SERVICES: u16 = 1000;
const REPLICAS: u8 = 10;
const CHANGES: u8 = 50;
const REQUESTS: usize = 500;
const ECHO_PORT: u16 = 7000;
/// Two replicas, each with its virtual address.
const PATHS: [(&str, &str, &str); 2] =
    [("same bridge", "10.10.1.3", "10.10.250.1"), ("another node", "10.10.2.2", "10.10.250.2")];
/// A single rule translates this address to the first replica, which no virtual address can beat.
const PLAIN_NAT: &str = "10.10.251.1";

/// The setup script: containers `client` and `near` on a bridge, and `far` behind a veth pair that
/// replaces the tunnel.
const SPACES: &str = "set -e; mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; ip link set lo up
    echo 1 > /proc/sys/net/ipv4/ip_forward; ip link add br0 type bridge; ip addr add 10.10.1.1/24 dev br0; ip link set br0 up
    last=2; for space in client near; do
      ip netns add $space; ip link add $space type veth peer name eth0 netns $space; ip link set $space up master br0
      ip -n $space addr add 10.10.1.$last/24 dev eth0; ip -n $space link set eth0 up; ip -n $space route add default via 10.10.1.1
      last=3; done
    ip netns add far; ip link add smr0 type veth peer name eth0 netns far; ip addr add 10.10.1.0/32 dev smr0; ip link set smr0 up
    ip route add 10.10.0.0/16 dev smr0; ip -n far addr add 10.10.2.2/32 dev eth0; ip -n far link set eth0 up
    ip -n far route add default via 10.10.1.0 dev eth0 onlink
    nft 'table ip plain { chain in { type nat hook prerouting priority dstnat; ip daddr 10.10.251.1 dnat to 10.10.1.3; }; }'
    [ -d /proc/sys/net/bridge ] ||
      nft 'table ip plain { chain out { type nat hook postrouting priority srcnat; ct original ip daddr 10.10.251.1 masquerade; }; }'";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    const INSIDE: &str = "SMR_SERVICE_BENCH";
    if env::var_os(INSIDE).is_none() {
        let mut inner = Command::new("unshare");
        inner.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        let status = inner.arg(env::current_exe()?).args(env::args().skip(1)).env(INSIDE, "1");
        return if status.status()?.success() { Ok(()) } else { Err("the bench failed".into()) };
    }
    let mut words = env::args().skip(1);
    let seconds: u64 = words.next().map_or(Ok(4), |word| word.parse())?;
    let rounds: usize = words.next().map_or(Ok(5), |word| word.parse())?;
    let output = Command::new("sh").args(["-c", SPACES]).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    let mut out = io::stdout();
    let mut rules = ServiceRules::new("smr0")?;
    rules.ensure(&measured()).await?;
    echo("near")?;
    echo("far")?;
    writeln!(out, "| | Virtual IP | Baseline | Result |\n| --- | --- | --- | --- |")?;
    let mark = |is_met| if is_met { "" } else { ", **not met**" };
    for (name, own, service) in PATHS {
        let (mut direct, mut led) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            direct.push(request_time(own)?);
            led.push(request_time(service)?);
        }
        let (direct, led) = (median(direct), median(led));
        writeln!(
            out,
            "| {name}, request | {led:.3} ms | {direct:.3} ms | {:+.3} ms (at most 0.1{}) |",
            led - direct,
            mark(led - direct <= 0.1)
        )?;
        let (mut direct, mut led, mut plain) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rounds {
            direct.push(iperf(own, seconds)?);
            led.push(iperf(service, seconds)?);
            if own == PATHS[0].1 {
                plain.push(iperf(PLAIN_NAT, seconds)?);
            }
        }
        let (direct, led) = (median(direct), median(led));
        writeln!(
            out,
            "| {name}, throughput | {led:.2} Gbit/s | {direct:.2} Gbit/s | {:.2} (at least 0.95{}) |",
            led / direct,
            mark(led / direct >= 0.95)
        )?;
        if !plain.is_empty() {
            let plain = median(plain);
            writeln!(
                out,
                "| the same, against one plain NAT rule | {led:.2} Gbit/s | {plain:.2} Gbit/s | {:.2} (at least 0.95{}) |",
                led / plain,
                mark(led / plain >= 0.95)
            )?;
        }
    }
    let start = Instant::now();
    rules.ensure(&many(0)).await?;
    let first = start.elapsed();
    let mut times = Vec::new();
    for change in 1..=CHANGES {
        let plan = many(change);
        let start = Instant::now();
        rules.ensure(&plan).await?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let longest = times.iter().copied().fold(0.0, f64::max);
    let change = median(times);
    writeln!(
        out,
        "\n| | All rules | One change, worst | Median, ms |\n| --- | --- | --- | --- |\n\
         | {SERVICES} services of {REPLICAS} replicas | {:.0} ms | {longest:.0} ms | {change:.0} (at most 50{}) |",
        first.as_secs_f64() * 1e3,
        mark(change <= 50.0)
    )?;
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

fn routing(services: BTreeMap<Ipv4Addr, Service>) -> ServiceRouting {
    let subnets = vec![ipnet::Ipv4Net::new_assert([10, 10, 1, 0].into(), 24)];
    ServiceRouting {
        services,
        bridges: [("br0".to_owned(), ServiceBridge { subnets, is_ours: true })].into(),
        device: Some(("smr0".to_owned(), [10, 10, 1, 0].into())),
    }
}

fn measured() -> ServiceRouting {
    let service = |(name, own, address): (&str, &str, &str)| {
        let replicas = own.parse().into_iter().collect();
        let service = Service { name: name.to_owned(), bridge: Some("br0".to_owned()), replicas };
        Some((address.parse().ok()?, service))
    };
    routing(PATHS.into_iter().filter_map(service).collect())
}

/// Returns routing for many services, in which each `change` gives one service a different replica.
fn many(change: u8) -> ServiceRouting {
    let service = |number: u16| {
        let [high, low] = number.to_be_bytes();
        let is_changed = number == u16::from(change) * 7;
        let last = |index| if is_changed && index == 0 { 100 + change } else { index };
        let replicas = (0..REPLICAS).map(|index| [10, 20 + high, low, last(index)].into());
        let service = Service {
            name: format!("bench/service-{number}"),
            bridge: Some("br0".to_owned()),
            replicas: replicas.collect(),
        };
        ([10, 10, 240 + high, low].into(), service)
    };
    routing((0..SERVICES).map(service).collect())
}

fn in_namespace<T: Send>(name: &str, work: impl FnOnce() -> io::Result<T> + Send) -> Result<T> {
    let namespace = File::open(format!("/run/netns/{name}"))?;
    let work = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        work()
    };
    Ok(thread::scope(|scope| scope.spawn(work).join()).map_err(|_| "a thread panicked")??)
}

/// Starts a server that answers one byte on each connection.
fn echo(namespace: &str) -> Result<()> {
    let listener = in_namespace(namespace, || TcpListener::bind(("0.0.0.0", ECHO_PORT)))?;
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read_exact(&mut [0]).and_then(|()| stream.write_all(&[0]));
        }
    });
    Ok(())
}

/// Returns the median latency in milliseconds of a request on a new connection; only a connection's
/// first packet passes the rules.
fn request_time(address: &str) -> Result<f64> {
    let request = |_| {
        let start = Instant::now();
        let mut stream = TcpStream::connect((address, ECHO_PORT))?;
        stream.write_all(&[0])?;
        stream.read_exact(&mut [0])?;
        Ok(start.elapsed().as_secs_f64() * 1e3)
    };
    in_namespace("client", || (0..REQUESTS).map(request).collect()).map(median)
}

/// Returns the throughput from the client to an address, in Gbit/s.
fn iperf(address: &str, seconds: u64) -> Result<f64> {
    let space =
        if address.starts_with("10.10.2.") || address.ends_with("250.2") { "far" } else { "near" };
    let within = |space: &str| {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", space, "iperf3"]);
        command
    };
    let mut server = within(space).args(["-s", "-1"]).stdout(Stdio::null()).spawn()?;
    let start = Instant::now();
    loop {
        let mut client = within("client");
        let client = client.args(["-c", address, "-t", &seconds.to_string(), "-J"]).output()?;
        let report: serde_json::Value = serde_json::from_slice(&client.stdout)?;
        if let Some(bits) = report["end"]["sum_received"]["bits_per_second"].as_f64() {
            server.wait()?;
            return Ok(bits / 1e9);
        }
        if start.elapsed() > Duration::from_secs(10) {
            server.kill()?;
            return Err(format!("iperf3 to {address}: {}", report["error"]).into());
        }
    }
}
