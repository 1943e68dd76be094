//! The observed state of a managed container.

use jiff::Timestamp;
use smr_model::{EngineState, Mount};

use crate::container_details::ContainerDetails;

/// The container state that planning needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedContainer {
    /// Container id.
    pub id: String,
    /// The state reported by the engine.
    pub state: EngineState,
    /// Exit code of the last run.
    pub exit_code: Option<i64>,
    /// Whether it was OOM-killed.
    pub oom_killed: bool,
    /// Start of the last run.
    pub started_at: Option<Timestamp>,
    /// End of the last run.
    pub finished_at: Option<Timestamp>,
    /// Digest of the spec it was created from.
    pub spec_hash: String,
    /// Its volume and bind mounts.
    pub mounts: Vec<Mount>,
    /// What only the status needs.
    pub details: Box<ContainerDetails>,
}

impl ObservedContainer {
    /// Returns whether the main process has exited.
    pub fn has_exited(&self) -> bool {
        matches!(self.state, EngineState::Exited | EngineState::Dead)
    }

    /// Returns whether the container is running, paused or restarting.
    pub fn is_running(&self) -> bool {
        matches!(self.state, EngineState::Running | EngineState::Paused | EngineState::Restarting)
    }
}
