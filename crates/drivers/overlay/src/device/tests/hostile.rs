//! No input from the network causes a panic, grows memory or breaks a session.

use std::{net::SocketAddr, time::Instant};

use proptest::prelude::*;

use super::{Host, Wire, datagram, exchange, later, pair};
use crate::device::{
    PrivateKey, PublicKey, identity::Identity, status::DropReason, table::destination,
};

/// A small deterministic random generator, so that failures are reproducible.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % sides.max(1) as u64) as usize
    }
}

fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    text.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

#[test]
fn a_million_mutated_datagrams() {
    let now = Instant::now();
    let (mut a, mut b) = pair(now);
    // Valid messages of every type, to be corrupted.
    let mut real = Vec::new();
    let mut c = Host::new(3);
    c.plane.apply(&[b.peer()]);
    real.extend(c.tick(now).0);
    b.plane.apply(&[a.peer(), c.peer()]);
    let (answer, _) = b.take(c.address(), &real[0].1, now);
    real.extend(answer.0);
    for length in [0, 1, 100, 1372] {
        real.extend(a.send(&[datagram(1, 2, &vec![7; length])], now).0);
    }
    let from: SocketAddr = "198.51.100.9:9".parse().unwrap();
    let mut dice = Dice(0x9e37_79b9_7f4a_7c15);
    let mut buffer = vec![0; 70_000];
    let mut before = 0;
    for round in 0..1_000_000 {
        let length = match dice.roll(20) {
            0 => dice.roll(2000),
            1 => {
                let length = dice.roll(200);
                buffer[..length].iter_mut().for_each(|byte| *byte = dice.roll(256) as u8);
                length
            }
            2 => {
                buffer[..4].copy_from_slice(&[4, 0, 0, 0]);
                dice.roll(if round % 1000 == 0 { 65_507 } else { 64 })
            }
            _ => {
                let (_, message) = &real[dice.roll(real.len())];
                buffer[..message.len()].copy_from_slice(message);
                for _ in 0..=dice.roll(3) {
                    let at = dice.roll(message.len());
                    buffer[at] = dice.roll(256) as u8;
                }
                match dice.roll(8) {
                    0 => dice.roll(message.len() + 1),
                    1 => message.len() + dice.roll(64),
                    _ => message.len(),
                }
            }
        };
        let (table, stride) = (b.plane.table(), 1 + dice.roll(length));
        let stride = if dice.roll(4) == 0 { stride } else { length };
        let mut wire = Wire::default();
        let mut write = |_: &[u8]| ();
        let bytes = &buffer[..length];
        b.inbound
            .handle_datagrams(&b.plane, &table, from, bytes, stride, now, &mut wire, &mut write);
        b.inbound.gro.flush(&mut write);
        if round == 100_000 {
            before = resident();
        }
    }
    let grown = resident().saturating_sub(before);
    // Other tests may run in the same process; a leak of 75 bytes per datagram would still be
    // detected.
    assert!(grown < 64 << 20, "{grown} bytes more");
    let wire = a.send(&[datagram(1, 2, b"still here")], now);
    let [_, got] = exchange(&mut a, &mut b, wire, Wire::default(), now);
    assert_eq!(got.len(), 1);
}

#[test]
fn a_handshake_flood_gets_cookies_and_a_peer_that_uses_them_connects() {
    let now = Instant::now();
    let (mut a, mut b) = (Host::new(1), Host::new(2));
    a.plane.apply(&[b.peer()]);
    b.plane.apply(&[a.peer()]);
    // Unknown senders that know the public key, which is enough to pass the first check.
    let mut replies = 0;
    for number in 0..100_u32 {
        let stranger = std::sync::Arc::new(Identity::new(PrivateKey::generate()));
        let mut session = stranger.session(&b.key, None, number + 1);
        for _ in 0..8 {
            let mut message = [0; 256];
            let initiation = session.tunn.format_handshake_initiation(&mut message, true);
            let boringtun::noise::TunnResult::WriteToNetwork(message) = initiation else {
                panic!("no handshake");
            };
            replies += b.take("198.51.100.1:7".parse().unwrap(), message, now).0.0.len();
        }
    }
    let count = |host: &Host, reason: DropReason| {
        host.plane.drops.read().iter().find(|(other, _)| *other == reason).unwrap().1
    };
    assert!(count(&b, DropReason::RateLimited) >= 200, "{}", count(&b, DropReason::RateLimited));
    assert!(count(&b, DropReason::UnknownPeer) <= 600);
    assert_eq!(replies as u64, count(&b, DropReason::RateLimited));
    // A real peer's first attempt gets a cookie, and its second a response.
    let wire = a.tick(now);
    exchange(&mut a, &mut b, wire, Wire::default(), now);
    assert!(a.plane.table().peers[0].status(now).latest_handshake.is_none());
    let wire = a.tick(later(now, 2));
    exchange(&mut a, &mut b, wire, Wire::default(), now);
    assert!(a.plane.table().peers[0].status(now).latest_handshake.is_some());
}

proptest! {
    #[test]
    fn any_bytes_from_the_interface_are_handled(packets in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 0..20)) {
        let now = Instant::now();
        let mut a = Host::new(1);
        let everything = ["0.0.0.0/0", "::/0"].map(|text| text.parse().unwrap()).to_vec();
        a.plane.apply(&[crate::device::PeerConfig { allowed_ips: everything, ..Host::new(2).peer() }]);
        a.send(&packets, now);
        for packet in &packets {
            let _ = destination(packet);
        }
    }

    #[test]
    fn any_text_is_a_key_or_an_error(text in ".{0,60}") {
        let _ = text.parse::<PublicKey>();
        let _ = text.parse::<PrivateKey>();
    }
}
