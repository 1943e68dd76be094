//! Records pre-encoded in wire format.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use crate::wire::{CLASS_IN, kind};

/// The records of one type at one name. Each owner name is a pointer to the question.
#[derive(Debug)]
pub(crate) struct RrSet {
    /// Type of the records.
    pub(crate) kind: u16,
    /// The concatenated records.
    pub(crate) bytes: Box<[u8]>,
    /// The end offset of each record.
    pub(crate) ends: Box<[u32]>,
    /// Additional records with the addresses of targets. Their owner names are not compressed.
    pub(crate) additional: Box<[u8]>,
    /// The end offset of each additional record.
    pub(crate) additional_ends: Box<[u32]>,
    /// Whether a response contains only one of the records, in rotation.
    pub(crate) pick_one: bool,
}

/// All records at one name.
#[derive(Debug, Default)]
pub(crate) struct Node {
    /// The sets in order of preference for ANY queries.
    sets: Box<[RrSet]>,
}

/// The records that the builder collected for one name.
#[derive(Debug, Default, Clone)]
pub(super) struct Records {
    pub(super) v4: BTreeSet<Ipv4Addr>,
    pub(super) v6: BTreeSet<Ipv6Addr>,
    /// Virtual addresses, returned instead of the replica addresses above.
    pub(super) service_addresses: BTreeSet<Ipv4Addr>,
    /// SRV data: port and target name relative to the zone, with the target's addresses.
    pub(super) services: BTreeMap<(u16, Vec<u8>), BTreeSet<IpAddr>>,
    pub(super) texts: BTreeSet<String>,
    /// The absolute names of PTR records.
    pub(super) pointers: BTreeSet<Vec<u8>>,
    pub(super) servers: BTreeSet<Vec<u8>>,
    /// Whether a response contains only one record per type.
    pub(super) pick_one: bool,
    /// Data of the SOA record; only at the apex.
    pub(super) soa: Option<Vec<u8>>,
}

/// An address record of a target: absolute name, type and data.
type AddressRecord = (Vec<u8>, u16, Vec<u8>);

/// The order in which the record types of a name are stored.
const TYPE_ORDER: [u16; 7] =
    [kind::A, kind::AAAA, kind::SRV, kind::PTR, kind::SOA, kind::NS, kind::TXT];

/// The TTL of a virtual address, in seconds. DNS is unavailable while the node restarts, so a proxy
/// that resolved every few seconds would fail then. The long TTL is safe because the address is not
/// reassigned within an hour.
const VIRTUAL_ADDRESS_TTL: u32 = 600;

/// The SRV weight, which is equal for all replicas.
const SRV_WEIGHT: u16 = 1;

impl Node {
    pub(crate) fn set(&self, kind: u16) -> Option<&RrSet> {
        self.sets.iter().find(|set| set.kind == kind)
    }

    pub(crate) fn has_addresses(&self) -> bool {
        self.set(kind::A).or_else(|| self.set(kind::AAAA)).is_some()
    }

    /// Returns the single set that answers an ANY query (RFC 8482).
    pub(crate) fn any(&self) -> Option<&RrSet> {
        self.sets.first()
    }

    /// Merges the records of these nodes.
    pub(super) fn merge<'n>(nodes: impl Iterator<Item = &'n Self> + Clone) -> Self {
        let merge_kind = |kind: u16| {
            let sets = nodes.clone().filter_map(move |node| node.set(kind));
            sets.clone().next().is_some().then(|| RrSet::merge(kind, sets))
        };
        Self { sets: TYPE_ORDER.into_iter().filter_map(merge_kind).collect() }
    }
}

impl Records {
    /// Encodes the records. `apex` is the name of the zone.
    pub(super) fn encode(&self, ttl: u32, apex: &[u8]) -> Node {
        let mut sets = Vec::new();
        let mut add = |kind: u16, datas: Vec<Vec<u8>>, extra: Vec<AddressRecord>| {
            let is_virtual = kind == kind::A && !self.service_addresses.is_empty();
            let ttl = if is_virtual { VIRTUAL_ADDRESS_TTL } else { ttl };
            if !datas.is_empty() {
                sets.push(RrSet {
                    pick_one: self.pick_one,
                    ..RrSet::new(kind, ttl, &datas, &extra)
                });
            }
        };
        let (services, empty) = (&self.service_addresses, &BTreeSet::new());
        let (v4, v6) = if services.is_empty() { (&self.v4, &self.v6) } else { (services, empty) };
        add(kind::A, v4.iter().map(|it| it.octets().to_vec()).collect(), Vec::new());
        add(kind::AAAA, v6.iter().map(|it| it.octets().to_vec()).collect(), Vec::new());
        let mut extra = Vec::new();
        let services = self
            .services
            .iter()
            .map(|((port, relative), addresses)| {
                let name = [relative, apex].concat();
                extra.extend(addresses.iter().map(|address| match address {
                    IpAddr::V4(v4) => (name.clone(), kind::A, v4.octets().to_vec()),
                    IpAddr::V6(v6) => (name.clone(), kind::AAAA, v6.octets().to_vec()),
                }));
                let head = [[0, 0], SRV_WEIGHT.to_be_bytes(), port.to_be_bytes()].concat();
                [head, name].concat()
            })
            .collect();
        add(kind::SRV, services, extra);
        add(kind::PTR, self.pointers.iter().cloned().collect(), Vec::new());
        add(kind::SOA, self.soa.iter().cloned().collect(), Vec::new());
        add(kind::NS, self.servers.iter().cloned().collect(), Vec::new());
        add(kind::TXT, self.texts.iter().map(|text| character_strings(text)).collect(), Vec::new());
        Node { sets: sets.into() }
    }
}

impl RrSet {
    fn new(kind: u16, ttl: u32, datas: &[Vec<u8>], extra: &[AddressRecord]) -> Self {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for data in datas {
            bytes.extend_from_slice(&[0xc0, 12]);
            bytes.extend(record(kind, ttl, data));
            ends.push(bytes.len() as u32);
        }
        let (mut extra_bytes, mut extra_ends) = (Vec::new(), Vec::new());
        for (owner, kind, data) in extra {
            extra_bytes.extend_from_slice(owner);
            extra_bytes.extend(record(*kind, ttl, data));
            extra_ends.push(extra_bytes.len() as u32);
        }
        Self {
            kind,
            bytes: bytes.into(),
            ends: ends.into(),
            additional: extra_bytes.into(),
            additional_ends: extra_ends.into(),
            pick_one: false,
        }
    }

    /// Merges these sets, removing duplicate records.
    fn merge<'s>(kind: u16, sets: impl Iterator<Item = &'s Self> + Clone) -> Self {
        let joined = |records: fn(&'s Self) -> Vec<&'s [u8]>| {
            let all: BTreeSet<&[u8]> = sets.clone().flat_map(records).collect();
            let mut end = 0;
            let ends = all.iter().map(|record| {
                end += record.len() as u32;
                end
            });
            let ends: Box<[u32]> = ends.collect();
            (all.into_iter().flatten().copied().collect::<Box<[u8]>>(), ends)
        };
        let (bytes, ends) = joined(|set| split_records(&set.bytes, &set.ends));
        let (extra, extra_ends) =
            joined(|set| split_records(&set.additional, &set.additional_ends));
        Self {
            kind,
            bytes,
            ends,
            additional: extra,
            additional_ends: extra_ends,
            pick_one: sets.clone().any(|set| set.pick_one),
        }
    }
}

/// Splits `bytes` at the offsets in `ends`.
fn split_records<'b>(bytes: &'b [u8], ends: &[u32]) -> Vec<&'b [u8]> {
    let starts = std::iter::once(0).chain(ends.iter().copied());
    starts.zip(ends).map(|(start, end)| &bytes[start as usize..*end as usize]).collect()
}

/// Encodes a record without its owner name.
pub(crate) fn record(kind: u16, ttl: u32, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(10 + data.len());
    out.extend_from_slice(&kind.to_be_bytes());
    out.extend_from_slice(&CLASS_IN.to_be_bytes());
    out.extend_from_slice(&ttl.to_be_bytes());
    out.extend_from_slice(&(data.len() as u16).to_be_bytes());
    out.extend_from_slice(data);
    out
}

/// Encodes text as character strings of at most 255 bytes each.
fn character_strings(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 1);
    for chunk in text.as_bytes().chunks(255) {
        out.push(chunk.len() as u8);
        out.extend_from_slice(chunk);
    }
    if out.is_empty() {
        out.push(0);
    }
    out
}
