//! A minimal netlink implementation (attributes, requests and dumps) for nf_tables,
//! WireGuard's generic netlink, and the lists of links and routes.

use std::io;

use nix::sys::socket::{setsockopt, sockopt::SndBufForce};
use rtnetlink::sys::{Socket, SocketAddr};

pub(crate) const NETLINK_ROUTE: i32 = 0;
pub(crate) const NETLINK_NETFILTER: i32 = 12;
const NETLINK_GENERIC: i32 = 16;

/// The size of a buffer for one datagram from the kernel.
pub(crate) const RECEIVE_BYTES: usize = 1 << 16;

pub(crate) const REQUEST: u16 = 0x01;
pub(crate) const ACK: u16 = 0x04;
pub(crate) const DUMP: u16 = 0x300;
pub(crate) const CREATE: u16 = 0x400;
pub(crate) const APPEND: u16 = 0x800;

const HEADER_LEN: usize = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLA_F_NESTED: u16 = 0x8000;
const KIND_MASK: u16 = 0x3fff;
const DUMP_INTERRUPTED: u16 = 0x10;
const DONT_WAIT: i32 = 0x40;
/// The maximum number of bytes sent at once.
const MAX_SEND_BYTES: usize = 64 << 20;

/// Attributes in wire format: length, type and payload, padded to four bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attributes(Vec<u8>);

impl Attributes {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn bytes(mut self, kind: u16, payload: &[u8]) -> Self {
        let len = u16::try_from(payload.len() + 4).expect("an attribute is shorter than 64 KiB");
        self.0.extend(len.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(payload);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    /// Appends a number in network byte order, as nf_tables requires.
    pub(crate) fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(crate) fn text(self, kind: u16, value: &str) -> Self {
        let mut bytes = value.as_bytes().to_vec();
        bytes.push(0);
        self.bytes(kind, &bytes)
    }

    pub(crate) fn nested(self, kind: u16, inner: Self) -> Self {
        self.bytes(kind | NLA_F_NESTED, &inner.0)
    }

    /// Wraps received attributes so that they can be sent back.
    pub(crate) fn from_received(received: &[u8]) -> Self {
        Self(received.to_vec())
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.0
    }
}

/// Iterates over received attributes as type (without flags) and payload. Stops at the first
/// malformed one.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let len = usize::from(u16::from_ne_bytes(bytes.get(..2)?.try_into().ok()?));
        let kind = u16::from_ne_bytes(bytes.get(2..4)?.try_into().ok()?) & KIND_MASK;
        let payload = bytes.get(4..len)?;
        bytes = bytes.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, payload))
    })
}

/// Returns the payload of the first attribute of this type.
pub(crate) fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(found, _)| *found == kind).map(|(_, payload)| payload)
}

/// Decodes a NUL-terminated string.
pub(crate) fn text(payload: &[u8]) -> String {
    let end = payload.iter().position(|byte| *byte == 0).unwrap_or(payload.len());
    String::from_utf8_lossy(&payload[..end]).into_owned()
}

/// Decodes a 32-bit number in network byte order.
pub(crate) fn number(payload: &[u8]) -> Option<u32> {
    payload.try_into().ok().map(u32::from_be_bytes)
}

/// One message to the kernel, with its header.
#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) body: Vec<u8>,
}

impl Message {
    fn write(&self, sequence: u32, out: &mut Vec<u8>) {
        let len =
            u32::try_from(HEADER_LEN + self.body.len()).expect("a message is shorter than 4 GiB");
        out.extend(len.to_ne_bytes());
        out.extend(self.kind.to_ne_bytes());
        out.extend(self.flags.to_ne_bytes());
        out.extend(sequence.to_ne_bytes());
        out.extend(0_u32.to_ne_bytes());
        out.extend(&self.body);
        out.resize(out.len().next_multiple_of(4), 0);
    }
}

/// A blocking socket of one netlink family, used by one thread at a time. The kernel processes a
/// request before the send returns, so no call blocks for long.
#[derive(Debug)]
pub(crate) struct Netlink {
    socket: Socket,
    port_id: u32,
    sequence: u32,
}

impl Netlink {
    pub(crate) fn netfilter() -> io::Result<Self> {
        Self::open(NETLINK_NETFILTER)
    }

    pub(crate) fn route() -> io::Result<Self> {
        Self::open(NETLINK_ROUTE)
    }

    pub(crate) fn generic() -> io::Result<Self> {
        Self::open(NETLINK_GENERIC)
    }

    fn open(family: i32) -> io::Result<Self> {
        let socket = Socket::new(family)?;
        let port_id = socket.bind_auto()?.port_number();
        socket.connect(&SocketAddr::new(0, 0))?;
        socket.set_rx_buf_sz(1 << 20)?;
        // The rules for thousands of services are sent as one batch. This needs `CAP_NET_ADMIN`,
        // without which no change would succeed anyway.
        let _ = setsockopt(&socket, SndBufForce, &MAX_SEND_BYTES);
        Ok(Self { socket, port_id, sequence: 0 })
    }

    /// Returns the ID that the kernel puts into notifications about this socket's changes.
    pub(crate) fn port_id(&self) -> u32 {
        self.port_id
    }

    /// Sends messages in one datagram. Returns the first error with the index of the rejected
    /// message.
    pub(crate) fn send(&mut self, messages: &[Message]) -> Result<(), (usize, io::Error)> {
        let first = self.sequence.wrapping_add(1);
        let mut out = Vec::new();
        for message in messages {
            self.sequence = self.sequence.wrapping_add(1);
            message.write(self.sequence, &mut out);
        }
        self.socket.send(&out, 0).map_err(|error| (0, error))?;
        let mut first_error = None;
        let mut buffer = vec![0; RECEIVE_BYTES];
        loop {
            let len = match self.socket.recv(&mut buffer, DONT_WAIT) {
                Ok(len) => len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err((0, error)),
            };
            for (header, body) in split_messages(&buffer[..len]) {
                let code = body.get(..4).map_or(0, |bytes| {
                    i32::from_ne_bytes(bytes.try_into().expect("the slice has exactly 4 bytes"))
                });
                if header.kind == NLMSG_ERROR && code != 0 && first_error.is_none() {
                    let index = header.sequence.wrapping_sub(first) as usize;
                    first_error = Some((index, io::Error::from_raw_os_error(-code)));
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Returns all responses to a request, without their headers. Retries a dump that a concurrent
    /// change interrupted.
    pub(crate) fn dump(&mut self, message: &Message) -> io::Result<Vec<Vec<u8>>> {
        for _ in 0..16 {
            if let Some(responses) = self.dump_once(message)? {
                return Ok(responses);
            }
        }
        Err(io::Error::from(io::ErrorKind::Interrupted))
    }

    fn dump_once(&mut self, message: &Message) -> io::Result<Option<Vec<Vec<u8>>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut out = Vec::new();
        message.write(self.sequence, &mut out);
        self.socket.send(&out, 0)?;
        let (mut responses, mut interrupted) = (Vec::new(), false);
        let mut buffer = vec![0; RECEIVE_BYTES];
        loop {
            let len = self.socket.recv(&mut buffer, 0)?;
            for (header, body) in split_messages(&buffer[..len])
                .filter(|(header, _)| header.sequence == self.sequence)
            {
                interrupted |= header.flags & DUMP_INTERRUPTED != 0;
                let code = || {
                    body.get(..4).map_or(0, |bytes| {
                        i32::from_ne_bytes(bytes.try_into().expect("the slice has exactly 4 bytes"))
                    })
                };
                match header.kind {
                    NLMSG_DONE => return Ok((!interrupted).then_some(responses)),
                    NLMSG_ERROR if code() == 0 => return Ok(Some(responses)),
                    NLMSG_ERROR => return Err(io::Error::from_raw_os_error(-code())),
                    _ => responses.push(body.to_vec()),
                }
            }
        }
    }
}

pub(crate) struct Header {
    pub(crate) kind: u16,
    flags: u16,
    sequence: u32,
    pub(crate) port_id: u32,
}

/// Iterates over the messages in one datagram.
pub(crate) fn split_messages(mut bytes: &[u8]) -> impl Iterator<Item = (Header, &[u8])> {
    std::iter::from_fn(move || {
        let len = u32::from_ne_bytes(bytes.get(..4)?.try_into().ok()?) as usize;
        let header = Header {
            kind: u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?),
            flags: u16::from_ne_bytes(bytes.get(6..8)?.try_into().ok()?),
            sequence: u32::from_ne_bytes(bytes.get(8..12)?.try_into().ok()?),
            port_id: u32::from_ne_bytes(bytes.get(12..16)?.try_into().ok()?),
        };
        let body = bytes.get(HEADER_LEN..len)?;
        bytes = bytes.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((header, body))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_as_written() {
        let written = Attributes::new()
            .text(1, "smr")
            .nested(2, Attributes::new().number(7, 0x0102_0304))
            .bytes(3, &[9]);
        let read: Vec<_> = attributes(written.as_slice()).collect();
        assert_eq!(read.iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(text(read[0].1), "smr");
        assert_eq!(attribute(read[1].1, 7).and_then(number), Some(0x0102_0304));
        assert_eq!(read[2].1, [9]);
    }

    #[test]
    fn malformed_attributes_end_the_iteration() {
        for bytes in [&[0, 0, 1, 0][..], &[200, 0, 1, 0, 5], &[3, 0, 1, 0], &[1]] {
            assert_eq!(attributes(bytes).count(), 0);
        }
    }
}
