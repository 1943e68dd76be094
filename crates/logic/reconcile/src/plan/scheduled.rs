//! Planning for the replica of a job with a `schedule`. It has no container of its own: each run is a
//! one-off container, so that an apply never ends one.

use smr_model::{ImageState, ReplicaState};

use super::{DesiredReplica, RenderedTarget, steps::Planner};

impl Planner<'_> {
    /// Checks now what a run would need, so that a mistake fails the apply and not the first run.
    pub(super) fn await_runs(&mut self, desired: &DesiredReplica, target: &RenderedTarget) {
        if self.has_containers() {
            return self.remove_all(true);
        }
        let status = &self.replica.status;
        if status.state == ReplicaState::Scheduled && status.spec_hash == target.main_hash {
            return self.enter(ReplicaState::Scheduled, None);
        }
        if self.waits_for_retry() || !self.has_prerequisites(desired) || !self.has_images(target) {
            return;
        }
        if self.waits_for_access() {
            return;
        }
        let status = &mut self.replica.status;
        (status.exit_code, status.image_state) = (None, ImageState::Pulled);
        status.spec_hash.clone_from(&target.main_hash);
        self.enter(ReplicaState::Scheduled, None);
    }
}
