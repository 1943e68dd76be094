//! Checks that a container accepts connections on the ports of its routes.
//!
//! A release may listen late, or only on loopback, where its own health check still reaches it. So a container must
//! accept wherever its predecessor did before it is ready. A first one need not: some servers listen only later.
//! A server can also die while its container runs on, so open ports are tried again from time to time,
//! and published ports are watched too.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{Reason, ReasonCode, ReplicaState};

use super::{Action, RenderedTarget, Replica, steps::Planner};
use crate::{observed_container::ObservedContainer, render::Rendered};

const MIN_INTERVAL: SignedDuration = SignedDuration::from_millis(100);
const MAX_INTERVAL: SignedDuration = SignedDuration::from_secs(15);
/// How long a container may refuse connections after its own checks have passed. Without checks, it may be a slow
/// starter, and only the deadline of its rollout applies.
const LISTEN_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// How often a port is tried once it has accepted, and how soon after it has then refused.
const OPEN_INTERVAL: SignedDuration = SignedDuration::from_secs(30);
const CLOSED_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// How long a container runs before the first look at its published ports.
const FIRST_LOOK_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// A server that reloads refuses for a moment, so a port has closed only after this many refusals in a row.
const REFUSALS_TO_CLOSE: u32 = 2;

/// The attempts to connect to one container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PortChecks {
    container: String,
    /// When it was first seen to pass its own checks.
    pub(super) first_at: Timestamp,
    /// When the last attempt ended.
    last_at: Option<Timestamp>,
    /// Whether each port has ever accepted, or only refused. One that has never answered is absent.
    answers: BTreeMap<u16, bool>,
    /// How often in a row each port has refused since it accepted.
    refusals: BTreeMap<u16, u32>,
    /// The published ports that no client can reach. They refuse, although they have never accepted.
    on_loopback: BTreeSet<u16>,
}

impl PortChecks {
    pub(super) fn record(
        &mut self,
        now: Timestamp,
        answers: BTreeMap<u16, bool>,
        on_loopback: BTreeSet<u16>,
    ) {
        self.last_at = Some(now);
        self.on_loopback = on_loopback;

        for (port, has_accepted) in answers {
            if !has_accepted && (self.is_open(port) || self.on_loopback.contains(&port)) {
                let refusals = self.refusals.entry(port).or_default();
                *refusals = REFUSALS_TO_CLOSE.min(*refusals + 1);
            } else {
                self.refusals.remove(&port);
                self.answers.insert(port, has_accepted);
            }
        }
    }

    fn is_open(&self, port: u16) -> bool {
        self.answers.get(&port) == Some(&true)
    }

    fn has_closed(&self, port: u16) -> bool {
        self.refusals.get(&port) == Some(&REFUSALS_TO_CLOSE)
    }

    /// Returns when to try a port next, or `None` for at once.
    fn next_at(&self, port: u16) -> Option<Timestamp> {
        let interval = if self.refusals.contains_key(&port) {
            CLOSED_INTERVAL
        } else if self.is_open(port) {
            OPEN_INTERVAL
        } else {
            // The interval grows with the wait, and so adds at most a tenth to it.
            (self.last_at?.duration_since(self.first_at) / 10).clamp(MIN_INTERVAL, MAX_INTERVAL)
        };
        Some(self.last_at? + interval)
    }

    /// Returns when to look at a published port next. Nothing waits for the answer.
    fn next_look_at(&self, port: u16) -> Timestamp {
        match self.last_at {
            Some(last) if self.refusals.contains_key(&port) => last + CLOSED_INTERVAL,
            Some(last) => last + OPEN_INTERVAL,
            None => self.first_at + FIRST_LOOK_DELAY,
        }
    }
}

/// Returns the published TCP ports of a container that are not those of a route.
fn published_ports(rendered: &Rendered) -> BTreeSet<u16> {
    let published = rendered.ports.iter().filter(|mapping| !mapping.host.is_empty());
    let ports = published.filter_map(|it| it.container.trim_end_matches("/tcp").parse().ok());

    ports.filter(|port| rendered.route_ports.values().all(|it| it != port)).collect()
}

impl Replica {
    /// Returns the only TCP port that the container exposes, if a route may use it in place of its default.
    fn fallback_port(&self, rendered: &Rendered, route: &str) -> Option<u16> {
        let has_port = rendered
            .exposure
            .as_ref()?
            .routes
            .iter()
            .any(|it| it.key() == route && !it.port.is_empty());
        // The exposed one may be for metrics, and open sooner.
        let default_has_worked =
            self.status.open_routes.get(route) == rendered.route_ports.get(route);
        let exposed = self.main.as_ref()?.details.ports.iter().filter(|it| it.protocol == "tcp");
        let exposed: BTreeSet<u16> = exposed.map(|it| it.container).collect();
        exposed.first().copied().filter(|_| exposed.len() == 1 && !has_port && !default_has_worked)
    }

    /// Returns the port on which the main container has accepted a connection for a route.
    fn open_port(&self, rendered: &Rendered, route: &str) -> Option<u16> {
        let is_open = |port: &u16| self.memory.port_checks.is_open(*port);
        let defined = rendered.route_ports.get(route).copied();
        defined.filter(is_open).or_else(|| self.fallback_port(rendered, route).filter(is_open))
    }

    /// Returns the port that the clients of each route are sent to.
    pub(super) fn effective_route_ports(&self, rendered: &Rendered) -> BTreeMap<String, u16> {
        let mut ports = rendered.route_ports.clone();
        for (route, port) in &mut ports {
            let Some(&open) = self.status.open_routes.get(route).filter(|open| *open != port)
            else {
                continue;
            };
            // Without the engine's list, the container's exposed ports are unknown.
            if self.main.is_none() || self.fallback_port(rendered, route) == Some(open) {
                *port = open;
            }
        }
        ports
    }

    /// Describes the first of the selected routes for which the main container has accepted no connection.
    fn closed_route(
        &self,
        rendered: &Rendered,
        is_selected: impl Fn(&str, u16) -> bool,
    ) -> Option<Reason> {
        let mut routes = rendered.route_ports.iter();
        let (route, &port) = routes.find(|(route, port)| {
            is_selected(route, **port) && self.open_port(rendered, route).is_none()
        })?;
        let fallback = self.fallback_port(rendered, route).filter(|other| *other != port);
        let fallback = fallback.map(|other| format!(" or {other}")).unwrap_or_default();
        let message = format!(
            "port {port}{fallback} of the route `{route}` accepts no connections; unless it is still starting, listen on \
             0.0.0.0 instead of 127.0.0.1, or set the route's `port`"
        );
        Some(Reason::new(ReasonCode::NotListening, message))
    }

    /// Describes a route whose clients the ready container refuses.
    pub(super) fn refused_route(&self, rendered: &Rendered) -> Option<Reason> {
        let checks = &self.memory.port_checks;
        let never_open = self.closed_route(rendered, |_, port| checks.answers.contains_key(&port));

        never_open.or_else(|| {
            let mut routes = self.monitored_ports(rendered);
            let closed = match routes.find(|(_, port)| checks.has_closed(*port)) {
                Some((route, port)) => format!("port {port} of the route `{route}`"),
                None => {
                    let mut ports = published_ports(rendered).into_iter();
                    let port = ports.find(|port| checks.has_closed(*port))?;

                    if checks.on_loopback.contains(&port) {
                        let message = format!(
                            "the published port {port} accepts no connections from outside the container; listen on \
                             0.0.0.0 instead of 127.0.0.1"
                        );
                        return Some(Reason::new(ReasonCode::PortClosed, message));
                    }
                    format!("the published port {port}")
                }
            };

            let message =
                format!("{closed} no longer accepts connections, although the container runs");
            Some(Reason::new(ReasonCode::PortClosed, message))
        })
    }

    /// Returns the routes that have accepted a connection and have not opted out of alerts, with their ports.
    fn monitored_ports(&self, rendered: &Rendered) -> impl Iterator<Item = (String, u16)> {
        let routes = rendered.exposure.iter().flat_map(|exposure| &exposure.routes);

        routes.filter(|route| route.is_monitored()).filter_map(|route| {
            let port = self.open_port(rendered, &route.key())?;
            Some((route.key(), port))
        })
    }
}

impl Planner<'_> {
    /// Returns whether a container that has passed its own checks must still wait for its routes.
    pub(super) fn waits_for_routes(
        &mut self,
        target: &RenderedTarget,
        main: &ObservedContainer,
    ) -> bool {
        let rendered = &target.rendered;
        let replica = &mut *self.replica;
        if replica.memory.port_checks.container != main.id {
            replica.memory.port_checks = PortChecks {
                container: main.id.clone(),
                first_at: self.now,
                ..PortChecks::default()
            };
        }
        let PortChecks { first_at, last_at, .. } = replica.memory.port_checks;
        let is_checked = last_at.is_some() || rendered.route_ports.is_empty();
        // After a rollback, the previous container must keep its clients without a gap.
        let is_serving =
            replica.status.ready || replica.memory.serving_id.as_ref() == Some(&main.id);
        let before = &replica.status.open_routes;
        let was_open =
            |route: &str, port| before.contains_key(route) || before.values().any(|it| *it == port);
        let closed = replica.closed_route(rendered, was_open).filter(|_| is_checked);
        if is_serving || (is_checked && closed.is_none()) {
            if is_checked {
                // A route whose `port` was edited keeps the one that worked, until the new one does.
                let open = |route: &String| {
                    let port = replica.open_port(rendered, route).or(before.get(route).copied())?;
                    Some((route.clone(), port))
                };
                replica.status.open_routes = rendered.route_ports.keys().filter_map(open).collect();
            }
            return false;
        }
        // A Swarm service has this probe even if its image has no health check.
        let has_checks = !main.details.health.is_empty()
            || rendered
                .readiness
                .iter()
                .any(|probe| probe.check != crate::render::ProbeCheck::Healthcheck);
        let has_failed = has_checks && last_at > Some(first_at + LISTEN_TIMEOUT);
        self.enter(
            if has_failed { ReplicaState::ReadinessFailed } else { ReplicaState::ReadinessCheck },
            closed,
        );
        self.try_route_ports(target, main);
        true
    }

    /// Connects to the ports of the routes, if that is due. Returns whether an action was planned.
    pub(super) fn try_route_ports(
        &mut self,
        target: &RenderedTarget,
        main: &ObservedContainer,
    ) -> bool {
        let checks = &self.replica.memory.port_checks;
        let mut ports = BTreeSet::new();
        for (route, port) in
            target.rendered.route_ports.iter().filter(|(_, port)| !checks.is_open(**port))
        {
            ports.insert(*port);
            ports.extend(
                self.replica
                    .fallback_port(&target.rendered, route)
                    .filter(|it| !checks.is_open(*it)),
            );
        }
        ports.extend(self.replica.monitored_ports(&target.rendered).map(|(_, port)| port));

        let mut published = published_ports(&target.rendered);
        published.retain(|port| self.replica.status.ready && !ports.contains(port));

        let of_routes = ports.iter().map(|port| checks.next_at(*port));
        let of_published = published.iter().map(|port| Some(checks.next_look_at(*port)));
        let Some(next_at) = of_routes.chain(of_published).min() else {
            return false;
        };
        if let Some(at) = next_at.filter(|at| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        self.start_action(
            Action::Connect { id: main.id.clone(), ports, published },
            &target.main_hash,
        );
        true
    }
}
