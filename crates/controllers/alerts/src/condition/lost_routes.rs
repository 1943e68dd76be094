//! Conditions of routes that had a ready replica, and have none.
//!
//! The statuses show this before any visitor has failed. It also happens for some seconds in every
//! `stop-first` update, so it is listed at once, but its message waits.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{ProblemSubject, ReplicaStatus, ServiceKey, Serving};

use super::{
    ClusterView, Condition, Evaluation, Urgency, argument,
    replicas::Dependencies,
    routes::{cause, is_wanted},
    some_of,
};

impl ClusterView {
    pub(super) fn evaluate_lost_routes(
        &self,
        evaluation: &mut Evaluation,
        active: &BTreeSet<ProblemSubject>,
        now: Timestamp,
    ) {
        let unserved = self.unserved_services(now);
        if unserved.is_empty() {
            return;
        }
        let dependencies = Dependencies::new(&self.replicas);

        for (service, replicas) in unserved {
            let routes: BTreeSet<_> = replicas.iter().flat_map(|it| served_before(it)).collect();
            let object = ProblemSubject::Site(service.clone());
            // What the nodes report about its visitors says more.
            let is_reported =
                evaluation.conditions.contains_key(&object) || evaluation.covered.contains(&object);
            if routes.is_empty() || is_reported {
                continue;
            }

            let loss = format!("no replica is left to serve {}", some_of(&routes));
            let cause = cause(evaluation, &service, &replicas, &dependencies);
            if let Some(cause) = cause.and_then(|it| evaluation.conditions.get_mut(&it)) {
                cause.reason += &format!("; {loss}");
                cause.services.insert(service);
                (cause.urgency, cause.is_warning) = (cause.urgency.max(Urgency::MayPass), false);
                // Without an alert its delay starts anew, or the start after a repair would fire one.
                evaluation.covered.extend(active.get(&object).cloned());
            } else {
                evaluation.conditions.insert(object, condition(&service, &replicas, &loss));
            }
        }
    }

    /// Returns the services that have served a route and get no clients now, with the replicas that should run.
    fn unserved_services(&self, now: Timestamp) -> BTreeMap<ServiceKey, Vec<&ReplicaStatus>> {
        let routed = self.replicas.iter().filter(|it| !it.open_routes.is_empty());
        let mut services: BTreeMap<ServiceKey, Vec<&ReplicaStatus>> =
            routed.map(|it| (it.key.service(), Vec::new())).collect();

        for replica in &self.replicas {
            let service = replica.key.service();
            if replica.may_serve() && !replica.node_down {
                services.remove(&service);
            } else if let Some(wanted) = services.get_mut(&service)
                && is_wanted(replica)
                && replica.serving_state(now) != Serving::Finished
            {
                wanted.push(replica);
            }
        }
        services.retain(|_, wanted| !wanted.is_empty());
        services
    }
}

/// Returns a replica's monitored routes, if one of its containers has been ready for them.
fn served_before(replica: &ReplicaStatus) -> impl Iterator<Item = String> {
    let exposure = replica.exposure.iter().filter(|_| !replica.open_routes.is_empty());
    let routes = exposure.flat_map(|exposure| &exposure.routes);
    routes.filter(|it| it.uses_replicas() && it.is_monitored()).map(smr_model::spec::Route::key)
}

fn condition(service: &ServiceKey, replicas: &[&ReplicaStatus], loss: &str) -> Condition {
    let first = replicas[0];
    let why = first.reason.as_ref().map(|it| format!(": {}", it.message)).unwrap_or_default();
    let state = smr_model::vocabulary::state(first.shown_state());
    let reason = format!("{loss}; replica {} is {state}{why}", first.key.index);
    let help = format!("smrctl logs {} --tail 50", argument(&service.group, &service.name));

    let mut condition = Condition::new("down", reason, help, first.since);
    for replica in replicas {
        condition.add_replica(&replica.key);
    }
    Condition { urgency: Urgency::MayPass, ..condition }
}
