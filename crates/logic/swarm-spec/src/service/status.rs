//! The progress of a service: its `UpdateStatus` and `ServiceStatus`.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use smr_model::{Definition, Rollout, RolloutState, spec::FailureAction};

use super::{
    containers, object,
    shape::{is_job, mode},
    update::is_rollback,
};

/// How long a rollback that replaces no container is reported as `rollback_started`. Older clients
/// fail if the rollback completes before they have seen the tasks running.
const ROLLBACK_TIME: SignedDuration = SignedDuration::from_secs(5);

/// Returns whether the leader has abandoned the update to `definition` in favor of a rollback.
fn is_reverted(definition: &Definition, rollout: &Rollout) -> bool {
    let action = containers(definition).and_then(|spec| spec.update.as_ref()?.on_failure);
    match rollout.state {
        _ if rollout.restored.is_some() => true,
        RolloutState::RollingBack | RolloutState::RolledBack => true,
        RolloutState::Paused => {
            action == Some(FailureAction::Rollback) && !rollout.failed.is_empty()
        }
        _ => false,
    }
}

/// Returns the generation whose spec clients see. Until the leader has stored a rollback, the failed definition
/// stays stored after an automatic rollback, although the replicas run an earlier generation.
pub fn running_generation(stored: &Definition, generation: u64, rollout: Option<&Rollout>) -> u64 {
    rollout
        .filter(|it| it.to == generation && is_reverted(stored, it))
        .map_or(generation, |it| it.from)
}

/// Returns the `UpdateStatus` of the stored generation, or null if there is no update to report.
/// `updated` is when that generation was written. `is_scaled` means that it differs from the
/// previous generation only in fields that need no rollout, and `is_manual` that a user asked for
/// it as a rollback.
///
/// Clients start polling as soon as they have sent an update, and stop at the first final state.
/// The rollout record of an earlier generation is therefore ignored: clients would mistake its
/// result for that of their own update.
pub fn update_status(
    stored: &Definition,
    generation: u64,
    updated: Timestamp,
    is_scaled: bool,
    is_manual: bool,
    rollout: Option<&Rollout>,
    now: Timestamp,
) -> Value {
    let is_manual = is_manual || is_rollback(stored, generation);
    let rollout = rollout.filter(|it| it.restored.unwrap_or(it.to) == generation);
    let is_over = |it: &Rollout| {
        it.state == RolloutState::Completed || (it.state.is_terminal() && it.restored.is_some())
    };
    let rollout = rollout.filter(|it| !(is_scaled && is_over(it)));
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

/// The replica counts of a service.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicaCounts {
    /// Replicas that the leader has assigned, excluding those on a node that is down.
    pub assigned: u64,
    /// Replicas that are ready on a node that is up.
    pub running: u64,
    /// Replicas that have run to completion in the current generation.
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
