//! Finds the routes that fail, from the proxy's counts of requests and from its own checks.

use std::{sync::Arc, time::Duration};

use smr_ingress::{FailingRoutes, Plan, RequestCounts};
use smr_proxy::{Proxy, RouteCheck};
use tokio::{
    task::JoinSet,
    time::{Instant, Interval, MissedTickBehavior},
};

use crate::NetworkShared;

/// How often the proxy's counts of failed requests are read.
const OUTCOME_INTERVAL: Duration = Duration::from_secs(5);

/// The failing routes of this node, and the probes and checks in progress.
pub(super) struct RouteHealth {
    proxy: Proxy,
    shared: Arc<NetworkShared>,
    started: Instant,
    routes: FailingRoutes,
    ticks: Interval,
    probes: JoinSet<Option<(String, String)>>,
    checks: JoinSet<Vec<RouteCheck>>,
}

impl RouteHealth {
    pub(super) fn new(proxy: Proxy, shared: Arc<NetworkShared>) -> Self {
        let mut ticks = tokio::time::interval(OUTCOME_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            proxy,
            shared,
            started: Instant::now(),
            routes: FailingRoutes::default(),
            ticks,
            probes: JoinSet::new(),
            checks: JoinSet::new(),
        }
    }

    pub(super) fn set_routes(&mut self, plan: &Plan) {
        // Count first, so that a new backend is not blamed for requests that it has not handled.
        self.count_requests();
        self.routes.set_routes(plan);
        self.publish();
    }

    /// Handles the next tick or result. This is cancel safe.
    pub(super) async fn step(&mut self) {
        tokio::select! {
            _ = self.ticks.tick(), if !self.routes.is_empty() => {
                self.count_requests();
                self.publish();
                self.start_due_checks();
            }
            Some(checked) = self.checks.join_next() => {
                record_checks(&mut self.routes, &checked.unwrap_or_default(), self.started.elapsed());
            }
            Some(probed) = self.probes.join_next() => {
                if let Ok(Some(key)) = probed {
                    self.routes.record_failed_probe(&key, self.started.elapsed());
                }
            }
            else => std::future::pending::<()>().await,
        }
    }

    fn publish(&self) {
        self.shared.set_troubles("routes", self.routes.failing(self.started.elapsed()).collect());
    }

    fn start_due_checks(&mut self) {
        let now = self.started.elapsed();
        for key in self.routes.take_due_probes(now) {
            self.probes.spawn(probe(self.proxy.clone(), key));
        }
        if self.routes.begin_check(now) {
            let proxy = self.proxy.clone();
            self.checks.spawn(async move { proxy.check_routes(None).await });
        }
    }

    fn count_requests(&mut self) {
        let (routes, now) = (&mut self.routes, self.started.elapsed());
        for it in self.proxy.take_outcomes() {
            let service = it.object.strip_prefix("containers/").unwrap_or_default();
            let counts =
                RequestCounts { served: it.served, failed: it.failed, unreachable: it.unreachable };
            match &it.replica {
                Some(replica) => {
                    routes.record_replica(service, (&it.route, replica), counts, &it.cause, now)
                }
                None => routes.record(service, &it.route, counts, &it.cause, now),
            }
        }
    }
}

fn record_checks(routes: &mut FailingRoutes, checks: &[RouteCheck], now: Duration) {
    let refused = checks.iter().filter_map(|check| {
        let smr_proxy::Finding::Refused(cause) = check.finding else { return None };
        let service = check.object.strip_prefix("containers/")?.to_owned();
        Some(((service, format!("{}{}", check.host, check.path)), cause.to_owned()))
    });

    let is_complete = checks.iter().all(|check| check.finding != smr_proxy::Finding::Unanswered);
    routes.record_check(refused.collect(), is_complete, now);
}

/// Requests the first page of a service's route, and returns both names if that fails.
async fn probe(proxy: Proxy, key: (String, String)) -> Option<(String, String)> {
    proxy.probe_fails(&format!("containers/{}", key.0), &key.1).await.then_some(key)
}
