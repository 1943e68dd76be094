//! Evaluates the health of a replica that a rollout has updated.

use jiff::Timestamp;

use super::{RolloutInput, RolloutReplica, after};

/// The health of an updated replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It stayed ready for the monitor time, or finished, as of the given time.
    Healthy(Timestamp),
    /// It has been ready since the first time and is monitored until the second. It does not block
    /// other replicas.
    Monitoring(Timestamp, Timestamp),
    /// Its update is in progress. Evaluate again at the given time, if any.
    Waiting(Option<Timestamp>),
    /// It crashed or did not become ready in time.
    Failed(String),
    /// It has no reachable node, or was moved after its monitoring ended.
    Skipped,
}

/// Evaluates a replica that was updated at `changed`. `since` is when the rollout entered its state
/// or was resumed; earlier events were already evaluated.
pub(super) fn judge(
    now: Timestamp,
    input: &RolloutInput<'_>,
    replica: &RolloutReplica,
    changed: Timestamp,
    since: Timestamp,
) -> Verdict {
    let start = changed.max(since);
    if !replica.reachable {
        return Verdict::Skipped;
    }
    let monitor = input.policy.monitor_time();
    // Failures after this window, or after a later move, are not attributed to the rollout.
    let end = after(start, input.ready_within.saturating_add(monitor));
    let moved_later = replica.assigned > end;
    let deadline =
        after(start.max(replica.assigned).max(replica.available_since), input.ready_within);
    let timed_out = || {
        // Do not wait for a moved replica either: it may never become ready, and moves are the
        // scheduler's concern.
        if moved_later {
            return Verdict::Skipped;
        }
        let seconds = input.ready_within.as_secs();
        Verdict::Failed(format!("was not ready within {seconds} s"))
    };
    let Some(status) = input.status(replica, replica.generation) else {
        return if now < deadline { Verdict::Waiting(Some(deadline)) } else { timed_out() };
    };
    if status.has_ended() {
        return Verdict::Healthy(status.since.max(changed));
    }
    if status.ready {
        let ready = status.since.max(changed);
        let healthy_at = after(ready, monitor);
        return match input.policy.monitor {
            _ if now >= healthy_at => Verdict::Healthy(healthy_at),
            // An explicit monitor time blocks the next batch.
            Some(_) => Verdict::Waiting(Some(healthy_at)),
            None => Verdict::Monitoring(ready, healthy_at),
        };
    }
    // Waiting for an image costs nothing only while the previous container serves.
    let is_stranded = replica.cannot_start && replica.is_displaced(changed);
    let stuck_at = is_stranded.then(|| status.stuck_at());
    if (status.state.is_failed_attempt() || stuck_at.is_some_and(|it| it <= now))
        && status.since >= start
        && status.since <= end
    {
        let reason = status.reason.as_ref().map(|input| format!(": {input}")).unwrap_or_default();
        let state = smr_model::vocabulary::state(status.state.as_str());
        return Verdict::Failed(format!("is {state}{reason}"));
    }
    if now < deadline {
        let stuck_at = stuck_at.filter(|it| now < *it);
        Verdict::Waiting(Some(stuck_at.map_or(deadline, |it| it.min(deadline))))
    } else if status.since <= deadline || status.state.needs_attention() {
        // A replica that is being retried keeps changing state, even after the deadline.
        timed_out()
    } else {
        Verdict::Waiting(None)
    }
}
