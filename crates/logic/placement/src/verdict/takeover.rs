//! Judges a service that starts in the place of a stopped orphan.
//!
//! Elsewhere a node may retry a start for ever, because the previous release serves meanwhile, or
//! there was none. Here each retry prolongs an outage that the orphan could end.

use jiff::Timestamp;
use smr_model::{Assignment, ReasonCode, ReleaseState, ReleaseStatus, ReplicaState};

use crate::{
    Controller,
    object::{CurrentGeneration, Object},
    rollout::after,
};

impl Controller {
    /// Returns the verdict on a successor that is not ready, and its deadline if that is still to come.
    pub(super) fn judge_takeover(
        &self,
        object: &Object,
        current: &CurrentGeneration,
        now: Timestamp,
    ) -> (ReleaseStatus, Option<Timestamp>) {
        let failed = |why| (ReleaseStatus::new(ReleaseState::Failed, why), None);
        let mut started = None;

        for (index, (assignment, _)) in object.own_assignments() {
            if assignment.generation != current.generation
                || crate::project::is_withheld(assignment)
            {
                continue;
            }
            if let Some(why) = obstacle(object, *index, assignment) {
                return failed(format!("replica {index} cannot start: {why}"));
            }

            // The time in which its node or the leader was away does not count.
            let available = assignment.node.map(|node| self.nodes.available_since(node));
            started = started.max(available).max(Some(assignment.since.max(self.loaded_at)));
        }

        let limit = self.ready_within.saturating_add(current.readiness_timeout);
        match started.map(|started| after(started, limit)) {
            Some(deadline) if deadline <= now => {
                failed(format!("it was not ready within {} s", limit.as_secs()))
            }
            deadline => (ReleaseState::Progressing.into(), deadline),
        }
    }
}

/// Returns why an attempt to place or start a replica has failed, if one has.
fn obstacle(object: &Object, index: u32, assignment: &Assignment) -> Option<String> {
    if assignment.node.is_none() {
        let reason = assignment.reason.as_ref()?;
        return (reason.code == ReasonCode::Unschedulable).then(|| reason.message.clone());
    }

    let status = object.assigned_status(index)?;
    match status.rollout.state {
        _ if status.rollout.generation != assignment.generation => None,
        state @ (ReplicaState::ReadinessFailed | ReplicaState::InitFailed) => {
            Some(status.rollout.reason.clone().unwrap_or_else(|| state.to_string()))
        }
        _ => status.refusal.clone(),
    }
}
