//! What users ask of scheduled jobs and of the data of replicas. Start at [`Operations`].
//!
//! Out of scope: objects (`smr-control`), and carrying a request out (`smr-leader`, `smr-agent`).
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
use smr_control::Control;

/// The handle on which all operations of this crate are implemented.
#[derive(Debug, Clone, Copy)]
pub struct Operations<'a>(pub &'a Control);

impl std::ops::Deref for Operations<'_> {
    type Target = Control;

    fn deref(&self) -> &Control {
        self.0
    }
}
