//! Checks that each node's endpoints point only to ready replicas.
//!
//! The real `smr_endpoints::Endpoints` decides where a node sends connections. The wait before a
//! stop models `smr-agent` and `smr-network`: one second for the withdrawal to be stored, and
//! another for the other nodes to apply it.

use std::{collections::BTreeSet, net::IpAddr};

use smr_model::ReplicaKey;

use crate::{
    bug::Bug,
    check::{Check, Failure},
    engine::Job,
    mirror::Mirror,
    time::Ms,
    world::{Event, World},
};

/// The timeout of each of the two waits.
const DRAIN_TIMEOUT: Ms = 1000;
const POLL_INTERVAL: Ms = 20;

/// A stop that is waiting until no node routes to its containers.
#[derive(Debug)]
pub(crate) struct PendingStop {
    node: u64,
    boot: u64,
    key: ReplicaKey,
    job: Job,
    /// A revision that contains the withdrawal, once that is stored.
    revision: Option<u64>,
    deadline: Ms,
}

impl World {
    /// Begins a stop that an agent requested from its engine.
    pub(crate) fn begin_stop(&mut self, node: u64, key: ReplicaKey, job: Job) {
        let Some(boot) = self.nodes.get(&node).map(|it| it.boot) else { return };
        let revision = (self.options.bug == Some(Bug::StopAtOnce)).then_some(0);
        let deadline = self.now + DRAIN_TIMEOUT;
        self.continue_stop(PendingStop { node, boot, key, job, revision, deadline });
    }

    pub(crate) fn continue_stop(&mut self, mut stop: PendingStop) {
        let node = self.nodes.get(&stop.node).filter(|it| it.up && it.boot == stop.boot);
        let Some(node) = node else { return };
        if stop.revision.is_none() && node.agent.reporter.is_stored(&stop.key) {
            stop.revision = Some(self.checker.revision);
            stop.deadline = self.now + DRAIN_TIMEOUT;
        }
        let (informed, behind): (Vec<_>, Vec<_>) =
            self.nodes.values().filter(|it| it.up).partition(|it| {
                it.id == stop.node || stop.revision.is_some_and(|at| it.state.revision() >= at)
            });
        if self.now < stop.deadline && behind.iter().any(|it| !node.mirror.is_down(it.id)) {
            return self.schedule(POLL_INTERVAL, Event::Stop(Box::new(stop)));
        }
        let ids = stop.job.what.containers().iter();
        for container in ids.filter_map(|id| node.engine.containers.get(id)) {
            let still_routing = informed.iter().find(|it| {
                it.agent.endpoints().any(|endpoint| endpoint.address == container.address)
            });
            if let Some(client) = still_routing.filter(|_| container.observed.is_running()) {
                let (client, id, key) = (client.id, &container.observed.id, &stop.key);
                let message = format!("n{client} routes to {id} of {key}, which is being stopped");
                self.checker.fail(Check::RoutesOnlyToReady, message);
            }
        }
        let notified = informed.iter().filter(|it| it.ingress.is_planning());
        let notified = notified.map(|it| (it.id, it.boot)).collect();
        if let Some(node) = self.nodes.get_mut(&stop.node) {
            node.signal(stop.job.what.containers(), &notified);
        }
        self.start_job(stop.node, stop.key, stop.job);
    }

    /// Checks that no node routes to a container that has never been ready. Routing to one that has
    /// died is allowed, because nodes learn of that later.
    pub(crate) fn check_connections(&mut self) {
        for client in self.nodes.values().filter(|it| it.up) {
            for endpoint in client.agent.endpoints() {
                let host = self.nodes.get(&endpoint.node);
                let mut containers = host.into_iter().flat_map(|it| it.engine.containers.values());
                let container = containers.find(|it| it.address == endpoint.address);
                if let Some(container) = container.filter(|it| it.awaits_check) {
                    let (client, id, key) = (client.id, &container.observed.id, endpoint.replica);
                    let message =
                        format!("n{client} routes to {id} of {key}, which was never ready");
                    self.checker.fail(Check::RoutesOnlyToReady, message);
                }
            }
        }
    }

    /// Checks that, once settled, every member routes to all ready replicas and only to running
    /// containers.
    pub(crate) fn wrong_endpoints(&self, mirror: &Mirror) -> Option<Failure> {
        let members = || self.nodes.values().filter(|it| mirror.members.contains_key(&it.id));
        let containers = members().flat_map(|it| it.engine.containers.values());
        let running = || containers.clone().filter(|it| it.observed.is_running());
        let statuses = mirror.statuses.values().flat_map(|by_node| by_node.values());
        let ready_ids: BTreeSet<&String> =
            statuses.filter(|(it, _)| it.ready).map(|(it, _)| &it.container_id).collect();
        let ready = running().filter(|it| ready_ids.contains(&it.observed.id));
        let ready: BTreeSet<IpAddr> = ready.map(|it| it.address).collect();
        let running: BTreeSet<IpAddr> = running().map(|it| it.address).collect();
        members().find_map(|node| {
            let routed: BTreeSet<IpAddr> = node.agent.endpoints().map(|it| it.address).collect();
            (!ready.is_subset(&routed) || !routed.is_subset(&running)).then(|| Failure {
                check: Check::RoutesOnlyToReady,
                message: format!("n{} routes to {routed:?}, but {ready:?} are ready", node.id),
            })
        })
    }
}
