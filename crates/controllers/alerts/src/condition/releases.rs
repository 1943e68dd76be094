//! Conditions of rollouts, and those of a project's release that no replica shows.

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    ContainerEnd, ProblemSubject, ProjectRelease, ReleaseState, ReplicaState, ReplicaStatus,
    Rollout, RolloutState, ServiceKey,
};

use super::{ClusterView, Condition, Evaluation, argument};

/// How long a step may run before it counts as hanging. It is never stopped for that.
const HANGING_AFTER: SignedDuration = SignedDuration::from_mins(10);

impl ClusterView {
    pub(super) fn evaluate_releases(&self, evaluation: &mut Evaluation, now: Timestamp) {
        for (ServiceKey { group, name }, (rollout, _)) in &self.rollouts {
            let service = ServiceKey::new(group, name);
            let condition = self.rollout_condition(&service, rollout);
            evaluation
                .conditions
                .extend(condition.map(|it| (ProblemSubject::Rollout(service), it)));
        }

        for (group, release) in &self.releases {
            let condition = release_condition(group, release, &self.replicas, now);
            evaluation
                .conditions
                .extend(condition.map(|it| (ProblemSubject::Release(group.clone()), it)));

            let hangs = running_steps(group, release, &self.replicas)
                .map(|step| step.since + HANGING_AFTER);
            evaluation.expire_at(hangs.filter(|at| *at > now).min());
        }
    }

    pub(super) fn rollout_of(&self, service: &ServiceKey) -> Option<&Rollout> {
        let key = ServiceKey::new(&service.group, &service.name);
        self.rollouts.get(&key).map(|(rollout, _)| rollout)
    }

    /// Returns the condition of a rollout that was rolled back, or that failures have paused.
    fn rollout_condition(&self, key: &ServiceKey, rollout: &Rollout) -> Option<Condition> {
        let ServiceKey { group, name } = key;

        // After a rollback, the verdict is about the copy that serves again.
        let is_rolled_back = rollout.stopped_as() == Some(ReleaseState::RolledBack);
        let verdict = self.stopped.get(&key.object());
        let has_failed = verdict.is_some_and(|verdict| verdict.state == ReleaseState::Failed);
        if !(is_rolled_back || (rollout.state == RolloutState::Paused && has_failed)) {
            return None;
        }

        let replicas =
            || self.replicas.iter().filter(|it| it.key.group == *group && it.key.name == *name);
        let is_down = !is_rolled_back
            && replicas().all(|it| !it.may_serve() && it.state != ReplicaState::Failed);

        let service = argument(group, name);
        let help = if is_down {
            format!("smrctl rollback {service}")
        } else if replicas().any(|replica| has_failed_in(replica, rollout.to)) {
            // The rollout knows only an exit code. What the program wrote is in its log.
            format!("smrctl logs {service} --since {:.0}", rollout.started)
        } else {
            format!("smrctl rollout status {service}")
        };

        let condition =
            Condition::new(rollout.state.as_str(), &rollout.message, help, rollout.since);
        Some(condition.of_service(key.clone()).warning_if(is_rolled_back))
    }
}

/// Returns whether a replica's program has run at this generation, and failed.
fn has_failed_in(replica: &ReplicaStatus, generation: u64) -> bool {
    let fails_now = replica.generation == generation && super::replicas::has_failed_in_log(replica);
    fails_now
        || replica
            .past
            .iter()
            .any(|it| it.generation == generation && it.end == ContainerEnd::Failed)
}

/// Returns the condition of a release whose step hangs, or whose renamed service has failed.
fn release_condition(
    group: &str,
    release: &ProjectRelease,
    replicas: &[ReplicaStatus],
    now: Timestamp,
) -> Option<Condition> {
    hanging_step(group, release, replicas, now).or_else(|| failed_takeover(group, release))
}

fn running_steps<'a>(
    group: &'a str,
    release: &'a ProjectRelease,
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
    release: &ProjectRelease,
    replicas: &[ReplicaStatus],
    now: Timestamp,
) -> Option<Condition> {
    let step =
        running_steps(group, release, replicas).find(|step| step.since + HANGING_AFTER <= now)?;

    let name = argument(group, &step.key.name);
    let reason =
        format!("the step `{name}` has run for over 10 minutes, and the release waits for it");
    let condition = Condition::new(
        "hanging",
        reason,
        format!("smrctl logs {name}"),
        step.since + HANGING_AFTER,
    );
    Some(condition.on(&step.node).of_service(step.key.service()))
}

/// The failed service has no replica left, and its predecessor looks healthy.
fn failed_takeover(group: &str, release: &ProjectRelease) -> Option<Condition> {
    let mut members = release.gates.iter().filter(|(name, _)| release.services.contains_key(*name));
    let (name, failure) = members.find_map(|(name, gate)| Some((name, gate.failure.as_ref()?)))?;

    let reason =
        format!("`{group}/{name}` has failed, and its predecessor serves again: {failure}");
    let help = format!("smrctl rollout status {group}");
    Some(
        Condition::new("failed", reason, help, release.time)
            .of_service(ServiceKey::new(group, name)),
    )
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaKey;

    use super::*;

    #[test]
    fn a_step_hangs_only_after_ten_minutes_and_a_service_never() {
        let release =
            ProjectRelease { steps: ["web-pre-1".to_owned()].into(), ..ProjectRelease::default() };
        let is_hanging = |name: &str, minutes| {
            let status =
                ReplicaStatus::new(ReplicaKey::new("shop", name, 1), "n", 1, Timestamp::UNIX_EPOCH);
            let running = [ReplicaStatus { state: ReplicaState::Running, ..status }];
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
            release_condition("shop", &release, &running, now).is_some()
        };

        assert!(is_hanging("web-pre-1", 11));
        assert!(!is_hanging("web-pre-1", 9));
        assert!(!is_hanging("web", 11));
    }
}
