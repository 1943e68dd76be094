//! Named sets of networks, and of interfaces.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::super::netlink::{
    Attributes, CREATE, DUMP, Message, Netlink, REQUEST, attribute, attributes,
};
use super::{Change, Family, SUBSYSTEM, change, header};

pub(super) const NEW_SET: u16 = SUBSYSTEM | 0x09;
pub(super) const NEW_ELEMENTS: u16 = SUBSYSTEM | 0x0c;
pub(super) const GET_ELEMENTS: u16 = SUBSYSTEM | 0x0d;

const SET_INTERVAL: u32 = 4;
const INTERVAL_END: u32 = 1;

/// The type IDs that `nft` uses to decide how to print elements.
pub(super) const KIND_V4: u32 = 7;
pub(super) const KIND_V6: u32 = 8;
const KIND_INTERFACE: u32 = 41;

/// User data for `nft` (type 0, length, host byte order). Without it, `nft` prints names as
/// byte-swapped numbers.
pub(super) const HOST_ORDER_USERDATA: [u8; 6] = {
    let [a, b, c, d] = 1_u32.to_ne_bytes();
    [0, 4, a, b, c, d]
};

/// A set of networks of one IP version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Set {
    pub(in super::super) name: String,
    /// A nonzero ID that is unique within a commit.
    pub(in super::super) id: u32,
    pub(in super::super) v4: bool,
    networks: Vec<IpNet>,
}

impl Set {
    /// Creates a set from the networks of one IP version, merging adjacent ones.
    pub(in super::super) fn new(name: String, id: u32, v4: bool, networks: &[IpNet]) -> Self {
        let networks: Vec<IpNet> =
            networks.iter().filter(|net| net.addr().is_ipv4() == v4).copied().collect();
        Self { name, id, v4, networks: IpNet::aggregate(&networks) }
    }

    /// Returns the interval boundaries; the flag marks an exclusive end.
    fn boundaries(&self) -> Vec<(Vec<u8>, bool)> {
        let zero = if self.v4 { vec![0; 4] } else { vec![0; 16] };
        let mut edges = vec![(zero, true)];
        for network in &self.networks {
            edges.push((octets(network.network()), false));
            if let Some(end) = first_address_after(*network) {
                edges.push((octets(end), true));
            }
        }
        edges
    }
}

/// A set of interfaces by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Interfaces {
    pub(in super::super) name: &'static str,
    /// A nonzero ID that is unique within a commit.
    pub(in super::super) id: u32,
    pub(in super::super) members: BTreeSet<String>,
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// Returns the first address after a network, if there is one.
fn first_address_after(network: IpNet) -> Option<IpAddr> {
    let next_v4 = |net: Ipv4Net| {
        u32::from(net.broadcast()).checked_add(1).map(|next| Ipv4Addr::from(next).into())
    };
    let next_v6 = |net: Ipv6Net| {
        u128::from(net.broadcast()).checked_add(1).map(|next| Ipv6Addr::from(next).into())
    };
    match network {
        IpNet::V4(net) => next_v4(net),
        IpNet::V6(net) => next_v6(net),
    }
}

/// Creates a set with its networks.
pub(in super::super) fn add_set(family: Family, table: &str, set: &Set) -> [Change; 2] {
    let (kind, len) = if set.v4 { (KIND_V4, 4) } else { (KIND_V6, 16) };
    let set_ref = Attributes::new().text(1, table).text(2, &set.name);
    let definition =
        set_ref.clone().number(3, SET_INTERVAL).number(4, kind).number(5, len).number(10, set.id);
    create_and_fill(family, &definition, set_ref, &set.boundaries())
}

/// Creates a set with its interfaces.
pub(in super::super) fn add_interfaces(
    family: Family,
    table: &str,
    set: &Interfaces,
) -> [Change; 2] {
    let set_ref = Attributes::new().text(1, table).text(2, set.name);
    let definition = set_ref.clone().number(3, 0).number(4, KIND_INTERFACE).number(5, 16);
    let definition = definition.number(10, set.id).bytes(13, &HOST_ORDER_USERDATA);
    let padded = |name: &String| {
        let mut bytes = name.as_bytes().to_vec();
        bytes.resize(16, 0);
        (bytes, false)
    };
    create_and_fill(
        family,
        &definition,
        set_ref,
        &set.members.iter().map(padded).collect::<Vec<_>>(),
    )
}

/// Creates and fills a set. Each member is a value and whether it is the exclusive end of an
/// interval.
fn create_and_fill(
    family: Family,
    definition: &Attributes,
    set_ref: Attributes,
    members: &[(Vec<u8>, bool)],
) -> [Change; 2] {
    let list = members.iter().fold(Attributes::new(), |list, (value, end)| {
        let element = Attributes::new().nested(1, Attributes::new().bytes(1, value));
        list.nested(1, if *end { element.number(3, INTERVAL_END) } else { element })
    });
    let filled = set_ref.nested(3, list);
    [change(NEW_SET, CREATE, family, definition), change(NEW_ELEMENTS, CREATE, family, &filled)]
}

/// Returns the raw elements of a set; empty if the set does not exist.
pub(in super::super) fn elements(
    socket: &mut Netlink,
    family: Family,
    table: &str,
    set: &str,
) -> io::Result<Vec<u8>> {
    let mut body = header(family);
    body.extend(Attributes::new().text(1, table).text(2, set).as_slice());
    match socket.dump(&Message { kind: GET_ELEMENTS, flags: REQUEST | DUMP, body }) {
        Ok(responses) => {
            let lists = responses.iter().filter_map(|body| attribute(body.get(4..)?, 3));
            // The kernel lists interfaces in an unstable order.
            let mut found: Vec<&[u8]> =
                lists.flat_map(attributes).map(|(_, element)| element).collect();
            found.sort_unstable();
            Ok(found.concat())
        }
        Err(error) if error.raw_os_error() == Some(2) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_networks_are_merged() {
        let networks: Vec<IpNet> = ["10.0.1.0/24", "10.0.0.0/24", "255.255.255.0/24", "fd00::/64"]
            .map(|net| net.parse().unwrap())
            .into();
        let set = Set::new("s".into(), 1, true, &networks);
        let edge = |address: [u8; 4], end| (address.to_vec(), end);
        assert_eq!(
            set.boundaries(),
            [
                edge([0; 4], true),
                edge([10, 0, 0, 0], false),
                edge([10, 0, 2, 0], true),
                edge([255, 255, 255, 0], false)
            ]
        );
    }
}
