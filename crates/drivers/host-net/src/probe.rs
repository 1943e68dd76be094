//! Resets a TCP connection whose sequence numbers are unknown.
//!
//! A client that waits for a dead replica sends nothing and would hang until it times out. It ignores
//! a reset with a wrong sequence number, but it answers an unacceptable ACK with the right numbers
//! (RFC 9293, section 3.10.7.4). That answer finds no connection on this host, so the kernel sends a
//! valid reset.

use std::{
    io,
    net::{IpAddr, SocketAddr, SocketAddrV4},
};

use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, bind, ipproto, sendto, socket_with,
};

const HEADER_LEN: u8 = 20;
const TCP: u8 = 6;

/// Sends a TCP segment with only the ACK flag. `from` is an address of this host.
pub(crate) fn send_empty_ack(from: SocketAddr, to: SocketAddr) -> io::Result<()> {
    let family = if from.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::TCP))?;
    // Raw sockets have no ports.
    bind(&socket, &SocketAddr::new(from.ip(), 0))?;
    sendto(&socket, &empty_ack(from, to), SendFlags::DONTWAIT, &SocketAddr::new(to.ip(), 0))?;
    Ok(())
}

/// Like [`send_empty_ack`], from an address that this host only routes.
pub(crate) fn forward_empty_ack(from: SocketAddrV4, to: SocketAddrV4) -> io::Result<()> {
    // The kernel fills in the length, the ID and the checksum.
    const IP_HEADER_START: [u8; 12] = [0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0];
    let socket = socket_with(
        AddressFamily::INET,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(ipproto::RAW),
    )?;
    let segment = empty_ack(from.into(), to.into());
    let packet = [&IP_HEADER_START[..], &from.ip().octets(), &to.ip().octets(), &segment].concat();
    sendto(&socket, &packet, SendFlags::DONTWAIT, &SocketAddrV4::new(*to.ip(), 0))?;
    Ok(())
}

fn empty_ack(from: SocketAddr, to: SocketAddr) -> [u8; HEADER_LEN as usize] {
    const ACK: u8 = 0x10;
    let mut segment = [0; HEADER_LEN as usize];
    segment[..2].copy_from_slice(&from.port().to_be_bytes());
    segment[2..4].copy_from_slice(&to.port().to_be_bytes());
    segment[12..16].copy_from_slice(&[(HEADER_LEN / 4) << 4, ACK, 0xff, 0xff]);
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    // The pseudo-headers of both IP versions have the same sum apart from the addresses.
    let covered =
        [octets(from), octets(to), vec![0, TCP, 0, HEADER_LEN], segment.to_vec()].concat();
    segment[16..18].copy_from_slice(&checksum(&covered));
    segment
}

/// Returns the Internet checksum of an even number of bytes.
pub(crate) fn checksum(bytes: &[u8]) -> [u8; 2] {
    let words = bytes.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let fold = |sum: u32| (sum & 0xffff) + (sum >> 16);
    let [.., high, low] = (!fold(fold(words.sum()))).to_be_bytes();
    [high, low]
}
