//! Transit addresses: how a node reaches replicas on another node, whatever their network.
//!
//! A replica on Docker's `bridge` has an address that only its own node can reach. Each node
//! therefore owns a `/17` of the reserved range `240.0.0.0/4` and translates addresses in it to its
//! local replicas. These addresses appear only inside the overlay.
//!
//! ```text
//! 1111 | target node (13 bits) | kind (2 bits) | entry node or replica handle (13 bits)
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// The range of all IPv4 transit addresses.
pub const TRANSIT_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 4);

/// The range of all IPv6 transit addresses: `fd53:6d72:TARGET:ENTRY::1`, for published ports only.
pub const TRANSIT_RANGE_V6: Ipv6Net =
    Ipv6Net::new_assert(Ipv6Addr::new(0xfd53, 0x6d72, 0, 0, 0, 0, 0, 0), 32);

/// Selects the 13 bits of a node number or a replica handle.
const FIELD_MASK: u32 = 0x1fff;
const TARGET_SHIFT: u32 = 15;
const KIND_SHIFT: u32 = 13;
const KIND_PORT: u32 = 0;
const KIND_REPLICA: u32 = 1;

/// A node's number in transit addresses: the low 13 bits of its ID.
///
/// IDs are sequential, so two members share a number only if 8,192 nodes joined between them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeNumber(u16);

impl NodeNumber {
    /// Returns the number of the node with this ID.
    pub fn from_id(id: u64) -> Self {
        Self((id & u64::from(FIELD_MASK)) as u16)
    }

    /// Returns the IPv4 transit addresses that lead to this node.
    pub fn range(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.address(0, 0), 17)
    }

    /// Returns the part of [`range`](Self::range) that holds [`Transit::Port`] addresses.
    pub fn port_range(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.address(KIND_PORT, 0), 19)
    }

    /// Returns the part of [`range`](Self::range) that holds [`Transit::Replica`] addresses.
    pub fn replica_range(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.address(KIND_REPLICA, 0), 19)
    }

    /// Returns the IPv6 transit addresses that lead to this node.
    pub fn range_v6(self) -> Ipv6Net {
        Ipv6Net::new_assert(Ipv6Addr::new(0xfd53, 0x6d72, self.0, 0, 0, 0, 0, 0), 48)
    }

    /// Returns the IPv6 address to which `entry` forwards clients of this node's published ports.
    pub fn port_address_v6(self, entry: Self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd53, 0x6d72, self.0, entry.0, 0, 0, 0, 1)
    }

    /// Returns a mask and a value that select the [`Transit::Port`] addresses whose entry is this
    /// node, whatever their target.
    pub fn entry_pattern(self, is_v4: bool) -> (IpAddr, IpAddr) {
        let any_target = Self(0);
        if is_v4 {
            let mask = Ipv4Addr::from_bits(!(FIELD_MASK << TARGET_SHIFT));
            (mask.into(), any_target.address(KIND_PORT, self.0).into())
        } else {
            let mask = Ipv6Addr::from_bits(!(0xffff << 80));
            (mask.into(), any_target.port_address_v6(self).into())
        }
    }

    fn address(self, kind: u32, low: u16) -> Ipv4Addr {
        let fields = u32::from(self.0) << TARGET_SHIFT | kind << KIND_SHIFT;
        Ipv4Addr::from_bits(TRANSIT_RANGE.addr().to_bits() | fields | u32::from(low) & FIELD_MASK)
    }
}

/// Returns whether a network is the transit range of some node.
pub fn is_transit_range(network: &IpNet) -> bool {
    match network {
        IpNet::V4(network) => network.prefix_len() == 17 && TRANSIT_RANGE.contains(network),
        IpNet::V6(network) => network.prefix_len() == 48 && TRANSIT_RANGE_V6.contains(network),
    }
}

/// The meaning of a transit address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transit {
    /// A client of a published port, forwarded by `entry` to any replica on `target`. The packet
    /// keeps the client's source address, so the reply needs `entry` to find its way back.
    Port {
        /// The node that runs the replica.
        target: NodeNumber,
        /// The node that the client connected to.
        entry: NodeNumber,
    },
    /// One replica on `target`, for connections that a node opens itself, from its overlay address.
    Replica {
        /// The node that runs the replica.
        target: NodeNumber,
        /// Together with the destination port, identifies the replica and its port. 13 bits.
        handle: u16,
    },
}

impl Transit {
    /// Returns the IPv4 address.
    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Port { target, entry } => target.address(KIND_PORT, entry.0),
            Self::Replica { target, handle } => target.address(KIND_REPLICA, handle),
        }
    }

    /// Decodes an IPv4 address. Returns `None` if it is not a transit address.
    pub fn parse(address: Ipv4Addr) -> Option<Self> {
        if !TRANSIT_RANGE.contains(&address) {
            return None;
        }
        let bits = address.to_bits();
        let target = NodeNumber((bits >> TARGET_SHIFT & FIELD_MASK) as u16);
        let low = (bits & FIELD_MASK) as u16;
        match bits >> KIND_SHIFT & 0b11 {
            KIND_PORT => Some(Self::Port { target, entry: NodeNumber(low) }),
            KIND_REPLICA => Some(Self::Replica { target, handle: low }),
            _ => None,
        }
    }

    /// Returns an address in the range of the entry node, if `address` is a [`Transit::Port`]
    /// address. Replies to the client take the route to it.
    pub fn entry_of(address: IpAddr) -> Option<IpAddr> {
        let transit = match address {
            IpAddr::V4(address) => Self::parse(address),
            IpAddr::V6(address) => Self::parse_v6(address),
        };
        match transit? {
            Self::Port { entry, .. } => Some(entry.range().addr().into()),
            Self::Replica { .. } => None,
        }
    }

    /// Decodes an IPv6 address. Returns `None` if it is not a transit address.
    pub fn parse_v6(address: Ipv6Addr) -> Option<Self> {
        let [_, _, target, entry, ..] = address.segments();
        let (target, entry) =
            (NodeNumber::from_id(target.into()), NodeNumber::from_id(entry.into()));
        (target.port_address_v6(entry) == address).then_some(Self::Port { target, entry })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn addresses_round_trip_and_lie_in_the_range_of_their_target(
            target in 0..8192_u64, other in 0..8192_u64
        ) {
            let (target, entry) = (NodeNumber::from_id(target), NodeNumber::from_id(other));
            let port = Transit::Port { target, entry };
            let replica = Transit::Replica { target, handle: other as u16 };
            for transit in [port, replica] {
                prop_assert_eq!(Transit::parse(transit.address()), Some(transit));
                prop_assert!(target.range().contains(&transit.address()));
                prop_assert_eq!(entry.range().contains(&transit.address()), entry == target);
            }
            prop_assert!(is_transit_range(&target.range().into()));
            prop_assert!(is_transit_range(&target.range_v6().into()));
            let bits = |address: IpAddr| match address {
                IpAddr::V4(address) => u128::from(address.to_bits()),
                IpAddr::V6(address) => address.to_bits(),
            };
            for address in [IpAddr::V4(port.address()), target.port_address_v6(entry).into()] {
                prop_assert_eq!(Transit::entry_of(address), Some(entry.range().addr().into()));
                for node in [entry, target] {
                    let (mask, value) = node.entry_pattern(address.is_ipv4());
                    prop_assert_eq!(bits(address) & bits(mask) == bits(value), node == entry);
                }
            }
            prop_assert_eq!(Transit::entry_of(replica.address().into()), None);
            prop_assert!(target.port_range().contains(&port.address()));
            prop_assert!(target.replica_range().contains(&replica.address()));
            prop_assert!(!target.port_range().contains(&replica.address()));
            prop_assert_eq!(Transit::parse_v6(target.port_address_v6(entry)), Some(port));
        }
    }

    #[test]
    fn other_addresses_are_not_transit_addresses() {
        assert_eq!(Transit::parse(Ipv4Addr::new(10, 0, 0, 1)), None);
        assert_eq!(Transit::parse(Ipv4Addr::BROADCAST), None);
        assert_eq!(Transit::parse_v6(Ipv6Addr::LOCALHOST), None);
    }
}
