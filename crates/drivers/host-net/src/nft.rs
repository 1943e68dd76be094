//! The subset of the nf_tables netlink protocol needed for our tables and for single rules in other
//! programs' chains.
//!
//! The constants are from `linux/netfilter/nf_tables.h`. Rules are encoded as `nft` and
//! `iptables-nft` encode them, so both tools can print them in full.

use std::io;

pub(crate) use self::ports::{MatchedPorts, is_local_interface};
use crate::netlink::{
    APPEND, Attributes, CREATE, DUMP, Message, Netlink, REQUEST, attribute, attributes, number,
    text,
};

mod balance;
mod expression;
mod forwarding;
mod map;
mod ports;
mod ruleset;
mod set;

pub(crate) use expression::{Expressions, Side};
pub(crate) use map::{
    Kind as MembersKind, NamedSet, RoundRobinMap, add_members, add_named_set, add_round_robin_map,
    members, remove_members,
};
pub(crate) use ruleset::{Elements, Rule, Ruleset, Value};
pub(crate) use set::{Interfaces, Set, add_interfaces, add_set, elements};

const SUBSYSTEM: u16 = 10 << 8;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;

const NEW_TABLE: u16 = SUBSYSTEM;
const GET_TABLE: u16 = SUBSYSTEM | 1;
const DELETE_TABLE: u16 = SUBSYSTEM | 2;
const NEW_CHAIN: u16 = SUBSYSTEM | 3;
const GET_CHAIN: u16 = SUBSYSTEM | 4;
const DELETE_CHAIN: u16 = SUBSYSTEM | 5;
const NEW_RULE: u16 = SUBSYSTEM | 6;
const GET_RULE: u16 = SUBSYSTEM | 7;
const DELETE_RULE: u16 = SUBSYSTEM | 8;
const GET_SET: u16 = SUBSYSTEM | 0x0a;

const DROP: i32 = 0;
const ACCEPT: i32 = 1;
const JUMP: i32 = -3;
const RETURN: i32 = -5;

/// Multicast group of all changes.
pub(crate) const CHANGES_GROUP: u32 = 7;

/// Address family of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    /// Both IPv4 and IPv6.
    Inet = 1,
    V4 = 2,
    V6 = 10,
}

/// The netfilter hook of a base chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

/// A base chain to create.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Chain {
    pub(crate) name: &'static str,
    /// `filter` or `nat`.
    pub(crate) kind: &'static str,
    pub(crate) hook: Hook,
    pub(crate) priority: i32,
}

/// A chain as listed by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChainInfo {
    pub(crate) table: String,
    pub(crate) name: String,
    /// Hook and priority of a base chain.
    pub(crate) hook: Option<(u32, i32)>,
    /// Whether the chain's policy is drop.
    pub(crate) drops: bool,
}

/// A rule as listed by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RuleInfo {
    pub(crate) table: String,
    pub(crate) chain: String,
    pub(crate) handle: u64,
    /// The comment, in either `nft` or `iptables` form.
    pub(crate) comment: Option<String>,
    /// Whether the verdict applies to every packet that reaches the rule.
    pub(crate) unconditional: bool,
    /// The chain that every packet that reaches the rule continues in.
    pub(crate) always_enters: Option<String>,
    /// The chain that the packets that it matches continue in.
    pub(crate) enters: Option<String>,
    /// Whether the packets that it matches leave the chain.
    pub(crate) returns: bool,
    /// The packet and byte counters, if the rule has them.
    pub(crate) counters: Option<(u64, u64)>,
    /// Whether it drops or rejects.
    pub(crate) denies: bool,
    /// Whether it accepts.
    pub(crate) accepts: bool,
    pub(crate) ports: MatchedPorts,
    /// The expressions without counter values, so that equal rules have equal bytes.
    pub(crate) body: Vec<u8>,
}

/// One change. All changes in a [`commit`] are applied atomically.
#[derive(Debug)]
pub(crate) struct Change(Message);

fn header(family: Family) -> Vec<u8> {
    vec![family as u8, 0, 0, 0]
}

fn change(kind: u16, flags: u16, family: Family, attributes: &Attributes) -> Change {
    let mut body = header(family);
    body.extend(attributes.as_slice());
    // No ACK: errors are reported anyway, and thousands of acknowledgements would overflow the
    // socket.
    Change(Message { kind, flags: REQUEST | flags, body })
}

/// Creates a table unless it exists.
pub(crate) fn add_table(family: Family, table: &str) -> Change {
    change(NEW_TABLE, CREATE, family, &Attributes::new().text(1, table).number(2, 0))
}

/// Creates a table that only this socket can change and that is deleted when the socket is closed.
pub(crate) fn add_owned_table(family: Family, table: &str) -> Change {
    const OWNER: u32 = 2;
    change(NEW_TABLE, CREATE, family, &Attributes::new().text(1, table).number(2, OWNER))
}

/// Deletes a table with everything in it.
pub(crate) fn delete_table(family: Family, table: &str) -> Change {
    change(DELETE_TABLE, 0, family, &Attributes::new().text(1, table))
}

pub(crate) fn add_chain(family: Family, table: &str, chain: &Chain) -> Change {
    let hook =
        Attributes::new().number(1, chain.hook as u32).bytes(2, &chain.priority.to_be_bytes());
    let attributes = Attributes::new()
        .text(1, table)
        .text(3, chain.name)
        .nested(4, hook)
        .number(5, 1)
        .text(7, chain.kind);
    change(NEW_CHAIN, CREATE, family, &attributes)
}

/// Creates a regular chain, reachable only from a rule or a map.
pub(crate) fn add_regular_chain(family: Family, table: &str, chain: &str) -> Change {
    change(NEW_CHAIN, CREATE, family, &Attributes::new().text(1, table).text(3, chain))
}

/// Deletes a chain, which has to be empty.
pub(crate) fn delete_chain(family: Family, table: &str, chain: &str) -> Change {
    change(DELETE_CHAIN, 0, family, &Attributes::new().text(1, table).text(3, chain))
}

/// Deletes all rules of a chain.
pub(crate) fn flush_chain(family: Family, table: &str, chain: &str) -> Change {
    change(DELETE_RULE, 0, family, &Attributes::new().text(1, table).text(2, chain))
}

/// Adds a rule at the end of a chain, with a comment as `nft` writes it.
pub(crate) fn append_rule(
    family: Family,
    table: &str,
    chain: &str,
    rule: Expressions,
    comment: &str,
) -> Change {
    let attributes = Attributes::new()
        .text(1, table)
        .text(2, chain)
        .nested(4, rule.into_attributes())
        .bytes(7, &encode_comment(comment));
    change(NEW_RULE, CREATE | APPEND, family, &attributes)
}

/// Adds a rule before another, or first in the chain.
pub(crate) fn insert_rule(
    family: Family,
    table: &str,
    chain: &str,
    rule: Expressions,
    before: Option<u64>,
    comment: &str,
) -> Change {
    let attributes =
        Attributes::new().text(1, table).text(2, chain).nested(4, rule.into_attributes());
    let attributes = attributes.bytes(7, &encode_comment(comment));
    let attributes = match before {
        Some(handle) => attributes.bytes(6, &handle.to_be_bytes()),
        None => attributes,
    };
    change(NEW_RULE, CREATE, family, &attributes)
}

/// Where a rule goes in its chain.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Position {
    First,
    /// Before the rule with this handle.
    Before(u64),
    Last,
}

/// Adds a rule to a chain, given with its family and table. `protocol` is the one that the rule's
/// `iptables` extensions require.
pub(crate) fn add_rule_at(
    (family, table, chain): (Family, &str, &str),
    position: Position,
    rule: Expressions,
    protocol: Option<u8>,
    comment: &str,
) -> Change {
    let attributes = Attributes::new().text(1, table).text(2, chain);
    let attributes =
        attributes.nested(4, rule.into_attributes()).bytes(7, &encode_comment(comment));
    let attributes = match protocol {
        Some(protocol) => {
            attributes.nested(5, Attributes::new().number(1, protocol.into()).number(2, 0))
        }
        None => attributes,
    };

    let (flags, attributes) = match position {
        Position::First => (CREATE, attributes),
        Position::Before(handle) => (CREATE, attributes.bytes(6, &handle.to_be_bytes())),
        Position::Last => (CREATE | APPEND, attributes),
    };
    change(NEW_RULE, flags, family, &attributes)
}

pub(crate) fn delete_rule(family: Family, table: &str, chain: &str, handle: u64) -> Change {
    let attributes =
        Attributes::new().text(1, table).text(2, chain).bytes(3, &handle.to_be_bytes());
    change(DELETE_RULE, 0, family, &attributes)
}

/// The maximum comment length in bytes; longer comments are truncated.
pub(crate) const MAX_COMMENT_LEN: usize = 120;

/// Encodes a comment as `nft` stores it in user data: type 0, length, NUL-terminated text.
fn encode_comment(comment: &str) -> Vec<u8> {
    let text = &comment.as_bytes()[..comment.len().min(MAX_COMMENT_LEN)];
    let mut bytes = vec![
        0,
        u8::try_from(text.len() + 1).expect("the comment was truncated to `MAX_COMMENT_LEN`"),
    ];
    bytes.extend(text);
    bytes.push(0);
    bytes
}

fn decode_comment(userdata: &[u8]) -> Option<String> {
    match userdata {
        [0, len, rest @ ..] if rest.len() >= usize::from(*len) => {
            Some(text(&rest[..usize::from(*len)]))
        }
        _ => None,
    }
}

/// Applies all changes atomically. The error includes the index of the rejected change.
pub(crate) fn commit(socket: &mut Netlink, changes: Vec<Change>) -> Result<(), (usize, io::Error)> {
    send(socket, changes, Some(batch_marker(BATCH_END)))
}

/// Validates changes without applying them, like `nft --check`: the batch is sent without its end
/// marker.
pub(crate) fn check(socket: &mut Netlink, changes: Vec<Change>) -> Result<(), (usize, io::Error)> {
    send(socket, changes, None)
}

fn batch_marker(kind: u16) -> Message {
    Message { kind, flags: REQUEST, body: vec![0, 0, 0, 10] }
}

fn send(
    socket: &mut Netlink,
    changes: Vec<Change>,
    end: Option<Message>,
) -> Result<(), (usize, io::Error)> {
    let messages: Vec<Message> = std::iter::once(batch_marker(BATCH_BEGIN))
        .chain(changes.into_iter().map(|change| change.0))
        .chain(end)
        .collect();
    socket.send(&messages).map_err(|(index, error)| (index.saturating_sub(1), error))
}

/// Returns the names of all tables of a family.
pub(crate) fn tables(socket: &mut Netlink, family: Family) -> io::Result<Vec<String>> {
    let responses =
        socket.dump(&Message { kind: GET_TABLE, flags: REQUEST | DUMP, body: header(family) })?;
    Ok(responses.iter().filter_map(|body| attribute(body.get(4..)?, 1).map(text)).collect())
}

/// Returns the names of all sets and maps of a table.
pub(crate) fn sets(socket: &mut Netlink, family: Family, table: &str) -> io::Result<Vec<String>> {
    let mut body = header(family);
    body.extend(Attributes::new().text(1, table).as_slice());
    match socket.dump(&Message { kind: GET_SET, flags: REQUEST | DUMP, body }) {
        Ok(responses) => {
            Ok(responses.iter().filter_map(|body| attribute(body.get(4..)?, 2).map(text)).collect())
        }
        Err(error) if error.raw_os_error() == Some(2) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Makes the kernel load `br_netfilter` if it can. A dry run of a `physdev` rule triggers that
/// without needing `modprobe`.
pub(crate) fn load_bridge_filter(socket: &mut Netlink) {
    const TABLE: &str = "smr-question";
    const IS_BRIDGED: u8 = 4;
    // `struct xt_physdev_info`: four names, the invert flags and the match flags.
    let mut info = vec![0; 72];
    info[65] = IS_BRIDGED;
    let chain = Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: 0 };
    let rule = Expressions::new().extension("physdev", &info);
    let changes = vec![
        add_table(Family::V4, TABLE),
        add_chain(Family::V4, TABLE, &chain),
        append_rule(Family::V4, TABLE, chain.name, rule, ""),
    ];
    if let Err((_, error)) = check(socket, changes) {
        tracing::debug!(%error, "cannot load the br_netfilter kernel module");
    }
}

/// Returns all chains of a family.
pub(crate) fn chains(socket: &mut Netlink, family: Family) -> io::Result<Vec<ChainInfo>> {
    let responses =
        socket.dump(&Message { kind: GET_CHAIN, flags: REQUEST | DUMP, body: header(family) })?;
    let read = |body: &Vec<u8>| {
        let body = body.get(4..)?;
        let hook = attribute(body, 4).and_then(|hook| {
            let priority = attribute(hook, 2)?.try_into().ok().map(i32::from_be_bytes)?;
            Some((number(attribute(hook, 1)?)?, priority))
        });
        let drops = attribute(body, 5).and_then(number) == Some(0);
        Some(ChainInfo {
            table: text(attribute(body, 1)?),
            name: text(attribute(body, 3)?),
            hook,
            drops,
        })
    };
    Ok(responses.iter().filter_map(read).collect())
}

/// Returns the rules of a table, or of one of its chains, in order.
pub(crate) fn rules(
    socket: &mut Netlink,
    family: Family,
    table: &str,
    chain: Option<&str>,
) -> io::Result<Vec<RuleInfo>> {
    let mut body = header(family);
    let mut filter = Attributes::new().text(1, table);
    if let Some(chain) = chain {
        filter = filter.text(2, chain);
    }
    body.extend(filter.as_slice());
    let responses = match socket.dump(&Message { kind: GET_RULE, flags: REQUEST | DUMP, body }) {
        Ok(responses) => responses,
        Err(error) if error.raw_os_error() == Some(2) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let rules = responses.iter().filter_map(|body| read_rule(body.get(4..)?));
    Ok(rules
        .filter(|rule| rule.table == table && chain.is_none_or(|chain| rule.chain == chain))
        .collect())
}

fn read_rule(body: &[u8]) -> Option<RuleInfo> {
    let mut rule = RuleInfo {
        table: text(attribute(body, 1)?),
        chain: text(attribute(body, 2)?),
        handle: u64::from_be_bytes(attribute(body, 3)?.try_into().ok()?),
        comment: attribute(body, 7).and_then(decode_comment),
        unconditional: true,
        always_enters: None,
        enters: None,
        returns: false,
        denies: false,
        accepts: false,
        ports: MatchedPorts::default(),
        counters: None,
        body: Vec::new(),
    };

    let mut ports = ports::Ports::default();
    for (_, element) in attributes(attribute(body, 4).unwrap_or_default()) {
        let name = attribute(element, 1).map(text).unwrap_or_default();
        let data = attribute(element, 2).unwrap_or_default();
        ports.visit(&name, data);
        match name.as_str() {
            // Counter values are not part of the rule's body.
            "counter" => {
                let number = |kind| attribute(data, kind)?.try_into().ok().map(u64::from_be_bytes);
                rule.counters = number(2).zip(number(1));
                rule.body.extend(b"counter");
            }
            "match" if attribute(data, 1).map(text).as_deref() == Some("comment") => {
                rule.comment = attribute(data, 3).map(text);
            }
            "immediate" => {
                let fields =
                    attribute(data, 2).and_then(|data| attribute(data, 2)).unwrap_or_default();
                let verdict = attribute(fields, 1).and_then(number).map(u32::cast_signed);
                rule.enters = attribute(fields, 2).map(text);
                rule.always_enters = rule.enters.clone().filter(|_| rule.unconditional);
                rule.returns |= verdict == Some(RETURN);
                rule.denies |= verdict == Some(DROP);
                rule.accepts |= verdict == Some(ACCEPT);
                // After a jump returns, evaluation continues with the next rule.
                rule.unconditional &= verdict != Some(JUMP);
                rule.body.extend(element);
            }
            // In `iptables` form, this is the `REJECT` target below.
            "reject" => {
                rule.denies = true;
                rule.body.extend(element);
            }
            "target" if attribute(data, 1).map(text).as_deref() == Some("REJECT") => {
                rule.denies = true;
                rule.body.extend(element);
            }
            _ => {
                rule.unconditional = false;
                rule.body.extend(element);
            }
        }
    }

    rule.ports = ports.finish();
    Some(rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn malformed_responses_are_skipped(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200), kind in 0_u16..12) {
            let _ = read_rule(&bytes);
            let whole = Attributes::new().text(1, "t").text(2, "c").bytes(3, &[0; 8]).bytes(7, &bytes);
            let inner = Attributes::new().nested(1, Attributes::new().text(1, "immediate").bytes(2, &bytes));
            let _ = read_rule(whole.nested(4, inner.bytes(kind, &bytes)).as_slice());
        }
    }

    #[test]
    fn comments_are_read_as_written() {
        assert_eq!(decode_comment(&encode_comment("smr")), Some("smr".to_owned()));
        assert_eq!(encode_comment("smr"), [0, 4, b's', b'm', b'r', 0]);
        assert_eq!(
            decode_comment(&encode_comment(&"x".repeat(400))).map(|text| text.len()),
            Some(120)
        );
        assert_eq!(decode_comment(&[0, 9, 1]), None);
    }
}
