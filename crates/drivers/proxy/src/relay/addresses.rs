//! Lists the addresses of this host, and those on which a port is in use.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv4Addr},
};

use super::Transport;

/// The `LISTEN` state in the kernel's TCP socket tables.
const TCP_LISTEN: &str = "0A";

/// Returns the addresses of this host other than loopback and IPv6 link-local ones, of which each
/// container adds one.
pub(super) fn external() -> io::Result<BTreeSet<IpAddr>> {
    let all = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v6 = address.as_sockaddr_in6().map(nix::sys::socket::SockaddrIn6::ip);
        let v6 = v6.filter(|ip| !ip.is_unicast_link_local()).map(IpAddr::V6);
        address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip())).or(v6)
    });
    Ok(all.filter(|ip| !ip.is_loopback()).collect())
}

/// Returns the local addresses of the sockets that listen on a port.
pub(super) fn listening(transport: Transport, port: u16) -> Vec<IpAddr> {
    let tables = if transport == Transport::Tcp { ["tcp", "tcp6"] } else { ["udp", "udp6"] };
    let read =
        |table| fs::read_to_string(format!("/proc/thread-self/net/{table}")).unwrap_or_default();
    tables
        .map(read)
        .concat()
        .lines()
        .filter_map(|line| parse_listener(line, transport, port))
        .collect()
}

/// Returns the address in a line of a socket table, if its socket listens on the port.
fn parse_listener(line: &str, transport: Transport, port: u16) -> Option<IpAddr> {
    // sl local_address rem_address st ...
    let mut fields = line.split_whitespace().skip(1);
    let (address, own_port) = fields.next()?.split_once(':')?;
    let is_listening = transport == Transport::Udp || fields.nth(1)? == TCP_LISTEN;
    if !is_listening || u16::from_str_radix(own_port, 16).ok()? != port {
        return None;
    }
    // The kernel prints each 32-bit word in host byte order.
    let word = |index: usize| {
        let digits = address.get(index * 8..index * 8 + 8)?;
        u32::from_str_radix(digits, 16).ok().map(u32::to_ne_bytes)
    };
    if address.len() == 8 {
        return Some(Ipv4Addr::from(word(0)?).into());
    }
    let octets: [u8; 16] = [word(0)?, word(1)?, word(2)?, word(3)?].concat().try_into().ok()?;
    Some(IpAddr::from(octets).to_canonical())
}
