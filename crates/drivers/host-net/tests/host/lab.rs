//! A test host: the test process in a new network namespace, with a container on a bridge, a remote
//! container behind the overlay device, and an external machine behind an ordinary interface.
//!
//! ```text
//!  container 10.10.1.2 -- br0 10.10.1.1 [host] smr0 -- 10.10.2.2 far      (a veth pair in place of the tunnel)
//!                                       eth0 192.0.2.1 -- 192.0.2.2 world
//! ```

#![expect(clippy::unused_self, reason = "they act on the namespace that the value stands for")]

use std::{
    os::fd::AsFd as _,
    process::{Child, Command},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use smr_host_net::{EnsureOutcome, HostError};

/// Logs a failed reconciliation. A pass fails if something is removed while it runs, and the next
/// pass repairs that.
pub(crate) fn log_failure(outcome: Result<EnsureOutcome, HostError>) {
    if let Err(error) = outcome {
        eprintln!("tried again: {error}");
    }
}

/// The kind of firewall on the host, as Docker would have set it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Firewall {
    Nft,
    Legacy,
    None,
}

/// Runs the test in its own namespace, by re-executing this binary there for this test only.
pub(crate) fn isolated<F: Future<Output = ()>>(name: &str, test: impl FnOnce() -> F) {
    if std::env::var_os("SMR_HOST_TEST").is_some() {
        // Background tasks need their own thread, because the test blocks while it polls.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        return runtime.block_on(test());
    }
    let programs =
        ["unshare", "nsenter", "ip", "nft", "iptables", "iptables-legacy", "ping", "bridge"];
    if !smr_testkit::require_root() || !smr_testkit::require_programs(&programs) {
        return;
    }
    let program = std::env::current_exe().unwrap();
    let status = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(program)
        .args([name, "--exact", "--nocapture"])
        .env("SMR_HOST_TEST", "1")
        .status()
        .unwrap();
    assert!(status.success(), "{name}");
}

/// Runs a shell command on the host and returns its output.
pub(crate) fn run(line: &str) -> String {
    output(Command::new("sh").args(["-c", line]))
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Another network namespace, which lives as long as a process in it.
pub(crate) struct Space {
    holder: Child,
}

impl Space {
    pub(crate) fn new() -> Self {
        let holder = Command::new("unshare").args(["--net", "sleep", "600"]).spawn().unwrap();
        let own = std::fs::read_link("/proc/self/ns/net").unwrap();
        while std::fs::read_link(format!("/proc/{}/ns/net", holder.id()))
            .is_ok_and(|space| space == own)
        {
            std::thread::yield_now();
        }
        let space = Self { holder };
        space.sh("ip link set lo up");
        space
    }

    pub(crate) fn sh(&self, line: &str) -> String {
        output(
            Command::new("nsenter")
                .arg(format!("--net=/proc/{}/ns/net", self.holder.id()))
                .args(["sh", "-c", line]),
        )
    }

    /// Returns the path of the namespace file.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.holder.id())
    }

    /// Runs `work` in the namespace. Sockets opened there stay in it.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let space = std::fs::File::open(self.path()).unwrap();
        let enter = || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(space.as_fd(), kind).unwrap();
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap())
    }

    pub(crate) fn ping(&self, address: &str) -> bool {
        self.sh(&format!("ping -c1 -W1 {address}")).contains("1 received")
    }

    /// Counts incoming packets that a rule of nft matches, from now on.
    pub(crate) fn count(&self, rule: &str) {
        let text = self.sh(&format!("nft 'add table inet count; delete table inet count; table inet count {{ chain c {{ type filter hook prerouting priority -300; {rule} counter; }}; }}'"));
        assert_eq!(text, "");
    }

    pub(crate) fn counted(&self) -> u64 {
        let text = self.sh("nft list table inet count");
        text.split("counter packets ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap()
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

pub(crate) struct Lab {
    pub(crate) container: Space,
    pub(crate) far: Space,
    pub(crate) world: Space,
}

impl Lab {
    pub(crate) fn build(firewall: Firewall) -> Self {
        let lab = Self { container: Space::new(), far: Space::new(), world: Space::new() };
        let link = |name: &str, space: &Space| {
            format!(
                "ip link add {name} type veth peer name eth0 netns /proc/{}/ns/net; ip link set {name} up;",
                space.holder.id()
            )
        };
        let text = run(&format!(
            "set -e; echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6; echo 1 > /proc/sys/net/ipv6/conf/default/disable_ipv6; ip link set lo up; {}{} ip addr add 192.0.2.1/24 dev world; ip link set world down; ip link set world name eth0; ip link set eth0 up;
             ip link add br0 type bridge; ip link set br0 up; ip addr add 10.10.1.1/24 dev br0; ip link set c0 master br0;
             ip route add default via 192.0.2.2; echo 1 > /proc/sys/net/ipv4/ip_forward",
            link("world", &lab.world),
            link("c0", &lab.container),
        ));
        assert_eq!(text, "");
        lab.container.sh("ip addr add 10.10.1.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.10.1.1");
        lab.world.sh("ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up; echo 1 > /proc/sys/net/ipv4/ip_forward");
        lab.device();
        lab.firewall(firewall);
        lab
    }

    /// Creates a veth pair in place of the tunnel.
    fn device(&self) {
        run(&format!(
            "ip link add smr0 type veth peer name eth0 netns /proc/{}/ns/net; ip link set smr0 up",
            self.far.holder.id()
        ));
        self.far.sh("ip link set eth0 up; ip addr add 10.10.2.2/16 dev eth0; ip route add 10.10.1.0/24 via 10.10.1.0 dev eth0 onlink");
    }

    /// Resets the device to its initial state, which in production happens when its process exits.
    pub(crate) fn device_is_as_before(&self) {
        run("ip link del smr0");
        self.device();
        run("ip link set br0 mtu 1500");
    }

    /// Installs the relevant subset of Docker's rules.
    pub(crate) fn firewall(&self, firewall: Firewall) {
        let program = match firewall {
            Firewall::Nft => "iptables-nft",
            Firewall::Legacy => "iptables-legacy",
            Firewall::None => return,
        };
        let text = run(&docker_rules(program, "10.10.1.0/24"));
        assert_eq!(text, "");
    }

    /// Returns the host's visible network state, without counters.
    pub(crate) fn snapshot(&self) -> String {
        let text = run(
            "nft -s list ruleset; iptables-save; iptables-legacy-save; ip route show table all; ip -o link; ip rule",
        );
        let lines = text.lines().filter(|line| {
            !line.starts_with('#')
                && !line.starts_with("Error: Peer netns")
                && !line.contains("smr0")
        });
        let plain = lines.map(|line| {
            line.split(" [")
                .next()
                .unwrap_or_default()
                .split("counter packets")
                .next()
                .unwrap_or_default()
        });
        let mut plain: Vec<&str> = plain.collect();
        plain.dedup();
        plain.join("\n")
    }
}

/// Returns the commands that install the relevant subset of Docker's rules for one bridge.
pub(crate) fn docker_rules(program: &str, subnet: &str) -> String {
    format!(
        "set -e; i={program}; $i -P FORWARD DROP; $i -N DOCKER-USER; $i -A FORWARD -j DOCKER-USER; $i -A DOCKER-USER -j RETURN;
         $i -A FORWARD -o br0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; $i -A FORWARD -i br0 ! -o br0 -d 192.0.2.0/24 -j ACCEPT;
         $i -A FORWARD -i br0 -o br0 -j ACCEPT; $i -t nat -A POSTROUTING -s {subnet} ! -o br0 -j MASQUERADE"
    )
}
