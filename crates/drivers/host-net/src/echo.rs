//! Sends ICMP echo requests of given sizes, to learn which packets a path carries.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use tokio::net::UdpSocket;

use crate::probe::checksum;

const IP_HEADER: usize = 20;
const ICMP_HEADER: usize = 8;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// Distinguishes the replies from those to other programs.
const IDENTIFIER: [u8; 2] = *b"sm";

/// A destination, and the size of the whole IP packet in bytes.
pub type Echo = (Ipv4Addr, u16);

/// Sends each request once, and returns those that were answered in time. Needs `CAP_NET_RAW`.
pub async fn echo(requests: &BTreeSet<Echo>, timeout: Duration) -> io::Result<BTreeSet<Echo>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let raw = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
    // A raw socket has the system calls of a UDP socket, without ports.
    let socket = UdpSocket::from_std(raw.into())?;

    let mut answered = BTreeSet::new();
    let exchange = async {
        for &(address, size) in requests {
            // A request that cannot be sent is one without an answer.
            let _ = socket.send_to(&request(size), (address, 0)).await;
        }

        let mut packet = vec![0; usize::from(u16::MAX)];
        while answered.len() < requests.len() {
            let (length, from) = socket.recv_from(&mut packet).await?;
            let IpAddr::V4(from) = from.ip() else { continue };
            let echo = (from, length as u16);
            if is_reply(&packet[..length]) && requests.contains(&echo) {
                answered.insert(echo);
            }
        }
        Ok::<_, io::Error>(())
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or(Ok(()))?;
    Ok(answered)
}

fn request(size: u16) -> Vec<u8> {
    let mut message = vec![0; usize::from(size).saturating_sub(IP_HEADER).max(ICMP_HEADER)];
    message[0] = ECHO_REQUEST;
    message[4..6].copy_from_slice(&IDENTIFIER);

    // The zeros after the header do not change the sum.
    let sum = checksum(&message[..ICMP_HEADER]);
    message[2..4].copy_from_slice(&sum);
    message
}

fn is_reply(packet: &[u8]) -> bool {
    let header = packet.get(IP_HEADER..IP_HEADER + ICMP_HEADER);
    header.is_some_and(|header| header[0] == ECHO_REPLY && header[4..6] == IDENTIFIER)
}
