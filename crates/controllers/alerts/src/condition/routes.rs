//! Conditions of routes that fail their visitors.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{ProblemSubject, ReplicaState, ReplicaStatus, ServiceKey, Trouble, TroubleSubject};
use smr_wire::RouteView;

use super::{
    ClusterView, Condition, Evaluation, PATIENCE, Urgency, argument, replicas::Dependencies,
    some_of,
};

/// What all nodes report about the routes of one service.
struct Failure<'a> {
    routes: BTreeSet<&'a str>,
    nodes: BTreeSet<&'a str>,
    /// The earliest report.
    trouble: &'a Trouble,
    is_external: bool,
}

impl ClusterView {
    pub(super) fn evaluate_routes(&self, evaluation: &mut Evaluation, now: Timestamp) {
        evaluation
            .conditions
            .extend(self.unavailable.iter().map(|route| guard_condition(route, now)));

        let failures = self.failing_services(evaluation, now);
        if failures.is_empty() {
            return;
        }
        let dependencies = Dependencies::new(&self.replicas);

        for (service, failure) in failures {
            let ServiceKey { group, name } = &service;
            let object = ProblemSubject::Site(service.clone());

            let own =
                self.replicas.iter().filter(|it| it.key.group == *group && it.key.name == *name);
            let wanted: Vec<_> = own.filter(|replica| is_wanted(replica)).collect();
            // A stopped service is meant to fail.
            if wanted.is_empty() && !failure.is_external {
                continue;
            }

            let routes = some_of(&failure.routes);
            let cause = cause(evaluation, &service, &wanted, &dependencies)
                .filter(|_| !failure.is_external);
            if let Some(cause) = cause.and_then(|it| evaluation.conditions.get_mut(&it)) {
                cause.reason += &format!("; visitors of {routes} get errors");
                cause.services.insert(service);
                (cause.urgency, cause.is_warning) = (Urgency::Failed, false);
                evaluation.covered.insert(object);
                continue;
            }

            if let Some(deadline) = start_deadline(&wanted, failure.trouble)
                .filter(|it| now < *it && !failure.is_external)
            {
                evaluation.expire_at(Some(deadline));
                evaluation.unsettled.insert(object);
                continue;
            }

            let mut reason = format!(
                "nearly all requests to {routes} fail on {}: {}",
                some_of(&failure.nodes),
                failure.trouble.message
            );
            let mut needed = wanted.first().into_iter().flat_map(|it| dependencies.needed_by(it));
            if let Some(stopped) = needed.find(|it| it.state == ReplicaState::Stopped) {
                reason += &format!("; its dependency `{}` is stopped", stopped.key.service());
            }

            let help = if failure.is_external {
                "smrctl get routes".to_owned()
            } else {
                format!("smrctl logs {} --since 10m --tail 50", argument(group, name))
            };
            let condition = Condition::new("failing", reason, help, failure.trouble.since);
            evaluation.conditions.insert(object, condition.of_service(service));
        }
    }

    fn failing_services(
        &self,
        evaluation: &mut Evaluation,
        now: Timestamp,
    ) -> BTreeMap<ServiceKey, Failure<'_>> {
        let nodes = self.reporting_nodes(evaluation, now);
        let mut failures = BTreeMap::new();

        for (node, trouble) in self.troubles_of(&nodes) {
            let TroubleSubject::Route { service, route, is_external } = &trouble.subject else {
                continue;
            };
            let Ok(service) = service.parse::<ServiceKey>() else { continue };

            let failure = failures.entry(service).or_insert(Failure {
                routes: BTreeSet::new(),
                nodes: BTreeSet::new(),
                trouble,
                is_external: *is_external,
            });
            failure.routes.insert(route);
            failure.nodes.insert(&node.status.name);
            failure.trouble = std::cmp::min_by_key(failure.trouble, trouble, |it| it.since);
        }
        failures
    }
}

pub(super) fn is_wanted(replica: &ReplicaStatus) -> bool {
    !matches!(replica.state, ReplicaState::Stopped | ReplicaState::Scheduled | ReplicaState::Delete)
}

/// Returns until when a service may still be starting, or its nodes may report what it did before its start.
fn start_deadline(replicas: &[&ReplicaStatus], trouble: &Trouble) -> Option<Timestamp> {
    /// A node needs this long to notice that a trouble has ended, and to report that.
    const REPORTING_TIME: SignedDuration = SignedDuration::from_secs(30);

    let is_served = replicas.iter().any(|replica| replica.ready || !replica.serving.is_empty());
    let earliest = replicas.iter().map(|replica| replica.since).min()?;
    if is_served {
        (trouble.since < earliest).then(|| earliest + REPORTING_TIME)
    } else {
        Some(earliest + PATIENCE)
    }
}

/// Returns the problem that explains why a service fails its visitors: one of its guard or its network,
/// of all its replicas, or of all replicas of a dependency.
pub(super) fn cause<'a>(
    evaluation: &Evaluation,
    service: &ServiceKey,
    replicas: &[&'a ReplicaStatus],
    dependencies: &Dependencies<'a>,
) -> Option<ProblemSubject> {
    let problem_of = |replica: &ReplicaStatus| {
        let mut conditions = evaluation.conditions.iter();
        conditions.find(|(_, it)| it.replicas.contains(&replica.key)).map(|(object, _)| object)
    };
    let problem_of_all = |replicas: &[&ReplicaStatus]| {
        let problems: Option<Vec<_>> = replicas.iter().map(|replica| problem_of(replica)).collect();
        problems?.first().copied()
    };

    let mut needed = BTreeMap::<_, Vec<_>>::new();
    for dependency in
        replicas.first().into_iter().flat_map(|replica| dependencies.needed_by(replica))
    {
        needed.entry(dependency.key.service()).or_default().push(dependency);
    }

    let mut conditions = evaluation.conditions.iter();
    let of_traffic = conditions.find(|(_, it)| it.cuts_traffic && it.services.contains(service));

    problem_of_all(replicas)
        .or(of_traffic.map(|(object, _)| object))
        .or_else(|| needed.values().find_map(|replicas| problem_of_all(replicas)))
        .cloned()
}

fn guard_condition(route: &RouteView, now: Timestamp) -> (ProblemSubject, Condition) {
    let RouteView { host, path, object, problem, .. } = route;
    let reason = format!("{host}{path} answers 503: {}", problem.as_deref().unwrap_or_default());

    let condition = Condition::new("unavailable", reason, "smrctl get routes", now);
    let condition = Condition { cuts_traffic: true, ..condition.of_service(object.service()) };
    (ProblemSubject::Guard(object.service()), condition)
}
