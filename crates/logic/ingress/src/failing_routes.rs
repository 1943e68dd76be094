//! Decides which routes fail their visitors, from the requests that one node's proxy has seen.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use smr_model::{ServiceKey, TroubleSubject};

use crate::Plan;

/// A route begins to fail when nearly all of at least `MIN_REQUESTS` in this time have failed.
const WINDOW: Duration = Duration::from_mins(1);
const MIN_REQUESTS: u64 = 10;
const MIN_FAILED_PERCENT: u64 = 90;
/// Each request that finds no backend waits long for one, so a single visitor never makes ten.
const MIN_UNREACHABLE: u32 = 3;
/// It works again when most requests in this time were served.
const RECOVERY_WINDOW: Duration = Duration::from_secs(10);
/// Visitors stay away from a dead site, so the node then requests its first page this often.
const PROBE_INTERVAL: Duration = Duration::from_mins(1);
/// A failure that only other pages show ends this long after their last request.
const EVIDENCE_LIFETIME: Duration = Duration::from_mins(5);
/// The least time between two checks of the auth servers and of the certificates of targets.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The requests of a route in a short period.
#[derive(Debug, Clone, Copy)]
pub struct RequestCounts {
    /// Those that got a status below 500.
    pub served: u32,
    /// The others.
    pub failed: u32,
    /// Those of them for which no backend accepted a connection.
    pub unreachable: u32,
}

/// The recent requests of all routes that have not opted out of alerts.
#[derive(Debug, Default)]
pub struct FailingRoutes {
    /// By `GROUP/NAME` of the service, and by host and path.
    routes: BTreeMap<(String, String), History>,
    /// The routes that serve nobody according to the last check, each with the cause.
    refused: BTreeMap<(String, String), String>,
    /// Whether the last check has passed for all present routes. Auth servers log each one, so only a
    /// change or a failure is followed by another.
    is_checked: bool,
    /// When the next check may begin; never while one is running.
    next_check: Duration,
}

#[derive(Debug, Default)]
struct History {
    backends: BTreeSet<SocketAddr>,
    is_external: bool,
    samples: VecDeque<(Duration, RequestCounts)>,
    /// While the route fails: the time and the cause of its last failed request.
    failure: Option<(Duration, String)>,
    last_probe: Duration,
    /// Whether it failed before it got a new backend, and no request has shown yet if that has helped.
    is_on_probation: bool,
    /// By name, the same for each of several replicas. One of two that fails leaves the route half alive.
    replicas: BTreeMap<String, History>,
}

impl FailingRoutes {
    /// Follows the routes of a plan. A new backend may be the repair, so the next requests decide.
    pub fn set_routes(&mut self, plan: &Plan) {
        let mut routes = BTreeMap::<_, History>::new();
        for it in &plan.routes {
            let is_in_maintenance =
                it.route.uses_replicas() && plan.maintenance.contains_key(&it.object);
            if !it.route.is_monitored() || is_in_maintenance {
                continue;
            }

            let ServiceKey { group, name } = &it.object;
            let history = routes.entry((format!("{group}/{name}"), it.route.key())).or_default();
            history.backends.extend(it.backends.iter().map(|backend| backend.address));
            history.is_external = !it.route.uses_replicas();

            for backend in it.backends.iter().filter(|_| it.backends.len() > 1) {
                let replica = history.replicas.entry(backend.replica.generated_name()).or_default();
                replica.backends.insert(backend.address);
            }
        }

        for (key, history) in &mut routes {
            if let Some(known) = self.routes.remove(key) {
                history.inherit(known);
            }
        }
        self.routes = routes;
        self.is_checked = false;
    }

    /// Returns whether to check the auth servers and the certificates of targets now. The caller passes the
    /// result to [`record_check`](Self::record_check).
    pub fn begin_check(&mut self, now: Duration) -> bool {
        let is_due = !self.is_checked && now >= self.next_check;
        if is_due {
            (self.is_checked, self.next_check) = (true, Duration::MAX);
        }
        is_due
    }

    /// Records why routes serve nobody, by service and route. `is_complete` says whether all servers answered.
    pub fn record_check(
        &mut self,
        refused: BTreeMap<(String, String), String>,
        is_complete: bool,
        now: Duration,
    ) {
        self.is_checked &= is_complete && refused.is_empty();
        self.refused = refused;
        self.next_check = now + CHECK_INTERVAL;
    }

    /// Returns whether there is no route to follow.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Adds the latest requests of a route. `cause` is that of the last one that failed.
    pub fn record(
        &mut self,
        service: &str,
        route: &str,
        counts: RequestCounts,
        cause: &str,
        now: Duration,
    ) {
        let Some(history) = self.routes.get_mut(&(service.to_owned(), route.to_owned())) else {
            return;
        };
        history.record(counts, cause, now);

        // The failure of the whole route says it all, and its replicas must not outlast it.
        if history.is_failing(now) {
            for replica in history.replicas.values_mut() {
                *replica = History {
                    backends: std::mem::take(&mut replica.backends),
                    ..History::default()
                };
            }
        }
    }

    /// Adds the latest responses of one replica, after those of its route.
    pub fn record_replica(
        &mut self,
        service: &str,
        (route, replica): (&str, &str),
        counts: RequestCounts,
        cause: &str,
        now: Duration,
    ) {
        let route = self.routes.get_mut(&(service.to_owned(), route.to_owned()));
        if let Some(history) =
            route.filter(|it| !it.is_failing(now)).and_then(|it| it.replicas.get_mut(replica))
        {
            history.record(counts, cause, now);
        }
    }

    /// Returns the service and the route of each failure that no recent request has shown, once per interval.
    pub fn take_due_probes(&mut self, now: Duration) -> Vec<(String, String)> {
        let mut due = Vec::new();
        for (key, history) in self.routes.iter_mut().filter(|(_, it)| it.is_failing(now)) {
            let last_failure = history.failure.as_ref().map_or(now, |(time, _)| *time);
            if now >= last_failure.max(history.last_probe) + PROBE_INTERVAL {
                history.last_probe = now;
                due.push(key.clone());
            }
        }
        due
    }

    /// Records that the node's own request has failed. It only prolongs what visitors have shown.
    pub fn record_failed_probe(&mut self, key: &(String, String), now: Duration) {
        let history = self.routes.get_mut(key).filter(|it| it.is_failing(now));
        if let Some((time, _)) = history.and_then(|it| it.failure.as_mut()) {
            *time = now;
        }
    }

    /// Returns the routes that fail, each with the cause.
    pub fn failing(&self, now: Duration) -> impl Iterator<Item = (TroubleSubject, String)> {
        let all = self.routes.iter().flat_map(|((service, route), history)| {
            let replicas =
                history.replicas.iter().map(move |(name, it)| (service, route, Some(name), it));
            replicas.chain([(service, route, None, history)])
        });

        all.filter_map(move |(service, route, replica, history)| {
            let refusal = self.refused.get(&(service.clone(), route.clone()));
            let cause = match refusal.filter(|_| replica.is_none()) {
                Some(cause) => cause,
                None => &history.failure.as_ref().filter(|_| history.is_failing(now))?.1,
            };

            let subject = TroubleSubject::Route {
                service: service.clone(),
                route: replica
                    .map_or_else(|| route.clone(), |name| format!("{route} at the replica {name}")),
                is_external: history.is_external,
            };
            Some((subject, cause.clone()))
        })
    }
}

impl History {
    /// Continues an earlier history, unless a backend is new.
    fn inherit(&mut self, mut known: Self) {
        for (name, replica) in &mut self.replicas {
            if let Some(known) = known.replicas.remove(name) {
                replica.inherit(known);
            }
        }

        if self.backends.is_subset(&known.backends) {
            self.samples = known.samples;
            self.failure = known.failure;
            self.last_probe = known.last_probe;
            self.is_on_probation = known.is_on_probation;
        } else {
            self.is_on_probation = known.is_on_probation || known.failure.is_some();
        }
    }

    fn record(&mut self, counts: RequestCounts, cause: &str, now: Duration) {
        self.samples.retain(|(time, _)| now < *time + WINDOW);
        self.samples.push_back((now, counts));

        let (served, failed) = self.sum(WINDOW, now);
        let total = served + failed;
        let unreachable =
            self.samples.iter().map(|(_, counts)| counts.unreachable).fold(0, u32::saturating_add);
        let begins = (total >= MIN_REQUESTS || unreachable >= MIN_UNREACHABLE)
            && failed * 100 >= total * MIN_FAILED_PERCENT;
        let continues = std::mem::take(&mut self.is_on_probation) && counts.served == 0;
        if counts.failed > 0 && (begins || continues || self.is_failing(now)) {
            self.failure = Some((now, cause.to_owned()));
        }

        let (served, failed) = self.sum(RECOVERY_WINDOW, now);
        if served > failed && self.failure.take().is_some() {
            self.samples.clear();
        }
    }

    fn is_failing(&self, now: Duration) -> bool {
        self.failure.as_ref().is_some_and(|(time, _)| now < *time + EVIDENCE_LIFETIME)
    }

    /// Returns how many requests were served and how many failed in the last `period`.
    fn sum(&self, period: Duration, now: Duration) -> (u64, u64) {
        let recent = self.samples.iter().filter(|(time, _)| now < *time + period);
        recent.fold((0, 0), |(served, failed), (_, counts)| {
            (served + u64::from(counts.served), failed + u64::from(counts.failed))
        })
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{ReplicaKey, spec::Route};

    use super::*;
    use crate::{Backend, RoutePlan};

    fn plan(ports: &[u16], alerts: Option<bool>) -> Plan {
        let backend = |port: &u16| Backend {
            replica: ReplicaKey::new("shop", "web", 1).into(),
            address: ([10, 0, 0, 1], *port).into(),
        };
        let route = RoutePlan {
            object: ServiceKey::new("shop", "web"),
            route: Route { host: "shop.test".to_owned(), alerts, ..Route::default() },
            backends: ports.iter().map(backend).collect(),
        };
        Plan { routes: vec![route], ..Plan::default() }
    }

    #[test]
    fn a_refused_route_fails_without_visitors_and_is_checked_until_it_passes() {
        let (mut routes, at) = (FailingRoutes::default(), Duration::from_secs);
        routes.set_routes(&plan(&[80], None));
        let key = ("shop/web".to_owned(), "shop.test".to_owned());

        assert!(routes.begin_check(at(0)));
        routes.record_check([(key, "login page".to_owned())].into(), true, at(1));
        assert_eq!(routes.failing(at(1)).next().unwrap().1, "login page");

        assert!(!routes.begin_check(at(5)));
        assert!(routes.begin_check(at(15)));
        routes.record_check(BTreeMap::new(), true, at(15));
        assert_eq!(routes.failing(at(15)).count(), 0);
        assert!(!routes.begin_check(at(900)));

        routes.set_routes(&plan(&[81], None));
        assert!(routes.begin_check(at(900)));
    }

    /// Returns the first and the last second at which the route fails, given the served and the failed
    /// requests of every five seconds, and the plan.
    fn failing_period(
        requests: impl Fn(u64) -> (u32, u32),
        plan_at: impl Fn(u64) -> Plan,
    ) -> Option<(u64, u64)> {
        let mut routes = FailingRoutes::default();
        let mut failing = Vec::new();

        for second in (0..900).step_by(5) {
            let now = Duration::from_secs(second);
            let (served, failed) = requests(second);

            routes.set_routes(&plan_at(second));
            if served + failed > 0 {
                routes.record(
                    "shop/web",
                    "shop.test",
                    RequestCounts { served, failed, unreachable: 0 },
                    "why",
                    now,
                );
            }
            failing.extend(routes.failing(now).map(|_| second));
        }
        failing.first().copied().zip(failing.last().copied())
    }

    #[test]
    fn a_route_fails_while_nearly_all_of_enough_requests_do() {
        let period =
            |requests: fn(u64) -> (u32, u32)| failing_period(requests, |_| plan(&[80], None));

        let outage = |second| if (100..300).contains(&second) { (0, 5) } else { (5, 0) };
        assert_eq!(period(outage), Some((150, 300)));
        assert_eq!(period(|_| (1, 4)), None, "a fifth is served");
        assert_eq!(period(|second| (0, u32::from(second % 10 == 0))), None, "six a minute");
        assert_eq!(
            period(|second| (0, if second < 10 { 5 } else { 0 })),
            Some((5, 300)),
            "visitors stay away"
        );
    }

    #[test]
    fn a_site_without_visitors_fails_until_the_nodes_own_requests_succeed() {
        let mut routes = FailingRoutes::default();
        routes.set_routes(&plan(&[80], None));
        let counts = RequestCounts { served: 0, failed: 10, unreachable: 0 };
        routes.record("shop/web", "shop.test", counts, "why", Duration::ZERO);

        let (mut probes, mut last_failing) = (0, 0);
        for second in (0..7200).step_by(5) {
            let now = Duration::from_secs(second);
            routes.set_routes(&plan(&[80], None));

            for key in routes.take_due_probes(now) {
                probes += 1;
                if second <= 3600 {
                    routes.record_failed_probe(&key, now);
                }
            }
            last_failing = routes.failing(now).next().map_or(last_failing, |_| second);
        }
        assert_eq!((probes, last_failing), (64, 3895));
    }

    #[test]
    fn one_visitor_of_a_dead_target_and_one_failing_replica_of_two_are_enough() {
        let at = Duration::from_secs;
        let mut two = plan(&[80, 81], None);
        two.routes[0].backends[1].replica = ReplicaKey::new("shop", "web", 2).into();
        let mut routes = FailingRoutes::default();
        routes.set_routes(&two);

        let counts = |served, failed, unreachable| RequestCounts { served, failed, unreachable };
        let failing = |routes: &FailingRoutes, now| {
            let name = |(subject, _)| match subject {
                TroubleSubject::Route { route, .. } => route,
                other => panic!("{other:?}"),
            };
            routes.failing(now).map(name).collect::<Vec<_>>()
        };

        routes.record("shop/web", "shop.test", counts(10, 10, 0), "why", at(0));
        routes.record_replica(
            "shop/web",
            ("shop.test", "shop-web-2"),
            counts(0, 10, 0),
            "why",
            at(0),
        );
        routes.set_routes(&two);
        assert_eq!(failing(&routes, at(0)), ["shop.test at the replica shop-web-2"]);

        for second in [70, 80, 90] {
            routes.record("shop/web", "shop.test", counts(0, 1, 1), "why", at(second));
        }
        assert_eq!(failing(&routes, at(90)), ["shop.test"]);
    }

    #[test]
    fn a_new_backend_ends_the_failure_and_the_loss_of_one_does_not() {
        let early = |second| (0, if second < 10 { 5 } else { 0 });
        let changed = |ports: &'static [u16]| {
            failing_period(early, |second| plan(if second < 50 { &[80, 81] } else { ports }, None))
        };

        assert_eq!(changed(&[80, 82]), Some((5, 45)));
        assert_eq!(changed(&[]), Some((5, 300)));
    }

    #[test]
    fn a_restart_that_does_not_help_hides_no_failure() {
        let rare = |second| (0, if second < 10 { 5 } else { u32::from(second % 20 == 0) });
        let restarted = |second| plan(if second < 50 { &[80] } else { &[81] }, None);

        assert_eq!(failing_period(rare, restarted), Some((5, 895)));
    }

    #[test]
    fn routes_that_opt_out_or_show_a_maintenance_page_never_fail() {
        assert_eq!(failing_period(|_| (0, 9), |_| plan(&[80], Some(false))), None);

        let maintenance = [(smr_model::ServiceKey::new("shop", "web"), "Back soon".to_owned())];
        let stopped = |_| Plan { maintenance: maintenance.clone().into(), ..plan(&[], None) };
        assert_eq!(failing_period(|_| (0, 9), stopped), None);
    }
}
