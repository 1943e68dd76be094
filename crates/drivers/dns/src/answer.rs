//! Assembles responses from the zone's pre-encoded records.

use crate::{
    name::{self, NameError},
    wire::{self, OPT_LENGTH, Query, flag, kind, rcode},
    zone::{ClientContainer, NameLookup, Node, RrSet, Zone},
};

/// Writes the zone's response to a query, at most `limit` bytes long. `rotation` rotates the records.
/// Returns `false` and writes nothing if the name is outside the zone.
pub(crate) fn answer(
    out: &mut Vec<u8>,
    packet: &[u8],
    query: &Query,
    zone: &Zone,
    rotation: usize,
    limit: usize,
) -> bool {
    let (node, apex) = match zone.find(query.name()) {
        NameLookup::OutsideZone => return false,
        NameLookup::NotReady => {
            wire::write_empty(out, query, packet, 0, rcode::SERVFAIL);
            return true;
        }
        NameLookup::Node { node, apex } => (Some(node), apex),
        NameLookup::Missing { apex } => (None, apex),
    };
    write(out, packet, query, zone, (node, apex), rotation, limit);
    true
}

/// Writes the response for a short name as seen by the querying container. Returns `false` and
/// writes nothing if no object matches.
pub(crate) fn answer_short(
    out: &mut Vec<u8>,
    packet: &[u8],
    query: &Query,
    (zone, client): (&Zone, &ClientContainer),
    rotation: usize,
    limit: usize,
) -> bool {
    let Some(node) = zone.find_short(query.name(), client) else { return false };
    // Treat the name as its own zone, so that the response implies nothing about other names.
    write(out, packet, query, zone, (Some(node), 0), rotation, limit);
    true
}

/// Writes the response for a name. `apex` is the offset of the zone name within it.
fn write(
    out: &mut Vec<u8>,
    packet: &[u8],
    query: &Query,
    zone: &Zone,
    (node, apex): (Option<&Node>, usize),
    rotation: usize,
    limit: usize,
) {
    let set = node.and_then(|node| match query.kind {
        kind::ANY => node.any(),
        wanted => node.set(wanted),
    });
    let code = if node.is_some() { rcode::OK } else { rcode::NXDOMAIN };
    wire::begin_response(out, query, packet, flag::AA, code);
    let budget = limit.saturating_sub(if query.edns.is_some() { OPT_LENGTH } else { 0 });
    let mut counts = [0; 3];
    if let Some(set) = set {
        let wanted = if set.pick_one { 1 } else { set.ends.len() };
        counts[0] = push_rotated(out, set, wanted, rotation, budget);
        if usize::from(counts[0]) < wanted {
            out[2] |= (flag::TC >> 8) as u8;
        } else {
            // Additional records are omitted if they do not fit; a client can query them.
            counts[2] = push_all(out, &set.additional, &set.additional_ends, budget);
        }
    } else {
        counts[1] = push_soa(out, zone, apex, budget);
    }
    counts[2] += wire::push_opt(out, query.edns, 0);
    wire::set_counts(out, counts);
}

/// Appends `wanted` records of a set, starting at one chosen by `rotation`. Returns how many fit.
fn push_rotated(
    out: &mut Vec<u8>,
    set: &RrSet,
    wanted: usize,
    rotation: usize,
    budget: usize,
) -> u16 {
    let count = set.ends.len();
    let first = rotation_start(rotation, count);
    let offset = if first == 0 { 0 } else { set.ends[first - 1] as usize };
    if wanted == count && out.len() + set.bytes.len() <= budget {
        out.extend_from_slice(&set.bytes[offset..]);
        out.extend_from_slice(&set.bytes[..offset]);
        return count as u16;
    }
    let mut pushed = 0;
    for index in (first..count).chain(0..first).take(wanted) {
        let start = if index == 0 { 0 } else { set.ends[index - 1] as usize };
        let record = &set.bytes[start..set.ends[index] as usize];
        if out.len() + record.len() > budget {
            break;
        }
        out.extend_from_slice(record);
        pushed += 1;
    }
    pushed
}

/// Picks an index below `count`. The distribution is even over consecutive turns and also over
/// every second or third turn, because clients query A and AAAA, or several names, in a fixed
/// order.
fn rotation_start(rotation: usize, count: usize) -> usize {
    // 2^64 divided by the golden ratio.
    let hash = (rotation as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((u128::from(hash) * count as u128) >> 64) as usize
}

fn push_all(out: &mut Vec<u8>, bytes: &[u8], ends: &[u32], budget: usize) -> u16 {
    let mut pushed = 0;
    let mut start = 0;
    for end in ends.iter().map(|end| *end as usize) {
        if out.len() + end - start > budget {
            break;
        }
        out.extend_from_slice(&bytes[start..end]);
        start = end;
        pushed += 1;
    }
    pushed
}

/// Appends the SOA record of a negative response (RFC 2308). Its owner name points into the
/// question.
fn push_soa(out: &mut Vec<u8>, zone: &Zone, apex: usize, budget: usize) -> u16 {
    if out.len() + 2 + zone.soa().len() > budget {
        return 0;
    }
    let pointer = 0xc000 | (wire::HEADER_LEN + apex) as u16;
    out.extend_from_slice(&pointer.to_be_bytes());
    out.extend_from_slice(zone.soa());
    1
}

impl Zone {
    /// Returns the response that a server would send over TCP, or `None` if the name is outside the
    /// zone. `kind` is the record type (A is 1, AAAA 28).
    pub fn answer(&self, name: &str, kind: u16) -> Result<Option<Vec<u8>>, NameError> {
        let (packet, query) = build_query(name, kind)?;
        let mut out = Vec::new();
        Ok(answer(&mut out, &packet, &query, self, 0, wire::TCP_SIZE).then_some(out))
    }

    /// Like `answer`, for a short name queried by a container. Returns `None` if it is not a
    /// cluster name.
    pub fn answer_short(
        &self,
        name: &str,
        kind: u16,
        client: &ClientContainer,
    ) -> Result<Option<Vec<u8>>, NameError> {
        let (packet, query) = build_query(name, kind)?;
        let mut out = Vec::new();
        let found = self.may_be_short(query.name())
            && answer_short(&mut out, &packet, &query, (self, client), 0, wire::TCP_SIZE);
        Ok(found.then_some(out))
    }
}

fn build_query(name: &str, kind: u16) -> Result<(Vec<u8>, Query), NameError> {
    let name = name::absolute(name)?;
    let head = [0; wire::HEADER_LEN];
    let packet = [&head, name.as_slice(), &kind.to_be_bytes(), &[0, 1]].concat();
    Ok((packet, Query::new(0, &name, kind)))
}
