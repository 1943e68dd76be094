//! The desired forwarding of ports, reduced to what this host can do.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr, SocketAddrV4},
};

use ipnet::IpNet;
use smr_mesh::{
    HostPort, NodeNumber, PortForwarding, PortRouting, PortTarget, PortTargets, Transit,
    TransitPath, Transport,
};

/// A [`PortRouting`] together with the transit that is usable on this host.
#[derive(Debug, Clone, Copy)]
pub(super) struct PortPlan<'a> {
    pub(super) routing: &'a PortRouting,
    pub(super) transit: Option<&'a TransitPath>,
    /// Whether IPv6 clients are forwarded at all.
    pub(super) forwards_v6: bool,
    /// Whether IPv6 clients are forwarded between nodes.
    pub(super) has_transit_v6: bool,
    /// Whether IPv6 clients on this node can be forwarded back to it.
    pub(super) has_aliases: bool,
    /// If set, [`ports`](Self::ports) and [`replicas`](Self::replicas) return only these.
    pub(super) only: Option<&'a Difference>,
}

/// The ports and transit addresses in which two plans differ.
///
/// Building the rules of a thousand ports takes much longer than the kernel needs to change one. The
/// rules of two plans are therefore built and compared only for their difference.
#[derive(Debug)]
pub(super) struct Difference {
    ports: BTreeSet<HostPort>,
    replicas: BTreeSet<(Transport, SocketAddrV4)>,
}

impl Difference {
    /// Returns `None` if the rules of any port can differ.
    pub(super) fn between(one: &PortPlan<'_>, other: &PortPlan<'_>) -> Option<Self> {
        let common = |it: &PortPlan<'_>| {
            (it.routing.node, it.transit.is_some(), it.forwards_v6, it.has_transit_v6)
        };
        if common(one) != common(other) || !one.nodes_without_v6().eq(other.nodes_without_v6()) {
            return None;
        }
        let (one, other) = (one.routing, other.routing);
        let mut ports = differing_keys(&one.ports, &other.ports);
        ports.extend(one.used_by_others.symmetric_difference(&other.used_by_others));
        ports.extend(one.paused.union(&other.paused));
        Some(Self { ports, replicas: differing_keys(&one.replicas, &other.replicas) })
    }
}

fn differing_keys<K: Ord + Copy, V: PartialEq>(
    one: &BTreeMap<K, V>,
    other: &BTreeMap<K, V>,
) -> BTreeSet<K> {
    if one == other {
        return BTreeSet::new();
    }
    let changed =
        one.iter().filter(|(key, value)| other.get(key) != Some(value)).map(|(key, _)| key);
    changed.chain(other.keys().filter(|key| !one.contains_key(key))).copied().collect()
}

/// What this host allows for transit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct HostSupport {
    /// Whether the host does not use the transit range for something else.
    pub(super) is_range_free: bool,
    pub(super) forwards_v6: bool,
    /// Whether rules may change addresses without NAT.
    pub(super) rewrites_addresses: bool,
}

impl<'a> PortPlan<'a> {
    pub(super) fn new(routing: &'a PortRouting, support: HostSupport) -> Self {
        let transit = routing.transit.as_ref().filter(|_| support.is_range_free);
        let forwards_v6 = support.forwards_v6;
        let has_transit_v6 = forwards_v6
            && transit.is_some_and(|path| path.keeps_client_address)
            && has_v6_targets(routing);
        let has_aliases = has_transit_v6 && support.rewrites_addresses;
        Self { routing, transit, forwards_v6, has_transit_v6, has_aliases, only: None }
    }

    /// Returns the other nodes that would drop IPv6 clients.
    fn nodes_without_v6(&self) -> impl Iterator<Item = NodeNumber> + use<'a> {
        let peers = self.transit.into_iter().flat_map(|path| &path.peers);
        peers.filter(|(_, peer)| peer.lacks_ipv6_forwarding).map(|(node, _)| *node)
    }

    /// Returns the published ports.
    pub(super) fn ports(&self) -> impl Iterator<Item = (HostPort, &'a PortForwarding)> {
        let all = self.routing.ports.iter().map(|(port, forwarding)| (*port, forwarding));
        all.filter(|(port, _)| self.only.is_none_or(|only| only.ports.contains(port)))
    }

    /// Returns the transit addresses of local replicas, each with the container's address.
    pub(super) fn replicas(
        &self,
    ) -> impl Iterator<Item = (&'a (Transport, SocketAddrV4), &'a SocketAddrV4)> {
        let all = self.routing.replicas.iter();
        all.filter(|(from, _)| self.only.is_none_or(|only| only.replicas.contains(from)))
    }

    fn targets(&self, port: HostPort, is_v4: bool) -> Option<&'a PortTargets> {
        self.routing.ports.get(&port).map(|it| if is_v4 { &it.v4 } else { &it.v6 })
    }

    /// Returns the destinations for clients that connect to this node.
    pub(super) fn entry_slots(&self, port: HostPort, is_v4: bool) -> Vec<SocketAddr> {
        let entry = self.routing.node;
        let slot = |target: &PortTarget| match *target {
            PortTarget::Local(_) if !is_v4 && !self.forwards_v6 => None,
            PortTarget::Local(replica) => (replica.is_ipv4() == is_v4).then_some(replica),
            PortTarget::Node(target) if is_v4 => self
                .transit
                .map(|_| (Transit::Port { target, entry }.address(), port.number).into()),
            PortTarget::Node(target) => {
                let peer = self.transit.and_then(|path| path.peers.get(&target));
                let is_forwarded =
                    self.has_transit_v6 && peer.is_none_or(|it| !it.lacks_ipv6_forwarding);
                is_forwarded.then(|| (target.port_address_v6(entry), port.number).into())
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
        // Most addresses repeat for each port, so inserting is much faster than collecting.
        let mut replicas = BTreeSet::new();
        for targets in self.routing.ports.values().flat_map(|port| [&port.v4, &port.v6]) {
            let local = targets.entry.iter().filter_map(|target| match target {
                PortTarget::Local(replica) => Some(replica),
                PortTarget::Node(_) => None,
            });
            replicas.extend(local.chain(&targets.forwarded).map(SocketAddr::ip));
        }
        replicas
    }
}

/// Returns whether any port has a target for IPv6 clients.
pub(super) fn has_v6_targets(routing: &PortRouting) -> bool {
    routing.ports.values().any(|port| port.v6 != PortTargets::default())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use smr_mesh::TransitPeer;

    use super::{super::table::ruleset, *};

    /// Returns a plan with one port for each choice. The bits of a choice select its properties.
    fn routing(choices: &[u8]) -> PortRouting {
        let transit = TransitPath {
            device: "smr0".to_owned(),
            source: [10, 10, 1, 0].into(),
            keeps_client_address: true,
            peers: [].into(),
        };
        let mut routing = PortRouting { transit: Some(transit), ..PortRouting::default() };
        for (number, choice) in (8080..).zip(choices) {
            let port = HostPort { transport: Transport::Tcp, number };
            let has = |bit: u8| choice >> bit & 1 == 1;
            let replica = SocketAddrV4::new([172, 17, 0, choice >> 7].into(), 80);
            let remote = PortTarget::Node(NodeNumber::from_id(2));
            let mut forwarding = PortForwarding::default();
            forwarding.v4.entry.extend(has(0).then_some(PortTarget::Local(replica.into())));
            forwarding.v4.forwarded.extend(has(1).then_some(SocketAddr::V4(replica)));
            forwarding.v6.entry.extend(has(2).then_some(remote));
            routing.ports.extend(has(3).then_some((port, forwarding)));
            routing.used_by_others.extend(has(4).then_some(port));
            routing.paused.extend(has(5).then_some(port));
            let from = (Transport::Tcp, SocketAddrV4::new([240, 0, 32, 0].into(), number));
            routing.replicas.extend(has(6).then_some((from, replica)));
        }
        routing
    }

    #[test]
    fn without_ipv6_forwarding_the_relay_serves_local_replicas_too() {
        let port = HostPort { transport: Transport::Tcp, number: 8080 };
        let replica: SocketAddr = "[fd17::2]:80".parse().unwrap();
        let mut routing = PortRouting::default();
        routing.ports.entry(port).or_default().v6.entry.push(PortTarget::Local(replica));
        let slots = |forwards_v6| {
            let support = HostSupport { forwards_v6, ..HostSupport::default() };
            PortPlan::new(&routing, support).entry_slots(port, false)
        };
        assert_eq!([slots(true), slots(false)], [vec![replica], vec![]]);
    }

    #[test]
    fn the_relay_serves_ipv6_clients_of_a_node_that_does_not_forward_them() {
        let port = HostPort { transport: Transport::Tcp, number: 8080 };
        let support =
            HostSupport { is_range_free: true, forwards_v6: true, rewrites_addresses: true };
        let routings = [false, true].map(|lacks_ipv6_forwarding| {
            let peer = TransitPeer {
                address: [192, 0, 2, 2].into(),
                gateway: None,
                lacks_ipv6_forwarding,
            };
            let mut routing = routing(&[0b1100]);
            routing.transit.as_mut().unwrap().peers.insert(NodeNumber::from_id(2), peer);
            routing
        });
        let [before, after] = routings.each_ref().map(|it| PortPlan::new(it, support));
        assert_eq!([before, after].map(|it| it.entry_slots(port, false).len()), [1, 0]);
        assert!(Difference::between(&before, &after).is_none(), "any port can differ");
    }

    proptest! {
        #[test]
        fn the_difference_yields_the_same_changes_as_the_whole_plans(
            choices: [u8; 4], index in 0..4_usize, bit in 0..8_u8
        ) {
            let mut changed = choices;
            changed[index] ^= 1 << bit;
            let support =
                HostSupport { is_range_free: true, forwards_v6: true, rewrites_addresses: true };
            let routings = [routing(&choices), routing(&changed)];
            let [before, after] = routings.each_ref().map(|it| PortPlan::new(it, support));
            let changes = |only| {
                let [before, after] = [before, after].map(|it| ruleset(&PortPlan { only, ..it }));
                format!("{:?}", after.changes_from("table", &before))
            };
            let difference = Difference::between(&before, &after);
            prop_assert_eq!(changes(difference.as_ref()), changes(None));
        }
    }
}
