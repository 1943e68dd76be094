//! What users ask of scheduled jobs and of the data of replicas.
//!
//! Out of scope: deciding about copies and restores (`smr-operations`), and carrying a request out
//! (`smr-leader`, `smr-agent`).
//!
//! Invariant: a request is one transaction, together with its event.

mod copies;
mod data;
mod forget;
mod jobs;
mod plans;
mod unmasked;
mod volume_placement;
