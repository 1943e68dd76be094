//! Makes the list of problems from the cluster's state. Pure.
//!
//! One cause is one problem. Whatever suffers from another problem is *covered*: it gets none of its
//! own, and is named by that of its cause.

mod address_hook;
mod certificates;
mod existence;
mod jobs;
mod links;
mod lost_routes;
mod nodes;
mod primaries;
mod releases;
mod replicas;
mod repositories;
mod routes;
mod store;
mod take_overs;
mod users;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_control::{Rollouts, StoredHazard};
use smr_model::{
    Kind, NodeTroubles, ObjectKey, ProblemSubject, ReleaseStatus, ReplicaKey, ReplicaStatus,
    ServiceKey,
};
use smr_operations::DataProblem;
use smr_wire::{
    Alert, AlertReceiver, AuthorityInfo, CertificateInfo, GitopsView, NodeView, RouteCertificate,
};

pub(crate) use self::store::{WriteFault, WriteFaultCause};

/// How long something may wait before it is listed as a problem.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);

/// The cluster state that conditions are derived from.
#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    pub(crate) replicas: Vec<ReplicaStatus>,
    pub(crate) nodes: Vec<NodeView>,
    /// The nodes that only the shutdown of their machine has drained.
    pub(crate) shut_down: BTreeSet<u64>,
    /// What each node has reported, by its id.
    pub(crate) troubles: BTreeMap<u64, NodeTroubles>,
    pub(crate) rollouts: Rollouts,
    /// The current release of each project, by group.
    pub(crate) releases: BTreeMap<String, smr_model::ProjectRelease>,
    /// The leader's verdicts on the services that have failed or are paused.
    pub(crate) stopped: BTreeMap<ObjectKey, ReleaseStatus>,
    pub(crate) gitops: Vec<GitopsView>,
    pub(crate) jobs: Vec<smr_wire::JobView>,
    /// The last message about each service's image.
    pub(crate) news: BTreeMap<ServiceKey, smr_model::ImageNews>,
    pub(crate) data: Vec<DataProblem>,
    pub(crate) opened_ports: Vec<smr_control::OpenedPorts>,
    pub(crate) hazards: Vec<StoredHazard>,
    pub(crate) certificates: Vec<CertificateInfo>,
    pub(crate) authorities: Vec<AuthorityInfo>,
    /// The certificates of routes, by host.
    pub(crate) routes: BTreeMap<String, RouteCertificate>,
    /// The routes whose auth server cannot answer.
    pub(crate) unavailable: Vec<smr_wire::RouteView>,
    pub(crate) receivers: Vec<AlertReceiver>,
    pub(crate) exposures: Vec<smr_cluster_admin::Exposure>,
    pub(crate) address_hook_failure: Option<smr_model::AddressHookFailure>,
    /// Since when this node has had no leader.
    pub(crate) leaderless_since: Option<Timestamp>,
    /// Why this node, which leads, accepts no writes.
    pub(crate) write_fault: Option<WriteFault>,
}

/// How soon a condition counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// It may be a slow start. It is listed after [`PATIENCE`], and alerts after `alerts.waiting`.
    Waiting,
    /// It is wrong, but often passes. It is listed at once, and alerts after `alerts.waiting`.
    MayPass,
    /// It is listed at once, and alerts after `alerts.after`.
    Failed,
}

/// A current problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) urgency: Urgency,
    /// Whether its subject still works.
    pub(crate) is_warning: bool,
    pub(crate) node: String,
    pub(crate) state: String,
    pub(crate) reason: String,
    /// The command that prints the cause.
    pub(crate) help: String,
    pub(crate) since: Timestamp,
    /// The services that it affects.
    pub(crate) services: BTreeSet<ServiceKey>,
    /// The replicas that it keeps from working.
    pub(crate) replicas: BTreeSet<ReplicaKey>,
    /// Whether it can make the routes of `services` fail although their replicas work.
    pub(crate) cuts_traffic: bool,
}

impl Condition {
    pub(crate) fn new(
        state: &str,
        reason: impl Into<String>,
        help: impl Into<String>,
        since: Timestamp,
    ) -> Self {
        Self {
            urgency: Urgency::Failed,
            is_warning: false,
            node: String::new(),
            state: state.to_owned(),
            reason: reason.into(),
            help: help.into(),
            since,
            services: BTreeSet::new(),
            replicas: BTreeSet::new(),
            cuts_traffic: false,
        }
    }

    fn on(self, node: &str) -> Self {
        Self { node: node.to_owned(), ..self }
    }

    fn of_service(mut self, service: ServiceKey) -> Self {
        self.services.insert(service);
        self
    }

    fn waiting_if(self, is_waiting: bool) -> Self {
        if is_waiting { Self { urgency: Urgency::Waiting, ..self } } else { self }
    }

    fn warning_if(self, is_warning: bool) -> Self {
        Self { is_warning, ..self }
    }

    fn add_replica(&mut self, replica: &ReplicaKey) {
        self.services.insert(replica.service());
        self.replicas.insert(replica.clone());
    }

    /// Returns the alert for this condition, which nobody has been notified of.
    pub(crate) fn to_alert(&self, object: &ProblemSubject, now: Timestamp) -> Alert {
        Alert {
            object: object.clone(),
            node: self.node.clone(),
            state: self.state.clone(),
            reason: self.reason.clone(),
            help: self.help.clone(),
            warning: self.is_warning,
            // These lists can be long, so they are not stored.
            services: Vec::new(),
            replicas: Vec::new(),
            since: self.since.min(now),
            recovering: false,
            ended: None,
            removed: false,
            changed_at: now,
            times: 1,
            last_notifications: BTreeMap::new(),
        }
    }
}

/// Conditions by their subjects.
pub(crate) type Conditions = BTreeMap<ProblemSubject, Condition>;

/// The result of one evaluation of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    pub(crate) conditions: Conditions,
    /// Objects that have no condition and have yet to prove healthy. Their alerts neither fire nor resolve.
    pub(crate) unsettled: BTreeSet<ProblemSubject>,
    /// Objects whose problem is part of another one. Their alerts neither fire nor resolve.
    pub(crate) covered: BTreeSet<ProblemSubject>,
    /// Objects that have an alert and no longer exist.
    pub(crate) removed: BTreeSet<ProblemSubject>,
    /// Objects whose alerts resolve as soon as they are healthy.
    pub(crate) resolved_at_once: BTreeSet<ProblemSubject>,
    /// Messages that are no problems.
    pub(crate) news: BTreeMap<ServiceKey, smr_model::ImageNews>,
    /// When the result changes although the state does not.
    pub(crate) expires_at: Option<Timestamp>,
}

impl Evaluation {
    pub(crate) fn is_healthy(&self, object: &ProblemSubject) -> bool {
        !self.conditions.contains_key(object)
            && !self.unsettled.contains(object)
            && !self.covered.contains(object)
    }

    fn expire_at(&mut self, time: Option<Timestamp>) {
        self.expires_at = self.expires_at.into_iter().chain(time).min();
    }
}

impl ClusterView {
    /// Returns what is wrong now. `alerts` are the active ones, which stay listed until their cause is gone.
    pub(crate) fn problems(&self, alerts: Vec<Alert>, now: Timestamp) -> Vec<Alert> {
        let mut problems: BTreeMap<_, _> =
            alerts.into_iter().map(|alert| (alert.object.clone(), alert)).collect();
        let evaluation = self.evaluate(&problems.keys().cloned().collect(), now);
        problems.retain(|object, _| {
            evaluation.conditions.contains_key(object)
                || (evaluation.unsettled.contains(object) && !evaluation.covered.contains(object))
        });

        for (object, condition) in evaluation.conditions {
            let alert_since = problems.get(&object).map(|alert| alert.since);
            let may_wait =
                condition.urgency == Urgency::Waiting && now <= condition.since + PATIENCE;
            if may_wait && alert_since.is_none() {
                continue;
            }

            let mut problem = condition.to_alert(&object, now);
            problem.since = alert_since.unwrap_or(problem.since);
            problem.services.extend(condition.services);
            problem.replicas.extend(condition.replicas);
            problems.insert(object, problem);
        }
        problems.into_values().collect()
    }

    /// Evaluates all conditions. `active` holds the objects that have an alert.
    pub(crate) fn evaluate(&self, active: &BTreeSet<ProblemSubject>, now: Timestamp) -> Evaluation {
        let mut evaluation = Evaluation {
            removed: self.removed(active, now),
            news: self.news.clone(),
            resolved_at_once: active.iter().filter(|it| it.resolves_at_once()).cloned().collect(),
            ..Evaluation::default()
        };

        evaluation.conditions.extend(self.leaderless_since.map(leaderless_condition));
        evaluation.conditions.extend(self.write_fault.as_ref().map(WriteFault::condition));
        evaluation
            .conditions
            .extend(self.receivers.iter().filter_map(|it| receiver_condition(it, now)));
        evaluation.conditions.extend(self.data.iter().map(data_condition));
        evaluation
            .conditions
            .extend(self.exposures.iter().map(|it| workers::exposure_condition(it, now)));
        evaluation.conditions.extend(self.hazards.iter().map(hazard_condition));
        evaluation.conditions.extend(self.address_hook_condition());
        self.evaluate_nodes(&mut evaluation, now);
        self.evaluate_links(&mut evaluation, now);
        self.evaluate_certificates(&mut evaluation, now);
        self.evaluate_users(&mut evaluation, now);
        self.evaluate_take_overs(&mut evaluation);
        self.evaluate_repositories(&mut evaluation);
        self.evaluate_jobs(&mut evaluation, now);
        self.evaluate_primaries(&mut evaluation, now);

        // Each of these is covered by the problems that were found before it.
        self.evaluate_releases(&mut evaluation, now);
        self.evaluate_replicas(&mut evaluation, active, now);
        self.evaluate_routes(&mut evaluation, now);
        self.evaluate_lost_routes(&mut evaluation, active, now);
        evaluation
    }
}

/// Returns the condition of a cluster in which this node has had no leader since then.
pub(crate) fn leaderless_condition(since: Timestamp) -> (ProblemSubject, Condition) {
    let reason = "the cluster has no leader, or this node cannot reach it: containers keep running, but nothing \
        can be changed and no replica of a lost node is replaced";
    let condition = Condition::new("no quorum", reason, "smrctl cluster status --stale", since);
    (ProblemSubject::Cluster, Condition { urgency: Urgency::MayPass, ..condition })
}

fn receiver_condition(
    receiver: &AlertReceiver,
    now: Timestamp,
) -> Option<(ProblemSubject, Condition)> {
    let reason = format!("the alert receiver does not work: {}", receiver.error.as_ref()?);
    let since = receiver.failing_since.unwrap_or(now);

    let condition = Condition::new("failing", reason, "smrctl alerts test", since).warning_if(true);
    Some((
        ProblemSubject::Receiver(receiver.name.clone()),
        Condition { urgency: Urgency::MayPass, ..condition },
    ))
}

fn data_condition(problem: &DataProblem) -> (ProblemSubject, Condition) {
    let DataProblem { replicas, node, source, state, since, reason, .. } = problem;
    let service = replicas[0].service();

    let condition = Condition::new(state, &reason.message, "smrctl volume ls", *since);
    let part = source.trim_start_matches('/').to_owned();
    let object = ProblemSubject::Data { service: service.clone(), node: node.clone(), part };
    (object, condition.on(node).of_service(service))
}

fn hazard_condition(
    StoredHazard { key, since, hazard }: &StoredHazard,
) -> (ProblemSubject, Condition) {
    let reason = format!("{}: {}; {}", hazard.path, hazard.message, hazard.hint);
    let condition = Condition::new("unsafe", reason, format!("smrctl get {}", key.short()), *since);

    let condition = condition.warning_if(true).of_service(key.service());
    // The name has no prefix.
    (ProblemSubject::Unsafe(ObjectKey::new(key.kind, &key.group, &key.name)), condition)
}

/// Returns the shortest argument by which commands know a service or a replica.
fn argument(group: &str, name: &str) -> String {
    // `secret/web` would be read as an object of that kind.
    let kind = if group.parse::<Kind>().is_ok() { "containers/" } else { "" };
    format!("{kind}{group}/{name}")
}

/// Lists the first few names.
fn some_of<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    const MAX_LISTED: usize = 5;

    let mut names = names.into_iter();
    let listed: Vec<T> = names.by_ref().take(MAX_LISTED).collect();
    let more = if names.next().is_some() { ", ..." } else { "" };
    listed.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(", ") + more
}

/// Formats a time like `2026-12-21 21:04 UTC`.
pub(crate) fn format_minute(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

#[cfg(test)]
mod tests;
