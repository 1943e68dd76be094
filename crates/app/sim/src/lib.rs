//! Deterministic simulation of whole clusters in one thread: the real planners and state machine,
//! with simulated time, consensus, networks, disks, engines, users and faults.
//!
//! Start reading at [`run`], then `world.rs` (events), `node.rs` (a node's components), `faults.rs`
//! and `user.rs` (inputs), and `invariants.rs` and `checks.rs` (invariants).
//!
//! The real code is `smr-state`, `smr-placement`, `smr-replicas`, `smr-membership`,
//! `smr-ingress`, `smr-operations`, their dependencies and the keyspace layout. `leader.rs` drives the leader's
//! controllers and `agent.rs` each node's. `raft.rs` is an exact model that stands in for openraft.
//!
//! The same seed produces the same sequence of events.

mod accidents;
mod agent;
mod bug;
mod call;
mod check;
mod checks;
mod connections;
mod context;
mod database;
mod disk;
mod engine;
mod faults;
mod ingress;
mod invariants;
mod jobs;
mod leader;
mod ledger;
pub mod linearizability;
mod log;
mod members;
mod mirror;
mod network;
mod node;
mod operations;
mod options;
mod plain_keyspace;
mod project_data;
mod raft;
mod random;
mod releases;
mod replica;
mod scenarios;
mod snapshot;
mod take_overs;
mod time;
mod trace;
mod user;
mod voter_config;
mod workers;
mod world;

pub use accidents::{Accident, accident};
pub use bug::Bug;
pub use check::{Check, Failure};
pub use ingress::ConnectionCounts;
pub use jobs::scheduled_job;
pub use ledger::DataCounts;
pub use members::{MemberStops, members};
pub use project_data::{ProjectCrash, ProjectOperation, project_operation};
pub use releases::{interrupted_releases, random_releases};
pub use scenarios::{Operation, interrupted, lost_link, lost_links, power_cut, stale_read};
pub use take_overs::{Mishap, TakeOverRunner, take_over};
pub use workers::{lost_manager, restricted_workers};

pub use options::{Interruption, Options};
use world::World;

/// The result of a simulation.
#[derive(Debug, Clone)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The number of steps taken.
    pub steps: u64,
    /// The number of events processed.
    pub events: u64,
    /// Simulated time in milliseconds.
    pub millis: u64,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of reads and writes checked for linearizability.
    pub operations: usize,
    /// The connections to ingress ports and routes.
    pub connections: ConnectionCounts,
    /// What has happened to the database.
    pub data: DataCounts,
    /// A digest of the run: the event count, the log length and the retained trace.
    pub digest: u64,
    /// The first violated invariant, if any.
    pub failure: Option<Failure>,
    /// The end of the trace, or all of it.
    pub story: String,
}

/// Simulates one seed.
pub fn run(options: Options) -> Report {
    let mut world = World::new(options);
    while world.steps > 0 && world.advance() {}
    report(world)
}

/// Lets the cluster settle and builds the report.
fn report(mut world: World) -> Report {
    if world.checker.failure().is_none() {
        world.settle();
    }
    let trace = world.trace.text();
    Report {
        seed: world.options.seed,
        steps: world.steps_taken,
        events: world.events,
        millis: world.now,
        acknowledged: world.checker.acknowledged,
        operations: world.users.history.len(),
        connections: world.clients.counts,
        data: world.ledger.counts,
        digest: random::fnv(world.events ^ world.checker.committed_count(), trace.as_bytes()),
        failure: world.checker.failure().cloned(),
        story: trace,
    }
}
