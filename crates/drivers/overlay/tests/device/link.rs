//! Tests of link outages and of nodes that restart or roam.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    time::{Duration, Instant},
};

use smr_overlay::device::{Device, DeviceOptions, Event, PeerConfig, PrivateKey};

use crate::lab::{Lab, Node, allowed, transfer};

/// The promised time from a link's recovery to the first reply.
const BACK: Duration = Duration::from_secs(3);

#[test]
fn a_node_that_moves_is_found_where_it_is() {
    let Some(lab) = Lab::new() else { return };
    let (a, mut b) = lab.pair();
    lab.a.ip("addr add 10.99.0.7/24 dev eth0");
    lab.a.ip("addr del 10.99.0.1/24 dev eth0");
    lab.a.ip("addr replace 10.99.0.7/24 dev eth0");
    // The node that moved sends first, as it would with keepalives.
    lab.a.until_ping("10.88.2.1", BACK);
    let (peer, endpoint) = (a.key(), "10.99.0.7:51820".parse().unwrap());
    b.event(BACK, |event| *event == Event::Roamed { peer, endpoint });
    assert!(lab.b.ping("10.88.1.1"));
    // Reapplying the old configuration does not undo roaming; a new endpoint does.
    b.device.apply(&[a.peer()]);
    assert_eq!(b.device.status().peers[0].endpoint, Some(endpoint));
    let moved = PeerConfig { endpoint: Some("10.99.0.8:51820".parse().unwrap()), ..a.peer() };
    b.device.apply(&[moved]);
    assert_eq!(b.device.status().peers[0].endpoint, Some("10.99.0.8:51820".parse().unwrap()));
}

#[test]
fn a_restarted_node_is_back_within_seconds() {
    let Some(lab) = Lab::new() else { return };
    let key = PrivateKey::generate();
    let a = Node::start(&lab.a, 1);
    let b = Node::start_with(&lab.b, 2, key.clone());
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", BACK);
    b.device.stop();
    assert!(!lab.a.ping("10.88.2.1"));
    let b = Node::start_with(&lab.b, 2, key);
    b.device.apply(&[a.peer()]);
    let took = lab.a.until_ping("10.88.2.1", BACK);
    assert!(took < allowed(Duration::from_secs(1)), "{took:?}");
}

#[test]
fn a_restarted_node_that_knows_no_endpoints_is_found_by_the_others() {
    let Some(lab) = Lab::new() else { return };
    let key = PrivateKey::generate();
    let a = Node::start(&lab.a, 1);
    let b = Node::start_with(&lab.b, 2, key.clone());
    a.device.apply(&[b.peer()]);
    b.device.apply(&[PeerConfig { endpoint: None, ..a.peer() }]);
    lab.a.until_ping("10.88.2.1", BACK);
    b.device.stop();
    let b = Node::start_with(&lab.b, 2, key);
    b.device.apply(&[PeerConfig { endpoint: None, ..a.peer() }]);
    // The other side detects its dead session only by sending data.
    lab.a.until_ping("10.88.2.1", BACK + Duration::from_millis(500));
    b.device.stop();
}

#[test]
fn a_peer_reported_as_back_is_contacted_immediately() {
    let Some(lab) = Lab::new() else { return };
    let (a, b) = lab.pair();
    let before = a.device.status().peers[0].latest_handshake.unwrap();
    assert!(a.device.force_handshake(&b.key()));
    let start = Instant::now();
    while a.device.status().peers[0].latest_handshake.unwrap() == before {
        assert!(start.elapsed() < Duration::from_secs(1));
        std::thread::yield_now();
    }
    assert!(!a.device.force_handshake(&a.key()), "nobody is a peer of itself");
}

#[test]
fn a_link_that_returns_carries_packets_at_once() {
    let Some(lab) = Lab::new() else { return };
    let (mut a, b) = lab.pair();
    let peer = b.key();
    lab.b.ip("link set eth0 down");
    // Keep sending, so that the silence is detected.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(8) {
        assert!(!lab.a.ping("10.88.2.1"));
    }
    a.event(Duration::ZERO, |event| *event == Event::Silent { peer });
    lab.b.ip("link set eth0 up");
    lab.a.until_ping("10.88.2.1", BACK);
    a.event(BACK, |event| *event == Event::Alive { peer });
    drop(b);
}

#[test]
fn a_stream_survives_a_restart_of_the_device() {
    let Some(lab) = Lab::new() else { return };
    let b = Node::start(&lab.b, 2);
    let key = PrivateKey::generate();
    let options = || DeviceOptions {
        uapi: None,
        persist: true,
        ..DeviceOptions::new(&lab.a.interface, key.clone())
    };
    let a = Node::start_as(&lab.a, 1, options());
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", BACK);
    let listener = lab.b.enter(|| TcpListener::bind("10.88.2.1:0").unwrap()).join().unwrap();
    let to = listener.local_addr().unwrap();
    let client = lab.a.enter(move || TcpStream::connect(to).unwrap());
    let mut client = client.join().unwrap();
    client.write_all(b"before").unwrap();
    let (mut server, _) = listener.accept().unwrap();
    server.set_read_timeout(Some(allowed(BACK))).unwrap();
    let mut buffer = [0; 6];
    server.read_exact(&mut buffer).unwrap();
    a.device.stop();
    let start = Instant::now();
    // The address and route persist, so packets are dropped instead of taking another route.
    assert!(lab.a.run("ip route get 10.88.2.1").contains(&lab.a.interface));
    client.write_all(b"after!").unwrap();
    let device = lab.a.enter({
        let options = options();
        move || Device::start(options).unwrap()
    });
    let device = device.join().unwrap();
    device.apply(&[b.peer()]);
    server.read_exact(&mut buffer).unwrap();
    assert_eq!(&buffer, b"after!");
    assert!(start.elapsed() < allowed(Duration::from_secs(2)), "{:?}", start.elapsed());
    device.stop();
    lab.a.ip(&format!("link del {}", lab.a.interface));
}

#[test]
fn a_deleted_interface_is_detected_and_recreated() {
    let Some(lab) = Lab::new() else { return };
    let (a, b) = lab.pair();
    assert!(a.device.status().healthy);
    let key = PrivateKey::generate();
    lab.a.ip(&format!("link del {}", a.device.interface()));
    let start = Instant::now();
    while a.device.status().healthy {
        assert!(start.elapsed() < allowed(BACK));
        std::thread::yield_now();
    }
    a.device.stop();
    let a = Node::start_with(&lab.a, 1, key);
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", BACK);
}

#[test]
fn a_path_with_a_smaller_mtu_than_its_first_link_carries_all_packets() {
    let Some(lab) = Lab::new() else { return };
    let _router = lab.narrow(1300);
    let (_a, _b) = lab.pair();
    transfer(&lab.a, &lab.b, "10.88.2.1", 1 << 20);
    transfer(&lab.b, &lab.a, "10.88.1.1", 1 << 20);
}

#[test]
fn a_transfer_over_a_lossy_link_is_intact() {
    let Some(lab) = Lab::new() else { return };
    let (_a, _b) = lab.pair();
    for space in [&lab.a, &lab.b] {
        space.run("nft add table inet loss");
        let rule = "add chain inet loss in { type filter hook input priority 0; }";
        space.command("nft").arg(rule).status().unwrap();
        let rule = "add rule inet loss in udp dport 51820 numgen random mod 10 0 drop";
        assert!(space.command("nft").arg(rule).status().unwrap().success());
    }
    transfer(&lab.a, &lab.b, "10.88.2.1", 1 << 20);
    transfer(&lab.b, &lab.a, "10.88.1.1", 1 << 20);
}
