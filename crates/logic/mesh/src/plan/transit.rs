//! The paths of transit addresses. They take the same next hop as their node's subnet, but are kept
//! out of [`plan`](super::plan), because only the device needs to know about them.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::{Plan, PlanInput, usable_leases};
use crate::{Lease, NodeNumber, SubnetKey, TransitPeer};

/// Returns the lease of each other node in the cluster network.
fn node_leases<'a>(view: &PlanInput<'a>) -> BTreeMap<u64, (SubnetKey, &'a Lease)> {
    let leases = usable_leases(view).0.into_iter().filter(|(_, lease)| lease.network().is_none());
    let by_node = leases.filter_map(|(subnet, lease)| Some((lease.node()?, (subnet, lease))));
    by_node.filter(|(node, _)| *node != view.me).collect()
}

/// Returns the other nodes for [`TransitPath::peers`](crate::TransitPath::peers).
pub fn transit_peers(view: &PlanInput<'_>) -> BTreeMap<NodeNumber, TransitPeer> {
    let peer = |node: u64, subnet: SubnetKey, lease: &Lease| {
        let gateway = match (view.config.backend.family(), lease.address()) {
            ("vxlan", _) => Some(subnet.v4.network()),
            ("host-gw", std::net::IpAddr::V4(address)) => Some(address),
            _ => None,
        };
        let lacks_ipv6_forwarding =
            view.reports.get(&node).is_some_and(|it| it.lacks_ipv6_forwarding);
        TransitPeer { address: lease.address(), gateway, lacks_ipv6_forwarding }
    };
    let leases = node_leases(view).into_iter();
    let peers =
        leases.map(|(node, (subnet, it))| (NodeNumber::from_id(node), peer(node, subnet, it)));
    peers.filter(|(number, _)| *number != NodeNumber::from_id(view.me)).collect()
}

/// Returns whether the other nodes carry packets with the address of an external client. Userspace
/// and kernel WireGuard can be mixed, and any node may be the target or a relay.
pub fn peers_keep_client_address(view: &PlanInput<'_>) -> bool {
    node_leases(view).values().all(|(_, lease)| !lease.backend_data.is_kernel)
}

/// For each other node, the WireGuard peer that its packets are sent to: itself or a relay.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NextHops(BTreeMap<u64, u64>);

impl NextHops {
    /// Reads the next hops from a plan that was computed from `view`.
    pub fn new(view: &PlanInput<'_>, plan: &Plan) -> Self {
        let nodes = plan.peers.values().filter_map(|peer| Some((peer.node?, peer)));
        let owners: BTreeMap<IpNet, u64> = nodes
            .flat_map(|(node, peer)| peer.allowed_ips.iter().map(move |net| (*net, node)))
            .collect();
        let hops = node_leases(view)
            .into_iter()
            .filter_map(|(node, (subnet, _))| Some((node, *owners.get(&subnet.v4.into())?)));
        Self(hops.collect())
    }

    /// Returns the plan with each node's transit addresses among the allowed IPs of its next hop.
    pub fn add_transit(&self, plan: &Plan) -> Plan {
        // Allowed IPs must not overlap: if two nodes share a number, the newer one gets it.
        let by_number: BTreeMap<NodeNumber, u64> =
            self.0.iter().map(|(node, hop)| (NodeNumber::from_id(*node), *hop)).collect();
        let mut ranges: BTreeMap<u64, Vec<IpNet>> = BTreeMap::new();
        for (number, hop) in by_number {
            let both = [IpNet::V4(number.range()), IpNet::V6(number.range_v6())];
            // An overlay range that was configured inside the transit range keeps its addresses.
            let is_free = |range: &IpNet| {
                !plan.routes.iter().any(|route| route.contains(range) || range.contains(route))
            };
            ranges.entry(hop).or_default().extend(both.into_iter().filter(is_free));
        }
        let mut plan = plan.clone();
        for peer in plan.peers.values_mut() {
            peer.allowed_ips
                .extend(peer.node.and_then(|it| ranges.remove(&it)).unwrap_or_default());
            peer.allowed_ips.sort();
        }
        plan
    }

    /// Returns the nodes that packets cannot reach, because their next hop is one of the `silent`
    /// peers.
    pub fn unreachable(&self, silent: &BTreeSet<u64>) -> BTreeSet<u64> {
        self.0.iter().filter(|(_, hop)| silent.contains(hop)).map(|(node, _)| *node).collect()
    }
}
