//! Shared helpers: a cluster with its network, containers, threads in their namespaces, and pings.

use std::{
    collections::BTreeSet,
    fs::File,
    net::{Ipv4Addr, SocketAddrV4},
    os::fd::AsFd as _,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rustix::{
    net::{AddressFamily, RecvFlags, SendFlags, SocketType, ipproto},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use serde_json::{Value, json};
use smr_integration::{Cluster, Rig, wait};

pub(crate) const LIMIT: Duration = Duration::from_mins(1);
/// A marker that must never appear in plain text on the wire.
pub(crate) const MARKER: &str = "~plain-text-that-nobody-may-read~";

/// Returns a web server for each of the hosts. Changing `say` triggers a rollout.
pub(crate) fn web(hosts: &str, say: &str) -> String {
    let replicas = hosts.split(',').count();
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: {replicas}\n  \
         spread: {{spread: specific, agents: [{hosts}]}}\n  \
         networks: [{{group: internal, name: cluster}}]\n  envs: ['SAY={say}']\n  \
         entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && echo {MARKER} > /www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n"
    )
}

/// Returns a node's network status.
pub(crate) fn status(cluster: &Cluster<'_>, host: u32) -> Value {
    let text = cluster[host].ok(&["net", "status", "--output", "json"]).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Waits until each node knows the subnets of all `hosts` hosts and carries packets.
pub(crate) fn wait_mesh(cluster: &Cluster<'_>, hosts: u32) {
    for host in 1..=hosts {
        wait(&format!("host {host} to know all subnets"), LIMIT, || {
            let status = status(cluster, host);
            let leases = status["leases"].as_array().into_iter().flatten();
            let subnets: BTreeSet<&str> =
                leases.filter_map(|lease| lease["subnet"].as_str()).collect();
            let is_there = subnets.len() == hosts as usize && status["carries"] == true;
            if is_there { Ok(()) } else { Err(status.to_string()) }
        })
        .unwrap();
    }
}

/// Forms a cluster with its network, and one web server on each host.
pub(crate) fn form(rig: &Rig) -> Cluster<'_> {
    form_with(rig, "")
}

/// Like `form`, with `extra` appended to every `smr.toml`.
pub(crate) fn form_with<'rig>(rig: &'rig Rig, extra: &str) -> Cluster<'rig> {
    let cluster = Cluster::form(rig, extra).unwrap();
    let hosts = rig.hosts().len();
    wait_mesh(&cluster, hosts as u32);
    let all: Vec<String> = (1..=hosts).map(|host| host.to_string()).collect();
    cluster[1].apply(&web(&all.join(", "), "first")).unwrap();
    let each = |found: &[(String, u32)]| found.len() == hosts;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, each).unwrap();
    cluster
}

/// Retries a command in a container until it succeeds, and returns its output.
pub(crate) fn eventually(rig: &Rig, host: u32, container: &str, command: &str) -> String {
    wait(&format!("`{command}` in {container}"), LIMIT, || {
        let ran = rig[host].docker().exec(container, &["sh", "-c", command]);
        let ran = ran.map_err(|error| format!("{error:#}"))?;
        if ran.code == 0 { Ok(ran.output) } else { Err(ran.output) }
    })
    .unwrap_or_else(|error| panic!("{error:#}"))
}

/// Returns a container's address on the `cluster` network.
pub(crate) fn address(rig: &Rig, host: u32, container: &str) -> Ipv4Addr {
    let inside = rig[host].docker().inspect(container).unwrap();
    let address = &inside["NetworkSettings"]["Networks"]["cluster"]["IPAddress"];
    address.as_str().unwrap().parse().unwrap()
}

/// Returns the PID of a container's main process.
pub(crate) fn pid(rig: &Rig, host: u32, container: &str) -> u32 {
    let inside = rig[host].docker().inspect(container).unwrap();
    u32::try_from(inside["State"]["Pid"].as_u64().unwrap()).unwrap()
}

/// Starts an unmanaged container on the `cluster` network that restarts with the engine. Returns
/// its fixed address.
pub(crate) fn probe(rig: &Rig, host: u32) -> Ipv4Addr {
    let docker = rig[host].docker();
    let network = docker.call("GET", "/networks/cluster", None).unwrap();
    let subnet = network["IPAM"]["Config"][0]["Subnet"].as_str().unwrap();
    let (first, _) = subnet.split_once('/').unwrap();
    let [a, b, c, _] = first.parse::<Ipv4Addr>().unwrap().octets();
    let own = Ipv4Addr::new(a, b, c, 200);
    let body = json!({
        "Image": "busybox", "Cmd": ["sleep", "100000"],
        "HostConfig": {"NetworkMode": "cluster", "RestartPolicy": {"Name": "always"}},
        "NetworkingConfig": {"EndpointsConfig":
            {"cluster": {"IPAMConfig": {"IPv4Address": own.to_string()}}}},
    });
    docker.call("POST", "/containers/create?name=probe", Some(&body)).unwrap();
    docker.call("POST", "/containers/probe/start", None).unwrap();
    own
}

/// Runs `work` on a new thread in the network namespace of a process.
pub(crate) fn inside<T: Send + 'static>(
    process: u32,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    thread::spawn(move || {
        let link = File::open(format!("/proc/{process}/ns/net")).unwrap();
        move_into_link_name_space(link.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    })
}

/// A background pinger that sends an echo request every 10 ms.
pub(crate) struct Pinger {
    /// The send and receive times of each answered request.
    echoes: Arc<Mutex<Vec<(Instant, Instant)>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Pinger {
    /// Starts pinging an address from the network namespace of a process.
    pub(crate) fn start(process: u32, to: Ipv4Addr) -> Self {
        let echoes = Arc::new(Mutex::new(Vec::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let (noted, ended) = (Arc::clone(&echoes), Arc::clone(&stop));
        let thread = Some(inside(process, move || {
            let socket =
                rustix::net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::ICMP));
            let socket = socket.unwrap();
            let target = SocketAddrV4::new(to, 0);
            let mut asked: Vec<Option<Instant>> = vec![None; 1 << 16];
            let mut number = 0_u16;
            let mut buffer = [0_u8; 1500];
            while !ended.load(Ordering::Relaxed) {
                number = number.wrapping_add(1);
                asked[usize::from(number)] = Some(Instant::now());
                // There may be no route for a while.
                let _ = rustix::net::sendto(&socket, &echo(number), SendFlags::empty(), &target);
                smr_integration::pace(Duration::from_millis(10));
                while let Ok((length, _)) =
                    rustix::net::recv(&socket, buffer.as_mut_slice(), RecvFlags::DONTWAIT)
                {
                    let Some(number) = echoed(&buffer[..length], to) else { continue };
                    if let Some(at) = asked[usize::from(number)].take() {
                        noted.lock().unwrap().push((at, Instant::now()));
                    }
                }
            }
        }));
        Self { echoes, stop, thread }
    }

    /// Waits for the reply to a request sent after `since`, and returns the time from `since` to
    /// that reply.
    pub(crate) fn back(&self, since: Instant) -> Duration {
        wait("an echo", LIMIT, || {
            let echoes = self.echoes.lock().unwrap();
            let first = echoes.iter().find(|(asked, _)| *asked > since);
            first.map(|(_, came)| *came - since).ok_or_else(|| "none".to_owned())
        })
        .unwrap()
    }

    /// Waits for the reply that ends the first gap of at least 500 ms after `since`, and returns
    /// the time from `since` to it. Panics if no such gap occurs before the timeout.
    pub(crate) fn back_after(&self, since: Instant) -> Duration {
        const SILENCE: Duration = Duration::from_millis(500);
        wait("an echo after a silence", LIMIT, || {
            let echoes = self.echoes.lock().unwrap();
            let came: Vec<Instant> =
                std::iter::once(since).chain(echoes.iter().map(|(_, came)| *came)).collect();
            let later = came.windows(2).filter(|pair| pair[1] > since);
            let found = later.into_iter().find(|pair| pair[1] - pair[0].max(since) >= SILENCE);
            found.map(|pair| pair[1] - since).ok_or_else(|| "none".to_owned())
        })
        .unwrap()
    }

    /// Returns the longest gap between replies after `since`.
    pub(crate) fn longest(&self, since: Instant) -> Duration {
        self.back(Instant::now());
        let echoes = self.echoes.lock().unwrap();
        let came = echoes.iter().map(|(_, came)| *came).filter(|came| *came > since);
        let mut last = since;
        came.map(|came| came - std::mem::replace(&mut last, came)).max().unwrap_or_default()
    }

    /// Waits until no reply has arrived for a second.
    pub(crate) fn silent(&self) {
        wait("silence", LIMIT, || {
            let echoes = self.echoes.lock().unwrap();
            let is_silent = echoes.last().is_none_or(|(_, came)| came.elapsed().as_secs() >= 1);
            if is_silent { Ok(()) } else { Err("an echo".to_owned()) }
        })
        .unwrap();
    }
}

impl Drop for Pinger {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            assert!(ended.is_ok() || thread::panicking(), "the pinging thread panicked");
        }
    }
}

/// Builds an echo request with this sequence number.
fn echo(number: u16) -> Vec<u8> {
    let mut packet = vec![8, 0, 0, 0, 0x73, 0x6d];
    packet.extend(number.to_be_bytes());
    packet.extend(MARKER.as_bytes());
    packet.resize(56, 0);
    let words = packet.chunks(2).map(|it| u32::from(u16::from_be_bytes([it[0], it[1]])));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    let sum = !(sum as u16);
    packet[2..4].copy_from_slice(&sum.to_be_bytes());
    packet
}

/// Returns the sequence number if `packet` is a reply from `from` to one of our requests.
fn echoed(packet: &[u8], from: Ipv4Addr) -> Option<u16> {
    let header = usize::from(packet.first()? & 0x0f) * 4;
    let reported = packet.get(header..header + 8)?;
    let is_ours =
        reported[0] == 0 && reported[4..6] == [0x73, 0x6d] && packet[12..16] == from.octets();
    is_ours.then(|| u16::from_be_bytes([reported[6], reported[7]]))
}
