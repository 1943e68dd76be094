//! Validates changes to the network configuration, so that the range does not change under the
//! containers, peers and networks that use it.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;
use thiserror::Error;

use crate::{Leases, NetworkConfig, SubnetKey, subnet::overlap};

/// A rejected configuration change.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("cannot change the network from `{network}`: {}", reasons.join("; "))]
pub struct ChangeRejected {
    /// The range that is in use.
    pub network: Ipv4Net,
    /// All reasons, each with its remedy.
    pub reasons: Vec<String>,
}

/// The current users of the network's addresses.
#[derive(Debug, Clone, Copy)]
pub struct RangeUsers<'a> {
    /// All subnet leases.
    pub leases: &'a Leases,
    /// Descriptions of the objects with addresses in the `cluster` network, such as `` `shop/web`
    /// (2 containers) ``.
    pub containers: &'a [String],
    /// Networks with fixed ranges, both overlay and node-local.
    pub fixed: &'a [FixedRange],
}

/// A network with an explicitly configured range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedRange {
    /// The network name.
    pub name: String,
    /// The configured range.
    pub range: Ipv4Net,
    /// Whether the range must be inside the overlay's range. If false, the two must not overlap.
    pub is_inside: bool,
}

/// The effects of an accepted change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChangeEffects {
    /// Nodes that get another subnet, by id.
    pub nodes: BTreeSet<u64>,
    /// Whether services get other virtual addresses.
    pub services: bool,
}

/// Checks whether `wanted` can replace `current`, and returns what would move.
///
/// Growing the range is allowed while it is in use, because existing leases stay valid. Nodes and
/// virtual addresses move to a new range automatically, and DNS follows. Containers, foreign peers
/// and isolated networks cannot move, so they block such a change. The backend can change only
/// while no subnets are leased, because different backends cannot communicate.
pub fn check_change(
    current: &NetworkConfig,
    wanted: &NetworkConfig,
    users: &RangeUsers<'_>,
) -> Result<ChangeEffects, ChangeRejected> {
    let leases = users.leases;
    let is_used = leases.values().any(|lease| !lease.is_service_lease());
    let mut reasons = Vec::new();
    if let Err(error) = wanted.check() {
        return Err(ChangeRejected { network: current.network, reasons: vec![error.to_string()] });
    }
    if wanted == current {
        let len = current.subnet_len();
        reasons.push(format!("it is already `{}` with /{len} subnets", current.network));
    }

    let moves = check_leases(leases, wanted, &mut reasons);
    check_fixed_ranges(users.fixed, wanted, &mut reasons);
    if !moves.nodes.is_empty() && !users.containers.is_empty() {
        reasons.push(format!(
            "containers would lose their addresses on it: {}; remove them, or remove `cluster` from their `networks`, \
             and restore them afterwards",
            truncated_list(users.containers)
        ));
    }

    if wanted.enable_ipv6 != current.enable_ipv6 && is_used {
        reasons.push("IPv6 cannot be enabled or disabled while nodes have leases, because each lease covers both \
            address families".to_owned());
    }
    if wanted.backend.family() != current.backend.family() && is_used {
        reasons.push(format!(
            "{} nodes have leases for backend `{}`, which is incompatible with `{}`: stop all nodes and remove their \
             leases first",
            leases.len(),
            current.backend.kind,
            wanted.backend.kind
        ));
    }

    if reasons.is_empty() {
        Ok(moves)
    } else {
        Err(ChangeRejected { network: current.network, reasons })
    }
}

/// Returns what moves to other subnets, and adds a reason for each kind of lease that cannot.
fn check_leases(
    leases: &Leases,
    wanted: &NetworkConfig,
    reasons: &mut Vec<String>,
) -> ChangeEffects {
    let mut moves = ChangeEffects::default();
    let (mut foreign, mut isolated) = (Vec::new(), BTreeSet::new());
    // A subnet can be inside the range but have the wrong length; its node still has to move.
    for (subnet, lease) in leases.iter().filter(|(subnet, _)| !subnet.fits(wanted)) {
        match (lease.node(), lease.network()) {
            _ if lease.is_service_lease() => moves.services = true,
            (None, _) if is_within_range(subnet, wanted) => {}
            (None, _) => foreign.push(format!("`{}` at `{}`", subnet.v4, lease.address())),
            (Some(_), Some(name)) => drop(isolated.insert(format!("`{name}`"))),
            (Some(node), None) => drop(moves.nodes.insert(node)),
        }
    }

    if !foreign.is_empty() {
        reasons.push(format!(
            "external peers have subnets outside `{}` and would not be notified ({}): revoke their leases first, and \
             have them acquire new ones afterwards",
            wanted.network,
            truncated_list(&foreign)
        ));
    }
    if !isolated.is_empty() {
        let isolated: Vec<String> = isolated.into_iter().collect();
        reasons.push(format!(
            "isolated networks have subnets outside `{}` ({}): remove them first, and recreate them afterwards",
            wanted.network,
            truncated_list(&isolated)
        ));
    }
    moves
}

fn check_fixed_ranges(ranges: &[FixedRange], wanted: &NetworkConfig, reasons: &mut Vec<String>) {
    for fixed in ranges {
        let FixedRange { name, range, is_inside } = fixed;
        if *is_inside && !wanted.network.contains(range) {
            reasons.push(format!(
                "network `{name}` has the address pool `{range}`, which is not part of `{}`: choose a range that \
                 contains it, or remove the network first",
                wanted.network
            ));
        }
        if !is_inside && overlap((*range).into(), wanted.network.into()) {
            reasons.push(format!(
                "network `{name}` uses the range `{range}`, which overlaps `{}`: choose a range that does not overlap \
                 it, or remove the network first",
                wanted.network
            ));
        }
    }
}

/// Returns whether a subnet is inside the wanted ranges.
fn is_within_range(subnet: &SubnetKey, wanted: &NetworkConfig) -> bool {
    let networks = wanted.networks();
    subnet.networks().all(|net| networks.iter().any(|network| network.contains(&net)))
}

fn truncated_list(all: &[String]) -> String {
    const SHOWN: usize = 5;
    let more = match all.len().saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{}{more}", all[..all.len().min(SHOWN)].join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lease, PublicKey};

    fn config(network: &str, len: u8) -> NetworkConfig {
        NetworkConfig::new(network.parse().unwrap(), len, "wireguard")
    }

    fn lease(node: u8) -> Lease {
        Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, PublicKey([node; 32]))
    }

    fn leases(count: u8) -> Leases {
        let subnet = |node| SubnetKey::parse(&format!("10.10.{node}.0-24")).unwrap();
        (1..=count).map(|node| (subnet(node), lease(node))).collect()
    }

    fn users(leases: &Leases) -> RangeUsers<'_> {
        RangeUsers { leases, containers: &[], fixed: &[] }
    }

    fn refused(wanted: &NetworkConfig, users: &RangeUsers<'_>) -> String {
        check_change(&config("10.10.0.0/16", 24), wanted, users).unwrap_err().to_string()
    }

    #[test]
    fn an_unused_network_may_change_to_any_range() {
        let changed = check_change(
            &config("10.10.0.0/16", 24),
            &config("172.30.0.0/16", 26),
            &users(&Leases::new()),
        );
        assert_eq!(changed, Ok(ChangeEffects::default()));
    }

    #[test]
    fn a_used_network_may_grow_without_moving_nodes() {
        let leases = leases(3);
        let containers = ["`shop/web` (1 container)".to_owned()];
        let users = RangeUsers { containers: &containers, ..users(&leases) };
        let grown = check_change(&config("10.10.0.0/16", 24), &config("10.8.0.0/13", 24), &users);
        assert_eq!(grown, Ok(ChangeEffects::default()));
    }

    #[test]
    fn nodes_move_when_nothing_else_is_in_the_way() {
        for (network, len) in [("10.20.0.0/16", 24), ("10.10.0.0/16", 26)] {
            let leases = leases(3);
            let moved =
                check_change(&config("10.10.0.0/16", 24), &config(network, len), &users(&leases));
            assert_eq!(moved.unwrap().nodes, [1, 2, 3].into());
        }
    }

    #[test]
    fn containers_are_named() {
        let leases = leases(2);
        let containers: Vec<String> =
            (1..=7).map(|at| format!("`shop/web{at}` (1 container)")).collect();
        let users = RangeUsers { containers: &containers, ..users(&leases) };
        assert_eq!(
            refused(&config("10.20.0.0/16", 24), &users),
            "cannot change the network from `10.10.0.0/16`: containers would lose their addresses \
             on it: `shop/web1` (1 container), `shop/web2` (1 container), `shop/web3` (1 \
             container), `shop/web4` (1 container), `shop/web5` (1 container) and 2 more; remove \
             them, or remove `cluster` from their `networks`, and restore them afterwards"
        );
    }

    #[test]
    fn foreign_peers_and_isolated_networks_are_named() {
        let mut leases = leases(1);
        let mut stranger = lease(50);
        stranger.backend_data.node = None;
        leases.insert(SubnetKey::parse("10.10.77.0-24").unwrap(), stranger);
        leases.insert(SubnetKey::parse("10.10.9.0-24").unwrap(), lease(1).for_network("back"));
        let fixed = [
            FixedRange {
                name: "pool".into(),
                range: "10.10.64.0/20".parse().unwrap(),
                is_inside: true,
            },
            FixedRange {
                name: "lan".into(),
                range: "10.20.5.0/24".parse().unwrap(),
                is_inside: false,
            },
            FixedRange {
                name: "far".into(),
                range: "10.30.5.0/24".parse().unwrap(),
                is_inside: false,
            },
        ];
        let users = RangeUsers { fixed: &fixed, ..users(&leases) };
        assert_eq!(
            refused(&config("10.20.0.0/16", 24), &users),
            "cannot change the network from `10.10.0.0/16`: external peers have subnets outside \
             `10.20.0.0/16` and would not be notified (`10.10.77.0/24` at `10.77.0.50`): revoke \
             their leases first, and have them acquire new ones afterwards; isolated networks \
             have subnets outside `10.20.0.0/16` (`back`): remove them first, and recreate them \
             afterwards; network `pool` has the address pool `10.10.64.0/20`, which is not part \
             of `10.20.0.0/16`: choose a range that contains it, or remove the network first; \
             network `lan` uses the range `10.20.5.0/24`, which overlaps `10.20.0.0/16`: choose a \
             range that does not overlap it, or remove the network first"
        );
    }

    #[test]
    fn invalid_and_unchanged_ranges_are_rejected() {
        let none = Leases::new();
        assert_eq!(
            refused(&config("10.20.0.0/16", 8), &users(&none)),
            "cannot change the network from `10.10.0.0/16`: `/coreos.com/network/config`: field \
             `SubnetLen` is 8, but must be between 17 and 30 for `10.20.0.0/16`"
        );
        assert_eq!(
            refused(&config("10.10.0.0/16", 24), &users(&none)),
            "cannot change the network from `10.10.0.0/16`: it is already `10.10.0.0/16` with /24 \
             subnets"
        );
        let mut other = config("10.10.0.0/16", 24);
        other.backend.kind = "vxlan".to_owned();
        let leases = leases(1);
        assert!(refused(&other, &users(&leases)).contains("is incompatible with `vxlan`"));
    }
}
