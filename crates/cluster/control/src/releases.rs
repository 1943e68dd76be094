//! Releases of services: rollouts, rollbacks, new generations without an apply, and the answer to a wait.
//!
//! Here belongs what users ask about, or do to, a service's generations. The leader advances them.

pub(crate) mod next_generation;
pub(crate) mod rollback;
pub(crate) mod rollouts;
pub(crate) mod verdicts;

use crate::Control;

/// Follows and steers the releases of services. [`Control::releases`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ReleasesHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for rollouts, rollbacks, restarts and waits.
    pub fn releases(&self) -> ReleasesHandle<'_> {
        ReleasesHandle { control: self }
    }
}
