//! Decides where a node sends the clients of published ports and HTTP routes.
//!
//! Start reading at [`Planner::plan`]. Its inputs are [`Exposures`], a cache of the objects with
//! ingress ports or routes and of their replicas, and the [`LocalState`] of this node. The
//! resulting [`Plan`] has the targets of each port and the backends of each route.
//!
//! `smr-network` applies the plan: `smr-host-net` turns ports into kernel rules, and `smr-proxy`
//! serves routes and the clients that the kernel cannot forward.
//!
//! [`find_conflict`] has the rules for which routes may exist together. [`entrances`] finds the nodes
//! that take visitors, and [`AddressHook`] decides when the leader announces them.
//!
//! Invariants: clients are sent only to ready replicas, and only through the routes and ports of the
//! replica's own release. A replica that stops being ready stays reachable for other nodes until
//! they have had time to notice. Nodes with the same state send a client with affinity to the same
//! replica.

mod address_hook;
mod claims;
mod entrances;
mod exposures;
mod failing_routes;
mod hash;
mod outages;
mod plan;
mod planner;
mod releases;
mod replica;
mod route_owners;
mod slots;

pub use address_hook::{AddressHook, HookStep};
pub use claims::{Conflict, find_conflict, guard_warnings};
pub use entrances::{EntranceRecords, Entrances, entrances};
pub use exposures::{Exposures, ObjectRoute};
pub use failing_routes::{FailingRoutes, RequestCounts};
pub use hash::stable_hash;
pub use outages::{Isolation, Outages, is_isolated, is_on_any};
pub use plan::{Backend, Plan, PortPlan, RoutePlan};
pub use planner::{DRAIN_TIME, LocalState, Planner};

/// The `setting` of the trouble that a node reports while its firewall closes a port of routes.
pub const CLOSED_PORTS_SETTING: &str = "route ports";
