//! Service endpoints as seen from one node, derived from replica statuses, their objects and their
//! nodes.
//!
//! Start reading at [`Endpoints`]. It consumes keyspace changes, lists every serving [`Endpoint`],
//! and reports what may have changed since the last call, so that DNS can be updated incrementally.
//!
//! [`Services`] runs on the leader and allocates the virtual addresses of objects.
//!
//! The DNS zone is built in `smr-network`. Readiness is decided by each container's node and
//! reported in the status.
//!
//! Invariants: endpoints of another node are listed only if their address is in the overlay and the
//! node is not down. This node's endpoints come from local state, however stale the keyspace is.

mod aliases;
mod endpoints;
mod local;
mod members;
mod rank;
mod record;
mod services;

pub use endpoints::{Endpoint, EndpointChanges, Endpoints, Links, OwnNames, OwnPrimaries};
pub use local::{Condition, ExposedPorts, LocalEndpoints};
pub use services::{AddressRange, ServiceChanges, Services};

/// The network that spans all nodes.
pub const CLUSTER: &str = "cluster";
