//! Subnet keys in the keyspace, and the choice of a node's subnet.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use thiserror::Error;

use crate::{Leases, NetworkConfig, ParseError, SUBNETS_PREFIX};

/// The subnet of a node, which is also the name of its lease: `10.10.23.0-24`, with IPv6 `10.10.23.0-24&fd00:23::-64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubnetKey {
    /// The IPv4 subnet.
    pub v4: Ipv4Net,
    /// The IPv6 subnet, if the network has both.
    pub v6: Option<Ipv6Net>,
}

/// No subnet is left.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "all {count} /{len} subnets in `{network}` are leased ({leases} leases): remove decommissioned nodes with `smrctl \
     node rm`, or give the network a larger range with `smrctl net set`"
)]
pub struct Exhausted {
    /// The range.
    pub network: Ipv4Net,
    /// The prefix length of a subnet.
    pub len: u8,
    /// The number of subnets in the range.
    pub count: u32,
    /// The number of leases, of any size.
    pub leases: usize,
}

impl SubnetKey {
    /// Creates a key for an IPv4-only subnet.
    pub fn new(v4: Ipv4Net) -> Self {
        Self { v4: v4.trunc(), v6: None }
    }

    /// Parses a key with or without [`SUBNETS_PREFIX`].
    pub fn parse(key: &str) -> Result<Self, ParseError> {
        key.rsplit('/')
            .next()
            .and_then(parse_key)
            .ok_or_else(|| ParseError::Key { key: key.to_owned() })
    }

    /// Returns the full key of the lease in the keyspace.
    pub fn key(&self) -> String {
        format!("{SUBNETS_PREFIX}{self}")
    }

    /// Returns the subnets, IPv4 first.
    pub fn networks(&self) -> impl Iterator<Item = IpNet> + use<> {
        std::iter::once(self.v4.into()).chain(self.v6.map(IpNet::from))
    }

    /// Returns whether the subnets overlap.
    pub fn overlaps(&self, other: &Self) -> bool {
        overlap(self.v4.into(), other.v4.into())
            || matches!((self.v6, other.v6), (Some(one), Some(two)) if overlap(one.into(), two.into()))
    }

    /// Returns the addresses of the node's overlay device: the first of each subnet, as in flannel.
    pub fn device_addresses(&self) -> Vec<IpNet> {
        let v4 = Ipv4Net::new_assert(self.v4.network(), 32);
        std::iter::once(v4.into())
            .chain(self.v6.map(|net| Ipv6Net::new_assert(net.network(), 128).into()))
            .collect()
    }

    /// Returns the address of the node's bridge: the second of the subnet.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.v4.network()) + 1)
    }

    /// Returns whether this subnet is leasable under the configuration.
    pub fn fits(&self, config: &NetworkConfig) -> bool {
        let first = u32::from(self.v4.network());
        let v6 = match (config.ipv6_network.filter(|_| config.enable_ipv6), self.v6) {
            (None, None) => true,
            (Some(network), Some(subnet)) => {
                network.contains(&subnet) && subnet.prefix_len() == config.ipv6_subnet_len()
            }
            _ => false,
        };
        self.v4.prefix_len() == config.subnet_len()
            && (config.first_subnet_start()..=config.last_subnet_start()).contains(&first)
            && v6
    }
}

/// Returns whether two networks overlap.
pub(crate) fn overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b) || b.contains(&a)
}

fn parse_key(text: &str) -> Option<SubnetKey> {
    let (v4, v6) = match text.split_once('&') {
        Some((v4, v6)) => (v4, Some(v6)),
        None => (text, None),
    };
    let (address, len) = v4.split_once('-')?;
    let v4 = Ipv4Net::new(Ipv4Addr::from_str(address).ok()?, len.parse().ok()?).ok()?;
    let v6 = match v6 {
        Some(text) => {
            let (address, len) = text.rsplit_once('-')?;
            Some(Ipv6Net::new(Ipv6Addr::from_str(address).ok()?, len.parse().ok()?).ok()?.trunc())
        }
        None => None,
    };
    Some(SubnetKey { v4: v4.trunc(), v6 })
}

impl fmt::Display for SubnetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.v4.network(), self.v4.prefix_len())?;
        match self.v6 {
            Some(v6) => write!(f, "&{}-{}", v6.network(), v6.prefix_len()),
            None => Ok(()),
        }
    }
}

/// Returns the subnets of one network on all nodes: the named isolated network, or the shared
/// `cluster` network for `None`.
pub fn subnets_of(leases: &Leases, network: Option<&str>) -> Vec<IpNet> {
    leases
        .iter()
        .filter(|(_, lease)| lease.network() == network)
        .flat_map(|(subnet, _)| subnet.networks())
        .collect()
}

/// Chooses the subnet that node `node` leases.
///
/// The previous subnet is kept if it is still valid and free. Otherwise the search starts at an
/// offset given by the node ID, so that concurrent nodes choose differently: node 1 gets the first
/// subnet, node 2 the second. `taken` holds the existing leases; an overlapping lease of any length
/// blocks a subnet.
pub fn choose_subnet(
    config: &NetworkConfig,
    taken: &Leases,
    previous: Option<SubnetKey>,
    node: u64,
) -> Result<SubnetKey, Exhausted> {
    let occupied = leased_ranges(taken);
    if let Some(previous) = previous.filter(|subnet| subnet.fits(config)) {
        let others =
            taken.iter().filter(|(key, lease)| **key != previous || lease.node() != Some(node));
        if others.into_iter().all(|(key, _)| !key.overlaps(&previous)) {
            return Ok(previous);
        }
    }
    let (count, size) = (config.subnet_count(), config.subnet_size());
    let start = u32::try_from(node.wrapping_sub(1) % u64::from(count))
        .expect("the remainder is less than `count`, a u32");
    let (mut offset, mut step) = (start, 0_u64);
    while step < u64::from(count) {
        let first = config.first_subnet_start() + offset * size;
        let skip = blocked_until(&occupied, first, first + (size - 1))
            .map_or(0, |last| (last - first) / size + 1);
        let candidate = subnet_at(config, offset);
        let v6_free =
            || candidate.v6.is_none() || taken.keys().all(|key| !key.overlaps(&candidate));
        if skip == 0 && v6_free() {
            return Ok(candidate);
        }
        let skip = skip.max(1).min(count - offset);
        step += u64::from(skip);
        offset = (offset + skip) % count;
    }
    Err(Exhausted { network: config.network, len: config.subnet_len(), count, leases: taken.len() })
}

/// Returns the leasable subnet at `offset`.
fn subnet_at(config: &NetworkConfig, offset: u32) -> SubnetKey {
    let v4 = Ipv4Net::new_assert(
        Ipv4Addr::from(config.first_subnet_start() + offset * config.subnet_size()),
        config.subnet_len(),
    );
    let v6 = config.ipv6_network.filter(|_| config.enable_ipv6).map(|network| {
        let len = config.ipv6_subnet_len();
        let index = u128::from(v4_index(config, v4)) << (128 - u32::from(len));
        Ipv6Net::new_assert(Ipv6Addr::from(u128::from(network.network()) | index), len)
    });
    SubnetKey { v4, v6 }
}

/// Returns the index of a subnet, counted from the first leasable one.
fn v4_index(config: &NetworkConfig, subnet: Ipv4Net) -> u32 {
    let offset = u32::from(subnet.network()) - config.first_subnet_start();
    offset / config.subnet_size()
}

/// Returns the leased ranges, sorted and merged.
fn leased_ranges(taken: &Leases) -> Vec<(u32, u32)> {
    let mut ranges: Vec<(u32, u32)> = taken
        .keys()
        .map(|key| (u32::from(key.v4.network()), u32::from(key.v4.broadcast())))
        .collect();
    ranges.sort_unstable();
    let mut joined: Vec<(u32, u32)> = Vec::with_capacity(ranges.len());
    for (first, last) in ranges {
        match joined.last_mut() {
            Some(end) if first <= end.1.saturating_add(1) => end.1 = end.1.max(last),
            _ => joined.push((first, last)),
        }
    }
    joined
}

/// Returns the end of the leased range that overlaps `first..=last`, if any.
fn blocked_until(occupied: &[(u32, u32)], first: u32, last: u32) -> Option<u32> {
    let index = occupied.partition_point(|(_, end)| *end < first);
    occupied.get(index).filter(|(start, _)| *start <= last).map(|(_, end)| *end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lease, PublicKey};

    fn config(network: &str, len: u8) -> NetworkConfig {
        NetworkConfig::new(network.parse().unwrap(), len, "wireguard")
    }

    fn key(text: &str) -> SubnetKey {
        SubnetKey::parse(text).unwrap()
    }

    fn leases(subnets: &[(&str, u64)]) -> Leases {
        let lease =
            |node| Lease::wireguard(node, "10.0.0.1".parse().unwrap(), 51820, PublicKey([1; 32]));
        subnets.iter().map(|(text, node)| (key(text), lease(*node))).collect()
    }

    #[test]
    fn names_are_flannels() {
        for text in ["10.10.23.0-24", "10.10.23.0-24&fd00:0:0:17::-64"] {
            assert_eq!(key(&format!("/coreos.com/network/subnets/{text}")).to_string(), text);
        }
        for wrong in ["10.10.23.0", "10.10.23.0-33", "a-24", "10.10.23.0-24&x-64", ""] {
            assert!(SubnetKey::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn nodes_get_the_subnet_of_their_number() {
        let config = config("10.10.0.0/16", 24);
        assert_eq!(choose_subnet(&config, &Leases::new(), None, 1).unwrap(), key("10.10.1.0-24"));
        assert_eq!(choose_subnet(&config, &Leases::new(), None, 7).unwrap(), key("10.10.7.0-24"));
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.7.0-24", 9)]), None, 7).unwrap(),
            key("10.10.8.0-24")
        );
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.255.0-24", 9)]), None, 255).unwrap(),
            key("10.10.1.0-24")
        );
    }

    #[test]
    fn previous_is_kept_if_free_and_inside() {
        let config = config("10.10.0.0/16", 24);
        let previous = Some(key("10.10.99.0-24"));
        assert_eq!(
            choose_subnet(&config, &Leases::new(), previous, 1).unwrap(),
            key("10.10.99.0-24")
        );
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.99.0-24", 1)]), previous, 1).unwrap(),
            key("10.10.99.0-24")
        );
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.99.0-24", 2)]), previous, 1).unwrap(),
            key("10.10.1.0-24")
        );
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.96.0-20", 2)]), previous, 1).unwrap(),
            key("10.10.1.0-24")
        );
        for outside in ["10.11.99.0-24", "10.10.0.0-24", "10.10.98.0-23"] {
            assert_eq!(
                choose_subnet(&config, &Leases::new(), Some(key(outside)), 1).unwrap(),
                key("10.10.1.0-24")
            );
        }
    }

    #[test]
    fn larger_leases_of_foreign_peers_are_skipped() {
        let config = config("10.10.0.0/16", 24);
        assert_eq!(
            choose_subnet(&config, &leases(&[("10.10.0.0-17", 9)]), None, 1).unwrap(),
            key("10.10.128.0-24")
        );
    }

    #[test]
    fn a_node_leases_a_further_subnet_for_each_isolated_network() {
        let config = config("10.10.0.0/16", 24);
        let mut leases = leases(&[("10.10.1.0-24", 1), ("10.10.2.0-24", 2)]);
        let further = choose_subnet(&config, &leases, None, 1).unwrap();
        assert_eq!(further, key("10.10.3.0-24"));
        let lease = leases[&key("10.10.1.0-24")].clone().for_network("backend");
        assert!(lease.to_json().contains(r#""Node":1,"Network":"backend"}"#));
        leases.insert(further, lease);
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        assert_eq!(subnets_of(&leases, Some("backend")), [net("10.10.3.0/24")]);
        assert_eq!(subnets_of(&leases, None), [net("10.10.1.0/24"), net("10.10.2.0/24")]);
    }

    #[test]
    fn the_exhaustion_error_has_counts_and_a_remedy() {
        let config = config("10.10.0.0/22", 24);
        let taken = leases(&[("10.10.1.0-24", 1), ("10.10.2.0-24", 2), ("10.10.3.0-24", 3)]);
        let error = choose_subnet(&config, &taken, None, 4).unwrap_err();
        let text = error.to_string();
        assert!(
            text.starts_with("all 3 /24 subnets in `10.10.0.0/22` are leased (3 leases)"),
            "{text}"
        );
        assert!(text.contains("smrctl node rm") && text.contains("smrctl net set"), "{text}");
    }

    #[test]
    fn both_families_are_leased_together() {
        let mut config = config("10.10.0.0/16", 24);
        config.ipv6_network = Some("fd00:10::/48".parse().unwrap());
        config.enable_ipv6 = true;
        let chosen = choose_subnet(&config, &Leases::new(), None, 3).unwrap();
        assert_eq!(chosen.to_string(), "10.10.3.0-24&fd00:10:0:2::-64");
        assert!(chosen.fits(&config));
        assert_eq!(chosen.device_addresses().len(), 2);
        assert_eq!(chosen.gateway().to_string(), "10.10.3.1");
    }
}
