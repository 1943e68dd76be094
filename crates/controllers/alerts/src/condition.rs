//! Derives alert conditions from the cluster state. Pure.

mod releases;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_control::Rollouts;
use smr_model::{
    Availability, DiskState, Health, JobRun, NodeHealth, ObjectKey, ReasonCode, ReleaseState,
    ReleaseStatus, ReplicaKey, ReplicaState, ReplicaStatus, RolloutState, Task,
};
use smr_operations::DataProblem;
use smr_reconcile::recovery_period;
use smr_wire::{
    AuthorityInfo, CertificateInfo, GitopsState, GitopsStatus, GitopsView, NodeView,
    RouteCertificate,
};

/// The alert threshold for certificates: less than one in this many parts of the lifetime remains.
/// Renewal starts at a third, so it has been failing for a long time by then.
const LIFETIME_DIVISOR: i64 = 5;
/// The remaining lifetime in seconds at which the CA should be replaced: 90 days, the lifetime of
/// node certificates.
const CA_WARNING_SECS: i64 = 90 * 24 * 3600;
/// The name of the alert for the CA.
const CA_ALERT: &str = "certificate/authority";
/// The maximum number of replicas listed in a node's alert.
const MAX_LISTED_REPLICAS: usize = 5;

/// The cluster state that conditions are derived from.
#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    pub(crate) replicas: Vec<ReplicaStatus>,
    pub(crate) nodes: Vec<NodeView>,
    pub(crate) rollouts: Rollouts,
    /// The current release of each project, by group.
    pub(crate) releases: BTreeMap<String, smr_model::Release>,
    /// The leader's verdicts on the services that have failed or are paused.
    pub(crate) stopped: BTreeMap<ObjectKey, ReleaseStatus>,
    pub(crate) gitops: Vec<GitopsView>,
    pub(crate) jobs: Vec<smr_wire::JobView>,
    pub(crate) data: Vec<DataProblem>,
    pub(crate) certificates: Vec<CertificateInfo>,
    pub(crate) authorities: Vec<AuthorityInfo>,
    /// The certificates of routes, by host.
    pub(crate) routes: BTreeMap<String, RouteCertificate>,
    /// The routes whose auth server cannot answer.
    pub(crate) unavailable: Vec<smr_wire::RouteView>,
}

/// A current problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// Whether the object is only waiting, which becomes an alert after the `waiting` delay instead
    /// of `after`.
    pub(crate) is_waiting: bool,
    pub(crate) node: String,
    pub(crate) state: String,
    pub(crate) reason: String,
    pub(crate) help: String,
    pub(crate) since: Timestamp,
}

/// Conditions by the name of the affected object.
pub(crate) type Conditions = BTreeMap<String, Condition>;

/// The result of one evaluation of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    pub(crate) conditions: Conditions,
    /// Objects that are unhealthy but have no condition of their own; their alerts neither fire nor
    /// resolve. The value is when the object counts as healthy, if that depends only on time.
    pub(crate) unsettled: BTreeMap<String, Option<Timestamp>>,
    /// Objects that have an alert and no longer exist.
    pub(crate) removed: BTreeSet<String>,
    /// Objects whose alerts resolve as soon as they are healthy, because outdated advice could harm data.
    pub(crate) resolved_at_once: BTreeSet<String>,
}

impl Evaluation {
    pub(crate) fn is_healthy(&self, object: &str) -> bool {
        !self.conditions.contains_key(object) && !self.unsettled.contains_key(object)
    }
}

impl ClusterView {
    /// Evaluates all conditions. `active` holds the objects that have an alert.
    pub(crate) fn evaluate(&self, active: &BTreeSet<String>, now: Timestamp) -> Evaluation {
        let (of_data, others) = active.iter().cloned().partition(|it| {
            ["data/", "guard/", "release/"].iter().any(|kind| it.starts_with(kind))
        });
        let mut evaluation = Evaluation {
            removed: self.removed(&others),
            resolved_at_once: of_data,
            ..Evaluation::default()
        };
        evaluation.conditions.extend(self.nodes.iter().filter_map(|node| self.node(node, now)));
        evaluation
            .conditions
            .extend(self.nodes.iter().filter_map(|node| disk_condition(node, now)));
        evaluation.conditions.extend(self.rollouts());
        for (group, release) in &self.releases {
            evaluation.conditions.extend(releases::condition(group, release, &self.replicas, now));
        }
        evaluation.conditions.extend(self.jobs.iter().filter_map(|job| job_condition(job, now)));
        evaluation.conditions.extend(self.certificates(now));
        evaluation.conditions.extend(self.data.iter().map(data_condition));
        self.evaluate_replicas(&mut evaluation, active, now);
        for (host, certificate) in &self.routes {
            let name = routes::alert_name(host);
            if let Some(condition) = routes::condition(certificate, now) {
                evaluation.conditions.insert(name, condition);
            } else if certificate.not_after.is_none() {
                // A retry is in progress, and may fail again.
                evaluation.unsettled.insert(name, None);
            }
        }
        evaluation
            .conditions
            .extend(self.unavailable.iter().map(|it| routes::guard_condition(it, now)));
        for view in &self.gitops {
            // A single failed fetch is not conclusive, however long the server asks to delay the
            // next one.
            if is_outage(&view.status) && view.status.failures < 2 {
                evaluation.unsettled.insert(view.key.to_string(), None);
            } else {
                evaluation.conditions.extend(gitops_condition(view));
            }
        }
        evaluation
    }

    /// Returns when a condition begins although nothing changes.
    pub(crate) fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        releases::next_hang(self.releases.iter(), &self.replicas, now)
    }

    /// Returns the replicas that keep crashing. Between two crashes, a single look finds them running.
    pub(crate) fn crash_loops(&self, now: Timestamp) -> impl Iterator<Item = (String, Condition)> {
        self.replicas
            .iter()
            .filter(|it| it.quick_deaths >= 2 && !it.state.is_inactive() && !it.node_down)
            .filter_map(move |status| {
                let [.., before, last] = &status.past[..] else { return None };
                let interval = last.ended_at.duration_since(before.ended_at).as_secs();
                let is_due = status.state != ReplicaState::Running
                    || now.duration_since(status.since).as_secs() < (2 * interval).clamp(30, 600);
                let condition = Condition {
                    is_waiting: false,
                    node: status.node.clone(),
                    state: "crashing".to_owned(),
                    reason: last.message.clone(),
                    help: format!("smrctl logs {} --since 1h", status.key),
                    since: before.ended_at,
                };
                (is_due && last.generation == status.generation)
                    .then(|| (status.key.to_string(), condition))
            })
    }

    fn evaluate_replicas(
        &self,
        evaluation: &mut Evaluation,
        active: &BTreeSet<String>,
        now: Timestamp,
    ) {
        let down: BTreeSet<u64> =
            self.nodes.iter().filter(|node| is_down(node)).map(|node| node.status.id).collect();
        for status in &self.replicas {
            let condition = replica_condition(status).or_else(|| unhealthy_condition(status, now));
            let recovery = recovery_time(status, now);
            if condition.is_none() && recovery.is_none() {
                continue;
            }
            let own = status.key.to_string();
            let rollout = self.causing_rollout(status, active);
            for object in rollout.iter().chain([&own]) {
                evaluation.unsettled.insert(object.clone(), recovery);
            }
            // Replicas on a node that is down are covered by the node's alert.
            let Some(mut condition) = condition.filter(|_| !down.contains(&status.node_id)) else {
                continue;
            };
            // What has failed a release is no slow start.
            condition.is_waiting &= !status.has_failed();
            if rollout.is_some() {
                condition.reason = format!("replica {}: {}", status.key.index, condition.reason);
            }
            // Report a rollout's first failure, preferring the rollout's own condition to those of
            // its replicas.
            let object = rollout.unwrap_or(own);
            if evaluation
                .conditions
                .get(&object)
                .is_none_or(|known| known.is_waiting && !condition.is_waiting)
            {
                evaluation.conditions.insert(object, condition);
            }
        }
    }

    /// Returns the alert name of the rollout that updated this replica, if the replica's problems
    /// belong to that alert.
    fn causing_rollout(&self, status: &ReplicaStatus, active: &BTreeSet<String>) -> Option<String> {
        let ReplicaKey { group, name, index } = &status.key;
        let (rollout, _) = self.rollouts.get(&(group.clone(), name.clone()))?;
        let object = rollout_name(group, name);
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

    /// Returns those of `objects` that no longer exist.
    fn removed(&self, objects: &BTreeSet<String>) -> BTreeSet<String> {
        let replicas = self.replicas.iter().filter(|it| it.state != ReplicaState::Delete);
        // A rollout's record is also deleted when it has nothing left to do, so it counts as
        // existing while its replicas do.
        let replicas =
            replicas.flat_map(|it| [it.key.to_string(), rollout_name(&it.key.group, &it.key.name)]);
        let nodes = self.nodes.iter().map(|node| &node.status.name);
        let mut existing = replicas
            .chain(nodes.flat_map(|name| {
                ["node", "disk", "certificate"].map(|kind| format!("{kind}/{name}"))
            }))
            .chain(self.rollouts.keys().map(|(group, name)| rollout_name(group, name)))
            .chain(self.gitops.iter().map(|view| view.key.to_string()))
            .chain(self.routes.keys().map(|host| routes::alert_name(host)))
            .chain(self.jobs.iter().map(job_name))
            .chain([CA_ALERT.to_owned()]);
        let mut removed = objects.clone();
        while !removed.is_empty()
            && let Some(object) = existing.next()
        {
            removed.remove(&object);
        }
        removed
    }

    fn node(&self, node: &NodeView, now: Timestamp) -> Option<(String, Condition)> {
        let status = &node.status;
        let is_engine_down = !status.engine_ready && !status.version.is_empty();
        // A drained node is under maintenance.
        if node.availability == Availability::Drain || !(is_down(node) || is_engine_down) {
            return None;
        }
        let mut condition = Condition {
            is_waiting: false,
            node: status.name.clone(),
            state: "no engine".to_owned(),
            reason: status.engine_message.clone(),
            help: format!("smrctl node inspect {}", status.name),
            since: now,
        };
        if let Some(health) = node.health.as_ref().filter(|health| health.state == Health::Down) {
            condition.since = health.since;
            condition.reason.clone_from(&health.message);
            if !NodeHealth::is_down_by_engine(health) {
                "down".clone_into(&mut condition.state);
            }
            let stranded = self
                .replicas
                .iter()
                .filter(|it| it.node_id == status.id && it.state != ReplicaState::Stopped);
            let left = stranded.clone().count();
            if left > 0 {
                let replicas =
                    if left == 1 { "replica is waiting" } else { "replicas are waiting" };
                let names =
                    stranded.take(MAX_LISTED_REPLICAS).map(|replica| replica.key.generated_name());
                let names = names.collect::<Vec<_>>().join(", ");
                let more = if left > MAX_LISTED_REPLICAS { ", ..." } else { "" };
                condition.reason += &format!("; {left} {replicas} for it: {names}{more}");
            }
        }
        Some((format!("node/{}", status.name), condition))
    }

    fn has_failed(&self, service: &ObjectKey) -> bool {
        self.stopped.get(service).is_some_and(|verdict| verdict.state == ReleaseState::Failed)
    }

    /// Returns conditions for rollouts that were rolled back or paused by failures.
    fn rollouts(&self) -> impl Iterator<Item = (String, Condition)> {
        self.rollouts.iter().filter_map(|((group, name), (rollout, _))| {
            // After a rollback, the verdict is about the copy that serves again.
            let key = ObjectKey::new(smr_model::Kind::Containers, group, name);
            let failed = rollout.stopped_as() == Some(ReleaseState::RolledBack)
                || (rollout.state == RolloutState::Paused && self.has_failed(&key));
            let condition = Condition {
                is_waiting: false,
                node: String::new(),
                state: rollout.state.as_str().to_owned(),
                reason: rollout.message.clone(),
                help: format!("smrctl rollout status containers/{group}/{name}"),
                since: rollout.since,
            };
            failed.then(|| (rollout_name(group, name), condition))
        })
    }

    /// Returns conditions for node certificates whose renewal is overdue and for an expiring CA.
    fn certificates(&self, now: Timestamp) -> Conditions {
        let mut newest: BTreeMap<u64, &CertificateInfo> = BTreeMap::new();
        for certificate in self.certificates.iter().filter(|it| it.revoked.is_none()) {
            let Some(node) = certificate.node else { continue };
            let known = newest.entry(node).or_insert(certificate);
            if known.not_after < certificate.not_after {
                *known = certificate;
            }
        }
        let is_member = |id: &u64| self.nodes.iter().any(|node| node.status.id == *id);
        let seconds = |from: Timestamp, to: Timestamp| to.as_second() - from.as_second();
        let condition = |state: &str, reason: String, help: &str| Condition {
            is_waiting: false,
            node: String::new(),
            state: state.to_owned(),
            reason,
            help: help.to_owned(),
            since: now,
        };
        let mut found = Conditions::new();
        for (_, it) in newest.into_iter().filter(|(id, _)| is_member(id)) {
            let left = seconds(now, it.not_after);
            if left * LIFETIME_DIVISOR < seconds(it.issued, it.not_after) {
                let reason = format!(
                    "it expires at {} and has not been renewed",
                    format_minute(it.not_after)
                );
                let mut expiring = condition("ends", reason, "smrctl cert ls");
                expiring.node.clone_from(&it.name);
                found.insert(format!("certificate/{}", it.name), expiring);
            }
        }
        let signing = self.authorities.iter().filter(|authority| authority.signs);
        for not_after in signing.filter_map(|authority| authority.not_after) {
            if seconds(now, not_after) < CA_WARNING_SECS {
                let reason = format!("the cluster CA expires at {}", format_minute(not_after));
                let expiring = condition("ends", reason, "smrctl cert rotate-ca");
                found.insert(CA_ALERT.to_owned(), expiring);
            }
        }
        found
    }
}

/// Formats a time like `2026-12-21 21:04 UTC`.
pub(crate) fn format_minute(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

fn is_down(node: &NodeView) -> bool {
    node.health.as_ref().is_some_and(|health| health.state == Health::Down)
}

fn data_condition(problem: &DataProblem) -> (String, Condition) {
    let DataProblem { replicas, node, source, state, since, reason, .. } = problem.clone();
    let ReplicaKey { group, name, .. } = &replicas[0];
    let name = format!("data/{group}/{name}/{node}/{}", source.trim_start_matches('/'));
    let help = "smrctl volume ls".to_owned();
    (
        name,
        Condition {
            is_waiting: false,
            node,
            state: state.to_owned(),
            reason: reason.message,
            help,
            since,
        },
    )
}

fn job_name(job: &smr_wire::JobView) -> String {
    format!("job/{}", job.key)
}

fn job_condition(job: &smr_wire::JobView, now: Timestamp) -> Option<(String, Condition)> {
    /// A backup or check that has not ended this long after its due time is overdue.
    const OVERDUE_AFTER: SignedDuration = SignedDuration::from_hours(2);
    /// How long a failed restore or move is news. If it has left its replica waiting, that has its own alert.
    const RESTORE_NEWS: SignedDuration = SignedDuration::from_hours(1);
    let task = |run: &JobRun| run.decode_task(&job.key.job);
    let is_overdue = |run: &&JobRun| {
        run.progress.state.is_active()
            && match task(run) {
                Task::Command => is_hanging(run, job.state.last_number, now),
                _ => run.due + OVERDUE_AFTER < now,
            }
    };
    let oldest = job.state.successes.iter().map(|it| it.1).min();
    let limit = job.state.max_age.and_then(|it| SignedDuration::try_from(it.0).ok());
    if let Some((oldest, limit)) = oldest.zip(limit).filter(|it| now.duration_since(it.0) > it.1) {
        let cause = job.state.problem.as_ref().map(|it| format!(": {}", it.progress.message));
        let reason = format!(
            "the standby is from {oldest:.0}, and older than `maxLoss`{}",
            cause.unwrap_or_default()
        );
        let (state, help) = ("overdue".to_owned(), "smrctl volume ls".to_owned());
        let condition = Condition {
            is_waiting: false,
            node: String::new(),
            state,
            reason,
            help,
            since: oldest + limit,
        };
        return Some((job_name(job), condition));
    }
    let overdue = job.state.last.as_ref().filter(|_| limit.is_none()).filter(is_overdue);
    let run = job.state.problem.as_ref().or(overdue)?;
    let since = run.progress.finished.unwrap_or(run.due);
    if matches!(
        task(run),
        Task::Restore { .. }
            | Task::RestoreElsewhere { .. }
            | Task::RestoreInto { .. }
            | Task::Move { .. }
            | Task::Estimate { .. }
    ) && run.is_problem()
        && since + RESTORE_NEWS < now
    {
        return None;
    }
    let (state, id) = (
        if run.is_problem() { run.progress.state.as_str() } else { "overdue" },
        job.key.operation_id(run.number),
    );
    let details = if run.is_problem() { &run.progress.message } else { &run.progress.step };
    let (reason, help) = match task(run) {
        Task::Command if !run.is_problem() => {
            let reason = format!("run {} was due at {:.0}, and has not ended", run.number, run.due);
            (reason, format!("smrctl job history {}", job.key))
        }
        Task::Command => (run.outcome(), format!("smrctl job history {}", job.key)),
        Task::List { .. } | Task::ProbeTarget => (
            format!("the backup target does not work: {details}"),
            "smrctl operation ls".to_owned(),
        ),
        _ => (format!("{id} {state}: {details}"), "smrctl operation ls".to_owned()),
    };
    let (node, state) = (run.progress.node.clone(), state.to_owned());
    Some((job_name(job), Condition { is_waiting: false, node, state, reason, help, since }))
}

/// Returns whether an active run has outlasted its `timeout`, which cannot stop a command in a replica.
/// Without one, it may cause two later runs to be skipped.
fn is_hanging(run: &JobRun, last_number: u64, now: Timestamp) -> bool {
    /// The time that a run has to stop after its `timeout`.
    const GRACE: std::time::Duration = std::time::Duration::from_mins(1);
    match run.progress.started.zip(run.timeout) {
        Some((started, timeout)) => started
            .checked_add(timeout.0.saturating_add(GRACE))
            .is_ok_and(|deadline| deadline < now),
        None => last_number.saturating_sub(run.number) > 2,
    }
}

fn rollout_name(group: &str, name: &str) -> String {
    format!("rollout/{group}/{name}")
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

fn replica_condition(status: &ReplicaStatus) -> Option<Condition> {
    use ReplicaState as S;
    let waits = matches!(status.state, S::Pending | S::Transfering | S::DependsChecking);
    if !waits && !status.state.needs_attention() {
        return None;
    }
    let object = status.key.to_string();
    let has_logs = matches!(status.state, S::Backoff | S::Failed | S::ReadinessFailed);
    Some(Condition {
        is_waiting: waits,
        node: status.node.clone(),
        state: status.state.as_str().to_owned(),
        reason: match (&status.reason, status.exit_code) {
            (Some(reason), _) => reason.message.clone(),
            (None, Some(code)) => format!("exit code {code}"),
            (None, None) => String::new(),
        },
        help: format!("smrctl {} {object}", if has_logs { "logs" } else { "inspect" }),
        since: status.since,
    })
}

fn unhealthy_condition(status: &ReplicaStatus, now: Timestamp) -> Option<Condition> {
    if status.engine_state == Some(smr_model::EngineState::Paused) {
        return Some(Condition {
            is_waiting: false,
            node: status.node.clone(),
            state: "paused".to_owned(),
            reason: "its container does not respond while it is paused".to_owned(),
            help: format!("docker unpause {:.12}  # on {}", status.container_id, status.node),
            since: now,
        });
    }
    if let Some(reason) = status.reason.as_ref().filter(|_| status.is_not_listening()) {
        return Some(Condition {
            // It may be a slow starter.
            is_waiting: true,
            node: status.node.clone(),
            state: "not listening".to_owned(),
            reason: reason.message.clone(),
            help: format!("smrctl logs {}", status.key),
            since: status.since,
        });
    }
    let reason = status.reason.as_ref().filter(|it| it.code == ReasonCode::Unhealthy);
    status.is_unhealthy().then(|| Condition {
        is_waiting: false,
        node: status.node.clone(),
        state: "unhealthy".to_owned(),
        reason: reason.map_or("its health check fails", |it| &it.message).to_owned(),
        help: format!(
            "docker inspect --format '{{{{json .State.Health}}}}' {:.12}  # on {}",
            status.container_id, status.node
        ),
        since: now,
    })
}

/// Returns the condition of a node's disk. It is apart from the node's own, so that a low disk does
/// not keep the receivers from being notified when the node goes down.
fn disk_condition(node: &NodeView, now: Timestamp) -> Option<(String, Condition)> {
    let (name, disk) = (&node.status.name, node.status.disk?);
    let (state, effect) = match disk.state {
        _ if node.availability == Availability::Drain => return None,
        DiskState::Ok => return None,
        DiskState::Low => ("low", ""),
        DiskState::Full => ("full", "; the node gets no new replicas"),
    };
    let condition = Condition {
        is_waiting: false,
        node: name.clone(),
        state: state.to_owned(),
        reason: format!("Docker's disk has {disk}{effect}"),
        help: format!("docker system df  # on {name}"),
        since: now,
    };
    Some((format!("disk/{name}"), condition))
}

/// Returns whether the repository's server is busy, slow or unreachable.
fn is_outage(status: &GitopsStatus) -> bool {
    status.reason.as_ref().is_some_and(|reason| status.state.is_transient(reason))
}

fn gitops_condition(view: &GitopsView) -> Option<(String, Condition)> {
    let status = &view.status;
    let is_drifted = status.state == GitopsState::Drifted;
    if !is_drifted && !status.state.needs_attention() {
        return None;
    }
    let object = view.key.to_string();
    let condition = Condition {
        is_waiting: is_drifted || is_outage(status),
        node: String::new(),
        state: status.state.as_str().to_owned(),
        reason: match &status.reason {
            Some(reason) => reason.message.clone(),
            None if is_drifted => "the cluster differs from the repository".to_owned(),
            None => status.mistakes.first().cloned().unwrap_or_default(),
        },
        help: format!("smrctl gitops {} {object}", if is_drifted { "diff" } else { "definitions" }),
        since: status.since,
    };
    Some((object, condition))
}

#[cfg(test)]
mod tests;
