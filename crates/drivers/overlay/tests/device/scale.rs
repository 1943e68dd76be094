//! Tests of how fast a change takes effect with many peers.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use smr_overlay::device::{PeerConfig, PrivateKey};

use crate::lab::{Lab, Node};

const PEERS: usize = 200;

fn stranger(at: usize) -> PeerConfig {
    PeerConfig {
        key: PrivateKey::generate().public(),
        endpoint: Some(SocketAddr::from(([10, 99, 0, 100], 1000 + at as u16))),
        allowed_ips: vec![format!("10.88.{}.0/24", at + 10).parse().unwrap()],
        keepalive: Some(25),
        preshared: None,
        primary_key: None,
    }
}

#[test]
fn a_change_among_many_peers_is_in_effect_at_once_and_leaves_the_others_alone() {
    let Some(lab) = Lab::new() else { return };
    let a = Node::start(&lab.a, 1);
    let b = Node::start(&lab.b, 2);
    let mut peers: Vec<_> = (0..PEERS - 1).map(stranger).collect();
    peers.push(b.peer());
    // Only one side initiates, after the other is configured: a second handshake would look like a
    // lost session.
    b.device.apply(&[PeerConfig { endpoint: None, keepalive: None, ..a.peer() }]);
    a.device.apply(&peers);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(3));
    let handshake = a.device.status().peers.iter().find(|peer| peer.key == b.key()).cloned();
    let handshake = handshake.unwrap().latest_handshake;
    let mut times: Vec<Duration> = (0..20)
        .map(|round| {
            peers[round] = stranger(round);
            let start = Instant::now();
            a.device.apply(&peers);
            start.elapsed()
        })
        .collect();
    times.sort_unstable();
    // Use the fastest runs, to exclude other load on the machine.
    assert!(times[2] < Duration::from_millis(10), "{times:?}");
    let status = a.device.status();
    assert_eq!(status.peers.len(), PEERS);
    let peer = status.peers.iter().find(|peer| peer.key == b.key()).unwrap();
    assert_eq!(peer.latest_handshake, handshake, "a session was lost");
    assert!(lab.a.ping("10.88.2.1"));
}
