//! Shared network state: the settings for containers and the status for users.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use ipnet::{IpNet, Ipv4Net};
use jiff::Timestamp;
use smr_agent::{CLUSTER, NodeNetwork};
use smr_config::Config;
use smr_control::{Control, NetworkState};
use smr_host_net::{HostError, HostNet};
use smr_mesh::{Plan, Problem, TransitPath, is_transit_range};
use smr_model::TroubleSubject;
use smr_overlay::device::PeerStatus;
use smr_wire::{NetworkDns, NetworkLease, NetworkPeer, NetworkPort, NetworkStatus};
use tokio::sync::watch;

use crate::{
    backend, dns_listener::DnsAddresses, host_firewall::ProxyPorts, node_subnet::NodeSubnet,
    tunnel::TunnelDevice,
};

/// The state that the network components publish.
pub struct NetworkShared {
    /// The network settings for containers.
    pub(crate) node_network: watch::Sender<NodeNetwork>,
    dns_addresses: watch::Sender<DnsAddresses>,
    routed_addresses: watch::Sender<Arc<BTreeSet<Ipv4Addr>>>,
    transit_path: watch::Sender<Option<TransitPath>>,
    unreachable_nodes: watch::Sender<BTreeSet<u64>>,
    /// By node, the address of its overlay device. Empty while this node has no device.
    pub(crate) device_addresses: watch::Sender<BTreeMap<u64, std::net::IpAddr>>,
    /// The subnets of the nodes whose connections will not resume.
    pub(crate) dead_subnets: watch::Sender<BTreeSet<Ipv4Net>>,
    /// Whether this node has IPv6 targets for published ports, but does not forward IPv6.
    pub(crate) lacks_ipv6_forwarding: watch::Sender<bool>,
    /// Whether the overlay is disabled or has failed. False while it is only starting.
    pub(crate) lacks_overlay: watch::Sender<bool>,
    pub(crate) usable_networks: watch::Sender<Option<BTreeSet<String>>>,
    /// The port that the overlay uses, once it has started.
    pub(crate) overlay_port: watch::Sender<Option<u16>>,
    pub(crate) proxy_ports: watch::Sender<ProxyPorts>,
    state: Mutex<State>,
}

/// The status of this node's WireGuard key, for display.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyStatus {
    pub(crate) created_at: Option<Timestamp>,
    /// When the next automatic rotation is due.
    pub(crate) due: Option<Timestamp>,
    /// The stage of the current rotation; empty if there is none.
    pub(crate) stage: String,
}

#[derive(Default)]
struct State {
    /// The running containers on this node that are not the cluster's.
    neighbours: Vec<smr_model::Neighbour>,
    node_subnet: Option<NodeSubnet>,
    key: KeyStatus,
    tunnel: Option<Arc<TunnelDevice>>,
    /// The manager of the host's network configuration.
    host: Option<Arc<HostNet>>,
    plan: Plan,
    /// The peers reached through kernel routes, without their names.
    routed_peers: Vec<NetworkPeer>,
    /// The current problems by component.
    problems: BTreeMap<&'static str, Vec<String>>,
    /// What keeps clients from being served, by component.
    troubles: BTreeMap<&'static str, Vec<(TroubleSubject, String)>>,
    dns_server: Option<Arc<smr_dns::Server>>,
    etcd: Vec<SocketAddr>,
    /// The ports for clients outside the cluster.
    ports: Vec<NetworkPort>,
}

/// Sets a channel's value, and wakes its receivers only if that changed it.
pub(crate) fn publish<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|known| std::mem::replace(known, value) != *known);
}

impl NetworkShared {
    pub(crate) fn new(initial: NodeNetwork) -> Self {
        Self {
            node_network: watch::Sender::new(initial),
            dns_addresses: watch::Sender::default(),
            routed_addresses: watch::Sender::default(),
            transit_path: watch::Sender::default(),
            unreachable_nodes: watch::Sender::default(),
            device_addresses: watch::Sender::default(),
            dead_subnets: watch::Sender::default(),
            lacks_ipv6_forwarding: watch::Sender::default(),
            lacks_overlay: watch::Sender::default(),
            usable_networks: watch::Sender::default(),
            overlay_port: watch::Sender::default(),
            proxy_ports: watch::Sender::default(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces a component's problems and logs the new ones.
    pub(crate) fn set_problems(&self, part: &'static str, problems: Vec<String>) {
        let known = self.state().problems.insert(part, problems.clone()).unwrap_or_default();
        for problem in problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!(part, "network: {problem}");
        }
    }

    /// Replaces a component's problems with the outcome of a change of the host's rules.
    ///
    /// The kernel keeps the earlier rules when it rejects new ones, so traffic follows an outdated plan. That is also a
    /// trouble of the cluster. A node without root or nf_tables has chosen to do without rules.
    pub(crate) fn set_host_outcome(
        &self,
        part: &'static str,
        outcome: Result<Vec<String>, (&HostError, String)>,
    ) {
        let (problems, trouble) = match outcome {
            Ok(warnings) => (warnings, None),
            Err((HostError::Firewall { .. }, text)) => (vec![text.clone()], Some(text)),
            Err((_, text)) => (vec![text], None),
        };
        let subject = TroubleSubject::Host { setting: part.to_owned() };
        self.set_troubles(part, Vec::from_iter(trouble.map(|text| (subject, text))));
        self.set_problems(part, problems);
    }

    pub(crate) fn set_troubles(&self, part: &'static str, troubles: Vec<(TroubleSubject, String)>) {
        self.state().troubles.insert(part, troubles);
    }

    /// Sets the running containers that are not the cluster's. They keep their ports through a restart.
    pub fn set_neighbours(&self, neighbours: Vec<smr_model::Neighbour>) {
        self.state().neighbours = neighbours;
    }

    /// Describes the one of them that publishes a port.
    pub(crate) fn neighbour_with_port(&self, port: smr_mesh::HostPort) -> Option<String> {
        let protocol = match port.transport {
            smr_mesh::Transport::Tcp => smr_model::Protocol::Tcp,
            smr_mesh::Transport::Udp => smr_model::Protocol::Udp,
        };

        let state = self.state();
        let holder = state.neighbours.iter().find(|it| it.publishes(port.number, protocol, None));
        holder.map(ToString::to_string)
    }

    /// Returns what keeps clients from being served at this moment, each with its cause.
    pub fn troubles(&self) -> Vec<(TroubleSubject, String)> {
        self.state().troubles.values().flatten().cloned().collect()
    }

    /// Returns whether this component currently reports a problem.
    pub(crate) fn has_problem(&self, component: &str) -> bool {
        self.state().problems.get(component).is_some_and(|problems| !problems.is_empty())
    }

    pub(crate) fn set_routed_peers(&self, peers: Vec<NetworkPeer>) {
        self.state().routed_peers = peers;
    }

    pub(crate) fn node_subnet(&self) -> Option<NodeSubnet> {
        self.state().node_subnet.clone()
    }

    pub(crate) fn set_node_subnet(&self, node_subnet: NodeSubnet) {
        let range = BTreeSet::from([IpNet::from(node_subnet.network.network)]);
        self.state().node_subnet = Some(node_subnet);
        self.node_network.send_if_modified(|node_network| {
            node_network.ranges.insert(CLUSTER.to_owned(), range.clone()).as_ref() != Some(&range)
        });
    }

    pub(crate) fn set_overlay_port(&self, port: u16) {
        publish(&self.overlay_port, Some(port));
    }

    pub(crate) fn set_key(&self, key: KeyStatus) {
        self.state().key = key;
    }

    pub(crate) fn set_tunnel(&self, tunnel: Option<Arc<TunnelDevice>>) {
        self.state().tunnel = tunnel;
    }

    pub(crate) fn set_host(&self, host: Option<Arc<HostNet>>) {
        self.state().host = host;
    }

    pub(crate) fn host(&self) -> Option<Arc<HostNet>> {
        self.state().host.clone()
    }

    /// Publishes the bridges that are missing on the host.
    pub(crate) fn set_lost_bridges(&self, lost: BTreeSet<String>) {
        self.node_network.send_if_modified(|node_network| {
            let changed = node_network.lost_bridges != lost;
            node_network.lost_bridges = lost;
            changed
        });
    }

    pub(crate) fn set_plan(&self, plan: Plan) {
        self.state().plan = plan;
    }

    pub(crate) fn plan(&self) -> Plan {
        self.state().plan.clone()
    }

    /// Publishes the resolver's query and listen addresses.
    pub(crate) fn set_dns_addresses(&self, new: DnsAddresses) {
        publish(&self.dns_addresses, new);
    }

    pub(crate) fn dns_addresses(&self) -> watch::Receiver<DnsAddresses> {
        self.dns_addresses.subscribe()
    }

    /// Sets the virtual addresses that this node's kernel rules route to replicas. DNS returns a
    /// virtual address only while it is in this set, so call this after changing the rules.
    pub fn set_routed_addresses(&self, addresses: BTreeSet<Ipv4Addr>) {
        self.routed_addresses.send_if_modified(|known| {
            let changed = **known != addresses;
            if changed {
                *known = Arc::new(addresses);
            }
            changed
        });
    }

    /// Subscribes to the virtual addresses that this node routes to replicas.
    pub fn routed_addresses(&self) -> watch::Receiver<Arc<BTreeSet<Ipv4Addr>>> {
        self.routed_addresses.subscribe()
    }

    pub(crate) fn set_transit_path(&self, path: Option<TransitPath>) {
        publish(&self.transit_path, path);
    }

    /// Returns the path to other nodes for published ports. It is `None` until the overlay has
    /// applied its first plan, and while the device cannot be created.
    pub fn transit_path(&self) -> Option<TransitPath> {
        self.transit_path.borrow().clone()
    }

    /// Subscribes to [`transit_path`](Self::transit_path), which changes as nodes join and leave.
    pub fn watch_transit_path(&self) -> watch::Receiver<Option<TransitPath>> {
        self.transit_path.subscribe()
    }

    pub(crate) fn set_unreachable_nodes(&self, nodes: BTreeSet<u64>) {
        publish(&self.unreachable_nodes, nodes);
    }

    /// Subscribes to the nodes that the WireGuard device finds silent and that no relay reaches.
    /// This includes a node whose process merely restarts, and whose connections will resume.
    pub fn unreachable_nodes(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.unreachable_nodes.subscribe()
    }

    /// Subscribes to the addresses at which the overlay reaches the nodes themselves.
    pub fn device_addresses(&self) -> smr_peer::OverlayAddresses {
        self.device_addresses.subscribe()
    }

    pub(crate) fn set_dns_server(&self, server: Option<Arc<smr_dns::Server>>) {
        self.state().dns_server = server;
    }

    pub(crate) fn set_ports(&self, ports: Vec<NetworkPort>) {
        self.state().ports = ports;
    }

    pub(crate) fn set_etcd(&self, listening: Vec<SocketAddr>) {
        self.state().etcd = listening;
    }

    /// Returns the peers with their traffic counters.
    pub fn peers(&self, names: &BTreeMap<u64, String>) -> Vec<NetworkPeer> {
        let (tunnel, plan, routed) = {
            let state = self.state();
            (state.tunnel.clone(), state.plan.clone(), state.routed_peers.clone())
        };
        let Some(tunnel) = tunnel else { return Vec::new() };
        let planned = |key: smr_mesh::PublicKey| plan.peers.get(&key);
        let mut peers: Vec<NetworkPeer> = match tunnel.as_ref() {
            TunnelDevice::Userspace(device) => {
                let peers = device.status().peers.into_iter();
                // Hide the entry for a rotating peer's second key.
                let peers = peers.filter(|peer| peer.primary_key.is_none());
                peers.map(|peer| peer_from_device(&peer, planned)).collect()
            }
            TunnelDevice::Kernel(kernel) => {
                let mut kernel = kernel.lock().unwrap_or_else(PoisonError::into_inner);
                let peers = kernel.status().unwrap_or_default();
                let peer = |peer: &smr_host_net::KernelPeerStatus| NetworkPeer {
                    node: planned(peer.key).and_then(|it| it.node),
                    public_key: peer.key.to_string(),
                    endpoint: peer.endpoint.map(|it| it.to_string()).unwrap_or_default(),
                    allowed_ips: peer
                        .allowed_ips
                        .iter()
                        .filter(|it| !is_transit_range(it))
                        .map(ToString::to_string)
                        .collect(),
                    latest_handshake: peer.latest_handshake.and_then(timestamp),
                    alive: peer.alive,
                    rx_bytes: peer.rx_bytes,
                    tx_bytes: peer.tx_bytes,
                    ..NetworkPeer::default()
                };
                peers.iter().map(peer).collect()
            }
            TunnelDevice::Routes => routed,
        };
        for peer in &mut peers {
            peer.name = peer.node.and_then(|node| names.get(&node).cloned()).unwrap_or_default();
            // The device counts a peer as alive if its packets arrive, even if ours do not.
            if peer.node.is_some_and(|node| self.unreachable_nodes.borrow().contains(&node)) {
                peer.alive = Some(false);
            }
        }
        peers.sort_by(|a, b| (a.node, &a.public_key).cmp(&(b.node, &b.public_key)));
        peers
    }

    /// Appends the device and resolver counters as Prometheus metrics.
    pub fn counters(&self, text: &mut String) {
        let (tunnel, server) = {
            let state = self.state();
            (state.tunnel.clone(), state.dns_server.clone())
        };
        if let Some(TunnelDevice::Userspace(device)) = tunnel.as_deref() {
            let _ = writeln!(text, "# TYPE smr_overlay_dropped_packets_total counter");
            for (reason, count) in device.status().drops {
                let reason = reason.label();
                let _ = writeln!(
                    text,
                    "smr_overlay_dropped_packets_total{{reason=\"{reason}\"}} {count}"
                );
            }
        }
        if let Some(server) = server {
            let stats = server.stats();
            for (name, value) in [
                ("smr_dns_queries_total", stats.queries),
                ("smr_dns_cluster_answers_total", stats.local),
                ("smr_dns_cached_answers_total", stats.cached),
                ("smr_dns_forwarded_total", stats.forwarded),
                ("smr_dns_failed_total", stats.failed),
                ("smr_dns_refused_total", stats.refused),
                ("smr_dns_zone_revision", stats.revision),
                ("smr_dns_cache_entries", stats.cache_entries),
            ] {
                let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
                let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}");
            }
        }
    }

    /// Returns the full network status.
    pub(crate) fn status(&self, config: &Config, control: &Control) -> NetworkStatus {
        let state = control.network().state().unwrap_or_else(|error| NetworkState {
            problems: vec![error.to_string()],
            ..NetworkState::default()
        });
        let names: BTreeMap<u64, String> = control
            .nodes()
            .members()
            .unwrap_or_default()
            .into_iter()
            .map(|member| (member.id, member.name))
            .collect();
        let peers = self.peers(&names);
        let advertised = self.dns_addresses.borrow().advertised.clone();

        let own = self.state();
        let node_subnet = own.node_subnet.as_ref();
        let device = own.tunnel.as_deref().and_then(|tunnel| match tunnel {
            TunnelDevice::Userspace(device) => Some(device.status()),
            TunnelDevice::Kernel(_) | TunnelDevice::Routes => None,
        });
        let own_key = node_subnet
            .and_then(|node_subnet| state.leases.get(&node_subnet.subnet))
            .and_then(|lease| lease.backend_data.public_key);

        let overlay = &config.overlay;
        let lease = |(subnet, lease): (&smr_mesh::SubnetKey, &smr_mesh::Lease)| NetworkLease {
            subnet: subnet.v4.to_string(),
            node: lease.node(),
            name: lease.node().and_then(|id| names.get(&id).cloned()).unwrap_or_default(),
            public_address: lease.address().to_string(),
            backend: lease.backend_type.clone(),
            network: lease.network().unwrap_or_default().to_owned(),
        };
        let networks = super::networks::subnets(self, control, &state);
        let (services, vip_problems) = super::networks::services(self, control);

        let mut problems: Vec<String> =
            own.problems.values().flatten().chain(&state.problems).cloned().collect();
        problems.extend(vip_problems);
        // Without a device every node is unreachable, and the device's problem says so already.
        let lacks_device = own.problems.get("device").is_some_and(|it| !it.is_empty());
        let is_consequence = |it: &&Problem| lacks_device && matches!(it, Problem::Unreachable(_));
        let of_plan = own.plan.problems.iter().filter(|it| !is_consequence(it));
        problems.extend(of_plan.map(ToString::to_string));
        problems.extend(peers.iter().filter(|peer| never_replied(peer)).map(blocked_port_message));

        NetworkStatus {
            node: control.node_name().to_owned(),
            enabled: overlay.enabled,
            backend: overlay.backend.api_name().to_owned(),
            cidr: node_subnet.map_or_else(
                || overlay.cidr.to_string(),
                |node_subnet| node_subnet.network.network.to_string(),
            ),
            subnet: node_subnet
                .map(|node_subnet| node_subnet.subnet.v4.to_string())
                .unwrap_or_default(),
            gateway: node_subnet
                .map(|node_subnet| node_subnet.subnet.gateway().to_string())
                .unwrap_or_default(),
            public_address: node_subnet
                .map(|node_subnet| node_subnet.public.to_string())
                .unwrap_or_default(),
            port: backend::for_kind(overlay.backend).port(
                self.overlay_port.borrow().unwrap_or(overlay.port),
                node_subnet.map(|node_subnet| &node_subnet.network),
            ),
            public_key: device
                .as_ref()
                .map(|it| it.public_key.to_string())
                .or_else(|| own_key.map(|key| key.to_string()))
                .unwrap_or_default(),
            key_made: own.key.created_at,
            key_due: own.key.due,
            key_change: own.key.stage.clone(),
            interface: overlay.interface.clone(),
            bridge: overlay.bridge(),
            mtu: node_subnet.map_or(0, |node_subnet| node_subnet.mtu),
            carries: own.tunnel.is_some(),
            drops: device
                .map(|device| device.drops)
                .unwrap_or_default()
                .into_iter()
                .filter(|(_, count)| *count > 0)
                .map(|(reason, count)| (reason.label().to_owned(), count))
                .collect(),
            leases: state.leases.iter().map(lease).collect(),
            networks,
            services,
            ports: own.ports.clone(),
            peers,
            dns: own.dns_server.as_ref().map(|server| {
                let stats = server.stats();
                NetworkDns {
                    listening: advertised.iter().map(ToString::to_string).collect(),
                    upstreams: stats.upstreams.iter().map(|it| it.address.to_string()).collect(),
                    revision: stats.revision,
                    cache_entries: stats.cache_entries,
                }
            }),
            etcd: own.etcd.iter().map(ToString::to_string).collect(),
            problems,
        }
    }
}

/// Returns whether handshakes were sent to a peer but nothing was ever received from it.
pub(crate) fn never_replied(peer: &NetworkPeer) -> bool {
    peer.alive == Some(false) && peer.rx_bytes == 0 && peer.tx_bytes > 0
}

/// Returns the diagnostic message for such a peer.
pub(crate) fn blocked_port_message(peer: &NetworkPeer) -> String {
    let port = peer.endpoint.rsplit_once(':').map_or("", |(_, port)| port);
    let peer_name = if peer.name.is_empty() { &peer.public_key } else { &peer.name };
    format!(
        "UDP port {port} is probably blocked on `{peer_name}` or on this node: handshakes are sent to {}, but nothing has \
         been received",
        peer.endpoint
    )
}

fn peer_from_device<'a>(
    peer: &PeerStatus,
    planned: impl Fn(smr_mesh::PublicKey) -> Option<&'a smr_mesh::Peer>,
) -> NetworkPeer {
    NetworkPeer {
        node: planned(peer.key.into()).and_then(|it| it.node),
        name: String::new(),
        public_key: peer.key.to_string(),
        endpoint: peer.endpoint.map(|it| it.to_string()).unwrap_or_default(),
        allowed_ips: peer.allowed_ips.iter().map(ToString::to_string).collect(),
        latest_handshake: peer.latest_handshake.and_then(timestamp),
        alive: peer.alive,
        rx_bytes: peer.rx_bytes,
        tx_bytes: peer.tx_bytes,
        loss_percent: f64::from(peer.loss) * 100.0,
        round_trip_micros: peer
            .round_trip
            .map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX)),
    }
}

fn timestamp(time: SystemTime) -> Option<Timestamp> {
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    Timestamp::from_millisecond(i64::try_from(since.as_millis()).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_rules_are_a_trouble_until_the_kernel_takes_them() {
        let shared = NetworkShared::new(NodeNetwork::default());
        let fail = |error| shared.set_host_outcome("host", Err((&error, "no rules".to_owned())));

        fail(HostError::NotPermitted { action: String::new() });
        assert!(shared.has_problem("host") && shared.troubles().is_empty());

        let source = std::io::ErrorKind::InvalidInput.into();
        fail(HostError::Firewall { action: String::new(), source });
        let subject = TroubleSubject::Host { setting: "host".to_owned() };
        assert_eq!(shared.troubles(), [(subject, "no rules".to_owned())]);

        shared.set_host_outcome("host", Ok(Vec::new()));
        assert!(!shared.has_problem("host") && shared.troubles().is_empty());
    }
}
