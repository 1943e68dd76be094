//! The desired WireGuard configuration of one node: peers, endpoints and allowed IPs.

mod transit;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;

pub use self::transit::{NextHops, peers_keep_client_address, transit_peers};
use crate::{
    Lease, Leases, NetworkConfig, PresharedKey, PublicKey, Reports, SubnetKey,
    config::family,
    path::{BlockedLinks, next_hops},
};

/// The default keepalive interval in seconds. NAT mappings expire after 30 seconds at the earliest.
const DEFAULT_KEEPALIVE_SECS: u16 = 25;

/// The input of a plan. It is all committed state, so nodes at the same revision agree.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    /// Id of the node the plan is for.
    pub me: u64,
    /// The network configuration.
    pub config: &'a NetworkConfig,
    /// All leases, including this node's.
    pub leases: &'a Leases,
    /// The nodes' link reports.
    pub reports: &'a Reports,
    /// Nodes that are known to be down: nothing is relayed through them.
    pub down: &'a BTreeSet<u64>,
    /// Restricted workers. A relay may send from the addresses that it relays, so they are none, and
    /// they have no say in where another node is.
    pub restricted: &'a BTreeSet<u64>,
}

/// The desired peers and routes of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Peers by their key. Allowed networks of different peers never overlap.
    pub peers: BTreeMap<PublicKey, Peer>,
    /// The networks routed into the device: the whole overlay range. Packets for unassigned
    /// addresses are dropped there and never leave through another interface.
    pub routes: Vec<IpNet>,
    /// Unusable leases and unreachable nodes, for the node's status.
    pub problems: Vec<Problem>,
}

/// One WireGuard peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The initial endpoint. A device that has seen the peer at another address keeps using that
    /// until this value changes.
    pub endpoint: Option<SocketAddr>,
    /// The networks routed to the peer and accepted from it, sorted: its own and those it relays.
    ///
    /// Empty for a peer that is reached through a relay; it remains a peer so that recovery of the
    /// direct link is detected. A peer that is entirely unreachable keeps its own networks.
    pub allowed_ips: Vec<IpNet>,
    /// Seconds between keepalive packets.
    pub keepalive: Option<u16>,
    /// Id of the node; `None` for a foreign flannel peer.
    pub node: Option<u64>,
    /// The preshared key, if any.
    pub preshared: Option<PresharedKey>,
    /// The largest packet that fits the links of both ends, if one of them is narrow.
    pub max_packet: Option<u16>,
}

/// A condition in the keyspace that prevents two nodes from communicating.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    /// A lease is not within the network.
    #[error("subnet `{0}` is outside the network: its node is unreachable")]
    Outside(SubnetKey),
    /// Two leases overlap; the one with the lower subnet is used.
    #[error("subnet `{0}` overlaps `{1}`: its node is unreachable")]
    Overlap(SubnetKey, SubnetKey),
    /// Two nodes have the same key; the first by subnet is used.
    #[error("subnet `{0}` has the same WireGuard key as `{1}`: its node is unreachable")]
    SameKey(SubnetKey, SubnetKey),
    /// A node is reachable neither directly nor through relays.
    #[error("node `{0}` is unreachable, both directly and through other nodes")]
    Unreachable(u64),
    /// A lease is for a different backend than the network's.
    #[error(
        "subnet `{0}` uses backend `{1}`, which differs from the network's: its node is unreachable"
    )]
    Backend(SubnetKey, String),
}

/// A peer of a VXLAN device: one route, one neighbour and one forwarding entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VxlanPeer {
    /// The peer's subnet.
    pub subnet: IpNet,
    /// The address of the peer's device, which is the route's next hop.
    pub gateway: IpAddr,
    /// The MAC address of the peer's device.
    pub mac: [u8; 6],
    /// The destination of outer packets.
    pub remote: IpAddr,
}

/// Returns the usable leases and the problems with the others. Leases for virtual addresses have no
/// holder and are skipped.
fn usable_leases<'a>(view: &PlanInput<'a>) -> (Vec<(SubnetKey, &'a Lease)>, Vec<Problem>) {
    let networks = view.config.networks();
    let mut used: Vec<(SubnetKey, &Lease)> = Vec::new();
    let mut problems = Vec::new();
    for (subnet, lease) in view.leases.iter().filter(|(_, lease)| !lease.is_service_lease()) {
        let is_in_range =
            subnet.networks().all(|net| networks.iter().any(|network| network.contains(&net)));
        // Leases are sorted by IPv4 address, so an IPv4 subnet can overlap only its predecessor; an
        // IPv6 subnet can overlap any.
        let overlapping = match subnet.v6 {
            None => used.last().filter(|(other, _)| other.overlaps(subnet)),
            Some(_) => used.iter().find(|(other, _)| other.overlaps(subnet)),
        };
        match overlapping {
            _ if !is_in_range => problems.push(Problem::Outside(*subnet)),
            Some((other, _)) => problems.push(Problem::Overlap(*subnet, *other)),
            None => used.push((*subnet, lease)),
        }
    }
    (used, problems)
}

/// Returns the IPv4 address of each node's overlay device.
pub fn device_addresses(view: &PlanInput<'_>) -> BTreeMap<u64, IpAddr> {
    let own = usable_leases(view).0.into_iter().filter(|(_, it)| it.backend_data.network.is_none());
    own.filter_map(|(subnet, lease)| Some((lease.node()?, subnet.v4.network().into()))).collect()
}

/// Computes the plan of one node.
///
/// Every other lease with a WireGuard key is a peer. If either of two nodes reports the other as
/// unreachable, a third node that both can reach relays: on both ends, its allowed IPs include
/// those of the far node. The relay depends only on the node IDs, so both ends choose the same one
/// and different pairs use different ones. Foreign flannel peers never relay. If there is no relay,
/// the direct route is kept, because the link may recover before any report says so.
///
/// ```
/// # use std::collections::BTreeSet;
/// # use smr_mesh::{Lease, Leases, NetworkConfig, PlanInput, PublicKey, Reports, SubnetKey, plan};
/// let config = NetworkConfig::new("10.10.0.0/16".parse()?, 24, "wireguard");
/// let mut leases = Leases::new();
/// for node in 1..=3_u8 {
///     let lease = Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, PublicKey([node; 32]));
///     leases.insert(SubnetKey::parse(&format!("10.10.{node}.0-24"))?, lease);
/// }
/// let plan = plan(&PlanInput { me: 1, config: &config, leases: &leases, reports: &Reports::new(), down: &BTreeSet::new(), restricted: &BTreeSet::new() });
/// assert_eq!(plan.peers.len(), 2);
/// assert_eq!(plan.peers[&PublicKey([2; 32])].allowed_ips, ["10.10.2.0/24".parse()?]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn plan(view: &PlanInput<'_>) -> Plan {
    let (leases, mut problems) = usable_leases(view);
    let keepalive = match view.config.backend.persistent_keepalive_interval {
        None | Some(0) => DEFAULT_KEEPALIVE_SECS,
        Some(seconds) => seconds,
    };
    let nodes: BTreeSet<u64> = view.leases.values().filter_map(Lease::node).collect();
    let mut peers: BTreeMap<PublicKey, (SubnetKey, Peer)> = BTreeMap::new();
    let mut by_node: BTreeMap<u64, PublicKey> = BTreeMap::new();
    let mut subnets: Vec<(SubnetKey, u64)> = Vec::new();

    let own_keys: BTreeSet<PublicKey> = leases
        .iter()
        .filter(|(_, lease)| lease.node() == Some(view.me))
        .filter_map(|(_, lease)| lease.backend_data.public_key)
        .collect();
    let own_leases = leases.iter().filter(|(_, lease)| lease.node() == Some(view.me));
    let own_max_packet = own_leases.filter_map(|(_, lease)| lease.backend_data.max_packet).min();

    for (subnet, lease) in leases {
        let node = lease.node();
        if node == Some(view.me) {
            continue;
        }
        let Some(key) = lease.backend_data.public_key else {
            if view.config.backend.family() == "wireguard" {
                problems.push(Problem::Backend(subnet, lease.backend_type.clone()));
            }
            continue;
        };
        if own_keys.contains(&key) {
            let own = view
                .leases
                .iter()
                .find(|(_, lease)| lease.node() == Some(view.me))
                .map_or(subnet, |(own, _)| *own);
            problems.push(Problem::SameKey(subnet, own));
            continue;
        }

        let (first, peer) = peers.entry(key).or_insert_with(|| {
            let endpoint = Some(choose_endpoint(view, &nodes, lease));
            let preshared = view.config.backend.psk.clone();
            let max_packet = lease.backend_data.max_packet.into_iter().chain(own_max_packet).min();
            let peer = Peer {
                endpoint,
                allowed_ips: Vec::new(),
                keepalive: Some(keepalive),
                node,
                preshared,
                max_packet,
            };
            (subnet, peer)
        });
        if peer.node != node {
            problems.push(Problem::SameKey(subnet, *first));
            continue;
        }
        match node {
            None => peer.allowed_ips.extend(subnet.networks()),
            Some(node) => {
                by_node.entry(node).or_insert(key);
                subnets.push((subnet, node));
            }
        }
    }

    let nodes: BTreeSet<u64> = by_node.keys().copied().chain([view.me]).collect();
    let hops = hops(view, view.me, &nodes);
    let mut unreachable = BTreeSet::new();
    for (subnet, node) in subnets {
        let via = hops.get(&node).copied().unwrap_or_else(|| {
            // No path is known. Keep the direct route, so that traffic resumes as soon as the link
            // recovers.
            unreachable.insert(node);
            node
        });
        if let Some((_, peer)) = by_node.get(&via).and_then(|key| peers.get_mut(key)) {
            peer.allowed_ips.extend(subnet.networks());
        }
    }

    problems.extend(unreachable.into_iter().map(Problem::Unreachable));
    problems.sort();
    let mut peers: BTreeMap<PublicKey, Peer> =
        peers.into_iter().map(|(key, (_, peer))| (key, peer)).collect();
    for peer in peers.values_mut() {
        peer.allowed_ips.sort();
    }
    Plan { peers, routes: view.config.networks(), problems }
}

fn hops(view: &PlanInput<'_>, from: u64, nodes: &BTreeSet<u64>) -> BTreeMap<u64, u64> {
    let relays =
        nodes.difference(view.down).filter(|it| !view.restricted.contains(it)).copied().collect();
    next_hops(from, nodes, &relays, &BlockedLinks::new(view.reports, nodes))
}

/// Returns the nodes on the path from this node to `to`, including both ends, or `None` if `to` is
/// unreachable or has no lease.
pub fn trace(view: &PlanInput<'_>, to: u64) -> Option<Vec<u64>> {
    let nodes: BTreeSet<u64> = usable_leases(view)
        .0
        .iter()
        .filter(|(_, lease)| lease.backend_data.public_key.is_some())
        .filter_map(|(_, lease)| lease.node())
        .chain([view.me])
        .collect();
    let mut path = vec![view.me];
    while let Some(at) = path.last().copied().filter(|at| *at != to) {
        // A shortest path visits each node at most once.
        path.push(*hops(view, at, &nodes).get(&to).filter(|_| path.len() <= nodes.len())?);
    }
    Some(path)
}

/// Chooses a peer's endpoint: the one this node observed, or else a majority vote of the other
/// nodes.
///
/// Reports omit endpoints that match the lease, so a node that reports nothing votes for the leased
/// endpoint, unless it is down or cannot reach the peer. If this node cannot reach the peer, the
/// leased endpoint is only a last resort.
fn choose_endpoint(view: &PlanInput<'_>, nodes: &BTreeSet<u64>, lease: &Lease) -> SocketAddr {
    let leased = lease.endpoint(view.config);
    let Some(node) = lease.node() else { return leased };
    let own = view.reports.get(&view.me);
    if let Some(observed) = own.and_then(|report| report.endpoints.get(&node)) {
        return *observed;
    }
    let mut votes: BTreeMap<SocketAddr, usize> = BTreeMap::new();
    for from in
        nodes.iter().filter(|it| **it != node && **it != view.me && !view.restricted.contains(it))
    {
        let report = view.reports.get(from);
        let observed = report.and_then(|report| report.endpoints.get(&node)).copied();
        let is_unreachable = report.is_some_and(|report| report.unreachable.contains(&node));
        if let Some(vote) =
            observed.or((!is_unreachable && !view.down.contains(from)).then_some(leased))
        {
            *votes.entry(vote).or_default() += 1;
        }
    }
    if own.is_some_and(|report| report.unreachable.contains(&node)) {
        votes.remove(&leased);
    }
    // On a tie, prefer an observed endpoint to the leased one, then the lowest, so that all nodes
    // decide alike.
    let best = votes.into_iter().max_by_key(|(at, count)| (*count, *at != leased, Reverse(*at)));
    best.map_or(leased, |(at, _)| at)
}

/// Returns the other nodes' leases for this backend, and a problem for each lease of another
/// backend. Leases of isolated networks name no backend and inherit their node's.
fn peer_leases<'a>(
    view: &PlanInput<'a>,
    backend: &str,
) -> (Vec<(SubnetKey, &'a Lease)>, Vec<Problem>) {
    let (leases, mut problems) = usable_leases(view);
    let others = leases.into_iter().filter(|(_, lease)| lease.node() != Some(view.me));
    let (isolated, shared): (Vec<_>, Vec<_>) =
        others.partition(|(_, lease)| lease.network().is_some());
    let (mut used, foreign): (Vec<_>, Vec<_>) =
        shared.into_iter().partition(|(_, lease)| family(&lease.backend_type) == backend);
    let nodes: BTreeSet<Option<u64>> = used.iter().map(|(_, lease)| lease.node()).collect();
    used.extend(isolated.into_iter().filter(|(_, lease)| nodes.contains(&lease.node())));
    let foreign = foreign.into_iter();
    problems.extend(
        foreign.map(|(subnet, lease)| Problem::Backend(subnet, lease.backend_type.clone())),
    );
    problems.sort();
    (used, problems)
}

/// Returns the other nodes' subnets with their addresses, for on-link routes with the `host-gw`
/// backend.
pub fn gateways(view: &PlanInput<'_>) -> (Vec<(IpNet, IpAddr)>, Vec<Problem>) {
    let (leases, problems) = peer_leases(view, "host-gw");
    let gateways = leases.into_iter().flat_map(|(subnet, lease)| {
        let address = lease.address();
        let is_same_family = move |net: &IpNet| net.addr().is_ipv4() == address.is_ipv4();
        subnet.networks().filter(is_same_family).map(move |net| (net, address)).collect::<Vec<_>>()
    });
    (gateways.collect(), problems)
}

/// Returns the peers of a node's VXLAN device.
pub fn vxlan_peers(view: &PlanInput<'_>) -> (Vec<VxlanPeer>, Vec<Problem>) {
    let (leases, problems) = peer_leases(view, "vxlan");
    let peers = leases.into_iter().filter_map(|(subnet, lease)| {
        let mac = lease.backend_data.vtep_address()?;
        let gateway = IpAddr::V4(subnet.v4.network());
        Some(VxlanPeer { subnet: subnet.v4.into(), gateway, mac, remote: lease.address() })
    });
    (peers.collect(), problems)
}

#[cfg(test)]
mod tests;
