//! The desired forwarding of published ports on one node. `smr-ingress` computes it, and the host
//! driver turns it into kernel rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
};

use ipnet::IpNet;

use crate::NodeNumber;

/// The transport protocol of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// A port on the host, displayed as `8080/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// The protocol.
    pub transport: Transport,
    /// The port number.
    pub number: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.transport {
            Transport::Tcp => write!(f, "{}/tcp", self.number),
            Transport::Udp => write!(f, "{}/udp", self.number),
        }
    }
}

/// Where the kernel sends a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortTarget {
    /// A replica on this node.
    Local(SocketAddr),
    /// Another node, at its [`Transit::Port`](crate::Transit::Port) address and the same port.
    Node(NodeNumber),
}

/// The forwarding of one port for clients of one address family.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortTargets {
    /// The slots for clients that connect to this node. A target that fills several slots gets a
    /// larger share.
    pub entry: Vec<PortTarget>,
    /// The slots for clients that another node forwarded here: local replicas only. A replica stays
    /// here after it left `entry`, until the other nodes have stopped forwarding to it.
    pub forwarded: Vec<SocketAddr>,
}

/// The forwarding of one published port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortForwarding {
    /// The object, such as `shop/web`, for the rule's comment.
    pub name: String,
    /// The targets for IPv4 clients. While `entry` is empty, their packets are dropped for 10 s, so
    /// that they retransmit and wait for a replica. After that they are refused.
    pub v4: PortTargets,
    /// The targets for IPv6 clients. While `entry` is empty, they are not translated and reach the
    /// node's relay socket.
    pub v6: PortTargets,
    /// Whether a hash of the client's address picks the slot. Otherwise slots take turns.
    pub has_affinity: bool,
    /// The clients that may connect; empty allows all.
    pub allow: Vec<IpNet>,
}

/// The path to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransitPath {
    /// The overlay device; empty for `host-gw`.
    pub device: String,
    /// This node's overlay address, used as the source of its own and of masqueraded connections.
    pub source: Ipv4Addr,
    /// Whether the backend carries packets with any source address. If it does not, the entry node
    /// masquerades the clients that it forwards.
    pub keeps_client_address: bool,
    /// The other nodes.
    pub peers: BTreeMap<NodeNumber, TransitPeer>,
}

/// Another node, as the rules for published ports need to know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransitPeer {
    /// The node's address outside the overlay.
    pub address: IpAddr,
    /// The next hop to the node's transit addresses; `None` if the device finds the node itself.
    pub gateway: Option<Ipv4Addr>,
    /// Whether the node would drop the IPv6 clients that are forwarded to it.
    pub lacks_ipv6_forwarding: bool,
}

/// The desired forwarding of all published ports on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortRouting {
    /// This node.
    pub node: NodeNumber,
    /// The path to other nodes; `None` without an overlay.
    pub transit: Option<TransitPath>,
    /// The published ports.
    pub ports: BTreeMap<HostPort, PortForwarding>,
    /// The `ports` that another program uses on this node. Only clients that other nodes forward are
    /// translated.
    pub used_by_others: BTreeSet<HostPort>,
    /// Ports whose socket is about to close for a restart. New connections are dropped for 10 s, so
    /// that clients retransmit instead of being refused.
    pub paused: BTreeSet<HostPort>,
    /// The local replicas that the proxies of other nodes connect to: from a
    /// [`Transit::Replica`](crate::Transit::Replica) address and port to the container's.
    pub replicas: BTreeMap<(Transport, SocketAddrV4), SocketAddrV4>,
    /// Whether this node's proxy connects to replicas on other nodes.
    pub has_remote_backends: bool,
    /// The subnets of the engine's bridges, by interface name.
    pub bridges: BTreeMap<String, Vec<IpNet>>,
}
