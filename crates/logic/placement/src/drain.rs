//! Limits how many replicas of an object leave drained nodes at once.
//!
//! Moving all of them together could take the service down, as updating all of them would. The limit
//! is `update.parallelism`, less the replicas that are starting on any node. It follows from the
//! assignments and statuses alone, so it holds across several drains and a change of leader.

use jiff::{SignedDuration, Timestamp};
use smr_model::{RolloutState, ServiceKey, Spec};
use smr_reconcile::is_job;

use crate::Controller;

impl Controller {
    /// Returns how many ready replicas may leave drained nodes now, or `None` for any number. Also
    /// notes whether the object must be placed again when its statuses change, and at what time.
    pub(crate) fn limit_moves(&mut self, name: &ServiceKey, now: Timestamp) -> Option<u32> {
        let object = self.objects.get_mut(name)?;
        let mut nodes = object.assignments.values().filter_map(|(it, _)| it.node);
        object.is_draining = nodes.any(|node| self.nodes.is_drained(node));
        let current = object.current().filter(|_| object.is_draining)?;
        let Spec::Containers(spec, _) = &current.definition.spec else { return None };
        let limit = spec.update.as_ref().and_then(|it| it.parallelism).unwrap_or(1);
        if limit == 0 || is_job(spec) {
            return None;
        }
        // A replica that never becomes ready must not block the drain for good.
        let patience = self.ready_within.saturating_add(current.readiness_timeout);
        let patience = SignedDuration::try_from(patience).unwrap_or(SignedDuration::MAX);
        let mut deadlines = Vec::new();
        for (index, (assignment, _)) in &object.assignments {
            let can_start = |node| self.nodes.is_reachable(node) && !self.nodes.is_drained(node);
            let status = object.assigned_status(*index).map(|it| &it.rollout);
            let deadline = assignment.since.checked_add(patience).unwrap_or(Timestamp::MAX);

            // Waiting for a release that has failed would only delay the drain.
            let rollout = object.rollout.as_ref().filter(|(it, _)| it.to == assignment.generation);
            let is_failing = assignment.node.is_some_and(|it| object.cannot_start(*index, it));
            let failed_at = rollout.and_then(|(it, _)| match it.state {
                RolloutState::Paused if it.failed.contains(index) => Some(now),
                RolloutState::Updating if is_failing => Some(status?.stuck_at()),
                _ => None,
            });
            let deadline = failed_at.map_or(deadline, |it| it.min(deadline));

            let is_settled = status.is_some_and(|it| it.ready || it.state.is_inactive());
            if assignment.node.is_some_and(can_start) && !is_settled && deadline > now {
                deadlines.push(deadline);
            }
        }
        if let Some(first) = deadlines.iter().min().copied() {
            let wake = self.rollout_wakeups.entry(name.clone()).or_insert(first);
            *wake = first.min(*wake);
        }
        Some(limit.saturating_sub(deadlines.len() as u32))
    }
}
