//! The replica controller of a node: turns state changes into actions and status reports.
//!
//! Start reading at [`Controller`]. Its inputs are keyspace changes, container events, action
//! outcomes and the time. It plans the affected replicas with `smr-reconcile` and emits
//! [`Command`]s to run or cancel actions and to report statuses. It is level-triggered: every pass
//! looks at a replica's full state, so a lost notification only causes a delay. The node agent
//! (`smr-agent`) and the simulator drive the same controller.
//!
//! Other crates handle containers, networks and files (`smr-agent`, `smr-engine`), storage
//! (`smr-control`), and the choice of a replica's next action (`smr-reconcile`).
//!
//! Invariants:
//!
//! - Each replica has at most one action in progress.
//! - No action starts until the node has caught up with the cluster, or has failed to confirm that.
//! - State is never replaced by older state.

mod cluster;
mod command;
mod controller;
mod desired;
mod engine;
mod generation;
mod image;
mod namespaces;
mod node_state;
mod power_off;
mod primary;
mod records;
mod rejoin;
mod removal_order;
mod replica_entry;
mod restrictions;
mod secrets;
mod seeds;
mod sole_writers;
mod swarm_health;
mod writers;

pub use cluster::{PREFIXES, watch_range};
pub use command::{Command, Report};
pub use controller::Controller;
pub use engine::{ContainerChange, ContainerEvent, ListedContainer};
pub use node_state::Infrastructure;
pub use power_off::RemainingReplica;
pub use primary::PrimaryCheck;
pub use records::{ObjectView, Records};
pub use restrictions::OneOffContainer;
pub use sole_writers::{Quorum, SoleWriter};
