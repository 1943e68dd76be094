//! Tests of what happens to connections when replicas, nodes and the process come and go.

use std::{
    io::{ErrorKind, Write as _},
    thread,
    time::Duration,
};

use smr_host_net::PortRules;
use smr_mesh::{HostPort, NodeNumber, PortForwarding, PortRouting, Reports, Transport};

use super::{
    ONE, assert_echoes,
    cluster::{
        CLIENT, Node, REPLICA, ask, ask_udp, block_on, connect, forwarding, is_dropped, local,
        node, publish, read, serve, sh, start, udp_client,
    },
};
use crate::{eventually, lab::isolated};

fn from(id: u8) -> String {
    format!("replica-{id} {CLIENT}")
}

#[test]
fn streams_stay_with_a_removed_target_and_datagrams_move() {
    isolated("ports::changes::streams_stay_with_a_removed_target_and_datagrams_move", async || {
        let [mut one, mut two, mut three] = start("wireguard");
        two.publish(&[local(REPLICA)]);
        three.publish(&[local(REPLICA)]);
        serve(&one.space, "relay", 8080);
        let flow = udp_client(ONE);
        assert_eq!(ask_udp(&flow), format!("relay {CLIENT}"));
        one.publish(&[node(2)]);
        assert_eq!(ask_udp(&flow), from(2), "a flow that is older than the rules");
        let (open, _) = connect(ONE).unwrap();

        one.publish(&[node(3)]);
        two.ensure(&publish(&two.routing, &PortForwarding::default()));
        assert_eq!((ask(ONE), ask_udp(&flow)), (from(3), from(3)));
        assert_echoes(&open);

        // The target node replaces its replica.
        serve(&three.replica, "new", 81);
        let mut replaced = forwarding(&[]);
        replaced.v4.forwarded = vec!["172.17.0.2:81".parse().unwrap()];
        three.ensure(&publish(&three.routing, &replaced));
        assert_eq!(ask_udp(&flow), format!("new {CLIENT}"));

        // The node has lost its replica, and the entry node learns of it after a client.
        one.publish(&[node(2)]);
        two.space.count("iifname smr0 tcp flags syn");
        let connecting = thread::spawn(|| ask(ONE));
        eventually("the first attempt", || two.space.counted() > 0).await;
        one.publish(&[local(REPLICA)]);
        assert_eq!(connecting.join().unwrap(), from(1));
    });
}

#[test]
fn no_connection_is_lost_while_the_rules_change() {
    isolated("ports::changes::no_connection_is_lost_while_the_rules_change", async || {
        let [mut one, mut two, _three] = start("wireguard");
        one.publish(&[node(2)]);
        two.publish(&[local(REPLICA)]);
        serve(&one.space, "relay", 8080);
        let changes = tokio::task::spawn_blocking(move || {
            for round in 0..30 {
                if round % 3 == 0 {
                    replace_process(&mut one);
                }
                one.publish(&[node(2), local(REPLICA), node(2)][..=round % 3]);
            }
            one
        });
        // A packet that is inside a chain during the kernel's commit can see the old rule with its map
        // already emptied. It stays untranslated, and the node's relay socket serves it. A gap
        // between two commits would let connections through in every round.
        let mut relayed = 0;
        while !changes.is_finished() {
            let greeting = ask(ONE);
            if greeting == format!("relay {CLIENT}") {
                relayed += 1;
            } else {
                assert!([from(1), from(2)].contains(&greeting), "{greeting}");
            }
        }
        assert!(relayed <= 2, "{relayed} connections passed the rules");
        changes.await.unwrap();
    });
}

fn replace_process(node: &mut Node) {
    node.rules = block_on(&node.space, async { PortRules::new("smr").unwrap() });
}

#[test]
fn a_restart_cuts_no_connection_and_leaks_no_packet() {
    isolated("ports::changes::a_restart_cuts_no_connection_and_leaks_no_packet", async || {
        let mut nodes = start("wireguard");
        let slots = [node(2), local(REPLICA)];
        nodes[0].publish(&slots[..1]);
        nodes[1].publish(&slots[1..]);
        let (external, _) = connect(ONE).unwrap();
        let (own, _) = nodes[0].space.inside(|| connect(ONE)).unwrap();
        for (host, slot) in nodes.iter_mut().zip(slots) {
            sh(
                &host.space,
                "nft 'table inet count { chain c { type filter hook postrouting priority 400
                 oifname eth0 ct original ip daddr 240.0.0.0/4 counter; oifname eth0 ip daddr 240.0.0.0/4 counter; }; }'",
            );
            host.device = None;
            for mut stream in [&external, &own] {
                stream.write_all(b"meanwhile").unwrap();
            }
            replace_process(host);
            // The rules can be applied before the device exists.
            host.publish(&[slot]);
            host.apply_overlay(&Reports::new());
            wait_for_drift(host);
            host.publish(&[slot]);
            for stream in [&external, &own] {
                assert_eq!(read(&mut stream.try_clone().unwrap()).unwrap(), "meanwhile");
            }
            let counters = host.space.sh("nft list table inet count");
            assert_eq!(counters.matches("packets 0 ").count(), 2, "{counters}");
        }
    });
}

fn wait_for_drift(node: &mut Node) {
    let drift =
        async { tokio::time::timeout(Duration::from_secs(10), node.rules.wait_for_drift()).await };
    block_on(&node.space, drift).unwrap().unwrap();
}

#[test]
fn what_another_program_removes_is_restored() {
    isolated("ports::changes::what_another_program_removes_is_restored", async || {
        let [mut one, mut two, _three] = start("wireguard");
        one.publish(&[node(2)]);
        two.publish(&[local(REPLICA)]);
        for damage in [
            "nft delete table inet smr-ports",
            "nft flush chain inet smr-ports forwarded-tcp-8080",
            "nft flush map inet smr-ports forwarded",
            "ip route flush table 5154",
            "ip rule del fwmark 0x2000000/0x2000000",
            "iptables-nft -F DOCKER-USER",
        ] {
            sh(&two.space, damage);
            wait_for_drift(&mut two);
            two.publish(&[local(REPLICA)]);
            assert_eq!(ask(ONE), from(2), "{damage}");
        }
        // Neither our own changes nor those of the overlay count.
        two.apply_overlay(&Reports::new());
        let quiet = async {
            tokio::time::timeout(Duration::from_millis(500), two.rules.wait_for_drift()).await
        };
        assert!(block_on(&two.space, quiet).is_err());
    });
}

#[test]
fn clients_of_a_dead_node_are_reset() {
    isolated("ports::changes::clients_of_a_dead_node_are_reset", async || {
        let [mut one, mut two, mut three] = start("wireguard");
        one.publish(&[node(2), node(2), node(3)]);
        two.publish(&[local(REPLICA)]);
        three.publish(&[local(REPLICA)]);
        let [mut idle, mut sending, unaffected] = [(); 3].map(|()| connect(ONE).unwrap().0);
        sh(&two.space, "ip link set eth0 down");
        sending.write_all(b"lost").unwrap();
        one.publish(&[node(3)]);
        let count = one.space.inside(|| one.rules.reset_connections_to(NodeNumber::from_id(2)));
        assert_eq!(count.unwrap(), 2);
        for stream in [&mut idle, &mut sending] {
            assert_eq!(read(stream).unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
        assert_echoes(&unaffected);
    });
}

#[test]
fn without_a_replica_clients_wait_and_are_then_refused() {
    isolated("ports::changes::without_a_replica_clients_wait_and_are_then_refused", async || {
        let [mut one, ..] = start("wireguard");
        serve(&one.space, "relay", 8080);
        one.publish(&[]);
        assert!(is_dropped(ONE) && one.space.inside(|| is_dropped(ONE)));
        one.space.count("tcp dport 8080");
        let connecting = thread::spawn(|| ask(ONE));
        eventually("the first attempt", || one.space.counted() > 0).await;
        one.publish(&[local(REPLICA)]);
        assert_eq!(connecting.join().unwrap(), from(1));

        one.publish(&[]);
        assert!(one.space.sh("nft list set inet smr-ports waiting").contains("timeout 10s"));
        // This has the same effect as the timeout.
        sh(&one.space, "nft flush set inet smr-ports waiting");
        assert_eq!(ask(ONE), "ConnectionRefused");
        assert_eq!(one.space.inside(|| ask(ONE)), "ConnectionRefused");
        let flow = udp_client(ONE);
        flow.send(b"?").unwrap();
        assert_eq!(flow.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        let changes = one.publish(&[local(REPLICA)]).changes;
        assert_eq!(changes, ["firewall table `inet smr-ports` updated"]);
        assert_eq!(ask(ONE), from(1));
    });
}

#[test]
fn a_thousand_ports_are_updated_in_place() {
    isolated("ports::changes::a_thousand_ports_are_updated_in_place", async || {
        let [mut one, ..] = start("wireguard");
        let port = |number| HostPort { transport: Transport::Tcp, number };
        let mut restricted = forwarding(&[local(REPLICA); 10]);
        restricted.allow = vec!["0.0.0.0/0".parse().unwrap()];
        let ports = (8000..9000).map(|number| (port(number), restricted.clone())).collect();
        let mut routing = PortRouting { ports, ..one.routing.clone() };
        one.ensure(&routing);
        assert_eq!(ask("10.77.0.1:8999"), from(1));
        routing.ports.remove(&port(8999));
        routing.ports.insert(port(7000), restricted);
        assert_eq!(one.ensure(&routing).changes, ["firewall table `inet smr-ports` updated"]);
        assert_eq!(ask("10.77.0.1:8999"), "ConnectionRefused");
        assert_eq!(ask("10.77.0.1:7000"), from(1));
    });
}
