//! Tests of establishing, keeping and renewing sessions.

use std::time::Instant;

use super::{Host, Wire, datagram, exchange, later, pair};
use crate::device::{
    Event, PeerConfig, PrivateKey,
    data_plane::{DataPlane, TIMER_INTERVAL},
    status::DropReason,
};

#[test]
fn packets_wait_for_the_handshake_and_arrive_in_order() {
    let now = Instant::now();
    let (mut a, mut b) = (Host::new(1), Host::new(2));
    a.plane.apply(&[b.peer()]);
    b.plane.apply(&[a.peer()]);
    let packets: Vec<_> = (0..20).map(|at| datagram(1, 2, &[at; 100])).collect();
    let wire = a.send(&packets, now);
    assert_eq!(wire.0.len(), 1, "one handshake, whatever waits");
    let [_, got] = exchange(&mut a, &mut b, wire, Wire::default(), now);
    assert_eq!(got, packets);
    let answer = vec![datagram(2, 1, b"answer")];
    let wire = b.send(&answer, now);
    let [got, _] = exchange(&mut a, &mut b, Wire::default(), wire, now);
    assert_eq!(got, answer);
}

#[test]
fn the_pending_packet_queue_is_bounded() {
    let now = Instant::now();
    let (mut a, b) = (Host::new(1), Host::new(2));
    a.plane.apply(&[b.peer()]);
    let packets: Vec<_> = (0..2000).map(|_| datagram(1, 2, &[0; 1300])).collect();
    a.send(&packets, now);
    let status = a.plane.table().peers[0].status(now);
    assert!(status.queued <= 24 && status.queued > 10, "{}", status.queued);
    assert!(a.plane.drops.read().contains(&(DropReason::QueueFull, (2000 - status.queued) as u64)));
}

#[test]
fn reapplying_peers_keeps_sessions_and_roamed_endpoints() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    let mut events = a.plane.subscribe();
    // B roams to another address.
    let wire = b.send(&[datagram(2, 1, b"here")], now);
    let elsewhere = "192.0.2.77:4000".parse().unwrap();
    let (_, got) = a.take(elsewhere, &wire.0[0].1, now);
    assert_eq!(got.len(), 1);
    assert_eq!(events.try_recv().unwrap(), Event::Roamed { peer: b.key, endpoint: elsewhere });
    a.plane.apply(&[PeerConfig { keepalive: None, ..b.peer() }]);
    let wire = a.send(&[datagram(1, 2, b"there")], now);
    assert_eq!(wire.0.len(), 1);
    assert_eq!(wire.0[0].0, elsewhere);
    assert_eq!(b.take(a.address(), &wire.0[0].1, now).1.len(), 1, "by the same session");
}

#[test]
fn a_removed_peer_is_gone() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    a.plane.apply(&[]);
    let wire = b.send(&[datagram(2, 1, b"hello")], now);
    assert!(a.take(b.address(), &wire.0[0].1, now).1.is_empty());
    assert!(a.plane.drops.read().contains(&(DropReason::UnknownSession, 1)));
    assert!(a.send(&[datagram(1, 2, b"hello")], now).0.is_empty());
    assert!(a.plane.drops.read().contains(&(DropReason::NoPeer, 1)));
}

#[test]
fn a_replayed_datagram_is_dropped() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    let wire = a.send(&[datagram(1, 2, b"once")], now);
    assert_eq!(b.take(a.address(), &wire.0[0].1, now).1.len(), 1);
    // A replay does not change the peer's endpoint either.
    let (_, again) = b.take("192.0.2.66:1".parse().unwrap(), &wire.0[0].1, now);
    assert!(again.is_empty());
    assert_eq!(b.plane.table().peers[0].status(now).endpoint, Some(a.address()));
}

#[test]
fn an_unresponsive_peer_is_tried_at_both_endpoints() {
    let start = Instant::now();
    let (mut a, mut b) = pair(start);
    let wire = b.send(&[datagram(2, 1, b"here")], start);
    let elsewhere = "192.0.2.77:4000".parse().unwrap();
    a.take(elsewhere, &wire.0[0].1, start);
    a.send(&[datagram(1, 2, b"anybody?")], start);
    let mut tried = Vec::new();
    for quarter in 0..40 {
        let now = start + TIMER_INTERVAL * quarter;
        tried.extend(a.tick(now).0.into_iter().map(|(to, _)| to));
    }
    assert!(tried.contains(&elsewhere) && tried.contains(&b.address()), "{tried:?}");
    assert!(tried.len() >= 6, "{tried:?}");
}

#[test]
fn both_keys_work_during_the_grace_period() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    let old = b.key;
    let new = PrivateKey::generate();
    b.plane.rotate(new.clone(), later(now, 60));
    // The previous session continues in both directions.
    for _ in 0..3 {
        let wire = a.send(&[datagram(1, 2, b"old")], now);
        let [_, got] = exchange(&mut a, &mut b, wire, Wire::default(), now);
        assert_eq!(got.len(), 1);
        let wire = b.send(&[datagram(2, 1, b"old")], now);
        let [got, _] = exchange(&mut a, &mut b, Wire::default(), wire, now);
        assert_eq!(got.len(), 1);
    }
    // Peers can connect with either the old or the new key.
    for key in [old, new.public()] {
        let (mut c, third) = (Host::new(3), Host::new(2));
        b.plane.apply(&[a.peer(), c.peer()]);
        c.plane.apply(&[PeerConfig { key, ..third.peer() }]);
        let wire = c.send(&[datagram(3, 2, b"hello")], now);
        let [_, got] = exchange(&mut c, &mut b, wire, Wire::default(), now);
        assert_eq!(got.len(), 1, "{key}");
    }
    // After the grace period, only the new key works.
    b.plane.expire_previous_key(later(now, 61));
    let (mut c, third) = (Host::new(3), Host::new(2));
    b.plane.apply(&[c.peer()]);
    c.plane.apply(&[PeerConfig { key: old, ..third.peer() }]);
    let wire = c.send(&[datagram(3, 2, b"hello")], now);
    let [_, got] = exchange(&mut c, &mut b, wire, Wire::default(), now);
    assert!(got.is_empty());
    assert!(b.plane.drops.read().contains(&(DropReason::UnknownPeer, 1)));
}

#[test]
fn the_node_itself_is_no_peer() {
    let key = PrivateKey::generate();
    let plane = DataPlane::new(key.clone());
    plane.apply(&[PeerConfig { key: key.public(), ..Host::new(1).peer() }]);
    assert!(plane.table().peers.is_empty());
}

/// After each step of rotating B's key, packets arrive immediately in both directions, without a
/// new handshake.
#[test]
fn a_key_changes_without_losing_a_packet() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    let (old, first) = (b.key, b.plane.identities().current.key.clone());
    let second = PrivateKey::generate();
    let new = second.public();
    let says = |a: &mut Host, b: &mut Host, step: &str| {
        let wire = a.send(&[datagram(1, 2, b"there")], now);
        assert_eq!(wire.0.len(), 1, "{step}");
        let (_, got) = b.take(a.address(), &wire.0[0].1, now);
        assert_eq!(got.len(), 1, "{step}: to the one that changes its key");
        let wire = b.send(&[datagram(2, 1, b"back")], now);
        assert_eq!(wire.0.len(), 1, "{step}");
        let (_, got) = a.take(b.address(), &wire.0[0].1, now);
        assert_eq!(got.len(), 1, "{step}: from the one that changes its key");
    };
    let peer = |key, stands_for: Option<crate::device::PublicKey>| PeerConfig {
        key,
        allowed_ips: match stands_for {
            Some(_) => Vec::new(),
            None => b_networks(),
        },
        primary_key: stands_for,
        ..Host::new(2).peer()
    };
    b.plane.set_keys(first.clone(), Some(second.clone()));
    says(&mut a, &mut b, "accepted");
    // Announced: A establishes a session with the second key on its own.
    a.plane.apply(&[peer(old, None), peer(new, Some(old))]);
    says(&mut a, &mut b, "announced");
    let wire = a.tick(now);
    exchange(&mut a, &mut b, wire, Wire::default(), now);
    says(&mut a, &mut b, "both have a session");
    // B switches to the second key before A does.
    b.plane.set_keys(second.clone(), Some(first));
    says(&mut a, &mut b, "changed over");
    a.plane.apply(&[peer(new, None), peer(old, Some(new))]);
    says(&mut a, &mut b, "followed");
    // The first key is dropped, on one side before the other.
    b.plane.set_keys(second, None);
    says(&mut a, &mut b, "forgotten");
    a.plane.apply(&[peer(new, None)]);
    says(&mut a, &mut b, "alone");
    let (mut c, third) = (Host::new(3), Host::new(2));
    b.plane.apply(&[a.peer(), c.peer()]);
    c.plane.apply(&[PeerConfig { key: old, ..third.peer() }]);
    let wire = c.send(&[datagram(3, 2, b"hello")], now);
    let [_, got] = exchange(&mut c, &mut b, wire, Wire::default(), now);
    assert!(got.is_empty(), "the first key is not accepted any more");
}

fn b_networks() -> Vec<ipnet::IpNet> {
    vec!["10.88.2.0/24".parse().unwrap()]
}

#[test]
fn a_secondary_key_has_only_the_allowed_ips_of_its_primary() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    let other = PeerConfig { key: PrivateKey::generate().public(), ..Host::new(3).peer() };
    let stand_in = PeerConfig { allowed_ips: Vec::new(), primary_key: Some(other.key), ..b.peer() };
    a.plane.apply(&[other, stand_in]);
    for (from, arrives) in [(3, 1), (2, 0)] {
        let wire = b.send(&[datagram(from, 1, b"mine?")], now);
        assert_eq!(a.take(b.address(), &wire.0[0].1, now).1.len(), arrives, "from 10.88.{from}.1");
    }
}
