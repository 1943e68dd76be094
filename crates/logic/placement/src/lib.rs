//! The leader's placement and rollout controller, free of storage and clock access.
//!
//! Start reading at [`Controller`]. It receives every keyspace change, runs the rollout planner
//! (`rollout.rs`) and the scheduler (`smr-scheduler`) on the affected objects, and returns the
//! writes as an [`AssignmentBatch`]. The leader's loop (`smr-leader`, `placement.rs`) and the
//! simulator drive the same controller.
//!
//! Rollouts move assignments from one generation to the next in batches, gated by
//! readiness. Their only state is a record in the keyspace, so a new leader can continue them.
//! Changing only the replica count does not start a rollout. [`release`] decides which generation a
//! rollback returns to. [`project`] orders the services of a Compose project, and `verdict.rs` judges
//! each generation.
//!
//! Not here: reading and writing (`smr-leader`, `smr-control`), node selection (`smr-scheduler`).
//!
//! Invariants: decisions use the full state, so a new leader continues where the previous one
//! stopped; every write compares the state it was based on.

mod awaited_jobs;
mod batch;
mod claim;
mod controller;
mod copies;
mod decide;
mod drain;
mod first_start;
mod garbage;
mod images;
mod members;
mod membership;
mod nodes;
mod object;
mod outgrown_files;
mod port_conflicts;
pub mod project;
pub mod release;
mod returns;
mod rollout;
mod start_failures;
mod survival;
mod verdict;
mod volume_removals;
mod volumes;

pub use batch::{AssignmentBatch, ObjectTxn};
pub use claim::{ClaimCheck, check_claims};
pub use controller::{Controller, Decode};
pub use garbage::{Removal, garbage};
pub use images::{GenerationImages, RecordedImage, RecordedImages, ReplicaNode, TagImages};
pub use membership::RaftMembers;
pub use nodes::{NODE_PREFIXES, Nodes};
pub use object::{AppliedObject, GenerationCause};
pub use survival::{SurvivalFacts, survival};
pub use volumes::{UnlocatedReplica, VolumeDirectory, VolumeNode, VolumePlacement};
