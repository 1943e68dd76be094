//! Upstream responses: validated, stored, and replayed with their remaining TTL.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use hickory_proto::op::Message;

use crate::wire::{self, HEADER_LEN, OPT_LENGTH, Query, flag, kind, rcode, u16_at, u32_at};

/// The TTL of an expired response (RFC 8767, section 5).
const STALE_TTL: u32 = 30;

/// A validated upstream response.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The message without its OPT record.
    wire: Box<[u8]>,
    /// The offsets of the TTL fields in the message.
    ttls: Box<[u16]>,
    /// The response code, including its extended bits.
    pub(crate) rcode: u16,
    /// Whether the response is an error or has no answer records.
    pub(crate) negative: bool,
    /// Whether the response is truncated.
    pub(crate) truncated: bool,
    /// How many seconds the response may be cached; 0 means not at all.
    pub(crate) lifetime: u32,
}

/// A cached reply with the times it was stored and expires, in milliseconds on the server's clock.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) reply: Reply,
    pub(crate) stored: u64,
    pub(crate) expires: u64,
    /// The time until which the reply may be served after it has expired.
    pub(crate) stale_until: u64,
    /// The time before which upstreams are not retried, after they all failed.
    pub(crate) retry_at: AtomicU64,
}

/// The reason a message is not a valid response to the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// The ID or question differs, or it is not a response: it is spoofed or late.
    Unrelated,
    /// The ID and question match, but the rest is malformed.
    Malformed,
}

impl Reply {
    /// Parses the response to `query`.
    pub(crate) fn parse(packet: &[u8], query: &Query) -> Result<Self, Mismatch> {
        let flags = u16_at(packet, 2).ok_or(Mismatch::Unrelated)?;
        if u16_at(packet, 0) != Some(query.id) || flags & (flag::QR | flag::OPCODE) != flag::QR {
            return Err(Mismatch::Unrelated);
        }
        let code = flags & 15;
        // A server that does not understand the question may omit it.
        if u16_at(packet, 4) == Some(0) && code != rcode::OK && code != rcode::NXDOMAIN {
            return Ok(Self::without_records(code));
        }
        let end = query.question_end();
        let question = packet.get(HEADER_LEN..end).ok_or(Mismatch::Unrelated)?;
        let (name, tail) = question.split_at(query.name().len());
        let is_match = u16_at(packet, 4) == Some(1)
            && name.eq_ignore_ascii_case(query.name())
            && tail[..2] == query.kind.to_be_bytes()
            && tail[2..] == wire::CLASS_IN.to_be_bytes();
        if !is_match {
            return Err(Mismatch::Unrelated);
        }
        match RecordSummary::walk(packet, end).ok_or(Mismatch::Malformed)? {
            RecordSummary { opt: Some(opt), .. } if opt.1 != packet.len() => {
                // The OPT record is not the last one: re-encode the message without it.
                let mut message = Message::from_vec(packet).map_err(|_| Mismatch::Malformed)?;
                message.edns = None;
                let bytes = message.to_vec().map_err(|_| Mismatch::Malformed)?;
                let records = RecordSummary::walk(&bytes, end).ok_or(Mismatch::Malformed)?;
                Ok(Self::new(&bytes, flags, &records))
            }
            records => Ok(Self::new(packet, flags, &records)),
        }
    }

    fn new(packet: &[u8], flags: u16, records: &RecordSummary) -> Self {
        let end = records.opt.map_or(packet.len(), |(start, _)| start);
        let mut wire: Box<[u8]> = packet[..end].into();
        if records.opt.is_some() {
            let additional = u16_at(packet, 10).unwrap_or_default().saturating_sub(1);
            wire[10..12].copy_from_slice(&additional.to_be_bytes());
        }
        let rcode = (flags & 15) | u16::from(records.extended_rcode) << 4;
        let ttl = match rcode {
            rcode::OK | rcode::NXDOMAIN => records.lifetime(rcode),
            // Cache a failure briefly (RFC 9520).
            _ => 1,
        };
        let truncated = flags & flag::TC != 0;
        Self {
            wire,
            ttls: records.ttls.as_slice().into(),
            rcode,
            negative: rcode != rcode::OK || !records.has_answers,
            truncated,
            lifetime: if truncated { 0 } else { ttl },
        }
    }

    /// Creates a failure reply without a message.
    pub(crate) fn without_records(rcode: u16) -> Self {
        Self {
            wire: [].into(),
            ttls: [].into(),
            rcode,
            negative: true,
            truncated: false,
            lifetime: 1,
        }
    }

    /// Returns the approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.wire.len() + 2 * self.ttls.len()
    }
}

impl Entry {
    /// Writes the response to a query, at most `limit` bytes long.
    pub(crate) fn write(
        &self,
        out: &mut Vec<u8>,
        packet: &[u8],
        query: &Query,
        now: u64,
        limit: usize,
    ) {
        let reply = &self.reply;
        let opt = if query.edns.is_some() { OPT_LENGTH } else { 0 };
        let body = reply.wire.get(query.question_end()..).unwrap_or_default();
        if query.question_end() + body.len() + opt > limit {
            return wire::write_empty(out, query, packet, flag::TC, reply.rcode);
        }
        wire::begin_response(out, query, packet, 0, reply.rcode);
        out.extend_from_slice(body);
        let age = u32::try_from(now.saturating_sub(self.stored) / 1000).unwrap_or(u32::MAX);
        // An uncacheable reply goes unchanged to the clients that waited for it.
        let stale = reply.lifetime > 0 && now >= self.expires;
        for at in reply.ttls.iter().map(|at| usize::from(*at)) {
            let ttl = u32_at(out, at).unwrap_or_default();
            let remaining = if stale { STALE_TTL } else { ttl.saturating_sub(age) };
            out[at..at + 4].copy_from_slice(&remaining.to_be_bytes());
        }
        let counts = [6, 8, 10].map(|at| u16_at(&reply.wire, at).unwrap_or_default());
        let opt = wire::push_opt(out, query.edns, (reply.rcode >> 4) as u8);
        wire::set_counts(out, [counts[0], counts[1], counts[2] + opt]);
    }

    pub(crate) fn is_fresh(&self, now: u64) -> bool {
        now < self.expires
    }

    pub(crate) fn is_usable(&self, now: u64) -> bool {
        now < self.stale_until && matches!(self.reply.rcode, rcode::OK | rcode::NXDOMAIN)
    }

    /// Returns whether retries are suspended because the upstreams failed recently.
    pub(crate) fn is_backing_off(&self, now: u64) -> bool {
        now < self.retry_at.load(Relaxed)
    }
}

/// A summary of the records after the question.
#[derive(Debug, Default)]
struct RecordSummary {
    ttls: Vec<u16>,
    min_ttl: Option<u32>,
    /// The negative caching TTL, from the SOA record.
    negative_ttl: Option<u32>,
    has_answers: bool,
    /// Start and end of the OPT record.
    opt: Option<(usize, usize)>,
    extended_rcode: u8,
}

impl RecordSummary {
    fn walk(packet: &[u8], mut at: usize) -> Option<Self> {
        let mut summary = Self::default();
        for section in 0..3 {
            for _ in 0..u16_at(packet, 6 + 2 * section)? {
                let start = at;
                at = skip_name(packet, at)?;
                let (kind, ttl) = (u16_at(packet, at)?, u32_at(packet, at + 4)?);
                let end = at + 10 + usize::from(u16_at(packet, at + 8)?);
                packet.get(at..end)?;
                if kind == kind::OPT {
                    if section != 2 || summary.opt.replace((start, end)).is_some() {
                        return None;
                    }
                    summary.extended_rcode = packet[at + 4];
                } else {
                    // A TTL above 31 bits counts as zero (RFC 2181, section 8).
                    let ttl = if ttl > i32::MAX as u32 { 0 } else { ttl };
                    summary.ttls.push(u16::try_from(at + 4).ok()?);
                    summary.has_answers |= section == 0;
                    if section < 2 {
                        summary.min_ttl =
                            Some(summary.min_ttl.map_or(ttl, |min_ttl| min_ttl.min(ttl)));
                    }
                    if section == 1 && kind == kind::SOA {
                        summary.negative_ttl = Some(ttl.min(u32_at(packet, end.checked_sub(4)?)?));
                    }
                }
                at = end;
            }
        }
        (at == packet.len()).then_some(summary)
    }

    fn lifetime(&self, code: u16) -> u32 {
        let min_ttl = self.min_ttl.unwrap_or_default();
        match self.negative_ttl {
            Some(negative) if code == rcode::NXDOMAIN || !self.has_answers => negative.min(min_ttl),
            Some(_) => min_ttl,
            // A negative response without an SOA record has no TTL and is not cached.
            None if code == rcode::NXDOMAIN || !self.has_answers => 0,
            None => min_ttl,
        }
    }
}

/// Returns the offset after a name, without following compression pointers.
fn skip_name(packet: &[u8], mut at: usize) -> Option<usize> {
    let start = at;
    loop {
        match *packet.get(at)? {
            0 => return Some(at + 1),
            length if length < 64 => at += 1 + usize::from(length),
            length if length >= 0xc0 => return packet.get(at + 1).map(|_| at + 2),
            _ => return None,
        }
        if at - start > crate::name::MAX_NAME_LEN {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &[u8] = b"\x01a\x02bc\0";

    fn message(flags: [u8; 2], counts: [u8; 3], records: &[&[u8]]) -> Vec<u8> {
        let head = [0, 7, flags[0], flags[1], 0, 1, 0, counts[0], 0, counts[1], 0, counts[2]];
        let question = [NAME, &[0, 1, 0, 1]].concat();
        [head.as_slice(), &question, &records.concat()].concat()
    }

    const A: &[u8] = &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 100, 0, 4, 1, 2, 3, 4];
    const OPT: &[u8] = &[0, 0, 41, 4, 0, 0, 0, 0, 0, 0, 0];

    fn soa(ttl: u8, minimum: u8) -> Vec<u8> {
        let mut out = vec![0xc0, 12, 0, 6, 0, 1, 0, 0, 0, ttl, 0, 22, 0, 0];
        out.extend([0; 19]);
        out.push(minimum);
        out
    }

    #[test]
    fn ttls_come_from_the_records() {
        let query = Query::new(7, NAME, kind::A);
        let lifetime = |packet: &[u8]| Reply::parse(packet, &query).unwrap().lifetime;
        assert_eq!(lifetime(&message([0x81, 0x80], [1, 0, 0], &[A])), 100);
        assert_eq!(lifetime(&message([0x81, 0x80], [0, 1, 0], &[&soa(50, 20)])), 20);
        assert_eq!(lifetime(&message([0x81, 0x83], [0, 1, 0], &[&soa(10, 20)])), 10);
        assert_eq!(lifetime(&message([0x81, 0x83], [0, 0, 0], &[])), 0);
        assert_eq!(lifetime(&message([0x83, 0x80], [1, 0, 0], &[A])), 0);
    }

    #[test]
    fn a_cached_entry_reports_its_remaining_ttl() {
        let query = Query::new(7, NAME, kind::A);
        for records in [[A, OPT].concat(), [OPT, A].concat()] {
            let mut packet = message([0x81, 0x80], [0, 0, 2], &[&records]);
            if records.starts_with(A) {
                packet = message([0x81, 0x80], [1, 0, 1], &[&records]);
            }
            let mut reply = Reply::parse(&packet, &query).unwrap();
            reply.lifetime = 100;
            let entry = Entry {
                reply,
                stored: 0,
                expires: 100_000,
                stale_until: 900_000,
                retry_at: AtomicU64::new(0),
            };
            let mut out = Vec::new();
            entry.write(&mut out, &packet, &query, 40_000, 512);
            assert_eq!(u32_at(&out, out.len() - 10), Some(60));
            entry.write(&mut out, &packet, &query, 140_000, 512);
            assert_eq!(u32_at(&out, out.len() - 10), Some(30));
            entry.write(&mut out, &packet, &query, 0, 30);
            assert_eq!((out.len(), out[2] & 2), (query.question_end(), 2));
        }
    }

    #[test]
    fn unrelated_and_malformed_replies_are_distinguished() {
        let query = Query::new(7, NAME, kind::A);
        let good = message([0x81, 0x80], [1, 0, 0], &[A]);
        let check = |at: usize, value: u8, found: Mismatch| {
            let mut packet = good.clone();
            packet[at] = value;
            assert_eq!(Reply::parse(&packet, &query).unwrap_err(), found, "{at}");
        };
        check(1, 8, Mismatch::Unrelated);
        check(2, 1, Mismatch::Unrelated);
        check(13, b'x', Mismatch::Unrelated);
        check(19, 28, Mismatch::Unrelated);
        check(7, 2, Mismatch::Malformed);
        check(good.len() - 5, 9, Mismatch::Malformed);
        let mut upper = good.clone();
        upper[13] = b'A';
        assert!(Reply::parse(&upper, &query).is_ok());
    }
}
