//! Conditions of a project's release that no replica shows.

use jiff::{SignedDuration, Timestamp};
use smr_model::{Release, ReplicaState, ReplicaStatus};

use super::Condition;

/// How long a step may run before it counts as hanging. It is never stopped for that.
const HANGING_AFTER: SignedDuration = SignedDuration::from_mins(10);

/// Returns the condition of a release whose step hangs, or whose renamed service has failed.
pub(super) fn condition(
    group: &str,
    release: &Release,
    replicas: &[ReplicaStatus],
    now: Timestamp,
) -> Option<(String, Condition)> {
    let condition =
        hanging_step(group, release, replicas, now).or_else(|| failed_takeover(group, release))?;
    Some((format!("release/{group}"), condition))
}

/// Returns when the next step that runs now will count as hanging.
pub(super) fn next_hang<'a>(
    releases: impl Iterator<Item = (&'a String, &'a Release)>,
    replicas: &[ReplicaStatus],
    now: Timestamp,
) -> Option<Timestamp> {
    let steps = releases.flat_map(|(group, release)| running_steps(group, release, replicas));
    steps.map(|step| step.since + HANGING_AFTER).filter(|at| *at > now).min()
}

fn running_steps<'a>(
    group: &'a str,
    release: &'a Release,
    replicas: &'a [ReplicaStatus],
) -> impl Iterator<Item = &'a ReplicaStatus> {
    let replicas = if release.steps.is_empty() { &[] } else { replicas };

    replicas.iter().filter(move |replica| {
        replica.state == ReplicaState::Running
            && replica.key.group == group
            && release.steps.contains(&replica.key.name)
    })
}

fn hanging_step(
    group: &str,
    release: &Release,
    replicas: &[ReplicaStatus],
    now: Timestamp,
) -> Option<Condition> {
    let step =
        running_steps(group, release, replicas).find(|step| step.since + HANGING_AFTER <= now)?;

    let name = step.key.object().short();
    Some(Condition {
        is_waiting: false,
        node: step.node.clone(),
        state: "hanging".to_owned(),
        reason: format!(
            "the step `{name}` has run for over 10 minutes, and the release waits for it"
        ),
        help: format!("smrctl logs {name}"),
        since: step.since + HANGING_AFTER,
    })
}

/// The failed service has no replica left, and its predecessor looks healthy.
fn failed_takeover(group: &str, release: &Release) -> Option<Condition> {
    let mut members = release.gates.iter().filter(|(name, _)| release.services.contains_key(*name));
    let (name, failure) = members.find_map(|(name, gate)| Some((name, gate.failure.as_ref()?)))?;

    Some(Condition {
        is_waiting: false,
        node: String::new(),
        state: "failed".to_owned(),
        reason: format!("`{group}/{name}` has failed, and its predecessor serves again: {failure}"),
        help: format!("smrctl rollout status {group}"),
        since: release.time,
    })
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaKey;

    use super::*;

    #[test]
    fn a_step_hangs_only_after_ten_minutes_and_a_service_never() {
        let release = Release { steps: ["web-pre-1".to_owned()].into(), ..Release::default() };
        let is_hanging = |name: &str, minutes| {
            let status =
                ReplicaStatus::new(ReplicaKey::new("shop", name, 1), "n", 1, Timestamp::UNIX_EPOCH);
            let running = [ReplicaStatus { state: ReplicaState::Running, ..status }];
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
            condition("shop", &release, &running, now).is_some()
        };

        assert!(is_hanging("web-pre-1", 11));
        assert!(!is_hanging("web-pre-1", 9));
        assert!(!is_hanging("web", 11));
    }
}
