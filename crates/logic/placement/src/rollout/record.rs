//! Selects the rollout record that an evaluation starts from.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::{Rollout, RolloutState};

use super::{RolloutInput, RolloutReplica};

/// Returns the record for the current generation, or `None` if there is nothing to roll out.
pub(super) fn current(now: Timestamp, it: &RolloutInput<'_>) -> Option<Rollout> {
    let stored = it.record.filter(|record| record.uid == it.uid);
    let newest_outdated =
        it.replicas.values().map(|it| it.generation).filter(|other| !it.is_current(*other)).max();
    let mut record = match stored {
        // If the object was scaled, this is the same rollout with a new generation number.
        Some(stored) if it.is_current(stored.restored.unwrap_or(stored.to)) => {
            match stored.restored {
                Some(_) => Rollout { restored: Some(it.generation), ..stored.clone() },
                None => Rollout { to: it.generation, ..stored.clone() },
            }
        }
        Some(stored) if !stored.state.is_terminal() => supersede(now, it, stored),
        _ => begin(now, it, newest_outdated?),
    };
    if record.state == RolloutState::Completed
        && let Some(from) = newest_outdated
    {
        record = begin(now, it, from);
    }
    record.changed.retain(|index, _| it.replicas.contains_key(index));
    record.failed.retain(|index| it.replicas.contains_key(index));
    if record.state == RolloutState::Canary && record.promoted {
        record.state = RolloutState::Updating;
        record.message = String::new();
        record.since = now;
    }
    Some(record)
}

/// Creates the record of a new rollout.
fn begin(now: Timestamp, input: &RolloutInput<'_>, from: u64) -> Rollout {
    Rollout {
        uid: input.uid.to_owned(),
        from,
        to: input.generation,
        state: RolloutState::Updating,
        message: String::new(),
        promoted: false,
        forced: false,
        restored: None,
        changed: BTreeMap::new(),
        failed: Vec::new(),
        started: now,
        since: now,
    }
}

/// Replaces an unfinished rollout with one to a newer definition. The rollback target stays the
/// last generation that all replicas had. Failures are reset, but a manual pause remains in effect
/// unless the user asked for a rollback.
fn supersede(now: Timestamp, input: &RolloutInput<'_>, stored: &Rollout) -> Rollout {
    let from = if has_reached_all(stored, input) { stored.to } else { stored.from };
    let mut record = begin(now, input, from);
    let is_failed =
        is_over_limit(stored, input) || (stored.changed.is_empty() && !stored.failed.is_empty());
    if stored.state == RolloutState::Paused && !input.is_rollback && !is_failed {
        record.state = RolloutState::Paused;
        record.message.clone_from(&stored.message);
        record.since = stored.since;
    }
    record
}

/// Returns whether only the monitor time of a rollout is left. A client may have been told of its
/// success by then, and [`crate::release::outcome`] records it as completed.
fn has_reached_all(rollout: &Rollout, input: &RolloutInput<'_>) -> bool {
    let is_up = |replica: &RolloutReplica| {
        let status = input.status(replica, rollout.to);
        replica.generation == rollout.to && status.is_some_and(|it| it.ready || it.has_ended())
    };
    rollout.state == RolloutState::Updating
        && rollout.restored.is_none()
        && input.replicas.values().all(is_up)
}

/// Returns whether the failures exceed the allowed ratio.
pub(super) fn is_over_limit(record: &Rollout, input: &RolloutInput<'_>) -> bool {
    let limit = input.policy.max_failure_ratio.unwrap_or(0.0) * input.replicas.len() as f64;
    record.failed.len() as f64 > limit
}
