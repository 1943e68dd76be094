//! Conditions of replicas.
//!
//! A replica has no problem of its own if its node is down, a rollout has caused it, it waits for a
//! dependency, or another replica of its service fails in the same way.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    ProblemSubject, Reason, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus, RolloutState,
    Serving,
};
use smr_reconcile::recovery_period;

use super::{ClusterView, Condition, Evaluation, Urgency, argument, nodes::is_down};

/// What makes the failures of a service's replicas alike.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Symptom<'a> {
    /// A crash loop passes through several states.
    Crashes,
    State(String, Option<&'a ReasonCode>),
}

/// The replicas by the names that dependencies have for them: `GROUP.NAME`, `GROUP.REPLICA` and `GROUP.*`.
pub(super) struct Dependencies<'a>(BTreeMap<String, Vec<&'a ReplicaStatus>>);

impl<'a> Dependencies<'a> {
    pub(super) fn new(replicas: &'a [ReplicaStatus]) -> Self {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for replica in replicas {
            let key = &replica.key;
            for name in [&key.name, &key.generated_name(), "*"] {
                by_name.entry(format!("{}.{name}", key.group)).or_default().push(replica);
            }
        }
        Self(by_name)
    }

    /// Returns the replicas that a replica depends on directly.
    pub(super) fn needed_by(
        &self,
        replica: &'a ReplicaStatus,
    ) -> impl Iterator<Item = &'a ReplicaStatus> {
        let all =
            replica.dependencies.iter().filter_map(|name| self.0.get(name)).flatten().copied();
        let own = replica.key.service();
        all.filter(move |it| it.key.service() != own)
    }
}

impl ClusterView {
    pub(super) fn evaluate_replicas(
        &self,
        evaluation: &mut Evaluation,
        active: &BTreeSet<ProblemSubject>,
        now: Timestamp,
    ) {
        let down: BTreeSet<u64> =
            self.nodes.iter().filter(|node| is_down(node)).map(|node| node.status.id).collect();
        let mut dependencies = None;
        let mut dependents = Vec::new();
        let mut alike = BTreeMap::<_, Vec<_>>::new();

        for status in &self.replicas {
            let condition = condition(status, now);
            let recovers_at = recovery_time(status, now);
            if condition.is_none() && recovers_at.is_none() {
                continue;
            }
            evaluation.expire_at(recovers_at);
            evaluation.expire_at(status.recent_crashes(now).map(|(_, recovered_at)| recovered_at));

            let own = ProblemSubject::Replica(status.key.clone());
            let rollout = self.causing_rollout(status, active);
            evaluation.unsettled.extend(rollout.iter().chain([&own]).cloned());
            let Some(condition) = condition else { continue };

            let awaited = waits_for_dependency(status).then(|| {
                self.awaited_replica(
                    status,
                    dependencies.get_or_insert_with(|| Dependencies::new(&self.replicas)),
                    now,
                )
            });
            if let Some(awaited) = awaited.flatten() {
                dependents.push((&status.key, &awaited.key));
                evaluation.covered.insert(own);
            } else if down.contains(&status.node_id) {
                evaluation.covered.insert(own);
            } else if let Some(rollout) = rollout {
                add_to_rollout(evaluation, rollout, status, condition);
                evaluation.covered.insert(own);
            } else {
                let key = (status.key.service(), symptom(status, &condition));
                alike.entry(key).or_default().push((own, condition));
            }
        }

        for replicas in alike.into_values() {
            add_alike(evaluation, replicas, active);
        }
        add_dependents(evaluation, &dependents);
    }

    /// Returns the rollout that updated this replica, if the replica's problems
    /// belong to that alert.
    fn causing_rollout(
        &self,
        status: &ReplicaStatus,
        active: &BTreeSet<ProblemSubject>,
    ) -> Option<ProblemSubject> {
        let (service, index) = (status.key.service(), &status.key.index);
        let rollout = self.rollout_of(&service)?;
        let object = ProblemSubject::Rollout(service);
        let is_changed = status.generation == rollout.to;
        let is_cause = match rollout.state {
            RolloutState::RolledBack => false,
            // With `onFailure: continue` a rollout completes while its replicas fail: its alert continues.
            RolloutState::Completed => is_changed && active.contains(&object),
            _ => {
                is_changed || rollout.changed.contains_key(index) || rollout.failed.contains(index)
            }
        };
        is_cause.then_some(object)
    }

    /// Returns the replica at the end of a chain of dependencies, if that explains the wait: it is starting,
    /// is a running step, or has a problem itself. A dependency that is missing or stopped does not, nor a cycle.
    fn awaited_replica<'a>(
        &self,
        replica: &'a ReplicaStatus,
        dependencies: &Dependencies<'a>,
        now: Timestamp,
    ) -> Option<&'a ReplicaStatus> {
        let is_step = |it: &ReplicaStatus| {
            self.releases
                .get(&it.key.group)
                .is_some_and(|release| release.steps.contains(&it.key.name))
        };
        let mut visited = BTreeSet::from([replica.key.service()]);
        let mut waiting = vec![replica];

        while let Some(dependent) = waiting.pop() {
            for dependency in dependencies.needed_by(dependent) {
                if waits_for_dependency(dependency) {
                    let is_new = visited.insert(dependency.key.service());
                    waiting.extend(is_new.then_some(dependency));
                } else if !dependency.serving_state(now).is_as_wanted()
                    || (dependency.state == ReplicaState::Running && is_step(dependency))
                {
                    return Some(dependency);
                }
            }
        }
        None
    }
}

fn waits_for_dependency(status: &ReplicaStatus) -> bool {
    matches!(status.state, ReplicaState::DependsChecking | ReplicaState::DependsFailed)
}

/// Reports a rollout's most urgent failure, preferring the rollout's own condition to those of its replicas.
fn add_to_rollout(
    evaluation: &mut Evaluation,
    rollout: ProblemSubject,
    status: &ReplicaStatus,
    mut condition: Condition,
) {
    condition.reason = format!("replica {}: {}", status.key.index, condition.reason);

    let known = evaluation.conditions.entry(rollout).or_insert_with(|| condition.clone());
    if known.urgency < condition.urgency {
        condition.replicas.append(&mut known.replicas);
        *known = condition;
    }
    known.add_replica(&status.key);
}

fn symptom<'a>(status: &'a ReplicaStatus, condition: &Condition) -> Symptom<'a> {
    if status.quick_deaths > 1 && !status.state.is_inactive() {
        return Symptom::Crashes;
    }
    Symptom::State(condition.state.clone(), status.reason.as_ref().map(|reason| &reason.code))
}

/// Reports replicas that fail alike as one problem, named after one that has an alert already, or else the first.
fn add_alike(
    evaluation: &mut Evaluation,
    mut replicas: Vec<(ProblemSubject, Condition)>,
    active: &BTreeSet<ProblemSubject>,
) {
    let first = replicas.iter().position(|(object, _)| active.contains(object)).unwrap_or(0);
    let (object, mut condition) = replicas.remove(first);

    match replicas.len() {
        0 => {}
        1 => condition.reason += "; 1 other replica too",
        count => condition.reason += &format!("; {count} other replicas too"),
    }
    for (other, mut own) in replicas {
        condition.urgency = condition.urgency.max(own.urgency);
        condition.since = condition.since.min(own.since);
        condition.replicas.append(&mut own.replicas);
        evaluation.covered.insert(other);
    }
    evaluation.conditions.insert(object, condition);
}

/// Adds each waiting replica to the problem of the replica that it waits for, if that has one.
fn add_dependents(evaluation: &mut Evaluation, dependents: &[(&ReplicaKey, &ReplicaKey)]) {
    for condition in evaluation.conditions.values_mut() {
        for (dependent, awaited) in dependents {
            if condition.replicas.contains(awaited) {
                condition.add_replica(dependent);
            }
        }
    }
}

/// Returns when a repeatedly crashing replica counts as recovered: once it has run longer than its
/// last backoff. Until then, `running` is just one phase of a crash loop.
fn recovery_time(status: &ReplicaStatus, now: Timestamp) -> Option<Timestamp> {
    use ReplicaState as S;
    if matches!(status.state, S::Completed | S::Failed | S::Delete) {
        return None;
    }
    let started = if status.state == S::Running { status.since } else { now };
    let period = recovery_period(status.quick_deaths, &status.key.generated_name())?;
    started.checked_add(period).ok().filter(|time| *time > now)
}

/// Describes why a replica does not work, unless it is only starting.
fn condition(status: &ReplicaStatus, now: Timestamp) -> Option<Condition> {
    let of_start = || {
        state_condition(status)
            .or_else(|| refusal_condition(status))
            .or_else(|| crash_condition(status, now))
    };

    let mut condition = match status.serving_state(now) {
        Serving::Yes | Serving::Finished | Serving::Stopped => return None,
        Serving::Starting | Serving::Retrying { .. } | Serving::Unknown => of_start()?,
        // What has failed a release is no slow start.
        Serving::Failed { .. } => Condition { urgency: Urgency::Failed, ..of_start()? },
        Serving::Impaired { reason } => {
            state_condition(status).unwrap_or_else(|| impaired_condition(status, &reason, now))
        }
    };
    condition.add_replica(&status.key);
    Some(condition.on(&status.node))
}

/// Returns whether the cause of a replica's state is in its log.
pub(super) fn has_failed_in_log(status: &ReplicaStatus) -> bool {
    matches!(
        status.state,
        ReplicaState::Backoff | ReplicaState::Failed | ReplicaState::ReadinessFailed
    )
}

fn command(verb: &str, key: &ReplicaKey) -> String {
    format!("smrctl {verb} {}", argument(&key.group, &format!("{}-{}", key.name, key.index)))
}

fn state_condition(status: &ReplicaStatus) -> Option<Condition> {
    use ReplicaState as S;
    let is_waiting = matches!(status.state, S::Pending | S::Transfering | S::DependsChecking);
    if !is_waiting && !status.state.needs_attention() {
        return None;
    }

    let reason = match (&status.reason, status.exit_code) {
        (Some(reason), _) => reason.message.clone(),
        (None, Some(code)) => format!("exit code {code}"),
        (None, None) => String::new(),
    };
    let help = match status.state {
        S::InitFailed => command("logs", &status.key) + " --container init",
        _ if has_failed_in_log(status) => command("logs", &status.key),
        _ => command("inspect", &status.key),
    };
    Some(Condition::new(status.state.as_str(), reason, help, status.since).waiting_if(is_waiting))
}

fn impaired_condition(status: &ReplicaStatus, reason: &Reason, now: Timestamp) -> Condition {
    let logs = command("logs", &status.key);
    let named = |state: &str, help: String| Condition::new(state, &reason.message, help, now);

    match reason.code {
        ReasonCode::Paused => {
            let reason = "its container does not respond while it is paused";
            Condition::new("paused", reason, command("restart", &status.key), now).warning_if(true)
        }
        ReasonCode::PortClosed => named("not listening", logs),
        ReasonCode::Unhealthy => named("unhealthy", logs),
        ReasonCode::Misplaced => {
            named("misplaced", format!("smrctl explain {}", status.key)).warning_if(true)
        }
        ReasonCode::Completed => Condition { since: status.since, ..named("ended", logs) },
        ReasonCode::CrashLoop => {
            let condition = crash_condition(status, now).unwrap_or_else(|| named("crashing", logs));
            Condition { urgency: Urgency::Failed, ..condition }
        }
        _ => named("impaired", logs),
    }
}

/// Returns the condition of a replica that has never accepted connections for a route. It may be a slow starter.
fn refusal_condition(status: &ReplicaStatus) -> Option<Condition> {
    let reason = status.reason.as_ref().filter(|_| status.is_not_listening())?;
    let help = command("logs", &status.key);
    Some(Condition::new("not listening", &reason.message, help, status.since).waiting_if(true))
}

fn crash_condition(status: &ReplicaStatus, now: Timestamp) -> Option<Condition> {
    let (crashes, _) = status.recent_crashes(now)?;
    let (first, last) = crashes.first().zip(crashes.last())?;

    let reason = match last.message.as_str() {
        "" => "the main process keeps ending",
        message => message,
    };
    let help = command("logs", &status.key) + " --since 1h";
    let condition = Condition::new("crashing", reason, help, first.ended_at);
    Some(Condition { urgency: Urgency::MayPass, ..condition })
}
