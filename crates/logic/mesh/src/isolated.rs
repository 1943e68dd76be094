//! Isolated networks, which have their own subnet on every node that runs their containers.
//!
//! Their leases are stored with those of the shared `cluster` network, so that no node or foreign
//! flannel peer leases the same addresses twice. A network can have an address pool: a part of the
//! overlay's range reserved for it.

use std::collections::BTreeMap;

use ipnet::Ipv4Net;
use thiserror::Error;

use crate::{Exhausted, Lease, Leases, NetworkConfig, SubnetKey, choose_subnet, subnet::overlap};

/// Address pools of isolated networks, by name of the network.
pub type Pools = BTreeMap<String, Ipv4Net>;

/// The reason an address pool is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PoolError {
    /// The pool is outside the overlay's range.
    #[error("`{pool}` is not within the overlay's range `{network}`")]
    Outside {
        /// The pool.
        pool: Ipv4Net,
        /// The overlay's range.
        network: Ipv4Net,
    },
    /// The pool contains no whole leasable subnet.
    #[error(
        "`{pool}` is too small for a /{len} subnet, and each node with containers on the network needs one"
    )]
    TooSmall {
        /// The pool.
        pool: Ipv4Net,
        /// The prefix length of a subnet.
        len: u8,
    },
    /// The pool overlaps that of another network.
    #[error("`{pool}` overlaps `{other_pool}`, the address pool of network `{other}`")]
    Overlaps {
        /// The pool.
        pool: Ipv4Net,
        /// The other network's pool.
        other_pool: Ipv4Net,
        /// Name of the other network.
        other: String,
    },
    /// The pool overlaps a subnet that is leased for something else.
    #[error("`{pool}` overlaps subnet `{subnet}`, leased by {holder}")]
    Leased {
        /// The pool.
        pool: Ipv4Net,
        /// The subnet.
        subnet: Ipv4Net,
        /// A description of the lease holder.
        holder: String,
    },
    /// The network already has a subnet outside the pool.
    #[error(
        "the network has subnet `{subnet}`, which is outside `{pool}` and in use by containers"
    )]
    SubnetOutsidePool {
        /// The pool.
        pool: Ipv4Net,
        /// The subnet.
        subnet: Ipv4Net,
    },
}

/// The reason a node cannot lease a subnet for an isolated network.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NoSubnet {
    /// The overlay's range is exhausted.
    #[error("{0}; or remove unused networks")]
    Exhausted(Exhausted),
    /// The network's pool is exhausted.
    #[error(
        "all {count} /{len} subnets in `{pool}`, the address pool of network `{network}`, are leased: remove \
         decommissioned nodes with `smrctl node rm`, or recreate the network with a larger `ipv4AddressPool`"
    )]
    PoolExhausted {
        /// Name of the network.
        network: String,
        /// The pool.
        pool: Ipv4Net,
        /// The prefix length of a subnet.
        len: u8,
        /// The number of subnets in the pool.
        count: u32,
    },
    /// The pool cannot be used.
    #[error("its address pool cannot be used: {0}")]
    Pool(#[from] PoolError),
}

/// Returns the configuration restricted to `pool`, or `None` if the pool has no leasable subnet.
fn restrict_to_pool(config: &NetworkConfig, pool: Ipv4Net) -> Option<NetworkConfig> {
    if pool.prefix_len() > config.subnet_len() {
        return None;
    }
    let last = u32::from(pool.broadcast()) - (config.subnet_size() - 1);
    let (first, last) = (
        config.first_subnet_start().max(u32::from(pool.network())),
        config.last_subnet_start().min(last),
    );
    (first <= last).then(|| NetworkConfig {
        subnet_min: Some(first.into()),
        subnet_max: Some(last.into()),
        ..config.clone()
    })
}

/// Checks whether network `name` can use this pool, given the existing leases and the pools in
/// `others`.
pub fn check_pool(
    config: &NetworkConfig,
    leases: &Leases,
    others: &Pools,
    name: &str,
    pool: Ipv4Net,
) -> Result<(), PoolError> {
    let network = config.network;
    if !network.contains(&pool) {
        return Err(PoolError::Outside { pool, network });
    }
    if restrict_to_pool(config, pool).is_none() {
        return Err(PoolError::TooSmall { pool, len: config.subnet_len() });
    }
    for (other, other_pool) in others.iter().filter(|(other, _)| *other != name) {
        if overlap(pool.into(), (*other_pool).into()) {
            let (other, other_pool) = (other.clone(), *other_pool);
            return Err(PoolError::Overlaps { pool, other_pool, other });
        }
    }
    for (SubnetKey { v4: subnet, .. }, lease) in leases {
        let (subnet, own) = (*subnet, lease.network() == Some(name));
        if own && !pool.contains(&subnet) {
            return Err(PoolError::SubnetOutsidePool { pool, subnet });
        }
        if !own && overlap(pool.into(), subnet.into()) {
            return Err(PoolError::Leased { pool, subnet, holder: describe_holder(lease) });
        }
    }
    Ok(())
}

fn describe_holder(lease: &Lease) -> String {
    match (lease.node(), lease.network()) {
        (Some(node), Some(network)) => format!("node {node} for network `{network}`"),
        (Some(node), None) => format!("node {node} for the `cluster` network"),
        (None, _) if lease.is_service_lease() => "the cluster for virtual IPs".to_owned(),
        (None, _) => format!("an external peer at {}", lease.address()),
    }
}

/// Returns the leases plus a placeholder for the pool of every network but `except`, so that no
/// subnet is chosen from those pools.
pub fn reserved(leases: &Leases, pools: &Pools, except: Option<&str>) -> Leases {
    let mut taken = leases.clone();
    for (_, pool) in pools.iter().filter(|(name, _)| Some(name.as_str()) != except) {
        let placeholder = Lease::host_gw(0, std::net::Ipv4Addr::UNSPECIFIED.into());
        taken.entry(SubnetKey::new(*pool)).or_insert(placeholder);
    }
    taken
}

/// Chooses the subnet that node `node` leases for network `name`.
///
/// As in [`choose_subnet`], the previous subnet is kept if possible. Otherwise the search starts at
/// an offset derived from network and node. Without a pool, that offset is in the upper half of the
/// range, away from the subnets that nodes get by ID.
pub fn choose_isolated(
    config: &NetworkConfig,
    leases: &Leases,
    pools: &Pools,
    name: &str,
    previous: Option<SubnetKey>,
    node: u64,
) -> Result<SubnetKey, NoSubnet> {
    let pool = pools.get(name).copied();
    let mut narrowed = config.clone();
    if let Some(pool) = pool {
        check_pool(config, leases, pools, name, pool)?;
        narrowed = restrict_to_pool(config, pool)
            .ok_or(PoolError::TooSmall { pool, len: config.subnet_len() })?;
    }
    let taken = reserved(leases, pools, Some(name));
    // Ignore `previous` if it is now leased to another node or for another network.
    let is_mine = |lease: &Lease| lease.node() == Some(node) && lease.network() == Some(name);
    let previous = previous.filter(|subnet| leases.get(subnet).is_none_or(is_mine));
    let count = narrowed.subnet_count();
    let lower = if pool.is_some() { 0 } else { count / 2 };
    let spread = u64::from(hash(name)).wrapping_add(node) % u64::from(count - lower);
    // Add one: `choose_subnet` subtracts it, because node IDs start at 1.
    let seed = u64::from(lower) + spread + 1;
    let kept = previous.filter(|subnet| subnet.fits(&narrowed) && leases.contains_key(subnet));
    let chosen = match kept {
        Some(subnet) => Ok(subnet),
        None => choose_subnet(&narrowed, &taken, previous, seed),
    };
    chosen.map_err(|exhausted| match pool {
        None => NoSubnet::Exhausted(exhausted),
        Some(pool) => NoSubnet::PoolExhausted {
            network: name.to_owned(),
            pool,
            len: exhausted.len,
            count: exhausted.count,
        },
    })
}

/// The maximum length of an interface name.
const MAX_INTERFACE_NAME_LEN: usize = 15;

/// Returns the name prefix of isolated bridges for the overlay with this interface.
fn bridge_prefix(interface: &str) -> String {
    format!("{}-", interface.chars().take(6).collect::<String>())
}

/// Returns the bridge name of an isolated network: a prefix from the overlay interface, followed by
/// the network name, or by its hash if the name is too long or has special characters.
pub fn isolated_bridge(interface: &str, name: &str) -> String {
    let prefix = bridge_prefix(interface);
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if prefix.len() + name.len() <= MAX_INTERFACE_NAME_LEN && name.chars().all(plain) {
        return format!("{prefix}{name}");
    }
    format!("{prefix}{:08x}", hash(name))
}

/// Returns whether this is the name of an isolated network's bridge.
pub fn is_isolated_bridge(interface: &str, bridge: &str) -> bool {
    bridge.starts_with(&bridge_prefix(interface))
}

/// Computes FNV-1a, which is stable across nodes. Not for any other use.
fn hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PublicKey;

    fn config() -> NetworkConfig {
        NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard")
    }

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    fn leases(of: &[(&str, u64, Option<&str>)]) -> Leases {
        let lease = |node: u64, network: Option<&str>| {
            let lease = Lease::wireguard(node, [10, 0, 0, 1].into(), 51820, PublicKey([1; 32]));
            network.map_or(lease.clone(), |network| lease.for_network(network))
        };
        of.iter()
            .map(|(subnet, node, network)| (SubnetKey::new(net(subnet)), lease(*node, *network)))
            .collect()
    }

    fn pools(of: &[(&str, &str)]) -> Pools {
        of.iter().map(|(name, pool)| ((*name).to_owned(), net(pool))).collect()
    }

    #[test]
    fn a_subnet_is_stable_and_disjoint_from_node_subnets() {
        let (config, none) = (config(), Pools::new());
        let mut present = leases(&[("10.10.1.0/24", 1, None), ("10.10.2.0/24", 2, None)]);
        let first = choose_isolated(&config, &present, &none, "back", None, 1).unwrap();
        assert!(first.v4.network().octets()[2] >= 128, "{first}");
        let lease = leases(&[("10.10.1.0/24", 1, Some("back"))]).into_values().next().unwrap();
        present.insert(first, lease);
        let again = choose_isolated(&config, &present, &none, "back", Some(first), 1);
        assert_eq!(again.unwrap(), first);
        let other = choose_isolated(&config, &present, &none, "front", Some(first), 1).unwrap();
        assert_ne!(other, first, "the lease of one network is none of another");
        let node = choose_isolated(&config, &present, &none, "back", Some(first), 2).unwrap();
        assert_ne!(node, first);
    }

    #[test]
    fn pools_are_for_their_network_only() {
        let pools = pools(&[("back", "10.10.128.0/23")]);
        let mut present = Leases::new();
        for node in 1..=2 {
            let subnet = choose_isolated(&config(), &present, &pools, "back", None, node).unwrap();
            assert!(pools["back"].contains(&subnet.v4), "{subnet}");
            let lease = leases(&[("10.10.1.0/24", node, Some("back"))]);
            present.insert(subnet, lease.into_values().next().unwrap());
        }
        let text =
            choose_isolated(&config(), &present, &pools, "back", None, 3).unwrap_err().to_string();
        assert!(
            text.starts_with("all 2 /24 subnets in `10.10.128.0/23`, the address pool of"),
            "{text}"
        );
        let mut others = present.clone();
        for node in 0..253_u64 {
            let subnet = choose_isolated(&config(), &others, &pools, "front", None, node).unwrap();
            assert!(!pools["back"].contains(&subnet.v4), "{subnet}");
            let lease = leases(&[("10.10.1.0/24", node, Some("front"))]);
            others.insert(subnet, lease.into_values().next().unwrap());
        }
        let error = choose_isolated(&config(), &others, &pools, "front", None, 999).unwrap_err();
        assert!(error.to_string().contains("remove unused networks"), "{error}");
        let node = choose_subnet(&config(), &reserved(&present, &pools, None), None, 128).unwrap();
        assert_eq!(node.v4, net("10.10.130.0/24"));
    }

    #[test]
    fn an_invalid_pool_is_explained() {
        let present = leases(&[("10.10.1.0/24", 1, None), ("10.10.200.0/24", 1, Some("front"))]);
        let others = pools(&[("back", "10.10.64.0/20"), ("front", "10.10.200.0/24")]);
        let check = |name: &str, pool: &str| {
            check_pool(&config(), &present, &others, name, net(pool))
                .map_or_else(|error| error.to_string(), |()| String::new())
        };
        assert_eq!(check("new", "10.10.32.0/20"), "");
        assert_eq!(check("back", "10.10.64.0/19"), "", "its own pool is not in its way");
        assert_eq!(
            check("new", "10.11.0.0/20"),
            "`10.11.0.0/20` is not within the overlay's range `10.10.0.0/16`"
        );
        assert!(check("new", "10.10.3.0/25").contains("too small for a /24 subnet"));
        assert!(check("new", "10.10.0.0/24").contains("too small"), "the first is never leased");
        assert!(check("new", "10.10.72.0/24").contains("the address pool of network `back`"));
        assert!(
            check("new", "10.10.0.0/21").contains("leased by node 1 for the `cluster` network")
        );
        assert!(
            check("front", "10.10.32.0/20").contains("subnet `10.10.200.0/24`, which is outside")
        );
        let bare = pools(&[]);
        let error =
            check_pool(&config(), &present, &bare, "new", net("10.10.192.0/18")).unwrap_err();
        assert!(error.to_string().contains("node 1 for network `front`"), "{error}");
    }

    #[test]
    fn bridges_have_names_that_fit() {
        assert_eq!(isolated_bridge("smr0", "backend"), "smr0-backend");
        for (interface, name) in
            [("smr0", "a-very-long-name"), ("smr0", "a.b"), ("interface-12", "backend")]
        {
            let bridge = isolated_bridge(interface, name);
            assert!(
                bridge.len() <= MAX_INTERFACE_NAME_LEN && is_isolated_bridge(interface, &bridge),
                "{bridge}"
            );
            assert!(!bridge.contains('.'), "{bridge}");
        }
        assert_ne!(
            isolated_bridge("smr0", "a-very-long-name"),
            isolated_bridge("smr0", "a-very-long-nam")
        );
        assert!(!is_isolated_bridge("smr0", "br-smr0") && !is_isolated_bridge("smr0", "smr0"));
    }
}
