//! A ready replica, and the addresses at which this node and other nodes reach it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr, SocketAddrV4},
    sync::Arc,
};

use smr_mesh::{HostPort, NodeNumber, Transit, Transport};
use smr_model::{IngressPort, PortMapping, Protocol, ReplicaKey, ingress_ports, spec::Port};

use crate::hash::stable_hash;

/// A container's addresses, by network name.
pub(crate) type Addresses = BTreeMap<String, String>;

/// The container ports of one replica. During a rollout they can differ from the definition's.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContainerPorts {
    pub(crate) published: BTreeMap<HostPort, u16>,
    /// By the route's host name followed by its path.
    pub(crate) routes: BTreeMap<String, u16>,
}

impl ContainerPorts {
    /// Returns the ports that a replica's status lists.
    pub(crate) fn new(mappings: &[PortMapping], routes: BTreeMap<String, u16>) -> Self {
        let port = |mapping: &PortMapping| {
            let PortMapping { container, host, mode } = mapping.clone();
            Port { container, host, mode, ..Port::default() }
        };
        let ports: Vec<Port> = mappings.iter().map(port).collect();
        let published = by_host_port(&ports).map(|(host, port)| (host, port.container));
        Self { published: published.collect(), routes }
    }
}

/// Returns the ingress ports among `ports`, with ranges expanded.
pub(crate) fn by_host_port(ports: &[Port]) -> impl Iterator<Item = (HostPort, IngressPort)> {
    ingress_ports(ports).into_iter().filter_map(|port| {
        let transport = match port.protocol {
            Protocol::Tcp => Transport::Tcp,
            Protocol::Udp => Transport::Udp,
            Protocol::Sctp => return None,
        };
        Some((HostPort { transport, number: port.host }, port))
    })
}

/// A replica that accepts clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadyReplica {
    pub(crate) key: Arc<ReplicaKey>,
    /// A hash of the replica's name, which survives recreation and moves.
    pub(crate) name_hash: u64,
    pub(crate) node: u64,
    pub(crate) serving: Addresses,
    pub(crate) ports: ContainerPorts,
    /// The address to connect to, if the replica runs on this node.
    pub(crate) local_address: Option<Ipv4Addr>,
    /// The same for IPv6 clients.
    pub(crate) local_address_v6: Option<Ipv6Addr>,
    /// Whether the kernel of its node can forward IPv6 clients to it.
    pub(crate) has_ipv6: bool,
    /// Whether its health check has failed since it became ready.
    pub(crate) is_unhealthy: bool,
    /// Its role, if it is a member with a `primary` check.
    pub(crate) role: Option<smr_model::MemberRole>,
}

impl ReadyReplica {
    /// Creates a replica without local addresses.
    pub(crate) fn new(
        key: &ReplicaKey,
        node: u64,
        serving: Addresses,
        ports: ContainerPorts,
    ) -> Self {
        let ReplicaKey { group, name, index } = key;
        Self {
            key: Arc::new(key.clone()),
            name_hash: stable_hash([group.as_bytes(), name.as_bytes(), &index.to_be_bytes()]),
            node,
            serving,
            ports,
            local_address: None,
            local_address_v6: None,
            has_ipv6: false,
            is_unhealthy: false,
            role: None,
        }
    }

    /// Returns the address at which this node's own sockets reach a container port.
    pub(crate) fn socket_address(&self, port: u16) -> SocketAddrV4 {
        match self.local_address {
            Some(address) => SocketAddrV4::new(address, port),
            None => self.transit_address(port),
        }
    }

    /// Returns the address at which other nodes reach a container port.
    ///
    /// Every node derives it from the replica's status, so nothing has to be allocated or stored.
    /// The container's addresses are part of the hash: when a new container takes over the replica,
    /// proxies see a new backend and stop reusing their connections to the old one.
    pub(crate) fn transit_address(&self, port: u16) -> SocketAddrV4 {
        let (name, port) = (self.name_hash.to_be_bytes(), port.to_be_bytes());
        let addresses = self.serving.values().map(String::as_bytes);
        let hash = stable_hash([&name[..], &port].into_iter().chain(addresses));
        let target = NodeNumber::from_id(self.node);
        let address = Transit::Replica { target, handle: (hash >> 48) as u16 }.address();
        SocketAddrV4::new(address, (hash % u64::from(u16::MAX)) as u16 + 1)
    }

    /// Returns the container port for a route.
    ///
    /// A replica that does not report its release gets the routes of the stored definition, which
    /// can be newer. It serves such a route if it already gets clients on the `defined` port.
    pub(crate) fn route_port(&self, route: &str, defined: Option<u16>) -> Option<u16> {
        let is_served = |port: &u16| self.container_ports().contains(&(Transport::Tcp, *port));
        self.ports.routes.get(route).copied().or_else(|| defined.filter(is_served))
    }

    /// Returns the container ports that clients use.
    pub(crate) fn container_ports(&self) -> BTreeSet<(Transport, u16)> {
        let published = self.ports.published.iter().map(|(host, port)| (host.transport, *port));
        published.chain(self.ports.routes.values().map(|port| (Transport::Tcp, *port))).collect()
    }
}
