//! Planning for a replica whose data is being copied or replaced.

use smr_model::{Reason, ReplicaState};

use super::{DesiredReplica, steps::Planner};

/// Reason code: the replica waits for work on its data.
pub const DATA_BUSY: &str = "DataBusy";

/// What work on its data asks of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataHold {
    /// Whether its containers must stop. Otherwise they are only left as they are.
    pub stops: bool,
    /// Why, for its status.
    pub message: String,
}

impl Planner<'_> {
    /// Starts nothing. What is stopped here starts again when the hold ends, also if a crash of smr
    /// ends it.
    pub(super) fn hold_for_data(&mut self, desired: &DesiredReplica, hold: &DataHold) {
        if self.replica.is_running() {
            if !hold.stops {
                return;
            }
            // A kept container starts only on request, so its last start is pending again.
            if let Some(run) = &mut self.replica.status.run {
                run.starts = None;
            }
            return self.stop(desired);
        }
        if !self.replica.status.state.is_inactive() {
            self.enter(ReplicaState::Pending, Some(Reason::new(DATA_BUSY, &hold.message)));
        }
    }
}
