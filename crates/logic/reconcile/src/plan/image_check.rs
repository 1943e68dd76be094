//! The health check of the image of a container that is ready without it.
//!
//! A first container gets clients and dependents at once, because many images have a check that never
//! passes in a given setup. A wait for the release still needs the result, so the status says
//! that it is outstanding.

use std::sync::Arc;

use smr_model::{Reason, ReasonCode};

use super::{Action, DesiredReplica, RenderedTarget, Replica, steps::Planner};
use crate::observed_container::ObservedContainer;

impl Planner<'_> {
    /// Returns the reason of a ready container whose image has a check without a result.
    pub(super) fn unproven_reason(
        &self,
        desired: &DesiredReplica,
        target: &RenderedTarget,
        main: &ObservedContainer,
    ) -> Option<Reason> {
        let is_unproven = main.details.health == "starting"
            && target.rendered.readiness.is_empty()
            && desired.kept.is_none()
            && self.replica.memory.ready_id.as_ref() != Some(&main.id);

        let message = "the health check of its image has not passed yet";
        is_unproven.then(|| Reason::new(ReasonCode::HealthStarting, message))
    }

    /// The engine runs its first check only after a whole interval, so the node runs it sooner. A replica has one
    /// action at a time, and this one lasts until there is a result, so it gives way to all other work.
    pub(super) fn check_image_early(
        &mut self,
        target: &Arc<RenderedTarget>,
        main: &ObservedContainer,
    ) {
        let Replica { status, memory, previous, .. } = &*self.replica;
        let is_unproven =
            status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::HealthStarting);
        let has_other_work = !target.rendered.liveness.is_empty()
            || previous.is_some()
            || memory.claim_at.is_some_and(|at| at > self.now);
        if !is_unproven || has_other_work {
            return;
        }

        if let Some(at) = memory.check_at.filter(|at| *at > self.now) {
            return self.wake_at(at);
        }
        let probe = Action::Readiness { id: main.id.clone(), target: Arc::clone(target) };
        self.start_action(probe, &target.main_hash);
    }
}
