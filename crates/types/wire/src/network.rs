//! The network between containers: subnets, peers, names.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The container network as seen from one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkStatus {
    /// Name of the node.
    pub node: String,
    /// Whether it takes part in the overlay.
    pub enabled: bool,
    /// `wireguard`, `wireguard-kernel`, `vxlan` or `none`; only the first two encrypt.
    pub backend: String,
    /// Address range of the cluster network.
    pub cidr: String,
    /// Subnet of the node; empty while it has none.
    #[serde(default)]
    pub subnet: String,
    /// Address of the node in it, as containers see it.
    #[serde(default)]
    pub gateway: String,
    /// Address to which other nodes send overlay packets.
    #[serde(default)]
    pub public_address: String,
    /// UDP port of the overlay; 0 if the backend needs none.
    pub port: u16,
    /// WireGuard key of the node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub public_key: String,
    /// Creation time of that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub key_made: Option<Timestamp>,
    /// Time of the next automatic key rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub key_due: Option<Timestamp>,
    /// Progress of a key rotation; empty if none is in progress.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_change: String,
    /// Interface towards other nodes.
    pub interface: String,
    /// Bridge of the containers.
    pub bridge: String,
    /// MTU of containers in bytes; 0 while unknown.
    pub mtu: u16,
    /// Whether a tunnel device forwards packets to other nodes.
    pub carries: bool,
    /// Packets dropped by the device, by reason.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub drops: std::collections::BTreeMap<String, u64>,
    /// All subnet leases.
    pub leases: Vec<NetworkLease>,
    /// Networks with driver `overlay`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkSubnet>,
    /// Virtual addresses of services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<NetworkService>,
    /// Ports that this node opens for clients outside the cluster: ingress ports, and those of its
    /// HTTP proxy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<NetworkPort>,
    /// Peers of the device.
    pub peers: Vec<NetworkPeer>,
    /// The resolver; `None` when there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<NetworkDns>,
    /// Endpoints of the read-only view for etcd clients.
    #[serde(default)]
    pub etcd: Vec<String>,
    /// Problems found, one sentence each.
    #[serde(default)]
    pub problems: Vec<String>,
}

/// A leased subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkLease {
    /// The subnet.
    pub subnet: String,
    /// Id of the node; `None` for a foreign flannel peer, and for virtual addresses of services, which belong to no node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Name of the node.
    #[serde(default)]
    pub name: String,
    /// Public address of the lease holder.
    pub public_address: String,
    /// Backend type; `smr-services` for virtual addresses.
    pub backend: String,
    /// Name of the isolated network it belongs to; empty for the cluster network.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub network: String,
}

/// A network with driver `overlay`, as seen from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkSubnet {
    /// Its name.
    pub network: String,
    /// Its object; empty when that was removed.
    #[serde(default)]
    pub object: String,
    /// Subnet of the node; empty until a replica on it needs one.
    #[serde(default)]
    pub subnet: String,
    /// Bridge of the containers.
    #[serde(default)]
    pub bridge: String,
    /// MTU of containers in bytes; 0 without a subnet.
    #[serde(default)]
    pub mtu: u16,
    /// How many nodes have a subnet of it.
    #[serde(default)]
    pub nodes: usize,
    /// Whether traffic is blocked from leaving the network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// Why the node has no subnet although it needs one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

/// The virtual address of a service in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkService {
    /// Group and name of the object, `shop/web`.
    pub object: String,
    /// Name of the network.
    pub network: String,
    /// The address.
    pub address: String,
    /// Whether the node routes connections on this address to replicas. If not, the name resolves
    /// to the replicas' own addresses.
    pub active: bool,
}

/// A port for clients outside the cluster, as seen from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPort {
    /// Number and protocol, `8080/tcp`.
    pub port: String,
    /// Group and name of the object that it leads to, `shop/web`; empty for the HTTP proxy.
    pub object: String,
    /// Number of ready replicas that this node sends clients to; `None` for the HTTP proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<usize>,
    /// What serves the port on this node.
    pub served_by: PortServer,
}

/// What serves a port on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PortServer {
    /// Kernel rules. Replicas see the client's address, and connections survive a restart of `smr`.
    Kernel,
    /// The relay in the node's process.
    Relay,
    /// The node's HTTP proxy.
    Proxy,
    /// A local container that publishes the same port with `mode: host`.
    Container,
    /// Nothing; `problems` has the reason.
    #[default]
    Nothing,
}

/// Which nodes check their firewall.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RoutePortQuery {
    /// Only the responding node.
    pub local: bool,
}

/// Whether the hosts' own firewalls admit the visitors of routes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RoutePortCheck {
    /// Whether some node may admit them over plain HTTP.
    pub admits_http: bool,
    /// Whether some node may admit them over HTTPS.
    pub admits_https: bool,
    /// The ports that were found closed to everybody.
    pub closed: Vec<ClosedRoutePort>,
}

/// A port for routes that a host's firewall closes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClosedRoutePort {
    /// Name of the node.
    pub node: String,
    /// Whether the port serves HTTPS.
    pub is_tls: bool,
    /// The chain that closes it, and the remedy.
    pub message: String,
}

/// A peer of the overlay's device.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPeer {
    /// Id of the node; `None` for a foreign flannel peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Name of the node.
    #[serde(default)]
    pub name: String,
    /// Its WireGuard key; empty for a backend that does not encrypt.
    pub public_key: String,
    /// Source address of its last packet, or else its advertised endpoint.
    #[serde(default)]
    pub endpoint: String,
    /// Networks routed to it: its own, and those it relays.
    #[serde(default)]
    pub allowed_ips: Vec<String>,
    /// Time of the last handshake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub latest_handshake: Option<Timestamp>,
    /// Whether it responds; `None` until it has been contacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alive: Option<bool>,
    /// Bytes received.
    pub rx_bytes: u64,
    /// Bytes sent.
    pub tx_bytes: u64,
    /// Estimated packet loss in percent.
    #[serde(default)]
    pub loss_percent: f64,
    /// How long the last handshake took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_micros: Option<u64>,
}

/// The resolver of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkDns {
    /// Listen addresses.
    pub listening: Vec<String>,
    /// Upstream servers for external names.
    pub upstreams: Vec<String>,
    /// Keyspace revision that its zone reflects.
    pub revision: u64,
    /// Number of cached upstream answers.
    pub cache_entries: u64,
}

/// The route of a packet from a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkTrace {
    /// The requested destination.
    pub host: String,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// The steps of the route, in order.
    pub steps: Vec<TraceStep>,
}

/// One step of a packet's route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceStep {
    /// Kind of step: `name`, `node`, `subnet`, `path`, `relay`, `peer`, ...
    pub what: String,
    /// Human-readable details.
    pub detail: String,
    /// Whether the packet gets past it.
    pub ok: bool,
}

/// A request to rotate the WireGuard keys of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyRotationRequest {
    /// Names or ids; the responding node when empty.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Rotate on every node that has a key.
    #[serde(default)]
    pub all: bool,
}

/// The nodes on which a key rotation was requested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRotation {
    /// Names of the nodes that rotate now.
    pub nodes: Vec<String>,
    /// Names of the nodes that are down and rotate when they return.
    #[serde(default)]
    pub down: Vec<String>,
}

/// A range for the network of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkRange {
    /// The range, `10.20.0.0/16`.
    pub cidr: String,
    /// Prefix length of node subnets; unchanged when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_len: Option<u8>,
}

/// A request to change the network's range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkChange {
    /// The new range.
    pub to: NetworkRange,
    /// Only report what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// The actual or predicted result of a range change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkChanged {
    /// The previous range.
    pub from: NetworkRange,
    /// The new range.
    pub to: NetworkRange,
    /// Nodes that get another subnet.
    pub moves: Vec<String>,
    /// Conflicts that block the change, each with a suggested fix.
    pub refusals: Vec<String>,
    /// Problems that do not block the change.
    pub warnings: Vec<String>,
    /// Whether it was changed.
    pub done: bool,
}

/// A node's conflicts with a proposed network range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkFit {
    /// Name of the node.
    pub node: String,
    /// Conflicts that block the change.
    pub refusals: Vec<String>,
    /// Problems that do not block the change.
    pub warnings: Vec<String>,
}
