//! The desired forwarding of ports, reduced to what this host can do.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;
use smr_mesh::{HostPort, PortRouting, PortTarget, PortTargets, Transit, TransitPath};

/// A [`PortRouting`] together with the transit that is usable on this host.
#[derive(Debug, Clone, Copy)]
pub(super) struct PortPlan<'a> {
    pub(super) routing: &'a PortRouting,
    pub(super) transit: Option<&'a TransitPath>,
    /// Whether IPv6 clients are forwarded between nodes.
    pub(super) has_transit_v6: bool,
}

/// What this host allows for transit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct HostSupport {
    /// Whether the host does not use the transit range for something else.
    pub(super) is_range_free: bool,
    pub(super) forwards_v6: bool,
}

impl<'a> PortPlan<'a> {
    pub(super) fn new(routing: &'a PortRouting, support: HostSupport) -> Self {
        let transit = routing.transit.as_ref().filter(|_| support.is_range_free);
        let has_transit_v6 = support.forwards_v6
            && transit.is_some_and(|path| path.keeps_client_address)
            && has_v6_targets(routing);
        Self { routing, transit, has_transit_v6 }
    }

    fn targets(&self, port: HostPort, is_v4: bool) -> Option<&'a PortTargets> {
        self.routing.ports.get(&port).map(|it| if is_v4 { &it.v4 } else { &it.v6 })
    }

    /// Returns the destinations for clients that connect to this node.
    pub(super) fn entry_slots(&self, port: HostPort, is_v4: bool) -> Vec<SocketAddr> {
        let entry = self.routing.node;
        let slot = |target: &PortTarget| match *target {
            PortTarget::Local(replica) => (replica.is_ipv4() == is_v4).then_some(replica),
            PortTarget::Node(target) if is_v4 => self
                .transit
                .map(|_| (Transit::Port { target, entry }.address(), port.number).into()),
            PortTarget::Node(target) => {
                self.has_transit_v6.then(|| (target.port_address_v6(entry), port.number).into())
            }
        };
        let targets =
            self.targets(port, is_v4).filter(|_| !self.routing.used_by_others.contains(&port));
        let slots = targets.into_iter().flat_map(|it| &it.entry).map(slot);
        // The relay socket reaches every replica for IPv6 clients, so it is better than some slots.
        if is_v4 {
            slots.flatten().collect()
        } else {
            slots.collect::<Option<_>>().unwrap_or_default()
        }
    }

    /// Returns the destinations for clients that another node forwarded here.
    pub(super) fn forwarded_slots(&self, port: HostPort, is_v4: bool) -> Vec<SocketAddr> {
        let slots = self.targets(port, is_v4).into_iter().flat_map(|it| &it.forwarded);
        slots.filter(|slot| slot.is_ipv4() == is_v4).copied().collect()
    }

    /// Returns the subnets of the engine's bridges for one IP version.
    pub(super) fn bridge_subnets(&self, is_v4: bool) -> impl Iterator<Item = IpNet> + use<'a> {
        let subnets = self.routing.bridges.values().flatten();
        subnets.filter(move |subnet| subnet.addr().is_ipv4() == is_v4).map(IpNet::trunc)
    }

    /// Returns the addresses of the local replicas behind published ports.
    pub(super) fn local_replicas(&self) -> BTreeSet<IpAddr> {
        let targets = self.routing.ports.values().flat_map(|port| [&port.v4, &port.v6]);
        let replicas = targets.flat_map(|targets| {
            let local = targets.entry.iter().filter_map(|target| match target {
                PortTarget::Local(replica) => Some(replica),
                PortTarget::Node(_) => None,
            });
            local.chain(&targets.forwarded)
        });
        replicas.map(SocketAddr::ip).collect()
    }
}

/// Returns whether any port has a target for IPv6 clients.
pub(super) fn has_v6_targets(routing: &PortRouting) -> bool {
    routing.ports.values().any(|port| port.v6 != PortTargets::default())
}
