//! Where replicas go and how changes reach them: the controller that the leader runs, without store and clock.
//!
//! Start reading at [`Controller`]. It is told of every change of the keyspace, asks the rollout planner
//! (`smr-reconcile`) and the scheduler (`smr-scheduler`) about the objects that are concerned, and gives what is to be
//! written as an [`AssignmentBatch`]. The leader's loop (`smr-leader`, `placement.rs`) and the simulator drive the same one.
//!
//! Not here: reading and writing (`smr-leader`, `smr-control`), what fits where (`smr-scheduler`).
//!
//! Invariants: everything is decided from full state, so a new leader goes on where the old one stopped; every write is
//! compared with what it was decided on.

mod batch;
mod blocked;
mod claim;
mod controller;
mod decide;
mod garbage;
mod membership;
mod nodes;
mod object;
mod volumes;

pub use batch::{AssignmentBatch, Pack};
pub use claim::{ClaimCheck, check_claims};
pub use controller::{Controller, Decode};
pub use garbage::{Removal, garbage};
pub use membership::Copies;
pub use nodes::{NODE_PREFIXES, Nodes, parse};
pub use object::Applied;
pub use volumes::{
    Newcomer, VOLUME_SEARCH, VOLUME_UNCLEAR, VolumeDirectory, VolumeNode, VolumeVerdict,
};

/// Group and name of a `containers` object.
pub type GroupName = (String, String);
