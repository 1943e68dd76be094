//! Named sets and maps that are updated element by element, and anonymous maps that belong to a
//! rule.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use super::super::netlink::{
    Attributes, CREATE, DUMP, Message, Netlink, REQUEST, attribute, attributes,
};
use super::set::{
    GET_ELEMENTS, HOST_ORDER_USERDATA, KIND_V4, KIND_V6, NEW_ELEMENTS, NEW_SET, octets,
};
use super::{Change, Family, SUBSYSTEM, change, header};

const DELETE_ELEMENTS: u16 = SUBSYSTEM | 0x0e;

const SET_ANONYMOUS: u32 = 1;
const SET_CONSTANT: u32 = 2;
const SET_MAP: u32 = 8;
const SET_TIMEOUT: u32 = 16;
const SET_DYNAMIC: u32 = 32;

const KIND_INTEGER: u32 = 4;
/// `nft` encodes a concatenated type with six bits per component.
const KIND_PAIR: u32 = KIND_V4 << 6 | KIND_V4;
const KIND_PROTOCOL: u32 = 12;
const KIND_SERVICE: u32 = 13;
const KIND_PORT: u32 = KIND_PROTOCOL << 6 | KIND_SERVICE;
const KIND_ENDPOINT: u32 = KIND_V4 << 6 | KIND_SERVICE;
const KIND_VERDICT: u32 = 0xffff_ff00;
const GOTO: i32 = -4;

/// The number of elements per message; an attribute holds at most 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 400;

/// The element type of a set or map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Kind {
    /// Addresses.
    Addresses,
    /// Addresses that expire after a timeout.
    Expiring,
    /// Addresses that rules add, with or without a timeout.
    Dynamic,
    /// Source and destination.
    Pairs,
    /// Addresses, each with a chain.
    Chains,
    /// Protocol and port.
    Ports,
    /// Protocols and ports that expire after a timeout.
    ExpiringPorts,
    /// Protocols and ports, each with a chain.
    PortChains,
    /// Address, protocol and port, each with another address and port.
    Endpoints,
}

/// A named set or map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct NamedSet {
    pub(in super::super) name: Cow<'static, str>,
    /// A nonzero ID that is unique within a commit.
    pub(in super::super) id: u32,
    pub(in super::super) kind: Kind,
}

impl NamedSet {
    pub(in super::super) const fn new(name: &'static str, id: u32, kind: Kind) -> Self {
        Self { name: Cow::Borrowed(name), id, kind }
    }
}

/// Creates an empty set or map.
pub(in super::super) fn add_named_set(family: Family, table: &str, set: &NamedSet) -> Change {
    let (flags, kind, len) = match set.kind {
        Kind::Addresses => (0, KIND_V4, 4),
        Kind::Expiring => (SET_TIMEOUT, KIND_V4, 4),
        Kind::Dynamic => (SET_TIMEOUT | SET_DYNAMIC, KIND_V4, 4),
        Kind::Pairs => (0, KIND_PAIR, 8),
        Kind::Chains => (SET_MAP, KIND_V4, 4),
        Kind::Ports => (0, KIND_PORT, 8),
        Kind::ExpiringPorts => (SET_TIMEOUT, KIND_PORT, 8),
        Kind::PortChains => (SET_MAP, KIND_PORT, 8),
        Kind::Endpoints => (SET_MAP, KIND_V4 << 12 | KIND_PORT, 12),
    };
    let definition = Attributes::new().text(1, table).text(2, &set.name).number(3, flags);
    let definition = definition.number(4, kind).number(5, len);
    let definition = match set.kind {
        Kind::Chains | Kind::PortChains => definition.number(6, KIND_VERDICT),
        Kind::Endpoints => definition.number(6, KIND_ENDPOINT).number(7, 8),
        _ => definition,
    };
    change(NEW_SET, CREATE, family, &definition.number(10, set.id))
}

fn chunked_changes(
    kind: u16,
    flags: u16,
    (family, table, set): (Family, &str, &NamedSet),
    elements: &[Attributes],
) -> Vec<Change> {
    let chunk_change = |elements: &[Attributes]| {
        let list = elements
            .iter()
            .fold(Attributes::new(), |list, element| list.nested(1, element.clone()));
        let set_ref = Attributes::new().text(1, table).text(2, &set.name);
        change(kind, flags, family, &set_ref.nested(3, list).number(4, set.id))
    };
    elements.chunks(ELEMENTS_PER_MESSAGE).map(chunk_change).collect()
}

fn key(bytes: &[u8]) -> Attributes {
    Attributes::new().nested(1, Attributes::new().bytes(1, bytes))
}

/// Adds elements, each a key and, for a map, its chain. `timeout` is the timeout for a set whose
/// elements expire.
pub(in super::super) fn add_members<'a>(
    family: Family,
    table: &str,
    set: &NamedSet,
    members: impl IntoIterator<Item = (Vec<u8>, Option<&'a str>)>,
    timeout: Option<Duration>,
) -> Vec<Change> {
    let element = |(bytes, chain): (Vec<u8>, Option<&str>)| {
        let element = key(&bytes);
        let element = match chain {
            Some(chain) => {
                let verdict = Attributes::new().number(1, GOTO.cast_unsigned()).text(2, chain);
                element.nested(2, Attributes::new().nested(2, verdict))
            }
            None => element,
        };
        match timeout {
            Some(time) => {
                let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                element.bytes(4, &millis.to_be_bytes())
            }
            None => element,
        }
    };
    let elements: Vec<Attributes> = members.into_iter().map(element).collect();
    chunked_changes(NEW_ELEMENTS, CREATE, (family, table, set), &elements)
}

/// Removes elements by key. A missing element fails the whole commit.
pub(in super::super) fn remove_members(
    family: Family,
    table: &str,
    set: &NamedSet,
    keys: impl IntoIterator<Item = Vec<u8>>,
) -> Vec<Change> {
    let elements: Vec<Attributes> = keys.into_iter().map(|bytes| key(&bytes)).collect();
    chunked_changes(DELETE_ELEMENTS, 0, (family, table, set), &elements)
}

/// Returns the keys of all elements; empty if the set does not exist.
pub(in super::super) fn members(
    socket: &mut Netlink,
    family: Family,
    table: &str,
    set: &str,
) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut body = header(family);
    body.extend(Attributes::new().text(1, table).text(2, set).as_slice());
    let responses = match socket.dump(&Message { kind: GET_ELEMENTS, flags: REQUEST | DUMP, body })
    {
        Ok(responses) => responses,
        Err(error) if error.raw_os_error() == Some(2) => return Ok(BTreeSet::new()),
        Err(error) => return Err(error),
    };
    let lists = responses.iter().filter_map(|body| attribute(body.get(4..)?, 3));
    let keys = lists.flat_map(attributes).filter_map(|(_, element)| {
        let key = attribute(element, 1)?;
        attribute(key, 1).map(<[u8]>::to_vec)
    });
    Ok(keys.collect())
}

/// An anonymous map from index to address, which is created and deleted with its rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct RoundRobinMap {
    /// A nonzero ID that is unique within a commit.
    pub(in super::super) id: u32,
    pub(in super::super) addresses: Vec<Ipv4Addr>,
}

impl RoundRobinMap {
    /// The kernel replaces `%d` with a number.
    pub(super) const NAME: &'static str = "__map%d";
}

/// Creates the map. Its rule must be added in the same commit.
pub(in super::super) fn add_round_robin_map(
    family: Family,
    table: &str,
    map: &RoundRobinMap,
) -> Vec<Change> {
    let values = map.addresses.iter().map(|address| address.octets().to_vec());
    add_indexed_map(family, table, map.id, (KIND_V4, 4), values)
}

/// Creates an anonymous map from index to address and port. All slots have the same IP version. Its
/// rule must be added in the same commit.
pub(super) fn add_slot_map(
    family: Family,
    table: &str,
    id: u32,
    slots: &[SocketAddr],
) -> Vec<Change> {
    let is_v4 = slots.iter().all(SocketAddr::is_ipv4);
    let value_type = if is_v4 { (KIND_ENDPOINT, 8) } else { (KIND_V6 << 6 | KIND_SERVICE, 20) };
    add_indexed_map(family, table, id, value_type, slots.iter().copied().map(endpoint_bytes))
}

fn add_indexed_map(
    family: Family,
    table: &str,
    id: u32,
    (value_kind, value_len): (u32, u32),
    values: impl Iterator<Item = Vec<u8>>,
) -> Vec<Change> {
    let definition = Attributes::new()
        .text(1, table)
        .text(2, RoundRobinMap::NAME)
        .number(3, SET_ANONYMOUS | SET_CONSTANT | SET_MAP)
        .number(4, KIND_INTEGER)
        .number(5, 4)
        .number(6, value_kind)
        .number(7, value_len)
        .number(10, id)
        .bytes(13, &HOST_ORDER_USERDATA);
    let element = |(index, value): (u32, Vec<u8>)| mapping(&index.to_ne_bytes(), &value);
    let elements: Vec<Attributes> = (0..).zip(values).map(element).collect();
    let set = NamedSet { name: Cow::Borrowed(RoundRobinMap::NAME), id, kind: Kind::Addresses };
    let mut changes = vec![change(NEW_SET, CREATE, family, &definition)];
    changes.extend(chunked_changes(NEW_ELEMENTS, CREATE, (family, table, &set), &elements));
    changes
}

/// Adds elements to a map of kind [`Kind::Endpoints`].
pub(super) fn add_values(
    family: Family,
    table: &str,
    map: &NamedSet,
    values: Vec<(Vec<u8>, SocketAddr)>,
) -> Vec<Change> {
    let element = |(key, value): (Vec<u8>, SocketAddr)| mapping(&key, &endpoint_bytes(value));
    let elements: Vec<Attributes> = values.into_iter().map(element).collect();
    chunked_changes(NEW_ELEMENTS, CREATE, (family, table, map), &elements)
}

fn mapping(bytes: &[u8], value: &[u8]) -> Attributes {
    key(bytes).nested(2, Attributes::new().bytes(1, value))
}

/// Encodes an address and a port. Each part of a concatenation is padded to four bytes.
fn endpoint_bytes(endpoint: SocketAddr) -> Vec<u8> {
    let [high, low] = endpoint.port().to_be_bytes();
    [octets(endpoint.ip()), vec![high, low, 0, 0]].concat()
}
