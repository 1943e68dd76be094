//! The overlay's pure planning logic: subnet leases, peers and relay paths.
//!
//! Start reading at [`plan()`], which derives one node's WireGuard peers and routes from the
//! leases, link reports and node health. The other entry points are:
//!
//! - [`choose_subnet`] and [`choose_isolated`] choose a node's subnets.
//! - [`allocate_addresses`] allocates the virtual addresses of services.
//! - [`LinkReport::observe`] builds a node's report on its links, and [`trace`] finds the path
//!   between nodes.
//! - [`conflicts`] and [`occupied`] detect ranges that clash with host networks or essential
//!   addresses.
//! - [`check_change`] validates a change of the cluster's address range.
//!
//! Leases and configuration use flannel's JSON under `/coreos.com/network/`, so a stock flanneld is
//! a valid peer. The crate uses no clock, socket or randomness: the same input gives the same plan,
//! and two nodes with the same input agree on the path between them.
//!
//! The WireGuard device is in `smr-overlay`; routes and firewalls are in `smr-host-net`.

mod change;
mod config;
mod conflict;
mod error;
mod essential_addresses;
mod isolated;
mod key;
mod lease;
mod mtu;
mod path;
mod path_probe;
mod plan;
mod ports;
mod report;
pub mod rotation;
mod services;
mod subnet;
mod transit;

pub use change::{ChangeEffects, ChangeRejected, FixedRange, RangeUsers, check_change};
pub use config::{Backend, DEFAULT_PORT, NetworkConfig};
pub use conflict::{Conflict, HostRoute, Origin, Severity, conflicts};
pub use error::ParseError;
pub use essential_addresses::{AddressOwner, EssentialAddress, RangeConflict, occupied, overlaps};
pub use isolated::{
    NoSubnet, PoolError, Pools, check_pool, choose_isolated, is_isolated_bridge, isolated_bridge,
    reserved,
};
pub use key::{PresharedKey, PublicKey};
pub use lease::{BackendData, Lease};
pub use mtu::{MINIMUM_MTU, assumed_path_mtu, max_packet, max_segment, mtu};
pub use path_probe::PathProbe;
pub use plan::{
    NextHops, Peer, Plan, PlanInput, Problem, VxlanPeer, device_addresses, gateways,
    peers_keep_client_address, plan, trace, transit_peers, vxlan_peers,
};
pub use ports::{
    HostPort, PortForwarding, PortRouting, PortTarget, PortTargets, TransitPath, TransitPeer,
    Transport,
};
pub use report::{Leases, LinkReport, Observation, Reports};
pub use services::{
    Addresses, FormerAddresses, ServicePlan, ServiceView, allocate_addresses, service_block,
};
pub use subnet::{Exhausted, SubnetKey, choose_subnet, subnets_of};
pub use transit::{NodeNumber, TRANSIT_RANGE, TRANSIT_RANGE_V6, Transit, is_transit_range};

/// The key of the network configuration.
pub const CONFIG_KEY: &str = "/coreos.com/network/config";

/// The key prefix of all leases.
pub const SUBNETS_PREFIX: &str = "/coreos.com/network/subnets/";
