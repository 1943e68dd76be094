//! What users ask of scheduled jobs and of the data of replicas.
//!
//! Out of scope: carrying a request out (`smr-leader`, `smr-agent`).
//!
//! Invariant: a request is one transaction, together with its event.

mod copies;
mod data;
mod forget;
mod jobs;
mod moves;
mod standby;
mod targets;
mod volume_placement;

pub use jobs::{job_run_key, job_state_key};
