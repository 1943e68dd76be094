//! Reads the PROXY protocol header with which a TCP load balancer names its client.
//!
//! The header is optional, because health checks often lack it. No request and no TLS handshake
//! begins like one.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use tokio::{io::AsyncReadExt as _, net::TcpStream};

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V1_MAX_LENGTH: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_LOCAL_COMMAND: u8 = 0x20;
const V2_PROXY_COMMAND: u8 = 0x21;

/// Consumes the header, if the stream begins with one, and returns the client that it names.
pub(crate) async fn read_client(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    // The specification has senders write the header at once, so its signature arrives in one piece.
    let mut start = [0; V2_SIGNATURE.len()];
    stream.peek(&mut start).await?;
    if start.starts_with(V1_SIGNATURE) {
        parse_v1(&read_line(stream).await?)
    } else if start == V2_SIGNATURE {
        let mut fixed = [0; 16];
        stream.read_exact(&mut fixed).await?;
        let [.., command, family, high, low] = fixed;
        let mut addresses = vec![0; u16::from_be_bytes([high, low]).into()];
        stream.read_exact(&mut addresses).await?;
        parse_v2(command, family, &addresses)
    } else {
        Ok(None)
    }
}

/// Reads one line, and no byte of what follows it.
async fn read_line(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let (mut line, mut buffer) = (Vec::new(), [0; V1_MAX_LENGTH]);
    while !line.ends_with(b"\n") {
        let room = &mut buffer[line.len()..];
        let available = if room.is_empty() { 0 } else { stream.peek(room).await? };
        if available == 0 {
            return Err(malformed());
        }
        let end = room[..available].iter().position(|byte| *byte == b'\n');
        let part = &mut room[..end.map_or(available, |index| index + 1)];
        stream.read_exact(part).await?;
        line.extend_from_slice(part);
    }
    Ok(line)
}

fn parse_v1(line: &[u8]) -> io::Result<Option<IpAddr>> {
    let text = str::from_utf8(line).ok().and_then(|it| it.strip_suffix("\r\n"));
    let words: Vec<_> = text.ok_or_else(malformed)?.split(' ').collect();
    match words[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, "TCP4" | "TCP6", client, _, _, _] => client.parse().map(Some).map_err(|_| malformed()),
        _ => Err(malformed()),
    }
}

/// Extensions may follow the addresses, and a health check (`LOCAL`) may have both.
fn parse_v2(command: u8, family: u8, addresses: &[u8]) -> io::Result<Option<IpAddr>> {
    const UNSPECIFIED: u8 = 0;
    const IPV4: u8 = 1;
    const IPV6: u8 = 2;
    const UNIX: u8 = 3;
    match (command, family >> 4) {
        (V2_LOCAL_COMMAND, _) | (V2_PROXY_COMMAND, UNSPECIFIED | UNIX) => Ok(None),
        (V2_PROXY_COMMAND, IPV4) if addresses.len() >= 12 => {
            Ok(addresses.first_chunk::<4>().map(|octets| Ipv4Addr::from(*octets).into()))
        }
        (V2_PROXY_COMMAND, IPV6) if addresses.len() >= 36 => {
            Ok(addresses.first_chunk::<16>().map(|octets| Ipv6Addr::from(*octets).into()))
        }
        _ => Err(malformed()),
    }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the header is malformed")
}
