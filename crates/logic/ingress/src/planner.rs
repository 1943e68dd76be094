//! Computes a node's [`Plan`] from the cluster's state and its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr, SocketAddrV4},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use smr_endpoints::LocalEndpoints;
use smr_mesh::{HostPort, NodeNumber, PortForwarding, PortTarget, PortTargets, Transport};
use smr_model::{IngressPort, ReplicaKey, ServiceKey};

use crate::{
    exposures::Exposures,
    plan::{Backend, Plan, PortPlan, RoutePlan},
    releases::{Releases, Reported},
    replica::{Addresses, ContainerPorts, ReadyReplica},
    route_owners::RouteOwners,
    slots,
};

/// How long other nodes can still reach a replica after it stopped being ready. A container's stop
/// waits at most this long for them to notice.
pub const DRAIN_TIME: Duration = Duration::from_secs(15);

/// What a node knows that is not in the keyspace.
#[derive(Debug, Clone, Copy)]
pub struct LocalState<'a> {
    /// The node's own replicas.
    pub endpoints: &'a LocalEndpoints,
    /// The engine's bridge networks, in the order in which it picks a container's default route.
    /// Replies leave by that route, so requests must arrive on the same network.
    pub networks: &'a [String],
    /// Whether the overlay connects this node to the others.
    pub has_overlay: bool,
    /// The nodes that the overlay cannot reach at the moment.
    pub unreachable: &'a BTreeSet<u64>,
    /// The time since any fixed point.
    pub now: Duration,
}

/// Plans the ports and routes of one node, and remembers its replicas that are being drained.
#[derive(Debug)]
pub struct Planner {
    node: u64,
    /// The local replicas of the last plan.
    ready: BTreeSet<ReadyReplica>,
    /// The local replicas that are no longer ready, each with the end of its drain.
    draining: BTreeMap<ReadyReplica, Duration>,
}

impl Planner {
    /// Creates the planner of a node.
    pub fn new(node: u64) -> Self {
        Self { node, ready: BTreeSet::new(), draining: BTreeMap::new() }
    }

    /// Returns the plan for the current state.
    pub fn plan(&mut self, exposures: &Exposures, local: &LocalState<'_>) -> Plan {
        let mut problems = BTreeSet::new();
        let ready = self.ready_replicas(exposures, local, &mut problems);
        self.update_draining(&ready, local);
        let objects = Releases::collect(exposures, &ready);
        let owners = PortOwners::new(exposures, &objects);
        let route_owners = RouteOwners::new(&objects);
        let mut plan = Plan::default();
        let (mut routes, mut shared) = (Vec::new(), BTreeMap::new());
        for object in &objects {
            let name = object.name;
            for host in object.host_ports() {
                if owners.owner(host, self.node) == Some(name)
                    && let Some((port, mut serving)) = object.port(host)
                {
                    // Drop the replicas on nodes that forward the port to another object.
                    serving.retain(|(replica, _)| owners.owner(host, replica.node) == Some(name));
                    plan.ports.insert(host, self.plan_port(name, host, port, serving, local));
                }
            }
            for (mut route, serving) in object.routes() {
                // A route that was moved to another object leaves the earlier release at once.
                let owner = route_owners.owner(&route);
                if is_docker_container(name) && owner.is_some_and(is_docker_container) {
                    join_route(shared.entry(route.key()).or_default(), (name, route, serving));
                } else if owner.is_none_or(|it| it == name) {
                    route_owners.apply_successor_guards(name, &mut route);
                    routes.push((name, route, serving));
                }
            }
            plan.objects.insert(name.clone());
        }
        for (name, route, serving) in routes.into_iter().chain(shared.into_values().flatten()) {
            let backends = backends(&prefer_usable(serving, local));
            plan.routes.push(RoutePlan { object: name.clone(), route, backends });
        }
        share_guards(&mut plan.routes);
        plan.maintenance.clone_from(&exposures.maintenance);
        plan.local_replicas = self.transit_addresses(&mut problems);
        plan.problems = problems.into_iter().collect();
        plan.expires_at = self.draining.values().min().copied();
        plan
    }

    /// Returns the ready replicas that this node can send clients to, sorted by key.
    fn ready_replicas<'a>(
        &self,
        exposures: &'a Exposures,
        local: &LocalState<'a>,
        problems: &mut BTreeSet<String>,
    ) -> Vec<Reported<'a>> {
        let mut ready = Vec::new();
        // The agent's view is ahead of the keyspace, and stays current without a quorum.
        for (key, exposed) in &local.endpoints.exposed {
            let Some(serving) = local.endpoints.replicas.get(key) else { continue };
            let local_address = default_route_address(serving, local.networks);
            let ports = ContainerPorts::new(&exposed.ingress, exposed.routes.clone());
            if local_address.is_none() && ports != ContainerPorts::default() {
                let (group, name) = object_of(key);
                problems.insert(format!(
                    "`containers/{group}/{name}` gets no clients on this node: it is not on a bridge network with an \
                     IPv4 address"
                ));
                continue;
            }
            let local_address_v6 = default_route_address(&exposed.addresses_v6, local.networks);
            let replica = ReadyReplica {
                local_address,
                local_address_v6,
                has_ipv6: local_address_v6.is_some(),
                is_unhealthy: local.endpoints.is_unhealthy(key),
                role: local.endpoints.roles.get(key).copied(),
                ..ReadyReplica::new(key, self.node, serving.clone(), ports)
            };
            ready.push((replica, exposed.exposure.as_ref()));
        }
        for ((key, node), stored) in &exposures.replicas {
            if *node == self.node || !exposures.is_serving(*node, stored) {
                continue;
            }
            if !local.has_overlay && stored.ports != ContainerPorts::default() {
                let (group, name) = object_of(key);
                problems.insert(format!(
                    "this node cannot send clients to the replicas of `containers/{group}/{name}` on other nodes: the \
                     overlay is not running"
                ));
                continue;
            }
            let replica =
                ReadyReplica::new(key, *node, stored.serving.clone(), stored.ports.clone());
            let replica = ReadyReplica {
                has_ipv6: stored.has_ipv6,
                is_unhealthy: stored.is_unhealthy,
                role: stored.role,
                ..replica
            };
            ready.push((replica, stored.exposure.as_ref()));
        }
        ready.sort_by(|(one, _), (other, _)| one.cmp(other));
        without_followers(ready, exposures)
    }

    /// Other nodes learn late that a local replica is no longer ready, and send clients until then.
    /// It therefore stays reachable for [`DRAIN_TIME`], but only while its container has the
    /// address: the engine may give that to any other container next.
    fn update_draining(&mut self, ready: &[Reported<'_>], local: &LocalState<'_>) {
        let own =
            ready.iter().map(|(replica, _)| replica).filter(|replica| replica.node == self.node);
        let before = std::mem::replace(&mut self.ready, own.cloned().collect());
        self.draining.extend(before.into_iter().map(|replica| (replica, local.now + DRAIN_TIME)));
        self.draining.retain(|replica, until| {
            let containers = local.endpoints.containers.get(&replica.key);
            let has_address = containers.is_some_and(|all| all.contains(&replica.serving));
            has_address && *until > local.now && !self.ready.contains(replica)
        });
    }

    fn plan_port(
        &self,
        name: &ServiceKey,
        host: HostPort,
        port: &IngressPort,
        serving: Vec<(&ReadyReplica, u16)>,
        local: &LocalState<'_>,
    ) -> PortPlan {
        let serving = prefer_usable(serving, local);
        let targets = |address| self.port_targets(name, host, port.has_affinity, &serving, address);
        let v4 = targets(|replica| replica.local_address.map(IpAddr::V4));
        let mut v6 = targets(|replica| replica.local_address_v6.map(IpAddr::V6));
        // The relay reaches all replicas, so it is better than sending all clients to some of them.
        if !serving.iter().all(|(replica, _)| replica.has_ipv6) {
            v6.entry = Vec::new();
        }
        let forwarding = PortForwarding {
            name: format!("{}/{}", name.group, name.name),
            v4,
            v6,
            has_affinity: port.has_affinity,
            allow: port.allow.clone(),
        };
        PortPlan { forwarding, backends: backends(&serving), proxy_protocol: port.proxy_protocol }
    }

    /// Returns the slots for clients of one IP version. `address` returns a local replica's address
    /// of that version.
    fn port_targets(
        &self,
        name: &ServiceKey,
        host: HostPort,
        has_affinity: bool,
        serving: &[(&ReadyReplica, u16)],
        address: fn(&ReadyReplica) -> Option<IpAddr>,
    ) -> PortTargets {
        let (mut entry, mut forwarded) = (Vec::with_capacity(serving.len()), Vec::new());
        for &(replica, port) in serving {
            let hash = replica.name_hash;
            if replica.node != self.node {
                entry.push((hash, PortTarget::Node(NodeNumber::from_id(replica.node))));
            } else if let Some(address) = address(replica) {
                entry.push((hash, PortTarget::Local((address, port).into())));
                forwarded.push((hash, SocketAddr::new(address, port)));
            }
        }
        if forwarded.is_empty() {
            // A replica gets its stop signal once all nodes know that it left, which can be long
            // before its drain ends. Nodes that still forward count on those that left last.
            let local_target = |replica: &ReadyReplica| {
                let port = *replica.ports.published.get(&host)?;
                Some((replica.name_hash, SocketAddr::new(address(replica)?, port)))
            };
            let own = self.draining.iter().filter(|(it, _)| object_of(&it.key) == as_refs(name));
            let own = own.filter_map(|(replica, until)| Some((local_target(replica)?, *until)));
            let last = own.clone().map(|(_, until)| until).max();
            forwarded.extend(own.filter(|(_, until)| Some(*until) == last).map(|(it, _)| it));
        }
        PortTargets {
            entry: slots::fill(&entry, has_affinity),
            forwarded: slots::fill(&forwarded, has_affinity),
        }
    }

    /// Returns the transit addresses of the ready and draining local replicas.
    fn transit_addresses(
        &self,
        problems: &mut BTreeSet<String>,
    ) -> BTreeMap<(Transport, SocketAddrV4), SocketAddrV4> {
        let (mut addresses, mut collisions) = (BTreeMap::new(), BTreeSet::new());
        for replica in self.ready.iter().chain(self.draining.keys()) {
            for (transport, port) in replica.container_ports() {
                let transit = (transport, replica.transit_address(port));
                let container = replica.socket_address(port);
                if addresses.insert(transit, container).is_some_and(|other| other != container) {
                    // The hash has 29 bits. Serving either replica would misroute the other's clients.
                    collisions.insert(transit);
                    problems.insert(format!(
                        "replica `{}` has the same transit address as another one, so the proxies of other nodes reach \
                         neither; restart it",
                        replica.key
                    ));
                }
            }
        }
        addresses.retain(|transit, _| !collisions.contains(transit));
        addresses
    }
}

/// Decides which object gets a port on each node, when several publish it.
struct PortOwners<'a> {
    exposures: &'a Exposures,
    /// The objects that publish each port, oldest first. Those that have it only in an earlier
    /// release come last.
    publishers: BTreeMap<HostPort, Vec<&'a ServiceKey>>,
}

impl<'a> PortOwners<'a> {
    fn new(exposures: &'a Exposures, objects: &[Releases<'a>]) -> Self {
        // A renamed service must not take its predecessor's clients before it can serve them.
        let serving = objects.iter().filter(|object| object.has_ready_replicas());
        let served: BTreeSet<_> = serving
            .flat_map(|object| {
                object.host_ports().into_iter().map(|host| (&object.name.group, host))
            })
            .collect();

        let mut claims = BTreeSet::new();
        for object in objects {
            for host in object.host_ports() {
                if !object.has_ready_replicas() && served.contains(&(&object.name.group, host)) {
                    continue;
                }
                let is_dropped = object.defined_port(host).is_none();
                claims.insert((host, is_dropped, object.created, object.name));
            }
        }
        let mut publishers: BTreeMap<HostPort, Vec<&ServiceKey>> = BTreeMap::new();
        for (host, _, _, name) in claims {
            publishers.entry(host).or_default().push(name);
        }
        Self { exposures, publishers }
    }

    /// Returns the object with a replica on the node, ready or not, or else the first one.
    fn owner(&self, host: HostPort, node: u64) -> Option<&'a ServiceKey> {
        let publishers = self.publishers.get(&host)?;
        let runs_on_node = |name: &&ServiceKey| {
            let mut replicas = self.exposures.replicas_of(name);
            replicas.any(|(at, replica)| at == node && replica.ports.published.contains_key(&host))
        };
        match publishers.as_slice() {
            [only] => Some(only),
            _ => publishers.iter().copied().find(runs_on_node).or(publishers.first().copied()),
        }
    }
}

/// Leaves only the primary of each object that has one. `ready` is sorted by key.
fn without_followers<'a>(ready: Vec<Reported<'a>>, exposures: &Exposures) -> Vec<Reported<'a>> {
    if ready.iter().all(|(replica, _)| replica.role.is_none()) {
        return ready;
    }
    let objects =
        ready.chunk_by(|(one, _), (other, _)| object_of(&one.key) == object_of(&other.key));
    let kept = objects.flat_map(|replicas| {
        let mut replicas = replicas.to_vec();
        smr_model::keep_primary(
            &mut replicas,
            |(replica, _)| replica.role,
            |(replica, _)| exposures.ready_since.get(&replica.node).copied(),
        );
        replicas
    });
    kept.collect()
}

/// Drops the replicas on unreachable nodes, unless there are no others: a node that is restarting
/// is back before its clients give up.
fn prefer_usable<'a>(
    mut replicas: Vec<(&'a ReadyReplica, u16)>,
    local: &LocalState<'_>,
) -> Vec<(&'a ReadyReplica, u16)> {
    let is_reachable =
        |(replica, _): &(&ReadyReplica, u16)| !local.unreachable.contains(&replica.node);
    if replicas.iter().any(is_reachable) {
        replicas.retain(is_reachable);
    }
    // If all are unhealthy, the cause is probably elsewhere, and they may still answer some requests.
    if replicas.iter().any(|(replica, _)| !replica.is_unhealthy) {
        replicas.retain(|(replica, _)| !replica.is_unhealthy);
    }
    replicas
}

/// A route with its object and the replicas that serve it.
type ServedRoute<'a> = (&'a ServiceKey, smr_model::spec::Route, crate::releases::Targets<'a>);

fn is_docker_container(ServiceKey { group, name }: &ServiceKey) -> bool {
    let key = smr_model::ObjectKey::new(smr_model::Kind::Containers, group, name);
    smr_model::docker_names::is_container_key(&key)
}

/// Adds the route of a container to those that the other containers of its Compose service have for
/// the same host and path. One that is not ready must not take clients away from them.
fn join_route<'a>(known: &mut Vec<ServedRoute<'a>>, new: ServedRoute<'a>) {
    if !new.2.is_empty() {
        known.retain(|it| !it.2.is_empty());
    } else if !known.is_empty() {
        return;
    }
    match known.iter_mut().find(|it| it.1 == new.1) {
        Some(same) => same.2.extend(new.2),
        None => known.push(new),
    }
}

/// Gives each release of a route the guards that only another one has.
fn share_guards(routes: &mut [RoutePlan]) {
    let mut guarded = BTreeMap::new();
    for RoutePlan { route, .. } in routes.iter().filter(|it| it.route.is_guarded()) {
        guarded
            .entry(route.key())
            .or_insert_with(smr_model::spec::Route::default)
            .inherit_guards(route);
    }
    for RoutePlan { route, .. } in routes {
        if let Some(other) = guarded.get(&route.key()) {
            route.inherit_guards(other);
        }
    }
}

fn backends(replicas: &[(&ReadyReplica, u16)]) -> Vec<Backend> {
    let backend = |(replica, port): &(&ReadyReplica, u16)| Backend {
        replica: Arc::clone(&replica.key),
        address: replica.socket_address(*port).into(),
    };
    replicas.iter().map(backend).collect()
}

fn default_route_address<A: FromStr>(addresses: &Addresses, networks: &[String]) -> Option<A> {
    networks.iter().find_map(|network| addresses.get(network)?.parse().ok())
}

fn object_of(key: &ReplicaKey) -> (&str, &str) {
    (&key.group, &key.name)
}

fn as_refs(ServiceKey { group, name }: &ServiceKey) -> (&str, &str) {
    (group, name)
}

#[cfg(test)]
mod tests;
