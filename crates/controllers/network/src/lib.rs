//! Container networking on a node: its subnet, the overlay, DNS, service addresses and the etcd
//! API.
//!
//! Start reading at [`Network`], which starts the components. The modules:
//!
//! - `lease` leases the node's subnet; `range` changes the cluster's address range on request.
//! - `overlay` gets peers and paths from `smr_mesh::plan` and applies them through `smr_overlay`
//!   and `smr_host_net`, recreating anything that is removed. `backend` has the differences between
//!   backends, and `rotation` rotates keys.
//! - `networks` leases subnets for networks with the `overlay` driver.
//! - `dns_service` serves DNS; `zone_diff` computes zone updates from endpoint changes.
//! - `services` maintains the kernel rules that forward virtual addresses to ready replicas;
//!   `service_plan` computes them.
//! - `ingress` publishes ports on this node and runs the HTTP proxy for routes. On the leader,
//!   `address_hook` announces the nodes that serve them.
//! - `applied_revisions` tracks which revision these three reflect. `endpoint_drain` delays stopping
//!   a container until no node routes to it and its connections are idle, or names what was missing.
//! - `dead_nodes` resets the connections to nodes that have died. `usable_networks` keeps replicas
//!   that need the overlay off a node where it has failed.
//! - `host_input` opens the host's firewall for containers; `etcd_api` serves leases and `custom`
//!   objects.
//! - `host_firewall` opens or reports the node's own ports. `narrow_paths` reports links that lose
//!   large packets.
//! - `host_reservations` publishes the addresses and ports that objects must leave to the host.
//!
//! With WireGuard, each node detects a silent peer on its own (`smr-overlay`, `device/liveness.rs`)
//! and relays through another node, even without a leader.
//!
//! The engine's networks and volumes are in `smr-agent` (`infrastructure`), and kernel
//! configuration is in `smr-host-net`.
//!
//! Invariant: a feature that the machine lacks is reported in the status and never prevents the
//! node from starting.

mod address_hook;
mod applied_revisions;
mod backend;
mod container_routes;
mod dead_nodes;
mod dns_clients;
mod dns_listener;
mod dns_service;
mod endpoint_drain;
mod error_chain;
mod etcd_api;
mod former_resolvers;
mod host_firewall;
mod host_input;
mod host_reservations;
mod host_settings;
mod ingress;
mod keys;
mod lease;
mod narrow_paths;
mod network;
mod networks;
mod node_subnet;
mod overlay;
mod own_network;
mod own_ports;
mod primaries;
mod purge;
mod range;
mod rotation;
mod runtime;
mod service_plan;
mod services;
mod status;
mod trace;
mod trace_names;
mod tunnel;
mod usable_networks;
mod zone_diff;

pub use address_hook::run_address_hook;
pub use applied_revisions::{AppliedRevisions, OwnWorkers};
pub use network::Network;
pub(crate) use network::NetworkContext;
pub use own_network::has_own_network;
pub use purge::{purge_network, remove_rules};
pub use range::check_range_for_join;
pub use runtime::NodeClientFactory;
pub use status::NetworkShared;
