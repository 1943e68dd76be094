//! Tests of the data plane without a kernel or a clock: two instances exchange datagrams in memory.

mod hostile;
mod joining;
mod sessions;
mod spread;
mod transit;

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use tun_rs::VIRTIO_NET_HDR_LEN;

use super::{
    PeerConfig, PrivateKey, PublicKey,
    data_plane::{DataPlane, DatagramSink},
    inbound::Inbound,
    outbound::Outbound,
    split::Segments,
    timers,
};

/// A device without threads.
struct Host {
    plane: DataPlane,
    inbound: Inbound,
    outbound: Outbound,
    number: u8,
    key: PublicKey,
}

/// Datagrams that were sent but not yet delivered.
#[derive(Default)]
struct Wire(Vec<(SocketAddr, Vec<u8>)>);

impl DatagramSink for Wire {
    fn send(&mut self, to: SocketAddr, datagrams: &[u8], segment: usize) {
        for datagram in datagrams.chunks(segment.max(1)) {
            self.0.push((to, datagram.to_vec()));
        }
    }
}

impl Host {
    fn new(number: u8) -> Self {
        let key = PrivateKey::generate();
        Self {
            key: key.public(),
            plane: DataPlane::new(key),
            inbound: Inbound::new(true),
            outbound: Outbound::new(64),
            number,
        }
    }

    fn address(&self) -> SocketAddr {
        ([192, 0, 2, self.number], 51820).into()
    }

    fn peer(&self) -> PeerConfig {
        PeerConfig {
            key: self.key,
            endpoint: Some(self.address()),
            allowed_ips: vec![format!("10.88.{}.0/24", self.number).parse().unwrap()],
            keepalive: Some(25),
            max_packet: None,
            preshared: None,
            primary_key: None,
        }
    }

    fn tick(&mut self, now: Instant) -> Wire {
        let mut wire = Wire::default();
        timers::tick(&self.plane, now, &mut wire);
        wire
    }

    /// Receives a datagram. Returns the replies and the inner packets.
    fn take(&mut self, from: SocketAddr, datagram: &[u8], now: Instant) -> (Wire, Vec<Vec<u8>>) {
        let (mut wire, mut packets) = (Wire::default(), Vec::new());
        let mut write = |packet: &[u8]| packets.push(packet[VIRTIO_NET_HDR_LEN..].to_vec());
        let table = self.plane.table();
        self.inbound.handle_datagrams(
            &self.plane,
            &table,
            from,
            datagram,
            datagram.len(),
            now,
            &mut wire,
            &mut write,
        );
        self.inbound.gro.flush(&mut write);
        (wire, packets)
    }

    fn send(&mut self, packets: &[Vec<u8>], now: Instant) -> Wire {
        let mut wire = Wire::default();
        let table = self.plane.table();
        for packet in packets {
            let mut packet = packet.clone();
            let mut pieces = Segments::unsegmented(&mut packet);
            self.outbound.encrypt_packets(&self.plane, &table, &mut pieces, now, &mut wire);
        }
        self.outbound.flush(&mut wire);
        wire
    }
}

/// Delivers datagrams until none are in flight. Returns the inner packets each side received.
fn exchange(
    a: &mut Host,
    b: &mut Host,
    from_a: Wire,
    from_b: Wire,
    now: Instant,
) -> [Vec<Vec<u8>>; 2] {
    let mut got = [Vec::new(), Vec::new()];
    let (mut from_a, mut from_b) = (from_a.0, from_b.0);
    while !from_a.is_empty() || !from_b.is_empty() {
        let mut next = [Vec::new(), Vec::new()];
        for (to, datagram) in from_a {
            assert_eq!(to, b.address());
            let (wire, packets) = b.take(a.address(), &datagram, now);
            next[1].extend(wire.0);
            got[1].extend(packets);
        }
        for (to, datagram) in from_b {
            assert_eq!(to, a.address());
            let (wire, packets) = a.take(b.address(), &datagram, now);
            next[0].extend(wire.0);
            got[0].extend(packets);
        }
        [from_a, from_b] = next;
    }
    got
}

/// Returns two hosts with an established session.
fn pair(now: Instant) -> (Host, Host) {
    let (mut a, mut b) = (Host::new(1), Host::new(2));
    a.plane.apply(&[b.peer()]);
    b.plane.apply(&[a.peer()]);
    let wire = a.tick(now);
    exchange(&mut a, &mut b, wire, Wire::default(), now);
    (a, b)
}

/// Builds an IPv4 UDP packet without a checksum, from 10.88.FROM.1 to 10.88.TO.1.
fn datagram(from: u8, to: u8, payload: &[u8]) -> Vec<u8> {
    let mut packet = vec![0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, 17, 0, 0];
    packet.extend([10, 88, from, 1, 10, 88, to, 1]);
    packet.extend([0x10, 0, 0x20, 0]);
    packet.extend((8 + payload.len() as u16).to_be_bytes());
    packet.extend([0, 0]);
    packet.extend(payload);
    let length = (packet.len() as u16).to_be_bytes();
    packet[2..4].copy_from_slice(&length);
    packet
}

/// Returns the time `seconds` after `start`. It affects only our own timers, because boringtun
/// reads the real clock.
fn later(start: Instant, seconds: u64) -> Instant {
    start + Duration::from_secs(seconds)
}
