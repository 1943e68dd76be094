//! Detects container networks that would make essential addresses unreachable from a host.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use crate::subnet::overlap;

/// The maximum number of addresses listed in one message.
const MAX_LISTED: usize = 4;

/// An address that must stay reachable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EssentialAddress {
    /// The owner of the address.
    pub owner: AddressOwner,
    /// The address.
    pub address: IpAddr,
}

/// The owner of an essential address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressOwner {
    /// A node of the cluster, by its name.
    Node(String),
    /// The host itself, by the name of its interface.
    Interface(String),
    /// A gateway that a host uses.
    Router,
    /// A DNS server that a host uses.
    Resolver,
}

/// A range that cannot be used for containers because it contains essential addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeConflict {
    /// The range.
    pub range: IpNet,
    /// The essential addresses in the range.
    pub addresses: Vec<EssentialAddress>,
}

/// Returns the `essential` that a container network with this range would make unreachable, if any.
///
/// `routes` are the host's routes: an address covered by a more specific route stays reachable. If
/// `routes` is empty, every address in the range counts.
pub fn occupied(
    range: IpNet,
    essential: &[EssentialAddress],
    routes: &[IpNet],
) -> Option<RangeConflict> {
    let stays_reachable = |address: IpAddr| {
        let is_more_specific = |route: &&IpNet| {
            route.prefix_len() > range.prefix_len()
                && route.contains(&address)
                // A host route, such as the one to the host itself, says nothing about neighbouring
                // addresses.
                && route.prefix_len() < route.max_prefix_len()
        };
        routes.iter().any(|route| is_more_specific(&route))
    };
    let mut addresses: Vec<EssentialAddress> = essential
        .iter()
        .filter(|it| range.contains(&it.address) && !stays_reachable(it.address))
        .cloned()
        .collect();
    addresses.sort();
    addresses.dedup();
    (!addresses.is_empty()).then_some(RangeConflict { range, addresses })
}

/// Returns whether two ranges overlap.
pub fn overlaps(a: IpNet, b: IpNet) -> bool {
    overlap(a, b)
}

impl fmt::Display for RangeConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` contains addresses that nodes need: ", self.range)?;
        for (index, address) in self.addresses.iter().take(MAX_LISTED).enumerate() {
            if index > 0 {
                f.write_str(", ")?;
            }
            write!(f, "{address}")?;
        }
        match self.addresses.len().saturating_sub(MAX_LISTED) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }?;
        f.write_str("; this network would make them unreachable")
    }
}

impl fmt::Display for EssentialAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address;
        match &self.owner {
            AddressOwner::Node(name) => write!(f, "`{address}` of node `{name}`"),
            AddressOwner::Interface(name) => write!(f, "`{address}` of interface `{name}`"),
            AddressOwner::Router => write!(f, "`{address}` of a router"),
            AddressOwner::Resolver => write!(f, "`{address}` of a name server"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn at(address: &str, what: AddressOwner) -> EssentialAddress {
        EssentialAddress { address: address.parse().unwrap(), owner: what }
    }

    fn host() -> Vec<EssentialAddress> {
        vec![
            at("10.74.0.2", AddressOwner::Node("n2".to_owned())),
            at("10.74.0.1", AddressOwner::Interface("eth0".to_owned())),
            at("10.74.0.254", AddressOwner::Router),
            at("192.0.2.53", AddressOwner::Resolver),
        ]
    }

    #[test]
    fn a_range_with_host_addresses_is_occupied() {
        let found = occupied(net("10.74.0.0/24"), &host(), &[net("10.74.0.0/24")]).unwrap();
        assert_eq!(
            found.to_string(),
            "`10.74.0.0/24` contains addresses that nodes need: `10.74.0.2` of node `n2`, \
             `10.74.0.1` of interface `eth0`, `10.74.0.254` of a router; this network would make \
             them unreachable"
        );
        for free in ["10.75.0.0/24", "10.74.0.64/26", "192.168.0.0/16"] {
            assert_eq!(occupied(net(free), &host(), &[]), None, "{free}");
        }
        assert_eq!(
            occupied(net("10.74.0.0/30"), &host(), &[net("10.74.0.0/24")]).unwrap().addresses.len(),
            2
        );
        assert_eq!(occupied(net("192.0.2.0/24"), &host(), &[]).unwrap().addresses.len(), 1);
    }

    #[test]
    fn a_more_specific_route_bypasses_the_network() {
        let wide = net("10.0.0.0/8");
        assert_eq!(occupied(wide, &host(), &[net("10.74.0.0/24"), net("0.0.0.0/0")]), None);
        assert_eq!(occupied(wide, &host(), &[net("0.0.0.0/0")]).unwrap().addresses.len(), 3);
        assert_eq!(occupied(wide, &host(), &[]).unwrap().addresses.len(), 3);
    }

    #[test]
    fn a_long_list_of_addresses_is_abbreviated() {
        let node = |n: u8| at(&format!("10.74.0.{n}"), AddressOwner::Node(format!("n{n}")));
        let many: Vec<EssentialAddress> = (1..=9).map(node).collect();
        let text = occupied(net("10.74.0.0/24"), &many, &[]).unwrap().to_string();
        assert!(text.contains("node `n4` and 5 more; this network"), "{text}");
    }
}
