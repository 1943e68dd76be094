//! Releases a Compose project as a whole.
//!
//! An apply stores all new generations at once, but they must not all start at once: a worker would
//! run new code on the old schema. So the apply also stores a [`ProjectRelease`](smr_model::ProjectRelease), which
//! [`plan_release`] computes. It has a gate for each service that must wait. The leader opens the
//! gates in order (`advance.rs`), and `driver.rs` applies them to rollouts and assignments.

mod advance;
mod driver;
mod lost_runs;
mod plan;
mod succession;

pub(crate) use advance::GateState;
pub use plan::{Author, Member, ProjectChange, ReleasePlan, StoredOrphan, plan_release};
