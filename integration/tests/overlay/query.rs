//! A minimal DNS client for A queries.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

/// A DNS response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The response code: 0 is NOERROR, 3 is NXDOMAIN.
    pub(crate) code: u8,
    /// The addresses in response order.
    pub(crate) addresses: Vec<Ipv4Addr>,
}

/// Sends one query. Returns `None` if no response arrives within a second.
pub(crate) fn ask(server: SocketAddr, name: &str, id: u16) -> Option<Answer> {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    socket.connect(server).unwrap();
    socket.send(&question(id, name)).ok()?;
    let mut buffer = [0; 4096];
    loop {
        let length = socket.recv(&mut buffer).ok()?;
        if buffer[..2] == id.to_be_bytes() {
            return parse(&buffer[..length]);
        }
    }
}

fn question(id: u16, name: &str) -> Vec<u8> {
    let mut packet = id.to_be_bytes().to_vec();
    packet.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        packet.push(u8::try_from(label.len()).unwrap());
        packet.extend(label.as_bytes());
    }
    packet.extend([0, 0, 1, 0, 1]);
    packet
}

fn parse(packet: &[u8]) -> Option<Answer> {
    let count = u16::from_be_bytes([*packet.get(6)?, *packet.get(7)?]);
    let mut at = name_end(packet, 12)? + 4;
    let mut addresses = Vec::new();
    for _ in 0..count {
        at = name_end(packet, at)?;
        let fixed = packet.get(at..at + 10)?;
        let length = usize::from(u16::from_be_bytes([fixed[8], fixed[9]]));
        let data = packet.get(at + 10..at + 10 + length)?;
        if let (0, 1, [a, b, c, d]) = (fixed[0], fixed[1], data) {
            addresses.push(Ipv4Addr::new(*a, *b, *c, *d));
        }
        at += 10 + length;
    }
    Some(Answer { code: packet.get(3)? & 0x0f, addresses })
}

fn name_end(packet: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *packet.get(at)? {
            0 => return Some(at + 1),
            length if length >= 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}
