//! Evaluates the health of a replica that a rollout has updated.

use jiff::Timestamp;
use smr_model::ReplicaState;

use super::{RolloutInput, RolloutReplica, after};

/// The health of an updated replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It stayed ready for the monitor time, or finished, as of the given time.
    Good(Timestamp),
    /// It has been ready since the first time and is monitored until the second. It does not block
    /// other replicas.
    Watched(Timestamp, Timestamp),
    /// Its update is in progress. Evaluate again at the given time, if any.
    Waiting(Option<Timestamp>),
    /// It crashed or did not become ready in time.
    Failed(String),
    /// It has no reachable node, or was moved after its monitoring ended.
    Away,
}

/// Evaluates a replica that was updated at `changed`. `since` is when the rollout entered its state
/// or was resumed; earlier events were already evaluated.
pub(super) fn judge(
    now: Timestamp,
    it: &RolloutInput<'_>,
    replica: &RolloutReplica,
    changed: Timestamp,
    since: Timestamp,
) -> Verdict {
    let begin = changed.max(since);
    if !replica.reachable {
        return Verdict::Away;
    }
    let monitor = it.policy.monitor_time();
    // Failures after this window, or after a later move, are not attributed to the rollout.
    let end = after(begin, it.ready_within.saturating_add(monitor));
    let was_judged = replica.assigned > end;
    let deadline = after(begin.max(replica.assigned).max(replica.available_since), it.ready_within);
    let late = || {
        // Do not wait for a moved replica either: it may never become ready, and moves are the
        // scheduler's concern.
        if was_judged {
            return Verdict::Away;
        }
        let seconds = it.ready_within.as_secs();
        Verdict::Failed(format!("was not ready within {seconds} s"))
    };
    let Some(status) = it.status(replica, replica.generation) else {
        return if now < deadline { Verdict::Waiting(Some(deadline)) } else { late() };
    };
    if matches!(status.state, ReplicaState::Completed | ReplicaState::Stopped) {
        return Verdict::Good(status.since.max(changed));
    }
    if status.ready {
        let ready = status.since.max(changed);
        let good = after(ready, monitor);
        return match it.policy.monitor {
            _ if now >= good => Verdict::Good(good),
            // An explicit monitor time blocks the next batch.
            Some(_) => Verdict::Waiting(Some(good)),
            None => Verdict::Watched(ready, good),
        };
    }
    if is_failure(status.state) && status.since >= begin && status.since <= end {
        let reason = status.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
        return Verdict::Failed(format!("is in state `{}`{reason}", status.state));
    }
    if now < deadline {
        Verdict::Waiting(Some(deadline))
    } else if status.since <= deadline || status.state.needs_attention() {
        // A replica that is being retried keeps changing state, even after the deadline.
        late()
    } else {
        Verdict::Waiting(None)
    }
}

/// Returns whether this state after an update indicates a bad definition. Problems with the engine
/// or with other replicas count only after the readiness deadline.
fn is_failure(state: ReplicaState) -> bool {
    matches!(
        state,
        ReplicaState::Dead
            | ReplicaState::Backoff
            | ReplicaState::ReadinessFailed
            | ReplicaState::InitFailed
            | ReplicaState::Failed
    )
}
