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
        max_packet: None,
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
    // Only the initiator of a handshake learns the round-trip time.
    b.device.apply(&[PeerConfig { endpoint: None, keepalive: None, ..a.peer() }]);
    a.device.apply(&peers);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(3));
    let status_of_b = || a.device.status().peers.into_iter().find(|peer| peer.key == b.key());
    let received = status_of_b().unwrap().rx_packets;
    let mut times: Vec<Duration> = (0..20)
        .map(|round| {
            peers[round] = stranger(round);
            let start = Instant::now();
            a.device.apply(&peers);
            let time = start.elapsed();
            // The time of the handshake proves nothing: `b` probes half a second after its last reply.
            let peer = status_of_b().unwrap();
            assert!(peer.round_trip.is_some() && peer.rx_packets >= received, "a session was lost");
            time
        })
        .collect();
    times.sort_unstable();
    // Use the fastest runs, to exclude other load on the machine.
    assert!(times[2] < Duration::from_millis(10), "{times:?}");
    assert_eq!(a.device.status().peers.len(), PEERS);
    assert!(lab.a.ping("10.88.2.1"));
}
