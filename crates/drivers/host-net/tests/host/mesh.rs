//! End-to-end tests of device, routes, firewall and plan on three hosts with containers.
//!
//! Each host is a process of this binary in its own namespace. It reads link reports from standard
//! input and plans from them, as a node does from the keyspace.

use std::{
    collections::BTreeSet,
    io::{BufRead, Write},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use smr_host_net::{Bridge, HostNet, HostPlan};
use smr_mesh::{Lease, Leases, LinkReport, NetworkConfig, PlanInput, Reports, SubnetKey};
use smr_overlay::device::{Device, DeviceOptions, PeerConfig, PrivateKey};
use tokio::sync::watch;

use super::lab::{self, Space, run};

const HOSTS: u8 = 3;

fn private(node: u8) -> PrivateKey {
    PrivateKey::new([node; 32])
}

fn leases() -> Leases {
    let lease = |node: u8| {
        Lease::wireguard(
            node.into(),
            [10, 77, 0, node].into(),
            51820,
            private(node).public().into(),
        )
    };
    (1..=HOSTS).map(|node| (subnet(node), lease(node))).collect()
}

fn subnet(node: u8) -> SubnetKey {
    SubnetKey::parse(&format!("10.10.{node}.0-24")).unwrap()
}

/// Runs one host until its standard input closes. The tests below start it; on its own it does
/// nothing.
#[test]
fn node() {
    let Ok(node) = std::env::var("SMR_HOST_NODE") else { return };
    let node: u8 = node.parse().unwrap();
    let options =
        DeviceOptions { uapi: None, workers: 1, ..DeviceOptions::new("smr0", private(node)) };
    let device = Device::start(options).unwrap();
    let (sender, plans) = watch::channel(None);
    std::thread::spawn(move || {
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        for line in std::io::stdin().lock().lines() {
            let reports: Reports = serde_json::from_str(&line.unwrap()).unwrap();
            let view = PlanInput {
                restricted: &Default::default(),
                me: node.into(),
                config: &config,
                leases: &leases(),
                reports: &reports,
                down: &BTreeSet::new(),
            };
            let plan = smr_mesh::plan(&view);
            device.apply(&PeerConfig::from_plan(&plan));
            let bridge = Bridge {
                name: "br0".into(),
                subnets: subnet(node).networks().collect(),
                allowed_subnets: vec![],
                internal: false,
            };
            let wanted = HostPlan {
                device: "smr0".into(),
                addresses: subnet(node).device_addresses(),
                mtu: smr_mesh::mtu(1500, "wireguard"),
                routes: plan.routes,
                cidrs: config.networks(),
                bridges: vec![bridge],
                device_only: true,
                ..HostPlan::default()
            };
            sender.send(Some(wanted)).unwrap();
        }
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let host = HostNet::new("smr").unwrap();
        host.maintain(plans, crate::lab::log_failure).await.unwrap();
    });
}

struct Host {
    space: Space,
    container: Space,
    process: Child,
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Host {
    /// Starts a host on the switch, with a container, Docker's rules and an overlay process.
    fn start(node: u8) -> Self {
        let (space, container) = (Space::new(), Space::new());
        run(&format!(
            "ip link add p{node} type veth peer name eth0 netns {}; ip link set p{node} master switch up",
            space.path()
        ));
        space.sh(&format!(
            "ip addr add 10.77.0.{node}/24 dev eth0; ip link set eth0 up; ip link add br0 type bridge; ip addr add 10.10.{node}.1/24 dev br0;
             ip link set br0 up; ip link add c0 type veth peer name eth0 netns {}; ip link set c0 master br0 up",
            container.path()
        ));
        container.sh(&format!(
            "ip addr add 10.10.{node}.2/24 dev eth0; ip link set eth0 mtu 1420 up; ip route add default via 10.10.{node}.1"
        ));
        space.sh(&lab::docker_rules("iptables-nft", &format!("10.10.{node}.0/24")));
        let process = Command::new("nsenter")
            .arg(format!("--net={}", space.path()))
            .arg(std::env::current_exe().unwrap())
            .args(["mesh::node", "--exact", "--nocapture"])
            .env("SMR_HOST_NODE", node.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Self { space, container, process }
    }

    fn tell(&mut self, reports: &Reports) {
        let line = serde_json::to_string(reports).unwrap();
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
    }
}

fn reaches(from: &Space, address: &str) -> Duration {
    let started = Instant::now();
    while !from.ping(address) {
        assert!(started.elapsed() < Duration::from_secs(10), "{address} is not reached");
    }
    started.elapsed()
}

/// Containers on three hosts communicate, through the third host when two are partitioned, and only
/// WireGuard traffic appears on the wire.
#[test]
fn containers_talk_directly_and_through_a_relay() {
    lab::isolated("mesh::containers_talk_directly_and_through_a_relay", async || {
        run(
            "ip link add switch type bridge; ip link set switch up; echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables",
        );
        let mut hosts: Vec<Host> = (1..=HOSTS).map(Host::start).collect();
        for host in &mut hosts {
            host.tell(&Reports::new());
        }
        for host in &hosts {
            // Count only overlay addresses: a host may answer another's WireGuard packet with an
            // ICMP error.
            host.space.count("iifname eth0 ip daddr 10.10.0.0/16");
            for node in 1..=HOSTS {
                reaches(&host.container, &format!("10.10.{node}.2"));
            }
        }
        hosts[1].container.count("ip saddr 10.10.1.2 icmp type echo-request");
        reaches(&hosts[0].container, "10.10.2.2");
        assert_eq!(hosts[1].container.counted(), 1, "with the container's own address");

        // The link between the first two hosts is cut.
        hosts[1].space.sh("nft add table inet cut; nft add chain inet cut c '{ type filter hook prerouting priority -400; }'; nft add rule inet cut c iifname eth0 ip saddr 10.77.0.1 drop");
        hosts[0].space.sh("nft add table inet cut; nft add chain inet cut c '{ type filter hook prerouting priority -400; }'; nft add rule inet cut c iifname eth0 ip saddr 10.77.0.2 drop");
        assert!(!hosts[0].container.ping("10.10.2.2"), "nobody has noticed yet");
        let cut: Reports =
            [(2, LinkReport { unreachable: [1].into(), ..LinkReport::default() })].into();
        for host in &mut hosts {
            host.tell(&cut);
        }
        let took = reaches(&hosts[0].container, "10.10.2.2");
        assert!(took < Duration::from_secs(3), "{took:?}");
        reaches(&hosts[1].container, "10.10.1.2");
        let one_more_hop = hosts[0].container.sh("ping -c1 -W1 10.10.2.2");
        assert!(one_more_hop.contains("ttl=61"), "through the third: {one_more_hop}");
        assert!(!one_more_hop.contains("Redirect"), "{one_more_hop}");

        // The link is restored and the report withdrawn.
        for host in &mut hosts {
            host.space.sh("nft delete table inet cut");
            host.tell(&Reports::new());
        }
        let started = Instant::now();
        while !hosts[0].container.sh("ping -c1 -W1 10.10.2.2").contains("ttl=62") {
            assert!(started.elapsed() < Duration::from_secs(10), "directly again");
        }
        for host in &hosts {
            assert_eq!(host.space.counted(), 0, "no packet of a container is on the wire as it is");
        }
        // The host itself is reachable too, at the device's address.
        reaches(&hosts[0].space, "10.10.3.2");
        reaches(&hosts[2].container, "10.10.1.0");
    });
}
