//! How far a service is: its `UpdateStatus` and `ServiceStatus`.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use smr_model::{Definition, Rollout, RolloutState, spec::FailureAction};

use super::{
    containers, object,
    shape::{is_job, mode},
    update::is_rollback,
};

/// How long a rollback that replaces no container is reported as started. Older clients fail if it is
/// complete before they have seen the tasks run.
const ROLLBACK_TIME: SignedDuration = SignedDuration::from_secs(5);

/// Returns whether the leader has given up the update to `definition`.
fn is_reverted(definition: &Definition, rollout: &Rollout) -> bool {
    let action = containers(definition).and_then(|spec| spec.update.as_ref()?.on_failure);
    match rollout.state {
        RolloutState::RollingBack | RolloutState::RolledBack => true,
        RolloutState::Paused => {
            action == Some(FailureAction::Rollback) && !rollout.failed.is_empty()
        }
        _ => false,
    }
}

/// Returns the generation whose spec clients see. An automatic rollback leaves the failed definition
/// stored, while replicas return to an earlier one.
pub fn running_generation(stored: &Definition, generation: u64, rollout: Option<&Rollout>) -> u64 {
    rollout
        .filter(|it| it.to == generation && is_reverted(stored, it))
        .map_or(generation, |it| it.from)
}

/// Returns the `UpdateStatus` of the stored generation, which was written at `updated`, or null.
/// `is_scaled` says that it differs from its predecessor only in what needs no rollout.
///
/// Clients poll as soon as they have sent an update, and stop at a final state. So the record of an earlier
/// change must never be shown.
pub fn update_status(
    stored: &Definition,
    generation: u64,
    updated: Timestamp,
    is_scaled: bool,
    rollout: Option<&Rollout>,
    now: Timestamp,
) -> Value {
    let is_manual = is_rollback(stored, generation);
    let rollout = rollout.filter(|it| it.to == generation);
    let rollout = rollout.filter(|it| !(is_scaled && it.state == RolloutState::Completed));
    let Some(rollout) = rollout else {
        let end = updated.saturating_add(ROLLBACK_TIME).unwrap_or(updated);
        return match (is_manual, now < end) {
            (false, _) => Value::Null,
            (true, true) => {
                status("rollback_started", "manually requested rollback", "", updated, None)
            }
            (true, false) => {
                status("rollback_completed", "rollback completed", "", updated, Some(end))
            }
        };
    };
    let is_back = is_manual || is_reverted(stored, rollout);
    let (state, message) = match rollout.state {
        RolloutState::Updating | RolloutState::Canary if is_manual => {
            ("rollback_started", "manually requested rollback")
        }
        RolloutState::Updating | RolloutState::Canary => ("updating", "update in progress"),
        RolloutState::RollingBack => {
            ("rollback_started", "update rolled back due to failure or early termination of task")
        }
        RolloutState::Paused if rollout.failed.is_empty() => ("paused", "update paused"),
        RolloutState::Paused if is_back => {
            ("rollback_paused", "rollback paused due to failure or early termination of task")
        }
        RolloutState::Paused => {
            ("paused", "update paused due to failure or early termination of task")
        }
        RolloutState::Completed if !is_back => ("completed", "update completed"),
        RolloutState::Completed | RolloutState::RolledBack => {
            ("rollback_completed", "rollback completed")
        }
    };
    let end = rollout.state.is_terminal().then_some(rollout.since);
    status(state, message, &rollout.message, rollout.started, end)
}

fn status(
    state: &str,
    message: &str,
    detail: &str,
    start: Timestamp,
    end: Option<Timestamp>,
) -> Value {
    let separator = if detail.is_empty() { "" } else { ": " };
    object(&[
        ("State", state.into()),
        ("StartedAt", start.to_string().into()),
        ("CompletedAt", end.map(|it| it.to_string()).into()),
        ("Message", format!("{message}{separator}{detail}").into()),
    ])
}

/// The numbers of a service's replicas.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicaCounts {
    /// Those that the leader wants.
    pub assigned: u64,
    /// Those that are ready on a node that is up.
    pub running: u64,
    /// Those that have completed the current generation.
    pub completed: u64,
}

/// Returns the `ServiceStatus` of a service with this spec.
pub fn service_status(spec: &Value, counts: ReplicaCounts) -> Value {
    let completed = if is_job(spec) { counts.completed } else { 0 };
    let number = |mode: &str, key: &str| spec["Mode"][mode][key].as_u64().unwrap_or(0);
    let desired = match mode(spec) {
        "replicated" => number("Replicated", "Replicas"),
        "replicated-job" => {
            let left = number("ReplicatedJob", "TotalCompletions").saturating_sub(completed);
            left.min(number("ReplicatedJob", "MaxConcurrent"))
        }
        _ => counts.assigned.saturating_sub(completed),
    };
    object(&[
        ("RunningTasks", counts.running.into()),
        ("DesiredTasks", desired.into()),
        ("CompletedTasks", completed.into()),
    ])
}
