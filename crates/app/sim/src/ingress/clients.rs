//! External clients, which connect to ingress ports and routes through random nodes.
//!
//! A connection is routed instantly, using the plans of its entry node and its target node. It also
//! crosses partitions, because the overlay can relay traffic around a link that Raft has lost.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use smr_ingress::{Backend, RoutePlan};
use smr_mesh::{HostPort, NodeNumber, PortTarget, Transit, Transport};
use smr_model::ReplicaKey;

use super::{
    Expected,
    definitions::{host_port, listening_port},
};
use crate::{
    check::{Check, Failure},
    mirror::Mirror,
    node::Node,
    random::Random,
    world::World,
};

/// Separates the clients' random numbers from those of the cluster, so that a change to the clients
/// does not change a seed's faults.
const RANDOM_STREAM: u64 = 0x696e_6772_6573_7321;

/// The number of connections to ingress ports and routes, by outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionCounts {
    /// Connections that reached a ready container.
    pub served: u64,
    /// Served connections to a port that were forwarded to another node.
    pub forwarded_by_port: u64,
    /// Served connections to a route that were forwarded to another node.
    pub forwarded_by_route: u64,
    /// Served connections whose container was withdrawn but had not received its stop signal.
    pub served_while_draining: u64,
    /// Connections that were lost because of a fault.
    pub excused: u64,
}

/// All clients.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(super) random: Random,
    pub(crate) counts: ConnectionCounts,
}

impl Clients {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed ^ RANDOM_STREAM), counts: ConnectionCounts::default() }
    }
}

/// A connection that its entry node has forwarded.
pub(super) struct Connection<'a> {
    /// The name of the object that the client connects to.
    pub(super) object: &'a str,
    /// The replica that the proxy chose; `None` for a port.
    pub(super) replica: Option<&'a ReplicaKey>,
    pub(super) entry: &'a Node,
    pub(super) target: &'a Node,
    /// The address on the target's bridge; `None` if the target has no rule for the connection.
    pub(super) address: Option<SocketAddr>,
}

impl Connection<'_> {
    /// Returns the containers on the target node that the entry node considered ready.
    pub(super) fn expected(&self) -> impl Iterator<Item = &Expected> {
        self.entry.ingress.expected.iter().filter(|it| {
            let is_replica = self.replica.is_none_or(|replica| it.replica == *replica);
            it.node == self.target.id && it.replica.name == self.object && is_replica
        })
    }
}

/// The outcome of a connection.
enum Outcome {
    Served {
        is_draining: bool,
    },
    /// The connection was not served, but a fault explains why.
    Excused,
}

impl World {
    /// Connects to every port and route of a random node, and checks where each connection ends.
    pub(crate) fn open_connections(&mut self) {
        let Clients { random, counts } = &mut self.clients;
        let mut counts = *counts;
        let (id, client) = (random.between(1, self.nodes.len() as u64), random.next() as usize);
        let Some(entry) = self.nodes.get(&id) else { return };
        let mut failure = None;
        for route in &entry.ingress.plan.routes {
            let by_port = self.connect_to_port(entry, &route.object.name, client);
            for connection in by_port.into_iter().chain(self.connect_to_route(entry, route, client))
            {
                match self.outcome(&connection) {
                    Ok(Outcome::Served { is_draining }) => {
                        let forwarded = match connection.replica {
                            Some(_) => &mut counts.forwarded_by_route,
                            None => &mut counts.forwarded_by_port,
                        };
                        *forwarded += u64::from(connection.target.id != id);
                        counts.served += 1;
                        counts.served_while_draining += u64::from(is_draining);
                    }
                    Ok(Outcome::Excused) => counts.excused += 1,
                    Err(found) => failure = Some(found),
                }
            }
        }
        self.clients.counts = counts;
        if let Some(Failure { check, message }) = failure {
            self.checker.fail(check, message);
        }
    }

    /// Routes a connection by the kernel's rules. Returns `None` if the entry node knows no
    /// replica, in which case it drops the packet and the client retries.
    fn connect_to_port<'a>(
        &'a self,
        entry: &'a Node,
        object: &'a str,
        client: usize,
    ) -> Option<Connection<'a>> {
        let port = HostPort { transport: Transport::Tcp, number: host_port(object) };
        let targets = |node: &'a Node| Some(&node.ingress.plan.ports.get(&port)?.forwarding.v4);
        let (target, address) = match *slot(&targets(entry)?.entry, client)? {
            PortTarget::Local(address) => (entry, Some(address)),
            PortTarget::Node(number) => {
                let target = self.node_with_number(number);
                (target, targets(target).and_then(|it| slot(&it.forwarded, client)).copied())
            }
        };
        Some(Connection { object, replica: None, entry, target, address })
    }

    /// Routes a connection through the proxy. Returns `None` if the proxy is down or has no
    /// backend.
    fn connect_to_route<'a>(
        &'a self,
        entry: &'a Node,
        route: &'a RoutePlan,
        client: usize,
    ) -> Option<Connection<'a>> {
        let backend = slot(&route.backends, client).filter(|_| entry.ingress.is_planning())?;
        let Backend { replica, address } = backend;
        let transit = match *address {
            SocketAddr::V4(address) => Transit::parse(*address.ip()).zip(Some(address)),
            SocketAddr::V6(_) => None,
        };
        let (target, address) = match transit {
            Some((Transit::Replica { target, .. }, transit)) => {
                let target = self.node_with_number(target);
                let local = target.ingress.plan.local_replicas.get(&(Transport::Tcp, transit));
                (target, local.copied().map(SocketAddr::V4))
            }
            _ => (entry, Some(*address)),
        };
        Some(Connection {
            object: &route.object.name,
            replica: Some(replica),
            entry,
            target,
            address,
        })
    }

    fn node_with_number(&self, number: NodeNumber) -> &Node {
        let found = self.nodes.values().find(|it| NodeNumber::from_id(it.id) == number);
        found.expect("only simulated nodes report replicas")
    }

    fn outcome(&self, connection: &Connection<'_>) -> Result<Outcome, Failure> {
        let Connection { object, replica, entry, target, address } = *connection;
        let fail = |check, end: &str| {
            let kind = if replica.is_some() { "route" } else { "port" };
            let (entry, target) = (entry.id, target.id);
            let message = format!(
                "a client of the {kind} of {object} on n{entry} goes to n{target} and {end}"
            );
            Failure { check, message }
        };
        let lost = |check, end: &str| {
            if self.is_excused(connection) { Ok(Outcome::Excused) } else { Err(fail(check, end)) }
        };
        let Some(address) = address else { return lost(Check::IngressAnswers, "finds no rule") };
        let mut containers = target.engine.containers.values();
        let found = containers.find(|it| it.bridge_address.map(IpAddr::V4) == Some(address.ip()));
        let Some(container) = found else {
            return lost(Check::IngressAnswers, &format!("finds no container at {address}"));
        };
        let id = &container.observed.id;
        if container.labels.as_ref().is_none_or(|it| it.replica.name != object) {
            let end = format!("reaches {id}, which is {}", container.name);
            return Err(fail(Check::IngressReachesObject, &end));
        }
        if container.awaits_check {
            let end = format!("reaches {id}, which was never ready");
            return Err(fail(Check::RoutesOnlyToReady, &end));
        }
        if address.port() != listening_port(&container.image) {
            let end =
                format!("reaches {id} at {address}, where {} does not listen", container.image);
            return Err(fail(Check::IngressReachesObject, &end));
        }
        if container.is_stopping {
            return lost(
                Check::IngressAvoidsStopping,
                &format!("reaches {id}, which has its signal"),
            );
        }
        let is_draining = !target.ingress.serving.contains(&container.addresses());
        Ok(Outcome::Served { is_draining })
    }

    /// Checks that every member of a settled cluster routes clients to exactly the serving
    /// replicas. Without this check, a plan with no targets would pass.
    pub(crate) fn wrong_backends(&self, mirror: &Mirror) -> Option<Failure> {
        let mut serving = BTreeSet::new();
        for (key, by_node) in &mirror.statuses {
            let spec = mirror.objects.get(&key.object()).and_then(|it| it.spec());
            let mut statuses = by_node.values().map(|(status, _)| status);
            // The routes of a replica's own release count, even if the definition has dropped them.
            if spec.is_some()
                && statuses.any(|it| !it.serving.is_empty() && !it.route_ports.is_empty())
            {
                serving.insert(key);
            }
        }
        self.nodes.values().filter(|it| mirror.members.contains_key(&it.id)).find_map(|node| {
            let backends = node.ingress.plan.routes.iter().flat_map(|it| &it.backends);
            let routed: BTreeSet<_> = backends.map(|it| &*it.replica).collect();
            let closed =
                serving.iter().find(|it| self.connect_to_port(node, &it.name, 0).is_none());
            let message = match closed {
                Some(key) => format!("n{} drops clients of the port of {key}", node.id),
                None if routed == serving => return None,
                None => {
                    format!("the routes of n{} lead to {routed:?}, not to {serving:?}", node.id)
                }
            };
            Some(Failure { check: Check::IngressAnswers, message })
        })
    }
}

/// Returns the slot that a client's hash selects.
fn slot<T>(slots: &[T], client: usize) -> Option<&T> {
    slots.get(client.checked_rem(slots.len())?)
}
