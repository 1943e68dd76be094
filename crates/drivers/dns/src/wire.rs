//! The DNS wire format: parses ordinary queries and writes response headers and OPT records.

use crate::name::MAX_NAME_LEN;

/// The Internet class, IN.
pub(crate) const CLASS_IN: u16 = 1;
/// Length of a message's header.
pub(crate) const HEADER_LEN: usize = 12;
/// The UDP payload limit for clients without EDNS (RFC 1035).
pub(crate) const NON_EDNS_UDP_SIZE: u16 = 512;
/// The largest UDP payload that we send or advertise; it fits every link (DNS Flag Day 2020).
pub(crate) const UDP_SIZE: u16 = 1232;
/// Longest message over TCP.
pub(crate) const TCP_SIZE: usize = 65535;
/// Length of our OPT record.
pub(crate) const OPT_LENGTH: usize = 11;

/// Record types that need special handling.
pub(crate) mod kind {
    pub(crate) const A: u16 = 1;
    pub(crate) const NS: u16 = 2;
    pub(crate) const SOA: u16 = 6;
    pub(crate) const PTR: u16 = 12;
    pub(crate) const TXT: u16 = 16;
    pub(crate) const AAAA: u16 = 28;
    pub(crate) const SRV: u16 = 33;
    pub(crate) const OPT: u16 = 41;
    pub(crate) const IXFR: u16 = 251;
    pub(crate) const AXFR: u16 = 252;
    pub(crate) const ANY: u16 = 255;
}

/// Response codes.
pub(crate) mod rcode {
    pub(crate) const OK: u16 = 0;
    pub(crate) const FORMERR: u16 = 1;
    pub(crate) const SERVFAIL: u16 = 2;
    pub(crate) const NXDOMAIN: u16 = 3;
    pub(crate) const NOTIMP: u16 = 4;
    pub(crate) const REFUSED: u16 = 5;
    pub(crate) const BADVERS: u16 = 16;
}

/// Bits of the second word of the header.
pub(crate) mod flag {
    pub(crate) const QR: u16 = 0x8000;
    pub(crate) const OPCODE: u16 = 0x7800;
    pub(crate) const AA: u16 = 0x0400;
    pub(crate) const TC: u16 = 0x0200;
    pub(crate) const RD: u16 = 0x0100;
    pub(crate) const RA: u16 = 0x0080;
    pub(crate) const CD: u16 = 0x0010;
}

/// The EDNS parameters of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Edns {
    /// The largest UDP payload that the client accepts.
    pub(crate) size: u16,
    /// Whether DNSSEC records are requested (the DO bit).
    pub(crate) dnssec: bool,
}

/// An ordinary query with one question.
#[derive(Debug, Clone)]
pub(crate) struct Query {
    pub(crate) id: u16,
    /// The RD and CD flags as received.
    pub(crate) flags: u16,
    pub(crate) kind: u16,
    pub(crate) edns: Option<Edns>,
    /// The cache key: lowercase name, type and flags.
    key: [u8; MAX_NAME_LEN + 3],
    name_len: u8,
}

/// The classification of a received message.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "one short-lived stack value per datagram")]
pub(crate) enum Scan {
    /// An ordinary query that the fast path can handle.
    Query(Query),
    /// An unusual or malformed query.
    Unusual,
    /// A message that must not be answered.
    Ignored,
}

impl Query {
    /// Creates a query of our own. `name` must be absolute, lowercase and at most 255 bytes.
    pub(crate) fn new(id: u16, name: &[u8], kind: u16) -> Self {
        let name = &name[..name.len().min(MAX_NAME_LEN)];
        let mut key = [0; MAX_NAME_LEN + 3];
        key[..name.len()].copy_from_slice(name);
        let mut query =
            Self { id, flags: flag::RD, kind, edns: None, key, name_len: name.len() as u8 };
        query.finish_key();
        query
    }

    /// Returns the absolute name in lowercase.
    pub(crate) fn name(&self) -> &[u8] {
        &self.key[..usize::from(self.name_len)]
    }

    /// Returns the cache key: name, type and the flags that affect the response.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key[..usize::from(self.name_len) + 3]
    }

    /// Returns the offset after the question in the message.
    pub(crate) fn question_end(&self) -> usize {
        HEADER_LEN + usize::from(self.name_len) + 4
    }

    pub(crate) fn has_flag(&self, bit: u16) -> bool {
        self.flags & bit != 0
    }

    pub(crate) fn dnssec(&self) -> bool {
        self.edns.is_some_and(|edns| edns.dnssec)
    }

    /// Returns the maximum size of a UDP response.
    pub(crate) fn udp_limit(&self) -> usize {
        let size =
            self.edns.map_or(NON_EDNS_UDP_SIZE, |it| it.size.clamp(NON_EDNS_UDP_SIZE, UDP_SIZE));
        usize::from(size)
    }

    fn finish_key(&mut self) {
        let end = usize::from(self.name_len);
        self.key[end..end + 2].copy_from_slice(&self.kind.to_be_bytes());
        self.key[end + 2] = u8::from(self.dnssec()) | u8::from(self.has_flag(flag::CD)) << 1;
    }
}

/// Reads a big-endian `u16`.
pub(crate) fn u16_at(packet: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]))
}

/// Reads a big-endian `u32`.
pub(crate) fn u32_at(packet: &[u8], at: usize) -> Option<u32> {
    packet.get(at..at + 4)?.try_into().ok().map(u32::from_be_bytes)
}

/// Classifies and parses a message, copying only the name.
pub(crate) fn scan(packet: &[u8]) -> Scan {
    let (Some(id), Some(flags)) = (u16_at(packet, 0), u16_at(packet, 2)) else {
        return Scan::Ignored;
    };
    if packet.len() < HEADER_LEN || flags & flag::QR != 0 {
        return Scan::Ignored;
    }
    // One question, at most an OPT record; opcode QUERY.
    let plain = packet[4..11] == [0, 1, 0, 0, 0, 0, 0] && packet[11] <= 1;
    if !plain || flags & (flag::OPCODE | flag::TC) != 0 {
        return Scan::Unusual;
    }
    parse_question(packet, id, flags).map_or(Scan::Unusual, Scan::Query)
}

fn parse_question(packet: &[u8], id: u16, flags: u16) -> Option<Query> {
    let mut key = [0; MAX_NAME_LEN + 3];
    let mut length = 0;
    let body = &packet[HEADER_LEN..];
    loop {
        let label = usize::from(*body.get(length)?);
        let end = length + 1 + label;
        if label > 63 || end > MAX_NAME_LEN {
            return None;
        }
        for (to, from) in key[length..end].iter_mut().zip(body.get(length..end)?) {
            *to = from.to_ascii_lowercase();
        }
        length = end;
        if label == 0 {
            break;
        }
    }
    let kind = u16_at(body, length)?;
    // Meta types, zone transfers and type zero are not looked up.
    let meta = matches!(kind, 0 | kind::OPT | 249..=254);
    if meta || u16_at(body, length + 2)? != CLASS_IN {
        return None;
    }
    let rest = &body[length + 4..];
    let edns = match packet[11] {
        0 if rest.is_empty() => None,
        1 => Some(parse_edns(rest)?),
        _ => return None,
    };
    let flags = flags & (flag::RD | flag::CD);
    let mut query = Query { id, flags, kind, edns, key, name_len: length as u8 };
    query.finish_key();
    Some(query)
}

/// Parses a version 0 OPT record that fills `rest`. Options are checked for well-formedness and
/// ignored.
fn parse_edns(rest: &[u8]) -> Option<Edns> {
    let is_valid = *rest.first()? == 0 && u16_at(rest, 1)? == kind::OPT && *rest.get(6)? == 0;
    let options = rest.get(OPT_LENGTH..)?;
    if !is_valid || usize::from(u16_at(rest, 9)?) != options.len() {
        return None;
    }
    let mut at = 0;
    while at < options.len() {
        at += 4 + usize::from(u16_at(options, at + 2)?);
    }
    (at == options.len()).then_some(())?;
    Some(Edns { size: u16_at(rest, 3)?, dnssec: rest[7] & 0x80 != 0 })
}

/// Writes the header and question of a response to `query`. [`set_counts`] fills in the counts.
pub(crate) fn begin_response(
    out: &mut Vec<u8>,
    query: &Query,
    packet: &[u8],
    flags: u16,
    rcode: u16,
) {
    out.clear();
    out.extend_from_slice(&query.id.to_be_bytes());
    let flags = flag::QR | flag::RA | query.flags | flags | (rcode & 15);
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&[0, 1, 0, 0, 0, 0, 0, 0]);
    // Echo the question with its original case, which clients verify (0x20 randomization).
    out.extend_from_slice(&packet[HEADER_LEN..query.question_end()]);
}

/// Sets the record counts of the answer, authority and additional sections.
pub(crate) fn set_counts(out: &mut [u8], counts: [u16; 3]) {
    for (at, count) in [6, 8, 10].into_iter().zip(counts) {
        out[at..at + 2].copy_from_slice(&count.to_be_bytes());
    }
}

/// Appends our OPT record if the client uses EDNS, and returns the number of records added. `high`
/// holds the upper bits of the response code.
pub(crate) fn push_opt(out: &mut Vec<u8>, edns: Option<Edns>, high: u8) -> u16 {
    let Some(edns) = edns else { return 0 };
    let [size_high, size_low] = UDP_SIZE.to_be_bytes();
    let dnssec = if edns.dnssec { 0x80 } else { 0 };
    out.extend_from_slice(&[0, 0, 41, size_high, size_low, high, 0, dnssec, 0, 0, 0]);
    1
}

/// Writes a response without records.
pub(crate) fn write_empty(out: &mut Vec<u8>, query: &Query, packet: &[u8], flags: u16, rcode: u16) {
    begin_response(out, query, packet, flags, rcode);
    let opt = push_opt(out, query.edns, (rcode >> 4) as u8);
    set_counts(out, [0, 0, opt]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(name: &[u8], kind: u16) -> Vec<u8> {
        let mut out = vec![1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        out.extend_from_slice(name);
        out.extend_from_slice(&kind.to_be_bytes());
        out.extend_from_slice(&[0, 1]);
        out
    }

    fn query(packet: &[u8]) -> Query {
        match scan(packet) {
            Scan::Query(query) => query,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_plain_query_is_read() {
        let found = query(&plain(b"\x02Ab\0", kind::A));
        assert_eq!((found.id, found.kind, found.name()), (0x0102, 1, b"\x02ab\0".as_slice()));
        assert_eq!((found.question_end(), found.udp_limit()), (20, 512));
        assert!(found.has_flag(flag::RD) && !found.has_flag(flag::CD));
    }

    #[test]
    fn edns_options_are_read_and_cookies_skipped() {
        let mut packet = plain(b"\0", kind::NS);
        packet[11] = 1;
        packet.extend([0, 0, 41, 16, 0, 0, 0, 0x80, 0, 0, 12]);
        packet.extend([0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]);
        let found = query(&packet);
        assert_eq!(found.edns, Some(Edns { size: 4096, dnssec: true }));
        assert_eq!(found.udp_limit(), 1232);
        assert_ne!(found.key(), query(&plain(b"\0", kind::NS)).key());
        packet.pop();
        assert!(matches!(scan(&packet), Scan::Unusual));
    }

    #[test]
    fn other_packets_are_classified_as_unusual_or_ignored() {
        let good = plain(b"\x02ab\0", kind::A);
        for (at, value) in [(2, 0x09), (5, 2), (7, 1), (12, 0xc0), (17, 252), (19, 3)] {
            let mut packet = good.clone();
            packet[at] = value;
            assert!(matches!(scan(&packet), Scan::Unusual), "{at}");
        }
        let mut answer = good.clone();
        answer[2] |= 0x80;
        assert!(matches!(scan(&answer), Scan::Ignored));
        assert!(matches!(scan(&good[..11]), Scan::Ignored));
        assert!(matches!(scan(&good[..15]), Scan::Unusual));
    }
}
