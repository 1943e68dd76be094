//! A rig: several Docker hosts on one virtual switch, with network fault injection.
//!
//! The switch is a bridge in its own network namespace, so the machine's firewall rules do not see
//! the traffic. Faults are injected at the switch, without any cooperation from or signal to the
//! hosts.

mod link;

use std::{
    collections::BTreeMap,
    fs,
    num::NonZeroU32,
    ops::{Deref, Index},
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use rustix::{
    net::{AddressFamily, Protocol, RecvFlags, SocketType, sockopt},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

pub use self::link::Link;
use crate::{
    Lab,
    lab::{ROOT, in_namespace, remove, start_namespace},
    memory::Catalog,
};

/// The first three octets of host addresses. Rigs are isolated, so their addresses never collide.
const NET: &str = "10.77.0";

/// Binaries required in addition to those of a lab.
const PROGRAMS: &[&str] = &["nft"];

/// The switch's nftables rules. Ports in `off` are disconnected; faults add rules to `pairs` and
/// `loss`. The priority is ahead of `br_netfilter`, which takes over IP frames at 0.
const RULES: &str = "table bridge rig {
  set off { typeof iifname; }
  chain pairs { }
  chain loss { }
  chain forward {
    type filter hook forward priority -200;
    iifname @off drop; oifname @off drop
    jump pairs
    jump loss
  }
}
";

/// Hosts `1..=n` with one engine each. Dropping it stops and removes everything.
pub struct Rig {
    hosts: Vec<Host>,
    /// Namespace holders of machines without an engine, with their host or port number.
    routers: Vec<(u32, Child)>,
    links: Mutex<BTreeMap<u32, Arc<Mutex<Link>>>>,
    switch: Switch,
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.remove_links();
        for (_, holder) in &mut self.routers {
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}

/// One host of a rig.
pub struct Host {
    number: u32,
    lab: Lab,
}

impl Deref for Host {
    type Target = Lab;

    fn deref(&self) -> &Lab {
        &self.lab
    }
}

impl Host {
    /// Returns the 1-based host number.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns the host's address on the switch.
    pub fn address(&self) -> String {
        format!("{NET}.{}", self.number)
    }
}

impl Index<u32> for Rig {
    type Output = Host;

    /// Returns the host with this 1-based number.
    fn index(&self, number: u32) -> &Host {
        &self.hosts[number as usize - 1]
    }
}

impl Rig {
    /// Starts a rig for a test, or returns `None` if the machine lacks a prerequisite; see
    /// [`Lab::require`].
    ///
    /// # Panics
    /// If the rig fails to start although the prerequisites are met.
    pub fn require(hosts: u32) -> Option<Self> {
        if !Lab::is_supported(PROGRAMS) {
            return None;
        }
        Some(Self::start(hosts).unwrap_or_else(|error| panic!("cannot start a rig: {error:#}")))
    }

    /// Starts a rig with `hosts` hosts.
    pub fn start(hosts: u32) -> Result<Self> {
        let switch = Switch::start()?;
        // Start them on this thread: child processes die with the thread that spawned them.
        let host = |number| {
            let lab = Lab::start_with(|holder| switch.plug(number, holder))?;
            Ok(Host { number, lab })
        };
        let hosts = (1..=hosts).map(host).collect::<Result<_>>()?;
        Ok(Self { hosts, routers: Vec::new(), links: Mutex::default(), switch })
    }

    /// Like [`require`](Self::require), with [engines in memory](crate::memory). Use it where no
    /// process has to run in a container.
    pub fn require_in_memory(hosts: u32) -> Option<Self> {
        if !Lab::is_supported(PROGRAMS) {
            return None;
        }
        let rig = Self::start_in_memory(hosts, &Arc::default());
        Some(rig.unwrap_or_else(|error| panic!("cannot start a rig: {error:#}")))
    }

    /// Starts a rig whose engines are in memory, and pull from `catalog`.
    pub fn start_in_memory(hosts: u32, catalog: &Arc<Catalog>) -> Result<Self> {
        let switch = Switch::start()?;
        let host = |number| {
            let lab =
                Lab::start_in_memory(Arc::clone(catalog), |holder| switch.plug(number, holder))?;
            Ok(Host { number, lab })
        };
        let hosts = (1..=hosts).map(host).collect::<Result<_>>()?;
        Ok(Self { hosts, routers: Vec::new(), links: Mutex::default(), switch })
    }

    /// Like [`require`](Self::require), with one host for each of these Docker versions.
    ///
    /// # Panics
    /// If the rig fails to start although the prerequisites are met.
    pub fn require_on(versions: &[crate::DockerVersion]) -> Option<Self> {
        let start = || -> Result<Self> {
            let switch = Switch::start()?;
            let host = |(number, version): (u32, &_)| {
                let lab = Lab::start_in(Some(*version), &[], |holder| switch.plug(number, holder))?;
                Ok(Host { number, lab })
            };
            let hosts = (1..).zip(versions).map(host).collect::<Result<_>>()?;
            Ok(Self { hosts, routers: Vec::new(), links: Mutex::default(), switch })
        };
        let start = || start().unwrap_or_else(|error| panic!("cannot start a rig: {error:#}"));
        Lab::is_supported(PROGRAMS).then(start)
    }

    /// Returns the hosts in order.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Returns the directory for files that belong to no host.
    pub fn dir(&self) -> &Path {
        &self.switch.dir
    }

    /// Starts capturing all frames on the switch.
    pub fn capture(&self) -> Result<Capture> {
        self.capture_if(|_| true)
    }

    /// Like [`capture`](Self::capture), but keeps only frames that match `keep`. Use it for heavy
    /// traffic.
    pub fn capture_if(&self, keep: impl Fn(&[u8]) -> bool + Send + 'static) -> Result<Capture> {
        capture(self.switch.holder.id(), keep)
    }

    /// Puts a host behind its own NAT router. Outgoing traffic comes from [`Host::address`] with
    /// translated ports. Incoming traffic is accepted only as a reply or on `tcp_ports`. The host's
    /// own address becomes `192.168.78.2`.
    pub fn put_behind_nat(&mut self, host: u32, tcp_ports: &[u16]) -> Result<()> {
        let holder = self[host].namespace();
        let router = self.switch.namespace(&format!("nat{host}"))?;
        let id = router.id();
        self.routers.push((host, router));
        let port = format!("p{host}");
        self.switch.ip(&["link", "delete", &port])?;
        self.switch.cable(&port, "wan", id)?;
        let ip = |process: u32, line: &str| {
            run(in_namespace(process, "ip").args(line.split_whitespace()))
        };
        ip(id, &format!("link add lan type veth peer name eth0 netns {holder}"))?;
        ip(id, &format!("addr add {NET}.{host}/24 dev wan"))?;
        ip(id, "addr add 192.168.78.1/24 dev lan")?;
        ip(id, "link set wan up")?;
        ip(id, "link set lan up")?;
        ip(holder, "addr add 192.168.78.2/24 dev eth0")?;
        ip(holder, "link set eth0 up")?;
        ip(holder, "route add default via 192.168.78.1")?;
        run(in_namespace(id, "sh").args(["-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]))?;
        // A set must not be empty, and nothing connects to port 0.
        let ports: Vec<String> = tcp_ports.iter().chain(&[0]).map(u16::to_string).collect();
        let rules = self.switch.dir.join(format!("nat{host}.nft"));
        let text = format!(
            "table ip nat {{
  chain in {{
    type nat hook prerouting priority -100;
    iifname wan tcp dport {{ {} }} dnat to 192.168.78.2
  }}
  chain out {{
    type nat hook postrouting priority 100;
    oifname wan udp sport 1-65535 masquerade to :40000-50000 random
    oifname wan masquerade
  }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    ct status dnat accept
    iifname wan ct state new drop
  }}
}}
",
            ports.join(", ")
        );
        fs::write(&rules, text)?;
        run(in_namespace(id, "nft").arg("-f").arg(&rules))
    }

    /// Flushes the NAT mappings of the host's router, as a router reboot would. New mappings get
    /// different ports.
    pub fn forget_nat(&self, host: u32) -> Result<()> {
        let router = self.routers.iter().find(|(number, _)| *number == host);
        let (_, router) = router.context("the host is not behind NAT")?;
        // The kernel drops an interface's masquerade entries when it goes down.
        let ip = |line: &str| run(in_namespace(router.id(), "ip").args(line.split_whitespace()));
        ip("link set wan down")?;
        ip("link set wan up")
    }

    /// Gives the host's router the address of this number instead, as a provider does to a home.
    pub fn change_nat_address(&self, host: u32, number: u32) -> Result<()> {
        let router = self.routers.iter().find(|(known, _)| *known == host);
        let (_, router) = router.context("the host is not behind NAT")?;

        let ip = |line: &str| run(in_namespace(router.id(), "ip").args(line.split_whitespace()));
        ip("addr flush dev wan")?;
        ip(&format!("addr add {NET}.{number}/24 dev wan"))
    }

    /// Silently drops IP fragments, as many firewalls do.
    pub fn drop_fragments(&self) -> Result<()> {
        self.switch.nft("add rule bridge rig pairs ip frag-off & 0x3fff != 0 drop")
    }

    /// Adds a machine without an engine to the switch: a network namespace with this number's
    /// address. Returns the PID of its holder.
    pub fn add_bare_machine(&mut self, number: u32) -> Result<u32> {
        let holder = self.switch.namespace(&format!("stranger{number}"))?;
        let id = holder.id();
        self.routers.push((number, holder));
        self.switch.plug(number, id)?;
        Ok(id)
    }

    /// Connects the network namespace of a process to the switch, with this number's address.
    pub(crate) fn plug(&self, number: u32, process: u32) -> Result<()> {
        self.switch.plug(number, process)
    }

    /// Disconnects this port. The link may already be gone along with its namespace.
    pub(crate) fn unplug(&self, number: u32) {
        let _ = self.switch.ip(&["link", "delete", &format!("p{number}")]);
    }

    /// Returns the address of the machine with this number.
    pub fn address_of(&self, number: u32) -> String {
        format!("{NET}.{number}")
    }

    /// Creates a switch port for a VM. Returns the PID whose network namespace the VM must run in,
    /// and the TAP interface name.
    pub fn tap(&self, number: u32) -> Result<(u32, String)> {
        let port = format!("p{number}");
        self.switch.ip(&["tuntap", "add", &port, "mode", "tap"])?;
        self.switch.ip(&["link", "set", &port, "master", "br0", "up"])?;
        Ok((self.switch.holder.id(), port))
    }

    /// Silently drops all traffic from and to a host.
    pub fn cut(&self, host: u32) -> Result<()> {
        self.switch.nft(&format!("add element bridge rig off {{ p{host} }}"))
    }

    /// Undoes [`cut`](Self::cut).
    pub fn join(&self, host: u32) -> Result<()> {
        self.switch.nft(&format!("delete element bridge rig off {{ p{host} }}"))
    }

    /// Silently drops all traffic from one host to another, but not in the reverse direction.
    pub fn cut_one_way(&self, from: u32, to: u32) -> Result<()> {
        let rule = format!("add rule bridge rig pairs iifname p{from} oifname p{to} drop");
        self.switch.nft(&rule)
    }

    /// Silently drops all traffic between two hosts.
    pub fn cut_pair(&self, a: u32, b: u32) -> Result<()> {
        self.cut_one_way(a, b)?;
        self.cut_one_way(b, a)
    }

    /// Silently drops what other hosts send to a `tcp` or `udp` port of a host, as a provider's firewall does.
    pub fn block_port(&self, host: u32, protocol: &str, port: u16) -> Result<()> {
        self.switch
            .nft(&format!("add rule bridge rig pairs oifname p{host} {protocol} dport {port} drop"))
    }

    /// Drops `percent` of the frames that a host sends.
    pub fn drop_packets(&self, host: u32, percent: u32) -> Result<()> {
        let rule = format!(
            "add rule bridge rig loss iifname p{host} numgen random mod 100 < {percent} drop"
        );
        self.switch.nft(&rule)
    }

    /// Undoes [`cut_pair`](Self::cut_pair), [`cut_one_way`](Self::cut_one_way), [`block_port`](Self::block_port) and [`drop_packets`](Self::drop_packets).
    pub fn heal(&self) -> Result<()> {
        self.switch.nft("flush chain bridge rig pairs")?;
        self.switch.nft("flush chain bridge rig loss")
    }
}

/// A running packet capture on the switch.
pub struct Capture {
    frames: thread::JoinHandle<(Vec<Vec<u8>>, u64)>,
    stop: Arc<AtomicBool>,
}

impl Capture {
    /// Stops the capture and returns the frames.
    ///
    /// # Panics
    /// If the capture thread panicked.
    pub fn end(self) -> Vec<Vec<u8>> {
        self.end_counted().0
    }

    /// Stops the capture and returns the kept frames and the total number seen.
    ///
    /// # Panics
    /// If the capture thread panicked.
    pub fn end_counted(self) -> (Vec<Vec<u8>>, u64) {
        self.stop.store(true, Ordering::Relaxed);
        self.frames.join().expect("the capturing thread does not panic")
    }
}

/// Captures all frames in the network namespace of a process.
fn capture(holder: u32, keep: impl Fn(&[u8]) -> bool + Send + 'static) -> Result<Capture> {
    /// `ETH_P_ALL` in network byte order.
    const ALL: u32 = 0x0300;
    let stop = Arc::new(AtomicBool::new(false));
    let (ended, (reported, ready)) = (Arc::clone(&stop), mpsc::channel());
    let frames = thread::spawn(move || {
        let open = || -> Result<_> {
            let link = fs::File::open(format!("/proc/{holder}/ns/net"))?;
            move_into_link_name_space(link.as_fd(), Some(LinkNameSpaceType::Network))?;
            let all = Protocol::from_raw(NonZeroU32::new(ALL).context("not zero")?);
            let socket = rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, Some(all))?;
            let pause = Some(Duration::from_millis(50));
            sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, pause)?;
            sockopt::set_socket_recv_buffer_size(&socket, 1 << 24)?;
            Ok(socket)
        };
        let (mut frames, mut seen) = (Vec::new(), 0);
        let socket = match open() {
            Ok(socket) => socket,
            Err(error) => {
                let _ = reported.send(Err(error));
                return (frames, seen);
            }
        };
        let _ = reported.send(Ok(()));
        let mut buffer = vec![0; 1 << 16];
        while !ended.load(Ordering::Relaxed) {
            if let Ok((length, _)) =
                rustix::net::recv(&socket, buffer.as_mut_slice(), RecvFlags::empty())
            {
                seen += 1;
                if keep(&buffer[..length]) {
                    frames.push(buffer[..length].to_vec());
                }
            }
        }
        (frames, seen)
    });
    ready.recv().context("the capturing thread ended")??;
    Ok(Capture { frames, stop })
}

struct Switch {
    dir: PathBuf,
    holder: Child,
}

impl Switch {
    fn start() -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let dir = Path::new(ROOT).join(format!("{}-switch{number}", std::process::id()));
        fs::create_dir_all(&dir).with_context(|| format!("create `{}`", dir.display()))?;
        let switch = Self { holder: start_namespace(&dir)?, dir };
        // Each switch has its own namespace, so interface names and addresses never collide.
        switch.ip(&["link", "add", "br0", "type", "bridge"])?;
        switch.ip(&["link", "set", "br0", "up"])?;
        let rules = switch.dir.join("rules.nft");
        fs::write(&rules, RULES)?;
        run(in_namespace(switch.holder.id(), "nft").arg("-f").arg(&rules))?;
        Ok(switch)
    }

    /// Creates the namespace of a machine that is not a host.
    fn namespace(&self, name: &str) -> Result<Child> {
        let dir = self.dir.join(name);
        fs::create_dir_all(&dir).with_context(|| format!("create `{}`", dir.display()))?;
        start_namespace(&dir)
    }

    /// Connects port `p<number>` to `eth0` in the namespace held by `holder`.
    fn plug(&self, number: u32, holder: u32) -> Result<()> {
        self.cable(&format!("p{number}"), "eth0", holder)?;
        let address = format!("{NET}.{number}/24");
        run(in_namespace(holder, "ip").args(["addr", "add", &address, "dev", "eth0"]))?;
        run(in_namespace(holder, "ip").args(["link", "set", "eth0", "up"]))
    }

    /// Creates a veth pair between a new port and a new interface in the namespace held by
    /// `holder`.
    fn cable(&self, port: &str, interface: &str, holder: u32) -> Result<()> {
        let holder = holder.to_string();
        let cable =
            ["link", "add", port, "type", "veth", "peer", "name", interface, "netns", &holder];
        self.ip(&cable)?;
        self.ip(&["link", "set", port, "master", "br0", "up"])
    }

    fn ip(&self, arguments: &[&str]) -> Result<()> {
        run(in_namespace(self.holder.id(), "ip").args(arguments))
    }

    fn nft(&self, rule: &str) -> Result<()> {
        run(in_namespace(self.holder.id(), "nft").arg(rule))
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
        remove(&self.dir);
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
