//! Tests of packets that carry the address of an external client between two nodes.

use std::{net::Ipv4Addr, time::Instant};

use smr_mesh::{NodeNumber, Transit};

use super::{Host, PeerConfig, datagram, pair};

const CLIENT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

fn port(target: u64, entry: u64) -> Ipv4Addr {
    let (target, entry) = (NodeNumber::from_id(target), NodeNumber::from_id(entry));
    Transit::Port { target, entry }.address()
}

fn with_transit(host: &Host) -> PeerConfig {
    let mut peer = host.peer();
    peer.allowed_ips.push(NodeNumber::from_id(host.number.into()).range().into());
    peer
}

/// Returns nodes 1 and 2 with a session. Node 2 also knows a node 3.
fn nodes(now: Instant) -> (Host, Host) {
    let (one, two) = pair(now);
    one.plane.apply(&[with_transit(&two)]);
    two.plane.apply(&[with_transit(&one), with_transit(&Host::new(3))]);
    (one, two)
}

fn is_delivered(sender: &mut Host, receiver: &mut Host, from: Ipv4Addr, to: Ipv4Addr) -> bool {
    let now = Instant::now();
    let mut packet = datagram(0, 0, b"hello");
    packet[12..20].copy_from_slice(&[from.octets(), to.octets()].concat());
    let (sent, address) = (sender.send(&[packet.clone()], now).0, receiver.address());
    let mut arriving = sent.iter().filter(|(to, _)| *to == address);
    arriving.any(|(_, it)| receiver.take(sender.address(), it, now).1 == [packet.clone()])
}

#[test]
fn a_client_keeps_its_address_and_replies_return_to_the_entry_node() {
    let (mut one, mut two) = nodes(Instant::now());
    assert!(is_delivered(&mut one, &mut two, CLIENT, port(2, 1)));
    assert!(is_delivered(&mut two, &mut one, port(2, 1), CLIENT));
    assert!(!is_delivered(&mut two, &mut one, port(2, 3), CLIENT), "that is for node 3");
    let shown = &one.plane.table().peers[0].status(Instant::now()).allowed_ips;
    assert_eq!(*shown, two.peer().allowed_ips);
}

#[test]
fn foreign_sources_are_accepted_only_for_ports_and_from_their_entry_node() {
    let (mut one, mut two) = nodes(Instant::now());
    let replica = Transit::Replica { target: NodeNumber::from_id(2), handle: 1 }.address();
    assert!(is_delivered(&mut one, &mut two, [10, 88, 1, 1].into(), replica));
    for (from, to) in [
        (CLIENT, port(2, 3)),
        (CLIENT, replica),
        (CLIENT, [10, 88, 2, 1].into()),
        ([10, 88, 3, 1].into(), port(2, 1)),
        (port(4, 2), port(2, 1)),
    ] {
        assert!(!is_delivered(&mut one, &mut two, from, to), "{from} to {to}");
    }
}
