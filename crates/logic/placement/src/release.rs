//! Releases: how the generations of an object ended, and which one a rollback returns to.
//!
//! A generation that only scales or restarts the replicas *continues* the release of its
//! predecessor. Users think in releases: after scaling up a bad one, "back" means the version
//! before it, with the replicas that they added.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::{
    Definition, GenerationStatus, ReleaseState, Rollout, RolloutState, Spec, spec::EndpointMode,
};
use smr_wire::ReleaseOutcome;

/// What the record of a generation says about the generations before it.
///
/// A generation's outcome and the versions that it used are final only once it is replaced. They
/// are therefore stored with its successor, in the transaction that replaces it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Lineage {
    /// The outcome of the previous generation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_outcome: Option<ReleaseOutcome>,
    /// Whether the leader has seen no replica of the previous generation become ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub previous_never_started: bool,
    /// The stored versions of all objects that the previous generation referred to, by keyspace
    /// key. Empty if this generation continues its release.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub previous_versions: BTreeMap<String, u64>,
    /// What the name of the previous generation resolved to, if this generation sets another
    /// `endpoint`. A definition without one keeps whatever holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_endpoint: Option<EndpointMode>,
    /// The last generation of the last earlier release that completed. It is never pruned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_completed: Option<u64>,
    /// The rollback that stored this generation or the one that it continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
}

/// A rollback, which stores a copy of an earlier generation as the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollback {
    /// The generation of the copy.
    pub generation: u64,
    /// The generation that was copied.
    pub restores: u64,
    /// Who asked for it.
    pub cause: RollbackCause,
    /// The value of the template function `now` in the copied generation. Another value would
    /// replace containers that the failed release never reached.
    pub rendered_at: Timestamp,
}

/// Who asked for a rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RollbackCause {
    /// The leader, because a rollout failed.
    Failure,
    /// A user, with `rollout undo`. It is rolled out like any other change.
    Undo,
    /// A user, with `smrctl rollback`, the dashboard or `docker service rollback`. It follows the
    /// `rollback` policy, and waits for neither `promote` nor `resume`.
    Request,
}

impl Lineage {
    /// Returns whether nothing is recorded.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// One kept generation. A history lists them oldest first, and ends with the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Generation {
    /// Its number.
    pub number: u64,
    /// Its outcome; `None` if that was not recorded.
    pub outcome: Option<ReleaseOutcome>,
    /// Whether none of its replicas is known to have been ready.
    pub never_started: bool,
    /// Whether it only scales or restarts the replicas of the generation before it.
    pub continues: bool,
    /// Its replica count.
    pub replicas: u32,
}

/// Returns whether two definitions differ at most in the replica count.
pub fn differs_only_in_count(one: &Definition, other: &Definition) -> bool {
    *one == with_count_of(other, one)
}

/// Returns `definition` with the replica count of `counted`. The request of a Swarm client, which
/// repeats the count, is part of the release only if more than the count differs.
pub fn with_count_of(definition: &Definition, counted: &Definition) -> Definition {
    let mut definition = definition.clone();
    if let (Spec::Containers(spec, _), Spec::Containers(other, _)) =
        (&mut definition.spec, &counted.spec)
    {
        spec.replicas = other.replicas;
    }
    let is_scaled =
        definition.spec == counted.spec && definition.meta.labels == counted.meta.labels;
    let request = smr_model::annotations::DOCKER_REQUEST;
    if let Some(text) = counted.meta.annotations.get(request).filter(|_| is_scaled) {
        definition.meta.annotations.insert(request.to_owned(), text.clone());
    }
    definition
}

/// Returns the outcome that the judged generation has if it is replaced now.
pub fn outcome(verdict: &GenerationStatus) -> ReleaseOutcome {
    match verdict.status.state {
        _ if verdict.last_ready == verdict.generation => ReleaseOutcome::Completed,
        // At most the monitor time was left.
        ReleaseState::Ready | ReleaseState::Monitoring => ReleaseOutcome::Completed,
        ReleaseState::Failed | ReleaseState::RolledBack => ReleaseOutcome::Failed,
        // A first generation may serve for months while one of its replicas finds no node.
        _ if verdict.generation == 1 && verdict.last_started == 1 => ReleaseOutcome::Completed,
        _ => ReleaseOutcome::Superseded,
    }
}

/// Returns the releases of a history, newest first.
fn releases(history: &[Generation]) -> impl Iterator<Item = &[Generation]> {
    history.chunk_by(|_, next| next.continues).rev()
}

/// Returns the generations of a release that did not fail, newest first. One that was scaled
/// before its rollout ended shares the outcome of its successor.
fn without_failed(release: &[Generation]) -> impl Iterator<Item = &Generation> {
    let mut has_failed = false;
    release.iter().rev().filter(move |it| {
        has_failed = match it.outcome {
            Some(ReleaseOutcome::Failed) => true,
            Some(ReleaseOutcome::Superseded) => has_failed,
            _ => false,
        };
        !has_failed
    })
}

/// Returns the target of `rollout undo`: the newest earlier generation that did not fail.
pub fn previous(history: &[Generation]) -> Option<u64> {
    let current = history.last()?.number;
    releases(history).flat_map(without_failed).map(|it| it.number).find(|it| *it != current)
}

/// Returns the last generation of the last good release: the newest that completed, or else the
/// newest that started and did not fail. Releases that a user rolled back do not count, nor do those that
/// `is_current` finds equal to the current one.
pub fn last_good(history: &[Generation], is_current: impl Fn(u64) -> bool) -> Option<u64> {
    let mut unfinished = None;
    for release in releases(history).skip(1) {
        let is_rejected = release.iter().any(|it| it.outcome == Some(ReleaseOutcome::RolledBack));
        let Some(last) = without_failed(release).next() else { continue };
        if is_rejected || is_current(last.number) {
            continue;
        }
        if without_failed(release).any(|it| it.outcome != Some(ReleaseOutcome::Superseded)) {
            return Some(last.number);
        }
        if release.iter().any(|generation| !generation.never_started) {
            unfinished = unfinished.or(Some(last.number));
        }
    }
    unfinished
}

/// Returns whether the current release was scaled after it was applied. A rollback keeps such a
/// count.
pub fn is_scaled(history: &[Generation]) -> bool {
    releases(history).next().is_some_and(|it| it[0].replicas != it[it.len() - 1].replicas)
}

/// Returns whether a rollout has turned back while the failed definition is still the stored one.
pub fn is_rollback_unstored(rollout: &Rollout) -> bool {
    rollout.restored.is_none()
        && matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
}
