//! Unusual queries: parsed by hickory, then either rejected or normalized for the fast path.

use hickory_proto::{
    op::{Message, MessageType, OpCode},
    rr::DNSClass,
};

use crate::wire::{self, Edns, HEADER_LEN, Scan, flag, kind, rcode, u16_at};

/// The outcome for an unusual query.
#[derive(Debug)]
pub(crate) enum SlowPathOutcome {
    /// The same query in normalized form.
    Normalized(Vec<u8>),
    /// An error response.
    Rejected(Vec<u8>),
}

/// Rejects or normalizes a message that [`wire::scan`] classified as odd. The message has a header
/// and is not a response.
pub(crate) fn normalize(packet: &[u8]) -> SlowPathOutcome {
    let flags = u16_at(packet, 2).unwrap_or_default();
    if flags & flag::OPCODE != 0 {
        return refuse(packet, rcode::NOTIMP, None);
    }
    let Ok(message) = Message::from_vec(packet) else {
        return refuse(packet, rcode::FORMERR, None);
    };
    let edns = message
        .edns
        .as_ref()
        .map(|edns| Edns { size: edns.max_payload(), dnssec: edns.flags().dnssec_ok });
    if message.edns.as_ref().is_some_and(|edns| edns.version() != 0) {
        return refuse(packet, rcode::BADVERS, edns);
    }
    let [question] = message.queries.as_slice() else {
        return refuse(packet, rcode::FORMERR, edns);
    };
    if !message.answers.is_empty() || !message.authorities.is_empty() {
        return refuse(packet, rcode::FORMERR, edns);
    }
    let wanted = u16::from(question.query_type());
    if question.query_class() != DNSClass::IN || matches!(wanted, kind::AXFR | kind::IXFR) {
        return refuse(packet, rcode::REFUSED, edns);
    }
    let mut normalized = Message::new(message.metadata.id, MessageType::Query, OpCode::Query);
    normalized.metadata.recursion_desired = message.metadata.recursion_desired;
    normalized.metadata.checking_disabled = message.metadata.checking_disabled;
    normalized.add_query(question.clone());
    if let Some(edns) = edns {
        let mut copy = hickory_proto::op::Edns::new();
        copy.set_max_payload(edns.size).set_dnssec_ok(edns.dnssec);
        normalized.set_edns(copy);
    }
    match normalized.to_vec() {
        // A query for an unsupported type is still odd after normalizing.
        Ok(bytes) if matches!(wire::scan(&bytes), Scan::Query(_)) => {
            SlowPathOutcome::Normalized(bytes)
        }
        _ => refuse(packet, rcode::FORMERR, edns),
    }
}

/// Builds an error response, echoing the question if it can be parsed.
fn refuse(packet: &[u8], code: u16, edns: Option<Edns>) -> SlowPathOutcome {
    let mut out = packet[..2].to_vec();
    let query_flags = u16_at(packet, 2).unwrap_or_default();
    let flags =
        flag::QR | flag::RA | (query_flags & (flag::OPCODE | flag::RD | flag::CD)) | (code & 15);
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&[0; 8]);
    if let Some(question) = question(packet) {
        out[5] = 1;
        out.extend_from_slice(question);
    }
    let opt = wire::push_opt(&mut out, edns, (code >> 4) as u8);
    wire::set_counts(&mut out, [0, 0, opt]);
    SlowPathOutcome::Rejected(out)
}

/// Returns the single question of a message, if its name is not compressed.
fn question(packet: &[u8]) -> Option<&[u8]> {
    if u16_at(packet, 4)? != 1 {
        return None;
    }
    let mut at = HEADER_LEN;
    loop {
        let label = usize::from(*packet.get(at)?);
        at += 1 + label;
        if label > 63 || at > HEADER_LEN + crate::name::MAX_NAME_LEN {
            return None;
        }
        if label == 0 {
            break;
        }
    }
    packet.get(HEADER_LEN..at + 4)
}
