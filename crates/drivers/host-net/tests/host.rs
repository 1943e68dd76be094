//! Tests of host configuration on a real kernel. Each runs in its own network namespaces and needs
//! root.

#![expect(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "a test that cannot go on has failed; a skipped one says why"
)]

#[path = "host/closed.rs"]
mod closed;
#[path = "host/docker.rs"]
mod docker;
#[path = "host/foreign.rs"]
mod foreign;
#[path = "host/input.rs"]
mod input;
#[path = "host/lab.rs"]
mod lab;
#[path = "host/mesh.rs"]
mod mesh;
#[path = "host/ports.rs"]
mod ports;
#[path = "host/redirect.rs"]
mod redirect;
#[path = "host/rules.rs"]
mod rules;
#[path = "host/services.rs"]
mod services;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lab::{Firewall, Lab, run};
use smr_host_net::{Bridge, HostNet, HostPlan, Vxlan, Warning};
use tokio::sync::watch;

fn plan() -> HostPlan {
    HostPlan {
        device: "smr0".into(),
        addresses: vec!["10.10.1.0/32".parse().unwrap()],
        mtu: 1420,
        max_segment: None,
        routes: vec!["10.10.0.0/16".parse().unwrap()],
        cidrs: vec!["10.10.0.0/16".parse().unwrap()],
        bridges: vec![Bridge {
            name: "br0".into(),
            subnets: vec!["10.10.1.0/24".parse().unwrap()],
            allowed_subnets: vec![],
            internal: false,
        }],
        device_only: true,
        masquerade: false,
        vxlan: None,
        gateways: vec![],
    }
}

async fn eventually(what: &str, mut check: impl FnMut() -> bool) -> Duration {
    let started = Instant::now();
    let mut again = tokio::time::interval(Duration::from_millis(20));
    while !check() {
        assert!(
            started.elapsed() < Duration::from_secs(5),
            "{what}: {}",
            run("nft list ruleset; ip route")
        );
        again.tick().await;
    }
    started.elapsed()
}

/// Checks which packets pass on a host with this kind of firewall.
async fn packets(firewall: Firewall) {
    let lab = Lab::build(firewall);
    let before = lab.snapshot();
    let host = HostNet::new("smr").unwrap();
    if firewall != Firewall::None {
        assert!(!lab.container.ping("10.10.2.2"), "without rules nothing passes");
    }
    let ensured = host.ensure(&plan()).await.unwrap();
    assert_eq!(ensured.warnings, []);

    lab.far.count("ip saddr 10.10.1.2 icmp type echo-request");
    assert!(lab.container.ping("10.10.2.2"), "container to far container: {}", lab.snapshot());
    assert_eq!(lab.far.counted(), 1, "its source is kept");
    assert!(lab.far.ping("10.10.1.2"), "far container to container");
    lab.far.count("ip saddr 10.10.1.0 icmp type echo-request");
    assert!(run("ping -c1 -W1 10.10.2.2").contains("1 received"), "host to far container");
    assert_eq!(lab.far.counted(), 1, "with the address of the device");
    assert!(
        run("ping -c1 -W1 -I 192.0.2.1 10.10.2.2").contains("1 received"),
        "host with its outer address"
    );
    assert_eq!(lab.far.counted(), 2, "gets the address of the device");

    lab.container.count("ip saddr 10.10.9.9");
    lab.world.sh("ip addr add 10.10.9.9/32 dev eth0; ip route add 10.10.1.0/24 via 192.0.2.1");
    lab.world.sh("ping -c1 -W1 -I 10.10.9.9 10.10.1.2");
    assert_eq!(lab.container.counted(), 0, "nobody outside has an address of the overlay");
    if firewall == Firewall::None {
        assert!(lab.world.ping("10.10.1.2"), "others may pass, where the host lets them");
    }
    assert!(lab.container.ping("192.0.2.2"), "containers reach the world");

    let again = host.ensure(&plan()).await.unwrap();
    assert_eq!(again.changes, Vec::<String>::new(), "a second time changes nothing");

    host.remove().await.unwrap();
    lab.device_is_as_before();
    assert_eq!(lab.snapshot(), before, "nothing of ours is left");
}

#[test]
fn packets_pass_where_docker_uses_nftables() {
    lab::isolated("packets_pass_where_docker_uses_nftables", || packets(Firewall::Nft));
}

#[test]
fn packets_pass_where_docker_uses_legacy_iptables() {
    lab::isolated("packets_pass_where_docker_uses_legacy_iptables", || packets(Firewall::Legacy));
}

#[test]
fn packets_pass_on_a_host_without_any_firewall() {
    lab::isolated("packets_pass_on_a_host_without_any_firewall", || packets(Firewall::None));
}

/// Guards the invariant that overlay traffic never leaves unencrypted by another interface.
#[test]
fn packets_for_the_overlay_never_leave_by_another_interface() {
    lab::isolated("packets_for_the_overlay_never_leave_by_another_interface", async || {
        let lab = Lab::build(Firewall::Nft);
        lab.container.sh("ip route add 10.10.77.7 via 10.10.1.1");
        run("iptables -I DOCKER-USER -i br0 -j ACCEPT");
        lab.world.count("ip daddr 10.10.0.0/16");
        lab.container.ping("10.10.77.7");
        assert_eq!(lab.world.counted(), 1, "without us they leave in the clear");
        let host = HostNet::new("smr").unwrap();
        host.ensure(&plan()).await.unwrap();
        run("ip link del smr0");
        let ensured = host.ensure(&plan()).await.unwrap();
        assert_eq!(ensured.warnings, [Warning::NoDevice("smr0".into())]);
        assert!(
            !lab.container.sh("ping -c1 -W1 10.10.2.2").contains("nreachable"),
            "they are not refused"
        );
        assert_eq!(
            lab.world.counted(),
            1,
            "with us and without the device the route swallows them"
        );
        run("ip route del blackhole 10.10.0.0/16");
        lab.container.ping("10.10.2.2");
        run("ping -c1 -W1 10.10.2.2");
        assert_eq!(lab.world.counted(), 1, "and if the route is gone the firewall drops them");
        let dropped = host.dropped().unwrap();
        let guard =
            dropped.iter().find(|one| one.rule == "unencrypted packets for the overlay").unwrap();
        assert_eq!((guard.packets, guard.bytes), (2, 168));
    });
}

/// Flushed rules and deleted routes are restored immediately; other programs' changes are kept.
#[test]
fn flushed_rules_are_recreated() {
    lab::isolated("flushed_rules_are_recreated", async || {
        let lab = Lab::build(Firewall::Nft);
        let host = Arc::new(HostNet::new("smr").unwrap());
        let (sender, receiver) = watch::channel(Some(plan()));
        let keeper = {
            let host = host.clone();
            tokio::spawn(async move { host.maintain(receiver, lab::log_failure).await })
        };
        eventually("the first time", || lab.container.ping("10.10.2.2")).await;
        let rules = || run("nft -s list table inet smr");
        let whole = rules();
        for damage in [
            "nft flush ruleset", // with Docker's rules
            "nft delete table inet smr",
            "nft flush chain inet smr guard",
            "nft add rule inet smr forward counter accept",
            "nft flush chain inet smr forward; nft add rule inet smr forward accept",
        ] {
            run(damage);
            let took = eventually(damage, || rules() == whole).await;
            assert!(took < Duration::from_secs(12), "{damage}: {took:?}");
        }
        lab.firewall(Firewall::Nft);
        run("iptables -I DOCKER-USER -s 9.9.9.9 -j DROP");
        let ours = || run("iptables -S DOCKER-USER").matches("--comment \"smr: ").count();
        eventually("rules in DOCKER-USER", || ours() == 3).await;
        for damage in [
            "iptables -F DOCKER-USER",
            "iptables -D DOCKER-USER -i smr0 -o br0 -m comment --comment 'smr: smr0 to br0' -j ACCEPT",
            "iptables -I DOCKER-USER -j RETURN",
        ] {
            run(damage);
            eventually(damage, || ours() == 3).await;
        }
        eventually("rules in front of what decides about all", || {
            let chain = run("iptables -S DOCKER-USER");
            chain
                .find("smr: ")
                .is_some_and(|ours| chain.find("-j RETURN").is_some_and(|all| ours < all))
        })
        .await;
        for damage in [
            "ip route del 10.10.0.0/16",
            "ip addr flush dev smr0",
            "ip link set smr0 mtu 1280",
            "ip link set smr0 down",
        ] {
            run(damage);
            eventually(damage, || lab.container.ping("10.10.2.2")).await;
        }
        assert!(run("ip link show smr0").contains("mtu 1420"));
        drop(sender);
        keeper.await.unwrap().unwrap();
    });
}

/// A restarted process adopts the previous one's objects, even if the plan has changed.
#[test]
fn a_new_process_takes_over_and_cleans_up() {
    lab::isolated("a_new_process_takes_over_and_cleans_up", async || {
        let lab = Lab::build(Firewall::Nft);
        run(
            "iptables -A FORWARD -s 8.8.8.8 -m comment --comment 'smr of somebody else' -j DROP; ip route add 10.99.0.0/16 via 192.0.2.2",
        );
        let before = lab.snapshot();
        HostNet::new("smr").unwrap().ensure(&plan()).await.unwrap();
        let mut other = plan();
        other.bridges.push(Bridge {
            name: "br1".into(),
            subnets: vec!["10.10.7.0/24".parse().unwrap()],
            allowed_subnets: vec![],
            internal: false,
        });
        other.routes = vec!["10.10.8.0/24".parse().unwrap(), "10.10.9.0/24".parse().unwrap()];
        let ensured = HostNet::new("smr").unwrap().ensure(&other).await.unwrap();
        assert_eq!(ensured.warnings, [Warning::NoBridge("br1".into())]);
        assert_eq!(run("ip route show proto 153 dev smr0").lines().count(), 2);
        let rules = run("iptables -S DOCKER-USER");
        assert_eq!(rules.matches("smr: ").count(), 5, "{rules}");
        HostNet::new("smr").unwrap().ensure(&plan()).await.unwrap();
        assert_eq!(run("iptables -S DOCKER-USER").matches("smr: ").count(), 3);
        HostNet::new("other").unwrap().remove().await.unwrap();
        assert!(run("nft list tables").contains("table inet smr"), "another tag is another's");
        HostNet::new("smr").unwrap().ensure(&plan()).await.unwrap();
        HostNet::new("smr").unwrap().remove().await.unwrap();
        lab.device_is_as_before();
        assert_eq!(lab.snapshot(), before);
    });
}

/// Docker starts after us, and an unknown firewall is present too.
#[test]
fn rules_move_when_docker_starts() {
    lab::isolated("rules_move_when_docker_starts", async || {
        let lab = Lab::build(Firewall::None);
        let host = HostNet::new("smr").unwrap();
        host.ensure(&plan()).await.unwrap();
        assert_eq!(run("iptables-save"), "", "nobody filters, so nothing of others is touched");
        run("iptables -P FORWARD DROP");
        assert!(!lab.container.ping("10.10.2.2"));
        host.ensure(&plan()).await.unwrap();
        assert!(lab.container.ping("10.10.2.2"), "{}", run("iptables -S"));
        assert_eq!(run("iptables -S FORWARD").matches("smr: ").count(), 3);
        run(
            "iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN; iptables -I FORWARD -j DOCKER-USER",
        );
        host.ensure(&plan()).await.unwrap();
        assert_eq!(run("iptables -S FORWARD").matches("smr: ").count(), 0);
        assert_eq!(run("iptables -S DOCKER-USER").matches("smr: ").count(), 3);
        assert!(lab.container.ping("10.10.2.2"));
        run(
            "nft 'table inet firewalld { chain filter_FORWARD { type filter hook forward priority 10; accept; reject; }; }'",
        );
        run(
            "nft 'table inet other { chain f { type filter hook forward priority 10; policy drop; accept; }; }'",
        );
        let warnings = host.ensure(&plan()).await.unwrap().warnings;
        let expected =
            [Warning::Firewalld("smr0".into()), Warning::ForeignDrop("inet other f".into())];
        assert_eq!(warnings, expected);
    });
}

/// Containers on an `overlay` network reach each other on all nodes, and no other containers.
#[test]
fn an_isolated_network_is_reachable_only_from_itself() {
    lab::isolated("an_isolated_network_is_reachable_only_from_itself", async || {
        let lab = Lab::build(Firewall::Nft);
        lab.far.sh("ip addr add 10.10.5.2/32 dev eth0; ip addr add 10.10.6.2/32 dev eth0");
        let host = HostNet::new("smr").unwrap();
        let mut plan = plan();
        plan.bridges[0].allowed_subnets =
            ["10.10.1.0/24", "10.10.5.0/24", "10.10.4.0/24"].map(|net| net.parse().unwrap()).into();
        host.ensure(&plan).await.unwrap();
        let set = run("nft list set inet smr only4-br0");
        assert!(set.contains("{ 10.10.1.0/24, 10.10.4.0/23 }"), "{set}");
        let from = |source: &str| {
            lab.far.sh(&format!("ping -c1 -W1 -I {source} 10.10.1.2")).contains("1 received")
        };
        assert!(from("10.10.5.2"));
        assert!(!from("10.10.6.2"));
        assert!(lab.container.ping("10.10.5.2"));
        assert!(!lab.container.ping("10.10.6.2"));
        let dropped = host.dropped().unwrap();
        assert!(
            dropped
                .iter()
                .any(|one| one.rule == "packets between closed networks" && one.packets == 2),
            "{dropped:?}"
        );
        assert_eq!(host.ensure(&plan).await.unwrap().changes, Vec::<String>::new());
        run("nft flush set inet smr only4-br0");
        assert_eq!(host.ensure(&plan).await.unwrap().changes.len(), 1);
        assert!(from("10.10.5.2"));
        plan.bridges[0].allowed_subnets.pop();
        host.ensure(&plan).await.unwrap();
        assert!(run("nft list set inet smr only4-br0").contains("{ 10.10.1.0/24, 10.10.5.0/24 }"));
    });
}

/// Runs with the `raw` table rules that Docker 28 and later use to protect containers.
async fn protected(program: &str) {
    let lab = Lab::build(if program == "iptables" { Firewall::Nft } else { Firewall::Legacy });
    let protect = |how: &str| {
        run(&format!("{program} -t raw {how} PREROUTING -d 10.10.1.2/32 ! -i br0 -j DROP"))
    };
    assert_eq!(protect("-A"), "");
    let before = lab.snapshot();
    let host = HostNet::new("smr").unwrap();
    host.ensure(&plan()).await.unwrap();
    let rules = || run(&format!("{program} -t raw -S PREROUTING"));
    assert!(lab.far.ping("10.10.1.2"), "{}", rules());
    assert!(!lab.world.ping("10.10.1.2"), "others are still kept out");
    assert_eq!(host.ensure(&plan()).await.unwrap().changes, Vec::<String>::new());
    protect("-I");
    host.ensure(&plan()).await.unwrap();
    assert!(lab.far.ping("10.10.1.2"), "{}", rules());
    assert_eq!(rules().matches("smr: ").count(), 1, "{}", rules());
    protect("-D");
    host.remove().await.unwrap();
    lab.device_is_as_before();
    assert_eq!(lab.snapshot(), before);
}

#[test]
fn dockers_protection_lets_the_overlay_in() {
    lab::isolated("dockers_protection_lets_the_overlay_in", || protected("iptables"));
}

#[test]
fn dockers_protection_in_legacy_iptables_lets_the_overlay_in() {
    lab::isolated("dockers_protection_in_legacy_iptables_lets_the_overlay_in", || {
        protected("iptables-legacy")
    });
}

#[test]
fn both_ip_versions_are_guarded() {
    lab::isolated("both_ip_versions_are_guarded", async || {
        let _lab = Lab::build(Firewall::Nft);
        run(
            "echo 0 > /proc/sys/net/ipv6/conf/all/disable_ipv6; echo 0 > /proc/sys/net/ipv6/conf/smr0/disable_ipv6",
        );
        run(
            "ip6tables -P FORWARD DROP; ip6tables -N DOCKER-USER; ip6tables -A FORWARD -j DOCKER-USER",
        );
        let before =
            run("nft -s list ruleset; ip6tables-save | grep -v '^#'; ip -6 route show proto 153");
        let mut plan = plan();
        plan.cidrs[0] = "10.8.0.0/13".parse().unwrap();
        plan.cidrs.push("fd00:10::/45".parse().unwrap());
        plan.routes.push("fd00:10::/45".parse().unwrap());
        plan.addresses.push("fd00:10:1::/128".parse().unwrap());
        plan.bridges[0].subnets.push("fd00:10:1::/64".parse().unwrap());
        let host = HostNet::new("smr").unwrap();
        let warnings = host.ensure(&plan).await.unwrap().warnings;
        assert_eq!(warnings, [Warning::NotForwardingIpv6]);
        run("echo 1 > /proc/sys/net/ipv6/conf/all/forwarding");
        let again = host.ensure(&plan).await.unwrap();
        assert_eq!((again.changes, again.warnings), (vec![], vec![]));
        let table = run("nft -s list table inet smr");
        for rule in [
            "iifname != @ours ip saddr 10.8.0.0/13 counter drop",
            "iifname != @ours ip6 saddr fd00:10::/45 counter drop",
            "iifname \"br0\" ip6 saddr fd00:10::/45 ip6 saddr != fd00:10:1::/64 counter drop",
            "oifname != @ours ip6 daddr fd00:10::/45 counter drop",
            "oifname \"smr0\" ip6 saddr fd00:10::/45 snat ip6 to ip6 saddr",
            "oifname \"smr0\" ip6 saddr != fd00:10::/45 masquerade",
        ] {
            assert!(table.contains(rule), "{rule} in {table}");
        }
        assert_eq!(run("ip6tables -S DOCKER-USER").matches("smr: ").count(), 3);
        assert!(run("ip -6 route show proto 153").contains("fd00:10::/45 dev smr0"));
        host.remove().await.unwrap();
        assert_eq!(
            run("nft -s list ruleset; ip6tables-save | grep -v '^#'; ip -6 route show proto 153"),
            before
        );
    });
}

#[test]
fn tcp_mss_is_clamped_to_the_mtu() {
    lab::isolated("tcp_mss_is_clamped_to_the_mtu", async || {
        let lab = Lab::build(Firewall::Nft);
        let host = HostNet::new("smr").unwrap();
        host.ensure(&HostPlan { mtu: 1300, ..plan() }).await.unwrap();
        // The bridge has the new MTU too, but an existing container still uses 1500.
        assert!(run("ip link show br0").contains("mtu 1300"));
        lab.far.count("tcp flags syn tcp option maxseg size 1260");
        lab.container.sh("timeout 1 bash -c 'echo > /dev/tcp/10.10.2.2/9'");
        assert_eq!(lab.far.counted(), 1);
    });
}

#[test]
fn the_host_reports_its_uplink_and_routes() {
    lab::isolated("the_host_reports_its_uplink_and_routes", async || {
        let _lab = Lab::build(Firewall::None);
        run("ip route add 10.10.64.0/18 via 192.0.2.9");
        let host = HostNet::new("smr").unwrap();
        let uplink = host.uplink("198.51.100.1".parse().unwrap()).await.unwrap().unwrap();
        assert_eq!(
            (uplink.interface.as_str(), uplink.address.to_string(), uplink.mtu),
            ("eth0", "192.0.2.1".into(), 1500)
        );
        assert_eq!(host.interface_of("192.0.2.1".parse().unwrap()).await.unwrap(), Some(uplink));
        assert_eq!(host.interface_of("192.0.2.77".parse().unwrap()).await.unwrap(), None);
        host.ensure(&plan()).await.unwrap();
        let found =
            smr_mesh::conflicts(plan().cidrs[0], &host.routes().await.unwrap(), &["smr0", "br0"]);
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(texts.len(), 1, "{texts:?}");
        assert!(
            texts[0].starts_with(
                "there is a route to `10.10.64.0/18` via `192.0.2.9` on interface `eth0`"
            ),
            "{texts:?}"
        );
    });
}

#[test]
fn two_hosts_talk_through_the_kernels_vxlan() {
    lab::isolated("two_hosts_talk_through_the_kernels_vxlan", async || {
        let lab = Lab::build(Firewall::None);
        let before = lab.snapshot();
        run("ip link del smr0");
        let peer = smr_mesh::VxlanPeer {
            subnet: "10.10.2.0/24".parse().unwrap(),
            gateway: "10.10.2.0".parse().unwrap(),
            mac: Vxlan::mac_of(2),
            remote: "192.0.2.2".parse().unwrap(),
        };
        // A node has one more subnet for each isolated network.
        let closed = smr_mesh::VxlanPeer {
            subnet: "10.10.130.0/24".parse().unwrap(),
            gateway: "10.10.130.0".parse().unwrap(),
            ..peer.clone()
        };
        let vxlan = Vxlan {
            vni: 1,
            port: 8472,
            local: "192.0.2.1".parse().unwrap(),
            interface: None,
            mac: Vxlan::mac_of(1),
            peers: vec![peer, closed],
        };
        let plan = HostPlan { mtu: 1430, vxlan: Some(vxlan), ..plan() };
        let host = HostNet::new("smr").unwrap();
        host.ensure(&plan).await.unwrap();
        let again = host.ensure(&plan).await.unwrap();
        assert_eq!(again.changes, Vec::<String>::new());
        lab.world.sh(
            "ip link add flannel.1 address 0e:53:00:00:00:02 type vxlan id 1 dstport 8472 local 192.0.2.2 nolearning; ip addr add 10.10.2.0/32 dev flannel.1;
             ip link set flannel.1 up; ip route add 10.10.1.0/24 via 10.10.1.0 dev flannel.1 onlink; ip addr add 10.10.2.1/24 dev lo; ip addr add 10.10.130.1/24 dev lo;
             ip neigh add 10.10.1.0 lladdr 0e:53:00:00:00:01 dev flannel.1; bridge fdb add 0e:53:00:00:00:01 dev flannel.1 dst 192.0.2.1",
        );
        assert!(
            lab.container.ping("10.10.2.1"),
            "{}",
            run("ip route; ip neigh; bridge fdb show dev smr0")
        );
        assert!(lab.container.ping("10.10.130.1"), "{}", run("ip route; ip neigh"));
        // Another program flushes the entries of the VXLAN device.
        let host = Arc::new(host);
        let (sender, plans) = watch::channel(Some(plan.clone()));
        let keeper = tokio::spawn({
            let host = host.clone();
            async move { host.maintain(plans, lab::log_failure).await }
        });
        for damage in [
            "bridge fdb del 0e:53:00:00:00:02 dev smr0 dst 192.0.2.2",
            "ip neigh flush dev smr0 nud permanent",
            "ip link del smr0",
        ] {
            run(damage);
            eventually(damage, || lab.container.ping("10.10.2.1")).await;
        }
        drop(sender);
        keeper.await.unwrap().unwrap();
        let mut alone = plan.clone();
        alone.vxlan.as_mut().unwrap().peers.clear();
        host.ensure(&alone).await.unwrap();
        assert_eq!(run("bridge fdb show dev smr0; ip route show dev smr0").trim(), "");
        host.remove().await.unwrap();
        lab.device_is_as_before();
        assert_eq!(lab.snapshot(), before);
    });
}

/// Plain routing: the other node is on the same link, and packets are not encapsulated.
async fn without_a_device(firewall: Firewall) {
    let lab = Lab::build(firewall);
    run("ip link del smr0");
    let before = lab.snapshot();
    lab.world.sh("ip addr add 10.10.2.1/24 dev lo; ip route add 10.10.1.0/24 via 192.0.2.1");
    let gateway = |subnet: &str, at: &str| (subnet.parse().unwrap(), at.parse().unwrap());
    let plan = HostPlan {
        device: String::new(),
        addresses: vec![],
        mtu: 1500,
        routes: vec![],
        device_only: false,
        gateways: vec![
            gateway("10.10.2.0/24", "192.0.2.2"),
            gateway("10.10.3.0/24", "198.51.100.3"),
        ],
        ..plan()
    };
    let host = HostNet::new("smr").unwrap();
    let ensured = host.ensure(&plan).await.unwrap();
    let (subnet, gateway) = plan.gateways[1];
    assert_eq!(ensured.warnings, [Warning::NoRoute { subnet, gateway }]);
    lab.world.count("ip saddr 10.10.1.2 icmp type echo-request");
    assert!(lab.container.ping("10.10.2.1"), "{}", run("ip route; nft list ruleset"));
    assert_eq!(lab.world.counted(), 1, "its source is kept");
    assert!(lab.world.sh("ping -c1 -W1 -I 10.10.2.1 10.10.1.2").contains("1 received"));
    assert!(run("ping -c1 -W1 10.10.2.1").contains("1 received"), "the host itself");
    if firewall != Firewall::None {
        assert!(!lab.world.ping("10.10.1.2"), "others are kept out, as Docker wants it");
    }
    assert_eq!(host.ensure(&plan).await.unwrap().changes, Vec::<String>::new());

    // The administrator's route is kept, and ours is restored.
    run("ip route add 10.10.3.0/24 via 192.0.2.2; ip route del 10.10.2.0/24");
    let ensured = host.ensure(&plan).await.unwrap();
    assert_eq!(ensured.warnings, []);
    assert_eq!(run("ip route show proto 153").trim(), "10.10.2.0/24 via 192.0.2.2 dev eth0 onlink");
    // Without the on-link address, the node is no longer reachable.
    run("ip addr del 192.0.2.1/24 dev eth0; ip addr add 203.0.113.1/24 dev eth0");
    let (subnet, gateway) = plan.gateways[0];
    let warnings = host.ensure(&plan).await.unwrap().warnings;
    assert!(warnings.contains(&Warning::NoRoute { subnet, gateway }), "{warnings:?}");
    run(
        "ip addr del 203.0.113.1/24 dev eth0; ip addr add 192.0.2.1/24 dev eth0; ip route add default via 192.0.2.2",
    );
    host.ensure(&plan).await.unwrap();
    assert!(lab.container.ping("10.10.2.1"));

    host.remove().await.unwrap();
    run("ip route del 10.10.3.0/24");
    assert_eq!(lab.snapshot(), before, "nothing of ours is left");
}

#[test]
fn hosts_on_a_link_need_no_device_where_docker_uses_nftables() {
    let name = "hosts_on_a_link_need_no_device_where_docker_uses_nftables";
    lab::isolated(name, || without_a_device(Firewall::Nft));
}

#[test]
fn hosts_on_a_link_need_no_device_where_docker_uses_legacy_iptables() {
    let name = "hosts_on_a_link_need_no_device_where_docker_uses_legacy_iptables";
    lab::isolated(name, || without_a_device(Firewall::Legacy));
}

#[test]
fn hosts_on_a_link_need_no_device_and_no_firewall() {
    let name = "hosts_on_a_link_need_no_device_and_no_firewall";
    lab::isolated(name, || without_a_device(Firewall::None));
}

#[test]
fn a_kernel_without_wireguard_is_reported() {
    lab::isolated("a_kernel_without_wireguard_is_reported", async || {
        let has = run("ip link add wgtest type wireguard 2>&1 && ip link del wgtest").is_empty();
        let host = HostNet::new("smr").unwrap();
        match host.kernel_device("smr0").await {
            Ok(mut device) => {
                assert!(has);
                device.configure(&[7; 32], 51820).unwrap();
                device.apply(&smr_mesh::Plan::default()).unwrap();
                assert_eq!(device.status().unwrap(), []);
            }
            Err(error) => {
                assert!(!has, "{error}");
                assert!(
                    error.to_string().starts_with(
                        "this kernel does not support WireGuard: set `overlay.backend = \
                         \"wireguard\"`"
                    ),
                    "{error}"
                );
            }
        }
    });
}
