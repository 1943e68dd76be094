//! A node's ingress ports and routes, planned by the real `smr-ingress` from the node's own copy of
//! the keyspace.
//!
//! `clients.rs` opens connections and follows the plans. `excuses.rs` decides whether a fault
//! explains a lost connection.

mod clients;
mod definitions;
mod excuses;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_ingress::{LocalState, Plan, Planner};
use smr_model::ReplicaKey;

pub(crate) use self::{clients::Clients, definitions::with_own_ports};
pub use clients::ConnectionCounts;

use self::excuses::Departure;
use crate::{
    bug::Bug,
    engine::{Addresses, BRIDGE},
    node::Node,
    time::Ms,
};

/// The interval between plans with [`Bug::ConfirmEarly`].
const LATE_PLAN_INTERVAL: Ms = 500;

/// A container that a node considered ready when it planned.
#[derive(Debug)]
struct Expected {
    replica: ReplicaKey,
    node: u64,
    addresses: Addresses,
    /// The first revision at which a node knows both the container and its object.
    revision: u64,
}

/// The ports and routes of one node.
#[derive(Debug, Default)]
pub(crate) struct Ingress {
    /// `None` from a crash until the node has caught up and listed its containers.
    planner: Option<Planner>,
    /// The plan in effect. The kernel's rules survive a crash of the process.
    plan: Plan,
    /// The keyspace revision that the plan reflects.
    revision: u64,
    /// The version of the node's own endpoints that the plan reflects.
    local_version: u64,
    planned_at: Ms,
    /// When the current process first planned.
    planning_since: Ms,
    expected: Vec<Expected>,
    /// The node's own serving containers at the last plan.
    serving: BTreeSet<Addresses>,
    /// How each of the node's former serving containers stopped serving. Used only by the checks.
    departures: BTreeMap<Addresses, Departure>,
}

impl Ingress {
    /// Returns whether the planner is running, so that the plan is kept up to date.
    pub(crate) fn is_planning(&self) -> bool {
        self.planner.is_some()
    }

    /// Simulates a process crash. With `power_loss`, also clears the kernel's rules.
    pub(crate) fn crash(&mut self, power_loss: bool) {
        self.planner = None;
        if power_loss {
            self.plan = Plan::default();
        }
    }
}

impl Node {
    /// Plans the ports and routes again if their inputs have changed.
    pub(crate) fn update_ingress(&mut self, now: Ms, bug: Option<Bug>) {
        let Self { ingress, agent, engine, .. } = self;
        for addresses in engine.died.drain(..) {
            ingress.departures.entry(addresses).or_default().died_at = Some(now);
        }
        // The stored addresses of a node that was down may belong to other containers by now.
        let is_first = !ingress.is_planning();
        if !self.up || is_first && (agent.catch_up_until.is_some() || !agent.has_listed(engine)) {
            return;
        }
        let is_changed_locally = is_first || ingress.local_version != agent.local_endpoints.version;
        let is_late =
            bug == Some(Bug::ConfirmEarly) && now < ingress.planned_at + LATE_PLAN_INTERVAL;
        if is_late && !is_changed_locally {
            return;
        }
        ingress.revision = agent.exposures.revision();
        let is_expired = ingress.plan.expires_at.is_some_and(|at| at <= Duration::from_millis(now));
        if !(agent.exposures.take_changed() || is_changed_locally || is_expired) {
            return;
        }
        if is_first {
            ingress.planning_since = now;
        }
        if bug == Some(Bug::SkipDrain) {
            ingress.planner = None;
        }
        let local = LocalState {
            endpoints: &agent.local_endpoints,
            networks: &[BRIDGE.to_owned()],
            has_overlay: true,
            unreachable: &BTreeSet::new(),
            now: Duration::from_millis(now),
        };
        let planner = ingress.planner.get_or_insert_with(|| Planner::new(self.id));
        ingress.plan = planner.plan(&agent.exposures, &local);
        ingress.planned_at = now;
        ingress.local_version = agent.local_endpoints.version;
        if is_changed_locally {
            self.record_withdrawals(now);
        }
        self.ingress.expected = self.expected_containers();
    }

    fn record_withdrawals(&mut self, now: Ms) {
        let Ingress { serving, departures, .. } = &mut self.ingress;
        let current = self.agent.local_endpoints.replicas.values().cloned().collect();
        let before = std::mem::replace(serving, current);
        for addresses in before.difference(serving) {
            departures.entry(addresses.clone()).or_default().withdrawn_at = Some(now);
        }
        let running = || self.engine.containers.values().filter(|it| !it.is_stopping);
        for addresses in serving.difference(&before) {
            if running().any(|it| it.addresses() == *addresses) {
                departures.remove(addresses);
            }
        }
    }

    /// Returns the containers of exposed objects that this node considers ready.
    fn expected_containers(&self) -> Vec<Expected> {
        let mut expected = Vec::new();
        for (key, by_node) in &self.mirror.statuses {
            let Some(object) = self.mirror.objects.get(&key.object()) else { continue };
            for (node, (status, revision)) in by_node {
                let serving = if *node == self.id {
                    self.agent.local_endpoints.replicas.get(key)
                } else {
                    Some(&status.serving).filter(|it| !it.is_empty())
                };
                let serving = serving.filter(|_| !status.route_ports.is_empty());
                expected.extend(serving.map(|addresses| Expected {
                    replica: key.clone(),
                    node: *node,
                    addresses: addresses.clone(),
                    revision: object.revision.max(*revision),
                }));
            }
        }
        expected
    }

    /// Sends containers their stop signal. `notified` has the ID and boot number of each node that
    /// confirmed the withdrawal.
    pub(crate) fn signal(&mut self, ids: &[String], notified: &BTreeSet<(u64, u64)>) {
        for id in ids {
            let container = self.engine.containers.get_mut(id);
            let Some(container) = container.filter(|it| it.observed.is_running()) else { continue };
            container.is_stopping = true;
            let departure = self.ingress.departures.entry(container.addresses()).or_default();
            departure.notified.get_or_insert_with(|| notified.clone());
        }
    }
}
