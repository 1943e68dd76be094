//! Test fixtures: two network namespaces joined by a veth pair, and the processes in them.

use std::{
    fs::File,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::fd::AsFd,
    path::PathBuf,
    process::{self, Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use smr_overlay::device::{Device, DeviceOptions, Event, PeerConfig, PrivateKey, PublicKey};
use tokio::sync::broadcast::Receiver;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Namespaces `a` and `b`: 10.99.0.1 and 10.99.0.2 on a veth pair named `eth0` on both sides.
pub(crate) struct Lab {
    pub(crate) a: Space,
    pub(crate) b: Space,
}

/// A network namespace.
#[derive(Clone)]
pub(crate) struct Space {
    name: String,
    /// An interface name that no other test uses, because its UAPI socket is a file on the host.
    pub(crate) interface: String,
    directory: PathBuf,
}

impl Lab {
    /// Creates the namespaces, or returns `None` if this process is not root.
    pub(crate) fn new() -> Option<Self> {
        if !smr_testkit::require_root() {
            return None;
        }
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let space = |side: &str| {
            let name = format!("smrt{}-{number}{side}", process::id());
            let interface = format!("w{}{number}{side}", process::id());
            ip(&format!("netns add {name}"));
            let directory = std::env::temp_dir().join(&name);
            Space { name, interface, directory }
        };
        let lab = Self { a: space("a"), b: space("b") };
        ip(&format!(
            "link add eth0 netns {} type veth peer name eth0 netns {}",
            lab.a.name, lab.b.name
        ));
        for (space, last) in [(&lab.a, 1), (&lab.b, 2)] {
            space.ip(&format!("addr add 10.99.0.{last}/24 dev eth0"));
            space.ip("link set eth0 up");
            space.ip("link set lo up");
        }
        Some(lab)
    }

    /// Inserts a router whose second link has this MTU and that sends no ICMP errors.
    pub(crate) fn narrow(&self, mtu: u32) -> Router {
        let name = format!("{}r", self.a.name);
        ip(&format!("netns add {name}"));
        let router = Router(name);
        self.a.ip("link del eth0");
        for (space, last) in [(&self.a, 1), (&self.b, 2)] {
            ip(&format!(
                "link add eth0 netns {} type veth peer name r{last} netns {}",
                space.name, router.0
            ));
            space.ip(&format!("addr add 10.99.0.{last}/24 dev eth0"));
            router.run(&format!("ip link set r{last} up"));
            router.run(&format!("ip route add 10.99.0.{last} dev r{last}"));
            router.run(&format!("sysctl -q -w net.ipv4.conf.r{last}.proxy_arp=1"));
        }
        router.run("sysctl -q -w net.ipv4.ip_forward=1");
        router.run("iptables -A OUTPUT -p icmp -j DROP");
        router.run(&format!("ip link set r2 mtu {mtu}"));
        self.b.ip(&format!("link set eth0 mtu {mtu}"));
        for space in [&self.a, &self.b] {
            space.ip("link set eth0 up");
        }
        router
    }

    /// Starts a device on each side, configured as peers with an established session.
    pub(crate) fn pair(&self) -> (Node, Node) {
        let a = Node::start(&self.a, 1);
        let b = Node::start(&self.b, 2);
        a.device.apply(&[b.peer()]);
        b.device.apply(&[a.peer()]);
        self.a.until_ping("10.88.2.1", Duration::from_secs(5));
        (a, b)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for space in [&self.a, &self.b] {
            let _ = Command::new("ip").args(["netns", "del", &space.name]).status();
            let _ = std::fs::remove_dir_all(&space.directory);
        }
    }
}

/// A network namespace between the others.
pub(crate) struct Router(String);

impl Router {
    fn run(&self, line: &str) {
        ip(&format!("netns exec {} {line}", self.0));
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}

fn ip(words: &str) {
    let status = Command::new("ip").args(words.split_whitespace()).status().unwrap();
    assert!(status.success(), "ip {words}");
}

impl Space {
    /// Returns a command that runs in the namespace.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name)).arg(program);
        command
    }

    /// Runs a command, asserts that it succeeds and returns its output.
    pub(crate) fn run(&self, line: &str) -> String {
        let mut words = line.split_whitespace();
        let output = self.command(words.next().unwrap()).args(words).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn ip(&self, line: &str) {
        self.run(&format!("ip {line}"));
    }

    /// Returns whether one ping is answered within half a second.
    pub(crate) fn ping(&self, to: &str) -> bool {
        let mut command = self.command("ping");
        command.args(["-n", "-c", "1", "-W", "0.5", to]).stdout(Stdio::null());
        command.stderr(Stdio::null()).status().unwrap().success()
    }

    /// Returns how long it takes until a ping is answered.
    pub(crate) fn until_ping(&self, to: &str, limit: Duration) -> Duration {
        let (start, limit) = (Instant::now(), allowed(limit));
        while !self.ping(to) {
            assert!(start.elapsed() < limit, "no answer from {to} within {limit:?}");
        }
        start.elapsed()
    }

    /// Runs `work` on a thread within the namespace.
    pub(crate) fn enter<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let space = File::open(format!("/run/netns/{}", self.name)).unwrap();
        thread::spawn(move || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        })
    }

    /// Returns the iperf3 throughput in bits per second from here to `to` in `server`.
    pub(crate) fn iperf(&self, server: &Self, to: &str, extra: &[&str]) -> f64 {
        let mut listener = server.command(&smr_testkit::server("iperf3"));
        let mut listener =
            Killed(listener.args(["-s", "-1"]).stdout(Stdio::null()).spawn().unwrap());
        let start = Instant::now();
        loop {
            let mut client = self.command(&smr_testkit::server("iperf3"));
            client.args(["-c", to, "-t", "2", "-J"]).args(extra);
            let output = client.output().unwrap();
            let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let rate = report["end"]["sum_received"]["bits_per_second"].as_f64();
            if let Some(rate) = rate {
                listener.0.wait().unwrap();
                return rate;
            }
            assert!(start.elapsed() < Duration::from_secs(10), "{report}");
        }
    }
}

/// A child process that is killed on drop.
pub(crate) struct Killed(pub(crate) Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A device with the inner addresses 10.88.N.1/24 and fd88:N::1/32.
pub(crate) struct Node {
    pub(crate) device: Device,
    pub(crate) number: u8,
    events: Receiver<Event>,
}

impl Node {
    pub(crate) fn start(space: &Space, number: u8) -> Self {
        Self::start_with(space, number, PrivateKey::generate())
    }

    pub(crate) fn start_with(space: &Space, number: u8, key: PrivateKey) -> Self {
        let options = DeviceOptions {
            uapi: Some(space.directory.clone()),
            ..DeviceOptions::new(&space.interface, key)
        };
        Self::start_as(space, number, options)
    }

    pub(crate) fn start_as(space: &Space, number: u8, options: DeviceOptions) -> Self {
        let device = space.enter(move || Device::start(options).unwrap()).join().unwrap();
        let name = device.interface();
        space.ip(&format!("addr add 10.88.{number}.1/32 dev {name}"));
        space.ip(&format!("addr add fd88:{number}::1/128 dev {name}"));
        space.ip(&format!("route add 10.88.0.0/16 dev {name}"));
        space.ip(&format!("-6 route add fd88::/16 dev {name}"));
        let events = device.events();
        Self { device, number, events }
    }

    pub(crate) fn key(&self) -> PublicKey {
        self.device.status().public_key
    }

    /// Returns this node's configuration as a peer.
    pub(crate) fn peer(&self) -> PeerConfig {
        peer(self.number, self.key())
    }

    /// Waits for an event that matches `wanted`.
    pub(crate) fn event(&mut self, limit: Duration, wanted: impl Fn(&Event) -> bool) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let found = runtime.block_on(async {
            let found = async { while !wanted(&self.events.recv().await.unwrap()) {} };
            tokio::time::timeout(allowed(limit), found).await
        });
        assert!(found.is_ok(), "no event: {:#?}", self.device.status());
    }
}

/// Returns the peer configuration of node `number` at its default endpoint.
pub(crate) fn peer(number: u8, key: PublicKey) -> PeerConfig {
    PeerConfig {
        key,
        endpoint: Some(SocketAddr::from(([10, 99, 0, number], 51820))),
        allowed_ips: vec![
            format!("10.88.{number}.0/24").parse().unwrap(),
            format!("fd88:{number}::/32").parse().unwrap(),
        ],
        keepalive: Some(25),
        max_packet: None,
        preshared: None,
        primary_key: None,
    }
}

/// Sends `bytes` bytes from one side to the other over TCP and checks that they are the same.
pub(crate) fn transfer(from: &Space, to: &Space, address: &str, bytes: usize) {
    let address = address.to_owned();
    let (ready, wait) = std::sync::mpsc::channel();
    let bind = address.clone();
    let reader = to.enter(move || {
        let listener = TcpListener::bind((bind.as_str(), 0)).unwrap();
        ready.send(listener.local_addr().unwrap().port()).unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut pattern = Pattern::default();
        let mut buffer = vec![0; 1 << 16];
        let mut total = 0;
        loop {
            let length = stream.read(&mut buffer).unwrap();
            if length == 0 {
                return total;
            }
            let right = buffer[..length].iter().all(|&byte| byte == pattern.next());
            assert!(right, "wrong bytes within {length} after {total}");
            total += length;
        }
    });
    let port = wait.recv().unwrap();
    let writer = from.enter(move || {
        let mut stream = TcpStream::connect((address.as_str(), port)).unwrap();
        stream.set_write_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut pattern = Pattern::default();
        let mut left = bytes;
        // Vary the write sizes, so that segment lengths vary too.
        let mut size = 1;
        while left > 0 {
            size = (size * 7 + 13) % 70_000;
            let block: Vec<u8> = (0..size.min(left)).map(|_| pattern.next()).collect();
            stream.write_all(&block).unwrap();
            left -= block.len();
        }
    });
    writer.join().unwrap();
    assert_eq!(reader.join().unwrap(), bytes);
}

/// Bytes that do not repeat within a buffer.
#[derive(Default)]
struct Pattern(u32);

impl Pattern {
    fn next(&mut self) -> u8 {
        self.0 = self.0.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (self.0 >> 24) as u8
    }
}

/// Returns the timeout for something promised within `limit`: four times as long, to tolerate a
/// busy machine. `SMR_TIMES=strict` uses the limit itself.
pub(crate) fn allowed(limit: Duration) -> Duration {
    if std::env::var("SMR_TIMES").is_ok_and(|word| word == "strict") { limit } else { limit * 4 }
}
