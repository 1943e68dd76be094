//! The leader's controllers: node health, voters, placement, rollouts and garbage collection.
//!
//! Start reading at [`Leader`], then `term.rs` (the state of one term) and `placement.rs` (the
//! busiest controller). `smr-membership`, `smr-scheduler` and `smr-reconcile` make the decisions;
//! this crate supplies their inputs and writes their results.
//!
//! Not here: communication between nodes (the node implements [`PeerProbe`]), elections
//! (`smr-store`), containers (`smr-agent`).
//!
//! Invariants: controllers run only while this node is the leader and has applied all writes of
//! previous leaders; every write compares the state it was based on and is valid only within the
//! term; decisions use the full state, so a new leader continues where the previous one stopped.

mod disk_space;
mod drained;
mod encryption;
mod error;
mod finished;
mod garbage_collection;
mod health;
mod image_updates;
mod jobs;
mod leader;
mod members;
mod options;
mod orphans;
mod placement;
mod probe;
mod rollbacks;
mod service_addresses;
mod settings;
mod term;
mod unmasked;

pub use leader::Leader;
pub use options::{Controller, Options};
pub use probe::{PeerProbe, PingStatus, ProbeError};
pub use settings::Settings;
pub use unmasked::remove_unmasked_messages;
