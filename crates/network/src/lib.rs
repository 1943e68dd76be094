//! The network of containers on a node: a subnet, the overlay, names, and the view for etcd clients.
//!
//! Start reading at [`Network`], which starts the parts that run. The modules:
//!
//! * `lease` gets the subnet of the node, `range` changes the address range of the cluster on request;
//! * `overlay` asks `smr_mesh::plan` who is a peer and which way packets go, and has `smr_overlay` make it so, again
//!   when somebody takes something away; what backends differ in is in `backend`; `rotation` changes keys;
//! * `networks` leases for networks with driver `overlay`;
//! * `names` answers; `zone_diff` says what changes in the zone when endpoints do;
//! * `services` leads virtual addresses to ready replicas by the kernel's rules; `service_plan` says where each leads;
//! * `answered` says how new names and these rules are; `endpoint_drain` waits until no node leads to a container that is
//!   about to be stopped, and until its connections are quiet;
//! * `ingress` lets containers past the host's firewall to ask, `etcd_api` shows leases and `custom` objects;
//! * `ground` says what objects have to leave to the host.
//!
//! With WireGuard, each end notices a silent peer itself (`smr-overlay`, `device/liveness.rs`) and sends by way of another
//! node, also without a leader.
//!
//! Not here: networks and volumes of the engine (`smr-agent`, `infrastructure`), what the kernel is told
//! (`smr-overlay`).
//!
//! Invariants: what is missing on the machine is told in the status and keeps no node from starting.

mod answered;
mod askers;
mod backend;
mod container_routes;
mod dns_listener;
mod endpoint_drain;
mod etcd_api;
mod ground;
mod ingress;
mod keys;
mod lease;
mod names;
mod network;
mod networks;
mod overlay;
mod own_network;
mod own_ports;
mod purge;
mod range;
mod rotation;
mod runtime;
mod service_plan;
mod services;
mod status;
mod trace;
mod trace_names;
mod zone_diff;

pub use answered::Answered;
pub use network::Network;
pub(crate) use network::Part;
pub use own_network::has_own_network;
pub use purge::{purge_network, remove_rules};
pub use runtime::OtherNodes;
pub use status::Shared;
