//! Headers of the PROXY protocol, which tell a backend the address of its client.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_PROXY_COMMAND: u8 = 0x21;
const V2_TCP_OVER_IPV4: u8 = 0x11;
const V2_TCP_OVER_IPV6: u8 = 0x21;

/// A version of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// The text header.
    V1,
    /// The binary header.
    V2,
}

impl ProxyProtocol {
    /// Returns the header for a TCP connection from `client` to `server`.
    pub(super) fn header(self, client: SocketAddr, server: SocketAddr) -> Vec<u8> {
        let (family_name, family, source, destination): (_, _, IpAddr, IpAddr) =
            match (client.ip(), server.ip()) {
                (IpAddr::V4(a), IpAddr::V4(b)) => ("TCP4", V2_TCP_OVER_IPV4, a.into(), b.into()),
                (a, b) => ("TCP6", V2_TCP_OVER_IPV6, to_ipv6(a).into(), to_ipv6(b).into()),
            };
        let (source_port, destination_port) = (client.port(), server.port());
        match self {
            Self::V1 => format!(
                "PROXY {family_name} {source} {destination} {source_port} {destination_port}\r\n"
            )
            .into_bytes(),
            Self::V2 => {
                let ports = [source_port.to_be_bytes(), destination_port.to_be_bytes()].concat();
                let addresses = [octets(source), octets(destination), ports].concat();
                let length = (addresses.len() as u16).to_be_bytes();
                [V2_SIGNATURE, &[V2_PROXY_COMMAND, family], &length, &addresses].concat()
            }
        }
    }
}

fn to_ipv6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_headers_follow_the_specification() {
        let (client, server) = ("[::1]:258".parse().unwrap(), "[::2]:25".parse().unwrap());
        assert_eq!(ProxyProtocol::V1.header(client, server), b"PROXY TCP6 ::1 ::2 258 25\r\n");
        let start = b"\x0D\x0A\x0D\x0A\x00\x0D\x0A\x51\x55\x49\x54\x0A\x21\x21\x00\x24";
        let expected = [&start[..], &[0; 15], &[1], &[0; 15], &[2], &[1, 2, 0, 25]].concat();
        assert_eq!(ProxyProtocol::V2.header(client, server), expected);
    }
}
