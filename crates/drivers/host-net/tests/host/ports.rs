//! Tests of ports that are published on every node: who answers, and which address it sees.

#[path = "ports/changes.rs"]
mod changes;
#[path = "ports/cluster.rs"]
pub(crate) mod cluster;
#[path = "ports/firewalls.rs"]
mod firewalls;

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{SocketAddrV4, TcpStream},
    thread,
};

use smr_host_net::Bridge;
use smr_mesh::{
    LinkReport, NodeNumber, PortForwarding, PortRouting, PortTargets, Reports, Transit, Transport,
};

use self::cluster::{
    CLIENT, Node, REPLICA, ask, ask_udp, connect, container, forwarding, is_dropped, local, node,
    publish, serve, sh, start, udp_client,
};
use crate::lab::{isolated, run};

const ONE: &str = "10.77.0.1:8080";

/// Checks that a megabyte comes back unchanged, which needs full-sized packets in both directions.
fn assert_echoes(stream: &TcpStream) {
    let sent: Vec<u8> = (0..1_u32 << 20).map(|index| (index % 251) as u8).collect();
    let mut received = vec![0; sent.len()];
    thread::scope(|scope| {
        scope.spawn(|| (&*stream).write_all(&sent).unwrap());
        (&*stream).read_exact(&mut received).unwrap();
    });
    assert!(sent == received);
}

#[test]
fn every_node_answers_and_replicas_see_the_client() {
    isolated("ports::every_node_answers_and_replicas_see_the_client", async || {
        let [mut one, mut two, mut three] = start("wireguard");
        one.publish(&[local(REPLICA), node(2)]);
        two.publish(&[node(1), local(REPLICA)]);
        three.publish(&[node(1), node(2)]);
        let both = [1, 2].map(|id| format!("replica-{id} {CLIENT}"));
        for address in [ONE, "10.77.0.2:8080", "10.77.0.3:8080"] {
            assert_eq!([(); 2].map(|()| ask(address)), both, "{address}: {}", one.describe());
            assert_eq!([(); 2].map(|()| ask_udp(&udp_client(address))), both, "{address}");
        }
        assert_echoes(&connect("10.77.0.3:8080").unwrap().0);
        assert_eq!(three.publish(&[node(1), node(2)]), Default::default(), "nothing to change");
        // Administrators save and restore their rules as text.
        sh(&one.space, "nft list table inet smr-ports | sed s/smr-ports/copy/ | nft -c -f -");

        // A target can be a socket of the host itself.
        serve(&two.space, "host-2", 81);
        let forwarded = vec!["10.10.2.0:81".parse().unwrap()];
        let v4 = PortTargets { entry: Vec::new(), forwarded };
        two.ensure(&publish(&two.routing, &PortForwarding { v4, ..forwarding(&[]) }));
        one.publish(&[node(2)]);
        assert_eq!(ask(ONE), format!("host-2 {CLIENT}"));
    });
}

#[test]
fn hosts_and_containers_are_clients_too() {
    isolated("ports::hosts_and_containers_are_clients_too", async || {
        let [mut one, mut two, three] = start("wireguard");
        let neighbour = container(&one.space, "br0", "172.17.0.3/16");
        sh(&neighbour, "ip route add default via 172.17.0.1");
        serve(&one.space, "relay", 8080);
        two.publish(&[local(REPLICA)]);
        for filtered in [0, 1] {
            sh(
                &one.space,
                &format!("echo {filtered} > /proc/sys/net/bridge/bridge-nf-call-iptables"),
            );
            one.publish(&[local(REPLICA)]);
            for client in [&neighbour, &one.replica] {
                assert_eq!(client.inside(|| ask(ONE)), "replica-1 172.17.0.1", "{filtered}");
            }
        }
        assert_eq!(one.space.inside(|| ask(ONE)), "replica-1 10.77.0.1");
        assert_eq!(one.space.inside(|| ask("127.0.0.1:8080")), "relay 127.0.0.1");
        assert_eq!(one.space.inside(|| ask("[::1]:8080")), "relay ::1");
        assert_eq!(ask("[fd77::1]:8080"), "relay 2001:db8::9");

        one.publish(&[node(2)]);
        assert_eq!(three.space.inside(|| ask(ONE)), "replica-2 10.77.0.3");
        for (client, address) in [
            (&one.space, ONE),
            (&neighbour, ONE),
            (&neighbour, "172.17.0.1:8080"),
            (&two.space, ONE),
            (&two.space, "10.10.1.0:8080"),
            (&three.space, "10.10.1.0:8080"),
        ] {
            assert_eq!(client.inside(|| ask(address)), "replica-2 10.10.1.0", "{address}");
        }
    });
}

#[test]
fn a_relay_takes_over_open_connections() {
    isolated("ports::a_relay_takes_over_open_connections", async || {
        let mut nodes = start("wireguard");
        let [one, two, three] = &mut nodes;
        one.publish(&[node(2)]);
        let replica = expose(two, REPLICA);
        three.ensure(&PortRouting { has_remote_backends: true, ..three.routing.clone() });
        let (open, _) = connect(ONE).unwrap();

        sh(&one.space, "iptables-nft -A INPUT -s 10.77.0.2 -j DROP");
        sh(&two.space, "iptables-nft -A INPUT -s 10.77.0.1 -j DROP");
        let cut: Reports =
            [(2, LinkReport { unreachable: [1].into(), ..LinkReport::default() })].into();
        for node in &mut nodes {
            node.apply_overlay(&cut);
        }
        assert_echoes(&open);
        assert_eq!(ask(ONE), format!("replica-2 {CLIENT}"));
        assert_eq!(ask_udp(&udp_client(ONE)), format!("replica-2 {CLIENT}"));
        assert_eq!(nodes[0].space.inside(|| ask(&replica)), "replica-2 172.17.0.1");
    });
}

/// Publishes the port with the node's own replica, and gives `replica` a transit address for proxies.
/// Returns that address.
fn expose(node: &mut Node, replica: &str) -> String {
    let transit = Transit::Replica { target: node.routing.node, handle: 7 }.address();
    let address = SocketAddrV4::new(transit, 9000);
    node.routing.replicas = [((Transport::Tcp, address), replica.parse().unwrap())].into();
    node.publish(&[local(REPLICA)]);
    address.to_string()
}

/// Checks transit over one backend. `seen` is the address that a replica sees for external clients.
fn transit_works(backend: &'static str, seen: &str) {
    let [mut one, mut two, _three] = start(backend);
    one.publish(&[node(2)]);
    let replica = expose(&mut two, REPLICA);
    let (stream, greeting) = connect(ONE).unwrap_or_else(|_| panic!("{}", two.describe()));
    assert_eq!(greeting, format!("replica-2 {seen}"));
    assert_echoes(&stream);
    assert_eq!(one.space.inside(|| ask(&replica)), "replica-2 172.17.0.1");
    let unknown = replica.replace(":9000", ":9001");
    assert_eq!(one.space.inside(|| ask(&unknown)), "ConnectionRefused");

    // An internal network, whose container has no default route.
    sh(
        &two.space,
        "ip link add br1 type bridge; ip link set br1 up; ip addr add 10.10.20.1/24 dev br1",
    );
    let hidden = container(&two.space, "br1", "10.10.20.2/24");
    serve(&hidden, "hidden", 80);
    let subnets = vec!["10.10.20.0/24".parse().unwrap()];
    let allowed_subnets = subnets.clone();
    two.routing.bridges.insert("br1".to_owned(), subnets.clone());
    two.bridges = vec![Bridge { name: "br1".into(), subnets, allowed_subnets, internal: true }];
    two.apply_overlay(&Reports::new());
    expose(&mut two, "10.10.20.2:80");
    assert_eq!(one.space.inside(|| ask(&replica)), "hidden 10.10.20.1");

    // Only nodes may use transit addresses, even where nothing else would stop the packets.
    for node in [&one, &two] {
        sh(&node.space, "iptables-nft -P FORWARD ACCEPT");
    }
    let port = Transit::Port { target: two.routing.node, entry: NodeNumber::from_id(1) };
    two.replica.count("tcp dport 80 tcp flags syn");
    hidden.count("tcp dport 80 tcp flags syn");
    for address in [replica, format!("{}:8080", port.address())] {
        for gateway in ["10.77.0.1", "10.77.0.2"] {
            assert_eq!(run(&format!("ip route replace 240.0.0.0/4 via {gateway}")), "");
            assert!(is_dropped(&address), "{address} via {gateway}");
        }
        assert!(one.replica.inside(|| is_dropped(&address)), "{address}");
        assert!(two.replica.inside(|| is_dropped(&address)), "{address}");
    }
    assert_eq!((two.replica.counted(), hidden.counted()), (0, 0));
}

#[test]
fn transit_works_over_wireguard() {
    isolated("ports::transit_works_over_wireguard", async || transit_works("wireguard", CLIENT));
}

#[test]
fn transit_works_over_vxlan() {
    isolated("ports::transit_works_over_vxlan", async || transit_works("vxlan", "10.10.1.0"));
}

#[test]
fn transit_works_over_host_gw() {
    isolated("ports::transit_works_over_host_gw", async || transit_works("host-gw", "10.77.0.1"));
}

#[test]
fn affinity_and_allow_depend_on_the_client() {
    isolated("ports::affinity_and_allow_depend_on_the_client", async || {
        let [mut one, mut two, _three] = start("wireguard");
        let allow = ["10.1.0.0/16", "203.0.113.0/27"].map(|it| it.parse().unwrap()).to_vec();
        for (host, entry) in
            [(&mut one, [local(REPLICA), node(2)]), (&mut two, [node(1), local(REPLICA)])]
        {
            let sticky =
                PortForwarding { has_affinity: true, allow: allow.clone(), ..forwarding(&entry) };
            host.ensure(&publish(&host.routing, &sticky));
        }
        sh(&one.space, "nft list table inet smr-ports | sed s/smr-ports/copy/ | nft -c -f -");
        let connect_from = |client: &str| {
            let text = run(&format!(
                "ip addr add {client}/32 dev switch; ip route replace 10.77.0.0/24 dev switch src {client}"
            ));
            assert_eq!(text, "");
        };
        let mut used = BTreeSet::new();
        for client in (10..22).map(|host| format!("203.0.113.{host}")) {
            connect_from(&client);
            let greetings = BTreeSet::from([ONE, ONE, "10.77.0.2:8080"].map(ask));
            assert_eq!(greetings.len(), 1, "through every node: {greetings:?}");
            let (replica, seen) = greetings.first().unwrap().split_once(' ').unwrap();
            assert_eq!(seen, client);
            used.insert(replica.to_owned());
        }
        assert_eq!(used.len(), 2);
        connect_from("203.0.113.32");
        serve(&one.space, "relay", 8080);
        assert!(is_dropped(ONE) && is_dropped("[fd77::1]:8080"));
    });
}

#[test]
fn ipv6_clients_keep_their_address() {
    isolated("ports::ipv6_clients_keep_their_address", async || {
        const ADDRESS: &str = "[fd77::1]:8080";
        let mut nodes = start("wireguard");
        let replica = "[fd17::2]:80";
        let plan = |host: &Node| {
            let (entry, forwarded) =
                (vec![local(replica), node(2)], vec![replica.parse().unwrap()]);
            let v6 = PortTargets { entry, forwarded };
            publish(&host.routing, &PortForwarding { v6, ..forwarding(&[local(REPLICA)]) })
        };
        for host in &mut nodes {
            host.ensure(&plan(host));
            assert_eq!(host.ensure(&plan(host)), Default::default(), "nothing to change");
        }
        let both = ["replica-1 2001:db8::9", "replica-2 2001:db8::9"];
        assert_eq!([(); 2].map(|()| ask(ADDRESS)), both, "{}", nodes[0].describe());
        assert_eq!([(); 2].map(|()| ask_udp(&udp_client(ADDRESS))), both);
        sh(&nodes[0].space, "nft list table inet smr-ports | sed s/smr-ports/copy/ | nft -c -f -");

        sh(&nodes[0].space, "iptables-nft -A INPUT -s 10.77.0.2 -j DROP");
        let cut: Reports =
            [(2, LinkReport { unreachable: [1].into(), ..LinkReport::default() })].into();
        for node in &mut nodes {
            node.apply_overlay(&cut);
        }
        for expected in both {
            let (stream, greeting) = connect(ADDRESS).unwrap();
            assert_eq!(greeting, expected, "through a relay");
            assert_echoes(&stream);
        }

        let [one, ..] = &mut nodes;
        serve(&one.space, "relay", 8080);
        assert_eq!(one.replica.inside(|| ask(ADDRESS)), "relay fd17::2");
        sh(&one.space, "echo 0 > /proc/sys/net/ipv6/conf/all/forwarding");
        one.ensure(&plan(one));
        assert_eq!(ask(ADDRESS), "relay 2001:db8::9", "the host does not forward IPv6");
    });
}
