//! Applies the plan of `smr-ingress` on this node: kernel rules and relays for published ports
//! ([`ports`]), and the HTTP proxy for routes ([`http`]).

mod bind_attempts;
mod http;
mod inputs;
mod ports;
mod proxy_routes;
mod proxy_threads;
mod route_health;
mod route_relays;
mod taken_ports;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use smr_agent::{EngineStatus, HostPorts, Networks};
use smr_certificates::Served;
use smr_control::Report;
use smr_endpoints::LocalEndpoints;
use smr_engine::Network;
use smr_ingress::{Exposures, Isolation, LocalState, Outages, Plan, Planner};
use smr_mesh::{HostPort, NodeNumber, PortRouting, TransitPath};
use smr_model::{Event, Kind, ObjectKey, TroubleSubject};
use smr_proxy::Health;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use self::taken_ports::TakenPorts;
use self::{
    http::HttpServer,
    inputs::{Inputs, Sources},
    ports::PublishedPorts,
    route_health::RouteHealth,
};
use crate::{AppliedRevisions, NetworkContext, services::bridge_name};

/// The delay before retrying a port that was in use or a rule that was rejected.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the previous process's rules stay while the engine or the overlay is not up yet.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// The time to accept the connections that the kernel queued before their port was paused.
const BACKLOG_WAIT: Duration = Duration::from_millis(200);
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

/// What the loop keeps between plans.
struct State {
    started: Instant,
    planner: Planner,
    outages: Outages,
    isolation: Isolation,
    ports: PublishedPorts,
    http: HttpServer,
    route_health: RouteHealth,
}

/// The last plan.
struct Planned {
    inputs: Inputs,
    /// When the same inputs need another plan, because a drain ends or a failure is retried.
    expires_at: Option<Instant>,
    /// Whether the kernel rejected it, and still has the rules of an earlier plan.
    has_stale_rules: bool,
}

impl Planned {
    fn is_valid_for(&self, inputs: &Inputs) -> bool {
        self.inputs == *inputs && self.expires_at.is_none_or(|at| Instant::now() < at)
    }
}

impl Ingress {
    /// Runs until the node stops. The kernel rules remain afterwards, so that connections survive.
    /// Drains on other nodes therefore wait for the next process.
    pub(crate) async fn run(mut self) {
        let ports = PublishedPorts::new(&self.context);
        let http = HttpServer::new(&self.context);
        let _ = self.applied.proxy.set(http.proxy.clone());
        let mut state = State {
            started: Instant::now(),
            planner: Planner::new(self.context.control.node_id()),
            outages: Outages::default(),
            isolation: Isolation::default(),
            route_health: RouteHealth::new(http.proxy.clone(), Arc::clone(&self.context.shared)),
            ports,
            http,
        };

        let stop = self.stop.clone();
        stop.run_until_cancelled(self.follow(&mut state)).await;
        drop(state.route_health);

        // A closed socket refuses clients. Drop their SYNs instead, so that they retransmit and
        // reach the next process.
        if state.ports.pause(state.http.ports()).await {
            tokio::time::sleep(BACKLOG_WAIT).await;
        }
        state.http.shutdown().await;
    }

    async fn follow(&mut self, state: &mut State) {
        let mut certificates =
            smr_certificates::watch_served(self.context.control.clone(), self.stop.clone());
        let mut sources = Sources::new(self);
        sources.load().await;
        if !sources.exposures.is_empty() {
            let known = self.wait_for_host(&mut sources, &mut certificates);
            let _ = tokio::time::timeout(STARTUP_WAIT, known).await;
        }

        let mut last: Option<Planned> = None;
        loop {
            let inputs = sources.read();
            let planned = if let Some(valid) = last.take().filter(|it| it.is_valid_for(&inputs)) {
                valid
            } else {
                state.http.set_certificates(&certificates.borrow_and_update());
                self.apply(state, &sources.exposures, inputs).await
            };
            if !planned.has_stale_rules {
                let version = planned.inputs.local.version;
                self.applied.ingress.set_applied(version, sources.exposures.revision());
            }

            let expires_at = planned.expires_at;
            last = Some(planned);
            tokio::select! {
                () = sources.changed() => {}
                () = tokio::time::sleep_until(expires_at.unwrap_or(state.started)), if expires_at.is_some() => {}
                () = state.ports.wait_for_drift() => last = None,
                Ok(()) = certificates.changed() => {
                    state.http.set_certificates(&certificates.borrow_and_update());
                }
                () = state.route_health.step() => {}
                problems = state.http.proxy.problems() => {
                    self.record(problems.into_iter().filter_map(failure_event).collect());
                }
            }
        }
    }

    /// Waits until a plan would be as good as the rules of the previous process.
    async fn wait_for_host(
        &mut self,
        sources: &mut Sources,
        certificates: &mut watch::Receiver<Arc<Served>>,
    ) {
        let has_overlay = self.context.config.overlay.enabled;
        // After a reboot, the stored addresses of local replicas are outdated until the engine answers.
        let _ = self.engine.wait_for(|status| *status != EngineStatus::Unknown).await;
        let _ = sources.networks.wait_for(|networks| !networks.is_empty()).await;
        let _ = sources.transit.wait_for(|it| it.is_some() || !has_overlay).await;
        let _ = certificates.wait_for(|served| served.revision > 0).await;
    }

    /// Makes a plan, and applies it to the proxy and the kernel.
    async fn apply(&self, state: &mut State, exposures: &Exposures, inputs: Inputs) -> Planned {
        let State { started, planner, outages, isolation, ports, http, route_health } = state;
        let started = *started;
        let Inputs { local, networks, docker_ports, transit, unreachable, relays, .. } = &inputs;
        let mut plan = planner.plan(
            exposures,
            &LocalState {
                endpoints: local,
                networks: &by_gateway_priority(networks),
                has_overlay: transit.is_some(),
                unreachable,
                now: started.elapsed(),
            },
        );

        let lacks_overlay = self.context.config.overlay.enabled && transit.is_none();
        let is_isolated = relays.is_isolated(&plan, unreachable, lacks_overlay);
        let down_after = inputs.down_after.unwrap_or(self.context.config.cluster.down_after);
        let next_refusal =
            isolation.update(is_isolated, inputs.has_leader, down_after, started.elapsed());
        let is_refusing = isolation.is_refusing();

        relays.rewrite(&mut plan, http.configured_ports().filter(|_| !is_refusing), unreachable);
        self.taken_ports.update(exposures, docker_ports);

        // Start the proxy first: the new rules unpause the ports that the previous process paused.
        http.proxy.set_relays(relays.workers.clone());
        http.proxy.set_health(self.health(exposures, is_isolated));
        let mut status = if is_refusing { http.refuse() } else { http.apply(&plan, docker_ports) };
        status.takes_no_visitors =
            is_refusing || (!plan.routes.is_empty() && http.ports().is_empty());

        let dead = dead_nodes(exposures, transit.as_ref(), unreachable);
        let (mut lost, next_loss) = outages.update(unreachable, down_after, started.elapsed());
        // The overlay notices an outage late on an idle link, and while it tries a relay.
        lost.extend(exposures.silent_nodes().union(&dead));
        http.abandon_replicas(unreachable, &lost);

        let routing = self.routing(&plan, transit.clone(), networks);
        status.merge(ports.apply(&plan, routing, docker_ports).await);
        ports.reset_connections_to(dead);
        route_health.set_routes(&plan);

        let retry_at = status.needs_retry.then(|| Instant::now() + RETRY_DELAY);
        let due =
            plan.expires_at.into_iter().chain(next_loss).chain(next_refusal).map(|at| started + at);
        let expires_at = due.chain(retry_at).min();
        let has_stale_rules = status.has_stale_rules;
        self.publish(status, plan);
        Planned { inputs, expires_at, has_stale_rules }
    }

    /// Returns what the proxy tells load balancers.
    fn health(&self, exposures: &Exposures, is_isolated: bool) -> Health {
        if exposures.is_drained(self.context.control.node_id()) {
            Health::Drained
        } else if is_isolated {
            Health::Isolated
        } else {
            Health::Ready
        }
    }

    fn publish(&self, mut status: Status, plan: Plan) {
        let shared = &self.context.shared;
        status.problems.extend(plan.problems);
        shared.set_problems("ingress", status.problems);
        shared.set_ports(status.ports);
        shared.set_troubles("ports", status.unserved_ports);
        let closed = (TroubleSubject::NoVisitors, "no port of routes is open".to_owned());
        shared.set_troubles("visitors", Vec::from_iter(status.takes_no_visitors.then_some(closed)));

        self.record(status.events);
        self.applied.exposed_objects.send_replace(plan.objects);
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
    /// Whether there are routes, and none of their ports is open.
    takes_no_visitors: bool,
    /// Whether a problem may go away without any event that this node sees.
    needs_retry: bool,
    /// See [`Planned::has_stale_rules`].
    has_stale_rules: bool,
}

impl Status {
    fn merge(&mut self, other: Self) {
        self.ports.extend(other.ports);
        self.problems.extend(other.problems);
        self.events.extend(other.events);
        self.unserved_ports.extend(other.unserved_ports);
        self.needs_retry |= other.needs_retry;
        self.has_stale_rules |= other.has_stale_rules;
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
