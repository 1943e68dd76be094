//! Applies the plan of `smr-ingress` on this node: kernel rules and relays for published ports
//! ([`ports`]), and the HTTP proxy for routes ([`http`]).

mod bind_attempts;
mod http;
mod ports;
mod proxy_routes;
mod proxy_threads;
mod route_relays;
mod taken_ports;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use smr_agent::{EngineStatus, HostPorts, Networks};
use smr_control::{Reflector, Report};
use smr_endpoints::LocalEndpoints;
use smr_engine::Network;
use smr_ingress::{Exposures, FailingRoutes, LocalState, Outages, Plan, Planner, RequestCounts};
use smr_mesh::{HostPort, NodeNumber, PortRouting, TransitPath};
use smr_model::{Event, Kind, ObjectKey, TroubleSubject};
use smr_proxy::Health;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use self::taken_ports::TakenPorts;
use self::{http::HttpServer, ports::PublishedPorts, route_relays::RouteRelays};
use crate::{AppliedRevisions, NetworkContext, services::bridge_name};

/// The delay before retrying a port that was in use or a rule that was rejected.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the previous process's rules stay while the engine or the overlay is not up yet.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// The time to accept the connections that the kernel queued before their port was paused.
const BACKLOG_WAIT: Duration = Duration::from_millis(200);
/// How often the proxy's counts of failed requests are read.
const OUTCOME_INTERVAL: Duration = Duration::from_secs(5);
/// The most services that the trouble of one port names, which bounds the size of a report.
const MAX_NAMED_SERVICES: usize = 100;

/// The component that serves clients outside the cluster.
pub(crate) struct Ingress {
    pub(crate) context: NetworkContext,
    pub(crate) local: watch::Receiver<Arc<LocalEndpoints>>,
    pub(crate) engine: watch::Receiver<EngineStatus>,
    pub(crate) networks: watch::Receiver<Networks>,
    /// The ports that Docker binds for local replicas.
    pub(crate) docker_ports: watch::Receiver<HostPorts>,
    pub(crate) taken_ports: TakenPorts,
    pub(crate) applied: AppliedRevisions,
    /// Cancelled before the other components stop, because open requests still need the overlay.
    pub(crate) stop: CancellationToken,
}

impl Ingress {
    /// Runs until the node stops. The kernel rules remain afterwards, so that connections survive.
    pub(crate) async fn run(mut self) {
        let mut ports = PublishedPorts::new(&self.context);
        let mut http = HttpServer::new(&self.context);
        let _ = self.applied.proxy.set(http.proxy.clone());
        let stop = self.stop.clone();
        stop.run_until_cancelled(self.follow(&mut ports, &mut http)).await;
        self.applied.ingress.set_stopped();
        // A closed socket refuses clients. Drop their SYNs instead, so that they retransmit and
        // reach the next process.
        if ports.pause(http.ports()).await {
            tokio::time::sleep(BACKLOG_WAIT).await;
        }
        http.shutdown().await;
    }

    async fn follow(&mut self, ports: &mut PublishedPorts, http: &mut HttpServer) {
        let (control, shared) = (self.context.control.clone(), Arc::clone(&self.context.shared));
        let (mut transit, mut unreachable) =
            (shared.watch_transit_path(), shared.unreachable_nodes());
        let mut exposures = Exposures::default();
        let mut changes = Reflector::for_cache::<Exposures>(control.store())
            .without(control.objects().withheld());
        let mut planner = Planner::new(control.node_id());

        let mut outages = Outages::default();
        let mut failing_routes = FailingRoutes::default();
        let mut probes = tokio::task::JoinSet::new();
        let mut checks = tokio::task::JoinSet::new();
        let mut outcome_ticks = tokio::time::interval(OUTCOME_INTERVAL);
        outcome_ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut certificates = smr_certificates::watch_served(control.clone(), self.stop.clone());
        let (mut relays, mut relay_changes) =
            (RouteRelays::default(), RouteRelays::changes(&control));
        relay_changes.changed().await;
        relays.update(&control);

        let started = Instant::now();
        changes.update(&mut exposures).await;
        if !exposures.is_empty() {
            let _ = tokio::time::timeout(STARTUP_WAIT, async {
                // After a reboot, the stored addresses of local replicas are outdated until the engine answers.
                let _ = self.engine.wait_for(|status| *status != EngineStatus::Unknown).await;
                let _ = self.networks.wait_for(|networks| !networks.is_empty()).await;
                let _ = transit
                    .wait_for(|it| it.is_some() || !self.context.config.overlay.enabled)
                    .await;
                let _ = certificates.wait_for(|served| served.revision > 0).await;
            })
            .await;
        }

        let (mut is_outdated, mut wake_at) = (true, None);
        loop {
            let local = Arc::clone(&self.local.borrow_and_update());
            if exposures.take_changed() || is_outdated {
                let networks = self.networks.borrow_and_update().clone();
                let transit = transit.borrow_and_update().clone();
                let unreachable = unreachable.borrow_and_update().clone();
                let state = LocalState {
                    endpoints: &local,
                    networks: &by_gateway_priority(&networks),
                    has_overlay: transit.is_some(),
                    unreachable: &unreachable,
                    now: started.elapsed(),
                };

                let mut plan = planner.plan(&exposures, &state);
                relays.rewrite(&mut plan, http.configured_ports(), &unreachable);
                http.proxy.set_relays(relays.workers.clone());
                let dead = dead_nodes(&exposures, transit.as_ref(), &unreachable);
                let docker_ports = self.docker_ports.borrow_and_update().clone();
                self.taken_ports.update(&exposures, &docker_ports);

                // Start the proxy first: the new rules unpause the ports that the previous process
                // paused.
                http.set_certificates(&certificates.borrow_and_update());
                let lacks_overlay = self.context.config.overlay.enabled && transit.is_none();
                http.proxy.set_health(if exposures.is_drained(control.node_id()) {
                    Health::Drained
                } else if smr_ingress::is_isolated(&plan.routes, &unreachable, lacks_overlay) {
                    Health::Isolated
                } else {
                    Health::Ready
                });
                let mut status = http.apply(&plan, &docker_ports);

                let down_after =
                    exposures.down_after().unwrap_or(self.context.config.cluster.down_after);
                let (mut lost, next_loss) =
                    outages.update(&unreachable, down_after, started.elapsed());
                // The overlay notices an outage late on an idle link, and while it tries a relay.
                lost.extend(exposures.silent_nodes().union(&dead));
                http.abandon_replicas(&unreachable, &lost);

                let routing = self.routing(&plan, transit, &networks);
                status.merge(ports.apply(&plan, routing, &docker_ports).await);
                ports.reset_connections_to(dead);

                let retry_at = status.needs_retry.then(|| Instant::now() + RETRY_DELAY);
                let due = plan.expires_at.into_iter().chain(next_loss).map(|at| started + at);
                wake_at = due.chain(retry_at).min();

                status.problems.extend(plan.problems.iter().cloned());
                shared.set_problems("ingress", status.problems);
                shared.set_ports(status.ports);
                shared.set_troubles("ports", status.unserved_ports);

                // Count first, so that a new backend is not blamed for requests that it has not handled.
                count_requests(&mut failing_routes, http, started.elapsed());
                failing_routes.set_routes(&plan);
                shared.set_troubles("routes", failing_routes.failing(started.elapsed()).collect());

                self.record(status.events);
                self.applied.exposed_objects.send_replace(plan.objects);
            }

            self.applied.ingress.set_applied(local.version, exposures.revision());
            is_outdated = tokio::select! {
                () = changes.update(&mut exposures) => false,
                Ok(()) = self.local.changed() => !exposures.is_empty(),
                () = relay_changes.changed() => relays.update(&control),
                Ok(()) = self.networks.changed() => true,
                Ok(()) = self.docker_ports.changed() => true,
                Ok(()) = transit.changed() => true,
                Ok(()) = unreachable.changed() => true,
                Ok(()) = certificates.changed() => {
                    http.set_certificates(&certificates.borrow_and_update());
                    false
                }
                () = tokio::time::sleep_until(wake_at.unwrap_or(started)), if wake_at.is_some() => true,
                () = ports.wait_for_drift() => true,
                _ = outcome_ticks.tick(), if !failing_routes.is_empty() => {
                    count_requests(&mut failing_routes, http, started.elapsed());
                    shared.set_troubles("routes", failing_routes.failing(started.elapsed()).collect());
                    for key in failing_routes.take_due_probes(started.elapsed()) {
                        probes.spawn(probe(http.proxy.clone(), key));
                    }
                    if failing_routes.begin_check(started.elapsed()) {
                        let proxy = http.proxy.clone();
                        checks.spawn(async move { proxy.check_routes(None).await });
                    }
                    false
                }
                Some(checked) = checks.join_next() => {
                    record_checks(&mut failing_routes, &checked.unwrap_or_default(), started.elapsed());
                    false
                }
                Some(probed) = probes.join_next() => {
                    if let Ok(Some(key)) = probed {
                        failing_routes.record_failed_probe(&key, started.elapsed());
                    }
                    false
                }
                problems = http.proxy.problems() => {
                    self.record(problems.into_iter().filter_map(failure_event).collect());
                    false
                }
            };
        }
    }

    /// Stores events in the background, because rules must not wait for a quorum.
    fn record(&self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let control = self.context.control.clone();
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if let Err(error) =
                control.replicas().report(Report { events, ..Report::default() }).await
            {
                tracing::warn!(%error, "cannot record a problem of a port or route");
            }
        }));
    }

    /// Returns the kernel routing configuration, to which the caller adds the published ports.
    fn routing(
        &self,
        plan: &Plan,
        transit: Option<TransitPath>,
        networks: &Networks,
    ) -> PortRouting {
        let bridges = networks.values().filter_map(|network| {
            let subnets = network.subnets.iter().filter_map(|subnet| subnet.parse().ok());
            Some((bridge_name(network)?, subnets.collect()))
        });
        let has_peers = transit.as_ref().is_some_and(|path| !path.peers.is_empty());
        PortRouting {
            node: NodeNumber::from_id(self.context.control.node_id()),
            replicas: plan
                .local_replicas
                .iter()
                .filter(|_| has_peers)
                .map(|(k, v)| (*k, *v))
                .collect(),
            has_remote_backends: has_peers && !plan.objects.is_empty(),
            bridges: bridges.collect(),
            transit,
            ..PortRouting::default()
        }
    }
}

/// The outcome of applying a plan, for `net status`.
#[derive(Debug, Default)]
struct Status {
    ports: Vec<smr_wire::NetworkPort>,
    problems: Vec<String>,
    events: Vec<Event>,
    /// The ports that this node could not open, each with the reason.
    unserved_ports: Vec<(TroubleSubject, String)>,
    /// Whether a problem may go away without any event that this node sees.
    needs_retry: bool,
}

impl Status {
    fn merge(&mut self, other: Self) {
        self.ports.extend(other.ports);
        self.problems.extend(other.problems);
        self.events.extend(other.events);
        self.unserved_ports.extend(other.unserved_ports);
        self.needs_retry |= other.needs_retry;
    }

    /// Adds an event reporting that another program uses a port of a `containers` object.
    fn add_conflict(&mut self, group: &str, name: &str, reason: &str) {
        self.events.push(event("port_taken", group, name, reason.to_owned()));
    }

    fn add_unserved_port(
        &mut self,
        port: HostPort,
        services: impl IntoIterator<Item = String>,
        reason: &str,
    ) {
        let services = services.into_iter().take(MAX_NAMED_SERVICES).collect();
        let subject = TroubleSubject::Port { port: port.to_string(), services };
        self.unserved_ports.push((subject, reason.to_owned()));
    }

    fn add_temporary_problem(&mut self, problem: String) {
        self.problems.push(problem);
        self.needs_retry = true;
    }
}

fn count_requests(routes: &mut FailingRoutes, http: &HttpServer, now: Duration) {
    for it in http.proxy.take_outcomes() {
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

fn record_checks(routes: &mut FailingRoutes, checks: &[smr_proxy::RouteCheck], now: Duration) {
    let refused = checks.iter().filter_map(|check| {
        let smr_proxy::Finding::Refused(cause) = check.finding else { return None };
        let service = check.object.strip_prefix("containers/")?.to_owned();
        Some(((service, format!("{}{}", check.host, check.path)), cause.to_owned()))
    });

    let is_complete = checks.iter().all(|check| check.finding != smr_proxy::Finding::Unanswered);
    routes.record_check(refused.collect(), is_complete, now);
}

/// Requests the first page of a service's route, and returns both names if that fails.
async fn probe(proxy: smr_proxy::Proxy, key: (String, String)) -> Option<(String, String)> {
    proxy.probe_fails(&format!("containers/{}", key.0), &key.1).await.then_some(key)
}

fn failure_event(problem: smr_proxy::Problem) -> Option<Event> {
    let (group, name) = problem.object.strip_prefix("containers/")?.split_once('/')?;
    Some(event("route_failed", group, name, problem.message))
}

fn event(kind: &str, group: &str, name: &str, message: String) -> Event {
    let object = ObjectKey::new(Kind::Containers, group, name);
    Event {
        revision: 0,
        kind: kind.to_owned(),
        object,
        time: jiff::Timestamp::now(),
        node: String::new(),
        message,
    }
}

/// Returns the nodes whose connections will not resume. A node that is merely unreachable may be
/// restarting, and one that is merely down may have lost only its link to the leader.
fn dead_nodes(
    exposures: &Exposures,
    transit: Option<&TransitPath>,
    unreachable: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    // Only our own WireGuard device detects an unresponsive peer within seconds. It is recognized
    // by the fact that it preserves client addresses.
    let detects_silence = transit.is_some_and(|path| path.keeps_client_address);
    let down = exposures.down_nodes().iter().copied();
    down.filter(|node| !detects_silence || unreachable.contains(node)).collect()
}

/// Returns the bridge networks in the order in which Docker picks a container's default route:
/// external before internal, dual-stack first, then by name.
fn by_gateway_priority(networks: &Networks) -> Vec<String> {
    let mut bridges: Vec<&Network> = networks.values().filter(|it| it.driver == "bridge").collect();
    let has_ipv6 = |network: &Network| network.subnets.iter().any(|subnet| subnet.contains(':'));
    bridges.sort_by_key(|network| (network.internal, !has_ipv6(network), &network.name));
    bridges.into_iter().map(|network| network.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_ordered_as_docker_picks_the_default_route() {
        let network = |name: &str, driver: &str, subnet: &str, internal| Network {
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnets: vec!["10.0.0.0/24".to_owned(), subnet.to_owned()],
            internal,
            ..Network::default()
        };
        let networks = [
            network("a-closed", "bridge", "10.1.0.0/24", true),
            network("bridge", "bridge", "10.2.0.0/24", false),
            network("cluster", "bridge", "10.3.0.0/24", false),
            network("dual", "bridge", "fd00::/64", false),
            network("lan", "macvlan", "10.4.0.0/24", false),
        ];
        let networks = networks.into_iter().map(|it| (it.name.clone(), it)).collect();
        assert_eq!(by_gateway_priority(&networks), ["dual", "bridge", "cluster", "a-closed"]);
    }
}
