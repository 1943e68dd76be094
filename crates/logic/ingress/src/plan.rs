//! The planner's result: the targets of each published port and the backends of each route.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use smr_mesh::{HostPort, PortForwarding, Transport};
use smr_model::{
    ReplicaKey, ServiceKey,
    spec::{ProxyProtocol, Route},
};

/// Where one node sends clients from outside.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The ports with `mode: ingress`.
    pub ports: BTreeMap<HostPort, PortPlan>,
    /// The HTTP routes. While an object's releases differ in the options of a host and path, each
    /// has its own entry.
    pub routes: Vec<RoutePlan>,
    /// What the routes of stopped objects show.
    pub maintenance: BTreeMap<ServiceKey, String>,
    /// The transit addresses of this node's replicas, each with the container's address.
    pub local_replicas: BTreeMap<(Transport, SocketAddrV4), SocketAddrV4>,
    /// The objects that have ingress ports or routes.
    pub objects: BTreeSet<ServiceKey>,
    /// The reasons why ready replicas get no clients, one sentence each.
    pub problems: Vec<String>,
    /// The time at which the plan changes even if its inputs do not.
    pub expires_at: Option<Duration>,
}

/// A ready replica, as a proxy on this node connects to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// The replica.
    pub replica: Arc<ReplicaKey>,
    /// The container's address, or a transit address if it runs on another node.
    pub address: SocketAddr,
}

/// One published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortPlan {
    /// The kernel's part.
    pub forwarding: PortForwarding,
    /// The ready replicas, for clients that the kernel cannot forward.
    pub backends: Vec<Backend>,
    /// The header that starts each connection. The kernel cannot add one, so the relay then serves
    /// all clients.
    pub proxy_protocol: Option<ProxyProtocol>,
}

/// One HTTP route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutePlan {
    /// The object that defines it.
    pub object: ServiceKey,
    /// The definition.
    pub route: Route,
    /// The ready replicas.
    pub backends: Vec<Backend>,
}
