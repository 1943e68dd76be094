//! The desired contents of the routing table for transit, as a pure function of the plan.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use smr_mesh::{TRANSIT_RANGE, TRANSIT_RANGE_V6};

use super::{PACKET_MARK, plan::PortPlan};
use crate::{
    Warning,
    ip::{LOOPBACK_INDEX, Link, NextHop, Selector, TransitRoutes},
};

/// Returns the routes and rules for transit. `addresses` are the host's, with their interface
/// indexes. Routes through a device that is not ready are left out, so their packets are dropped.
pub(super) fn transit_routes(
    plan: &PortPlan<'_>,
    links: &[Link],
    addresses: &[(u32, IpNet)],
    warnings: &mut Vec<Warning>,
) -> TransitRoutes {
    let mut wanted = TransitRoutes::default();
    let Some(path) = plan.transit else { return wanted };
    let has_source = addresses.iter().any(|(_, own)| own.addr() == path.source);
    let device = links.iter().find(|link| link.name == path.device && link.up && has_source);
    let via = |interface, gateway: Option<Ipv4Addr>, is_v4: bool| NextHop::Interface {
        index: interface,
        gateway: gateway.map(IpAddr::V4),
        source: is_v4.then_some(path.source.into()),
    };
    let has_gateways = path.peers.values().any(|peer| peer.gateway.is_some());

    let v4 = (IpNet::V4(TRANSIT_RANGE), IpNet::V4(Ipv4Net::default()));
    let v6 = (IpNet::V6(TRANSIT_RANGE_V6), IpNet::V6(Ipv6Net::default()));
    for (range, default) in std::iter::once(v4).chain(plan.has_transit_v6.then_some(v6)) {
        let is_v4 = range.addr().is_ipv4();
        wanted.rules.insert(Selector::Destination(range));
        wanted.routes.insert((default, NextHop::Blackhole));
        if let Some(device) = device.filter(|_| !has_gateways) {
            wanted.routes.insert((default, via(device.index, None, is_v4)));
        }
        if path.keeps_client_address {
            wanted.rules.insert(Selector::Mark { bit: PACKET_MARK, is_v4 });
            let local = local_networks(plan, is_v4);
            wanted.routes.extend(local.into_iter().map(|network| (network, NextHop::Throw)));
        }
    }
    wanted.routes.insert((IpAddr::V4(Ipv4Addr::BROADCAST).into(), NextHop::Throw));
    // Untranslated packets for this node need a route to reach the rules that reject them.
    let loopback = NextHop::Interface { index: LOOPBACK_INDEX, gateway: None, source: None };
    wanted.routes.insert((plan.routing.node.range().into(), loopback));

    for (node, peer) in path.peers.iter().filter(|_| has_source) {
        let Some(gateway) = peer.gateway else { continue };
        let interface = if path.device.is_empty() {
            let on_link = addresses.iter().filter(|(_, own)| own.contains(&IpAddr::V4(gateway)));
            let index = on_link.max_by_key(|(_, own)| own.prefix_len()).map(|(index, _)| *index);
            warnings.extend(index.is_none().then_some(Warning::NoTransitRoute(gateway)));
            index
        } else {
            device.map(|device| device.index)
        };
        let route = |index| (IpNet::V4(node.range()), via(index, Some(gateway), true));
        wanted.routes.extend(interface.map(route));
    }
    wanted
}

/// Returns the networks that marked packets reach through the main table: those of the replicas.
fn local_networks(plan: &PortPlan<'_>, is_v4: bool) -> BTreeSet<IpNet> {
    let subnets: BTreeSet<IpNet> = plan.bridge_subnets(is_v4).collect();
    let proxied = plan.routing.replicas.values().map(|replica| IpAddr::V4(*replica.ip()));
    let elsewhere = plan.local_replicas().into_iter().chain(proxied).filter(|replica| {
        replica.is_ipv4() == is_v4 && !subnets.iter().any(|subnet| subnet.contains(replica))
    });
    elsewhere.map(IpNet::from).chain(subnets.iter().copied()).collect()
}
