//! Tests of which traffic enters and leaves an isolated network: with and without a device, with
//! and without kernel support for interface kinds, and with a plain or bridged uplink.

use std::thread;

use smr_host_net::{Bridge, HostNet, HostPlan};
use tokio::sync::watch;

use crate::{
    eventually,
    lab::{self, Firewall, Lab, Space, run},
    plan,
};

/// The sender of a test packet.
#[derive(Debug, Clone, Copy)]
enum Who {
    /// In the network.
    Container,
    /// On another bridge of the overlay.
    Neighbour,
    /// On a foreign bridge.
    Stranger,
    /// On another overlay host: in the same network, or in a different one for addresses in
    /// 10.10.6.0/24.
    Far,
    /// Outside of the overlay.
    World,
}

/// The test cases: sender, destination, and whether it is reachable for an open, an isolated and an
/// internal network.
const CASES: [(Who, &str, [bool; 3]); 16] = [
    (Who::Container, "10.10.1.1", [true, true, true]), // the host
    (Who::Container, "10.10.2.2", [true, true, true]),
    (Who::Container, "10.10.6.2", [true, false, false]),
    (Who::Container, "10.10.9.2", [true, false, false]),
    (Who::Container, "172.30.0.2", [true, false, false]),
    (Who::Container, "192.0.2.2", [true, true, false]),
    (Who::Far, "-I 10.10.2.2 10.10.1.2", [true, true, true]),
    (Who::Far, "-I 10.10.6.2 10.10.1.2", [true, false, false]),
    (Who::Neighbour, "10.10.9.1", [true, true, true]), // the host
    (Who::Neighbour, "10.10.1.2", [true, false, false]),
    (Who::Neighbour, PUBLISHED, [true, false, false]),
    (Who::Stranger, "172.30.0.1", [true, true, true]), // the host
    (Who::Stranger, "10.10.1.2", [true, false, false]),
    (Who::Stranger, PUBLISHED, [true, false, false]),
    (Who::World, "10.10.1.2", [true, false, false]),
    (Who::World, PUBLISHED, [true, true, false]),
];

/// A host address that is forwarded to the container, like a published port.
const PUBLISHED: &str = "192.0.2.77";

/// Creates a container on its own bridge; `network` is the prefix of a /24.
fn on_bridge(bridge: &str, network: &str) -> Space {
    let space = Space::new();
    let text = run(&format!(
        "ip link add {bridge} type bridge; ip addr add {network}.1/24 dev {bridge}; ip link set {bridge} up;
         ip link add {bridge}-c type veth peer name eth0 netns {}; ip link set {bridge}-c up master {bridge}",
        space.path()
    ));
    assert_eq!(text, "");
    space.sh(&format!("ip addr add {network}.2/24 dev eth0; ip link set eth0 up"));
    space.sh(&format!("ip route add default via {network}.1"));
    space
}

async fn apart(host: HostNet, has_device: bool, knows_kinds: bool) {
    let lab = Lab::build(Firewall::None);
    let (neighbour, stranger) = (on_bridge("br9", "10.10.9"), on_bridge("virbr7", "172.30.0"));
    lab.world.sh("ip route add 10.10.0.0/16 via 192.0.2.1");
    let text = run(&format!(
        "ip addr add {PUBLISHED}/32 dev eth0
         nft 'table ip published {{ chain c {{ type nat hook prerouting priority -100; ip daddr {PUBLISHED} dnat to 10.10.1.2; }}; }}'"
    ));
    assert_eq!(text, "");
    let mut plan = HostPlan { masquerade: true, ..plan() };
    plan.bridges.push(Bridge {
        name: "br9".into(),
        subnets: vec!["10.10.9.0/24".parse().unwrap()],
        ..Bridge::default()
    });
    let far = if has_device { &lab.far } else { &lab.world };
    if has_device {
        far.sh("ip addr add 10.10.6.2/32 dev eth0");
    } else {
        far.sh("ip addr add 10.10.2.2/32 dev lo; ip addr add 10.10.6.2/32 dev lo");
        run("ip link del smr0");
        let at = "192.0.2.2".parse().unwrap();
        plan = HostPlan {
            device: String::new(),
            addresses: vec![],
            mtu: 1500,
            routes: vec![],
            device_only: false,
            gateways: ["10.10.2.0/24", "10.10.6.0/24"].map(|net| (net.parse().unwrap(), at)).into(),
            ..plan
        };
    }
    let check = |column: usize| {
        thread::scope(|scope| {
            for (who, target, expected) in &CASES {
                let space = match who {
                    Who::Container => &lab.container,
                    Who::Neighbour => &neighbour,
                    Who::Stranger => &stranger,
                    Who::Far => far,
                    Who::World => &lab.world,
                };
                scope.spawn(move || {
                    let found = space.ping(target);
                    assert_eq!(found, expected[column], "{who:?} to {target}, column {column}");
                });
            }
        });
    };
    host.ensure(&plan).await.unwrap();
    check(0);
    plan.bridges[0].allowed_subnets =
        ["10.10.1.0/24", "10.10.2.0/24"].map(|net| net.parse().unwrap()).into();
    plan.bridges[0].internal = true;
    host.ensure(&plan).await.unwrap();
    check(2);
    plan.bridges[0].internal = false;
    host.ensure(&plan).await.unwrap();
    check(1);

    let table = run("nft list table inet smr");
    let tables = run("nft list tables");
    assert_eq!(table.contains("ifkind \"bridge\""), knows_kinds, "{table}");
    assert_eq!(table.contains("@no-bridges"), !knows_kinds, "{table}");
    assert_eq!(table.contains("\"eth0\""), !knows_kinds, "{table}");
    assert!(!tables.contains("question"), "{tables}");

    // A new bridge is isolated even before the host is reconciled.
    let late = on_bridge("late", "172.31.0");
    assert!(!late.ping("10.10.1.2") && !lab.container.ping("172.31.0.2"));
    assert_eq!(host.ensure(&plan).await.unwrap().changes, Vec::<String>::new());
    let tunnel = Space::new();
    run(&format!(
        "ip link add vpn0 type veth peer name eth0 netns {}; ip addr add 198.51.100.1/24 dev vpn0; ip link set vpn0 up",
        tunnel.path()
    ));
    tunnel.sh("ip addr add 198.51.100.2/24 dev eth0; ip link set eth0 up");
    let ready = || run("ping -c1 -W1 198.51.100.2").contains("1 received");
    eventually("the new link carries packets", ready).await;
    assert_eq!(lab.container.ping("198.51.100.2"), knows_kinds, "a way out nobody has seen");
    host.ensure(&plan).await.unwrap();
    assert!(lab.container.ping("198.51.100.2"));
    assert!(!late.ping("10.10.1.2") && !lab.container.ping("172.31.0.2"));
    if !knows_kinds {
        run("nft flush set inet smr no-bridges");
        assert_eq!(host.ensure(&plan).await.unwrap().changes.len(), 1);
    }
    check(1);
    assert_eq!(host.ensure(&plan).await.unwrap().changes, Vec::<String>::new());

    // The uplink joins a bridge, as on hypervisors.
    let text = run(&format!(
        "ip link add vmbr0 type bridge; ip link set vmbr0 up; echo 0 > /proc/sys/net/ipv6/conf/vmbr0/disable_ipv6
         ip addr flush dev eth0; ip link set eth0 master vmbr0
         ip addr add 192.0.2.1/24 dev vmbr0; ip addr add {PUBLISHED}/32 dev vmbr0"
    ));
    assert_eq!(text, "");
    let (sender, plans) = watch::channel(Some(plan));
    let keeper = tokio::spawn(async move { host.maintain(plans, lab::log_failure).await });
    let outside = || lab.container.ping("192.0.2.2");
    for default in [
        "ip -6 route add default dev vmbr0",
        "ip route add default nexthop via 198.51.100.2 nexthop via 192.0.2.2",
        "ip route add default via 192.0.2.2; ip route add default dev br9 metric 9", // never one of ours
    ] {
        run("ip route del default; ip -6 route del default");
        eventually("a bridge like others", || !outside()).await;
        assert_eq!(run(default), "");
        eventually(default, outside).await;
    }
    check(1);
    sender.send_modify(|plan| plan.as_mut().unwrap().bridges[0].internal = true);
    eventually("no way out", || !outside()).await;
    check(2);
    drop(sender);
    keeper.await.unwrap().unwrap();
}

#[test]
fn an_isolated_network_is_separated_from_all_others() {
    lab::isolated("closed::an_isolated_network_is_separated_from_all_others", async || {
        apart(HostNet::new("smr").unwrap(), true, true).await;
    });
}

#[test]
fn isolation_works_without_interface_kind_matching() {
    lab::isolated("closed::isolation_works_without_interface_kind_matching", async || {
        apart(HostNet::new("smr").unwrap().without_kinds(), true, false).await;
    });
}

#[test]
fn isolation_works_without_a_device() {
    lab::isolated("closed::isolation_works_without_a_device", async || {
        apart(HostNet::new("smr").unwrap(), false, true).await;
    });
}

#[test]
fn isolation_works_without_a_device_or_interface_kind_matching() {
    let name = "closed::isolation_works_without_a_device_or_interface_kind_matching";
    lab::isolated(name, async || {
        apart(HostNet::new("smr").unwrap().without_kinds(), false, false).await;
    });
}
