//! The scheduler: assigns replicas to nodes as a pure function of nodes, definitions and current
//! assignments.
//!
//! Start reading at [`schedule`], which takes a [`Cluster`] and returns each replica's node or the
//! reason it has none. [`explain`] lists the filters that rejected each node. Both use
//! [`Scheduler`], which is incremental, so that one change among 100,000 replicas is cheap.
//!
//! The rules, in short:
//!
//! - An assigned replica stays on its node. It moves if the node is lost or drained, if its
//!   definition changed and the node no longer fits, or if its policy allows it ([`Scheduler`]).
//! - Without `spread` or `placement`, replicas run on the home node, where the object was applied.
//!   `spread` assigns contiguous chunks ([`chunks`]). `placement` applies filters and then a
//!   strategy.
//! - Nodes that fit are ranked by fewest violated preferences, then the most even spread over
//!   `spreadOver`, then the strategy, then the lowest id.
//! - Reservations count, limits do not. A replica that still runs its old definition counts with
//!   its old reservations.
//!
//! The crate uses no clock or randomness, and its result does not depend on the input order.

mod chunks;
mod decision;
mod explanation;
mod matcher;
mod node;
mod reason;
mod rules;
mod scheduler;
mod workload;

pub use chunks::{chunk_of, chunks};
pub use decision::{Change, Decision, Move, Placement};
pub use explanation::{Explanation, NodeVerdict, Refused};
pub use matcher::{platform_arch, runs_natively};
pub use node::Node;
pub use rules::{HostPort, Request, runs_where_applied};
pub use scheduler::{LostReplica, Scheduler, rehearse_losses};
pub use workload::{KeptContainer, Replica, Workload};

use jiff::Timestamp;
use smr_model::ReplicaKey;

/// All inputs to scheduling.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The current time, used for grace periods.
    pub now: Timestamp,
    /// All members.
    pub nodes: Vec<Node>,
    /// All `containers` objects.
    pub workloads: Vec<Workload>,
}

/// Schedules all replicas. Replicas that are not in the result should no longer exist.
pub fn schedule(cluster: &Cluster) -> Placement {
    let mut scheduler = Scheduler::from_cluster(cluster);
    let changes = scheduler.settle(cluster.now);
    let decisions =
        changes.into_iter().filter_map(|change| Some((change.key, change.decision?))).collect();
    Placement { decisions, recheck: scheduler.recheck() }
}

/// Explains a replica's placement by listing every node with the filters that reject it. Returns
/// `None` for an unknown replica.
pub fn explain(cluster: &Cluster, key: &ReplicaKey) -> Option<Explanation> {
    let mut scheduler = Scheduler::from_cluster(cluster);
    scheduler.settle(cluster.now);
    scheduler.explain(key)
}
