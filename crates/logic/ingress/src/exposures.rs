//! A cache of the objects with ingress ports or routes, and of their replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use serde::Deserialize;
use smr_keyspace::{
    CLUSTER_SETTINGS, Change, HEALTH, NODE_SETTINGS, OBJECTS, Row, STATUSES, STOPS, decode,
};
use smr_mesh::HostPort;
use smr_model::{
    Availability, ContainerFacts, DEFAULT_PREFIX, DownCause, Exposure, Health, IngressPort, Kind,
    PortMapping, ReplicaKey, ServiceKey,
    spec::{Port, Route},
};
use smr_state::{Cache, Event, KeyValue, Revision};

use crate::replica::{Addresses, ContainerPorts, by_host_port};

/// An object with ingress ports or routes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ExposedObject {
    /// The revision that created it. Of two objects with the same port, the older one gets the
    /// nodes that run neither.
    pub(crate) created: Revision,
    pub(crate) ports: BTreeMap<HostPort, IngressPort>,
    /// Each route with its container port.
    pub(crate) routes: Vec<(Route, Option<u16>)>,
}

/// The stored status of a replica with ingress ports or routes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ExposedReplica {
    /// Empty unless the replica is ready.
    pub(crate) serving: Addresses,
    pub(crate) has_ipv6: bool,
    pub(crate) is_unhealthy: bool,
    pub(crate) role: Option<smr_model::MemberRole>,
    pub(crate) ports: ContainerPorts,
    /// The ports and routes of its release; `None` if its node is of an older version.
    pub(crate) exposure: Option<Exposure>,
}

/// A route that is defined or still served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRoute {
    /// The object that has the route.
    pub object: ServiceKey,
    /// The route.
    pub route: Route,
    /// Whether the stored definition has it. Otherwise it belongs to an earlier release that still
    /// serves.
    pub is_defined: bool,
}

/// The part of the keyspace that decides where clients from outside are sent.
#[derive(Debug, Default)]
pub struct Exposures {
    pub(crate) objects: BTreeMap<ServiceKey, ExposedObject>,
    /// The other `containers` objects, each with the revision that created it. An earlier release
    /// of such an object may have ports or routes.
    pub(crate) unexposed: BTreeMap<ServiceKey, Revision>,
    /// By replica and node. A replica that is moving has two entries.
    pub(crate) replicas: BTreeMap<(ReplicaKey, u64), ExposedReplica>,
    pub(crate) maintenance: BTreeMap<ServiceKey, String>,
    pub(crate) down: BTreeSet<u64>,
    /// Those of `down` that do not respond at all, as opposed to their engine or disk.
    silent: BTreeSet<u64>,
    /// Those of `down` that lack only their engine.
    without_engine: BTreeSet<u64>,
    /// [`smr_model::NodeHealth::ready_since`] of each node.
    pub(crate) ready_since: BTreeMap<u64, Timestamp>,
    drained: BTreeSet<u64>,
    down_after: Option<Duration>,
    revision: Revision,
    is_changed: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredObject {
    definition: StoredDefinition,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredDefinition {
    spec: StoredSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredSpec {
    ports: Vec<Port>,
    #[serde(deserialize_with = "smr_model::stored_routes::deserialize")]
    routes: Vec<Route>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StoredStatus {
    serving: Addresses,
    serving_v6: Addresses,
    ready: bool,
    container: ContainerFacts,
    role: Option<smr_model::MemberRole>,
    ports: Vec<PortMapping>,
    route_ports: BTreeMap<String, u16>,
    exposure: Option<Exposure>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StoredClusterSettings {
    down_after_millis: Option<u64>,
}

impl Cache for Exposures {
    const PREFIXES: &'static [&'static str] = &[
        CLUSTER_SETTINGS.as_str(),
        HEALTH.prefix(),
        NODE_SETTINGS.prefix(),
        OBJECTS.prefix(),
        STOPS.prefix(),
        STATUSES.prefix(),
    ];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        *self = Self { revision, is_changed: true, ..Self::default() };
        for kv in kvs {
            self.set(kv.into());
        }
    }

    fn apply(&mut self, revision: Revision, events: &[Event]) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        for event in events {
            self.set(event.into());
        }
    }
}

impl Exposures {
    /// Returns the keyspace revision that the cache reflects.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns whether no object or replica has an ingress port or a route.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.replicas.is_empty()
    }

    /// Returns the ports that objects publish on every node. A port may occur several times.
    pub fn ports(&self) -> impl Iterator<Item = HostPort> {
        let defined = self.objects.values().flat_map(|object| object.ports.keys());
        let served = self.serving().flat_map(|(_, replica)| replica.ports.published.keys());
        defined.chain(served).copied()
    }

    /// Returns the routes of the stored definitions, followed by those of earlier releases that
    /// still serve.
    pub fn routes(&self) -> Vec<ObjectRoute> {
        let mut routes = Vec::new();
        for (name, object) in &self.objects {
            routes.extend(object.routes.iter().map(|(route, _)| ObjectRoute {
                object: name.clone(),
                route: route.clone(),
                is_defined: true,
            }));
        }
        let defined = routes.len();
        for (name, replica) in self.serving() {
            let current = self.objects.get(&name).map_or(&[][..], |object| &object.routes);
            for route in replica.exposure.iter().flat_map(|it| &it.routes) {
                let is_known = current.iter().any(|(it, _)| it == route)
                    || routes[defined..].iter().any(|it| it.object == name && it.route == *route);
                if !is_known {
                    let (object, route) = (name.clone(), route.clone());
                    routes.push(ObjectRoute { object, route, is_defined: false });
                }
            }
        }
        routes
    }

    /// Returns the ready replicas of existing objects, on nodes that are not down.
    fn serving(&self) -> impl Iterator<Item = (ServiceKey, &ExposedReplica)> {
        self.replicas.iter().filter_map(|((key, node), replica)| {
            let name = key.service();
            let exists = self.objects.contains_key(&name) || self.unexposed.contains_key(&name);
            (exists && self.is_serving(*node, replica)).then_some((name, replica))
        })
    }

    /// Returns whether a replica is ready, and its node is up. A primary can do without its engine.
    pub(crate) fn is_serving(&self, node: u64, replica: &ExposedReplica) -> bool {
        let is_kept =
            self.without_engine.contains(&node) && replica.role.is_some_and(|it| it.is_primary());
        !replica.serving.is_empty() && (is_kept || !self.down.contains(&node))
    }

    /// Returns the stored statuses of an object's replicas, each with its node.
    pub(crate) fn replicas_of(
        &self,
        ServiceKey { group, name }: &ServiceKey,
    ) -> impl Iterator<Item = (u64, &ExposedReplica)> {
        let key = |index| ReplicaKey::new(group, name, index);
        let replicas = self.replicas.range((key(0), 0)..=(key(u32::MAX), u64::MAX));
        replicas.map(|((_, node), replica)| (*node, replica))
    }

    /// Returns the nodes that the leader has declared down.
    pub fn down_nodes(&self) -> &BTreeSet<u64> {
        &self.down
    }

    /// Returns the nodes that are down because neither the leader nor a second node reaches them.
    pub fn silent_nodes(&self) -> &BTreeSet<u64> {
        &self.silent
    }

    /// Returns whether an administrator has drained the node.
    pub fn is_drained(&self, node: u64) -> bool {
        self.drained.contains(&node)
    }

    /// Returns the value of `down_after` in the cluster settings, which overrides that of the nodes.
    pub fn down_after(&self) -> Option<Duration> {
        self.down_after
    }

    /// Returns whether anything changed since the last call that can affect the plan or the
    /// credentials of a route.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    fn set(&mut self, change: Change<'_>) {
        let kv = change.written;
        if let Some(id) = change.key(&STATUSES) {
            self.is_changed |= replace(&mut self.replicas, id, kv.and_then(parse_replica));
        } else if let Some(object) = change.key(&OBJECTS) {
            self.is_changed |= match object.kind {
                // Such objects are only stored: no node runs them, and their routes are not checked.
                _ if object.prefix != DEFAULT_PREFIX => false,
                Kind::Containers => {
                    let name = ServiceKey::new(object.group, object.name);
                    let exposed = kv.and_then(parse_object);
                    let created = kv.filter(|_| exposed.is_none()).map(|kv| kv.create_revision);
                    let matters = replace(&mut self.unexposed, name.clone(), created)
                        && self.replicas_of(&name).next().is_some();
                    replace(&mut self.objects, name, exposed) || matters
                }
                kind => kind == Kind::Httpauth,
            };
        } else if let Some((name, stops)) = change.row(&STOPS) {
            let message = stops.readable().and_then(smr_model::StoppedReplicas::into_message);
            self.is_changed |= replace(&mut self.maintenance, name, message);
        } else if let Some((node, health)) = change.row(&HEALTH) {
            let health = health.readable();
            let ready_since = health.as_ref().map(smr_model::NodeHealth::ready_since);
            self.is_changed |= replace(&mut self.ready_since, node, ready_since);

            let down = health.filter(|health| health.state == Health::Down);
            self.is_changed |= set_member(&mut self.down, node, down.is_some());
            let lacks_engine = down.as_ref().is_some_and(smr_model::NodeHealth::is_down_by_engine);
            self.is_changed |= set_member(&mut self.without_engine, node, lacks_engine);
            let is_silent = down.is_some_and(|it| it.cause == Some(DownCause::Silence));
            self.is_changed |= set_member(&mut self.silent, node, is_silent);
        } else if let Some((node, settings)) = change.row(&NODE_SETTINGS) {
            let is_drained =
                settings.readable().is_some_and(|it| it.availability == Availability::Drain);
            self.is_changed |= set_member(&mut self.drained, node, is_drained);
        } else if change.path == CLUSTER_SETTINGS.as_str() {
            let settings = Row::<StoredClusterSettings>::new(kv).readable();
            self.down_after =
                settings.and_then(|it| it.down_after_millis).map(Duration::from_millis);
        }
    }
}

/// Inserts or removes a node, and returns whether that changed the set.
fn set_member(nodes: &mut BTreeSet<u64>, node: u64, is_member: bool) -> bool {
    if is_member { nodes.insert(node) } else { nodes.remove(&node) }
}

/// Sets or removes an entry, and returns whether that changed the map.
fn replace<K: Ord, V: PartialEq>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> bool {
    let is_changed = map.get(&key) != value.as_ref();
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    is_changed
}

fn parse_object(kv: &KeyValue) -> Option<ExposedObject> {
    let spec = decode::<StoredObject>(kv).ok()?.definition.spec;
    let ports: BTreeMap<_, _> = by_host_port(&spec.ports).collect();
    let is_exposed = !ports.is_empty() || !spec.routes.is_empty();
    let routes = spec.routes.iter().map(|route| (route.clone(), route.container_port(&spec.ports)));
    is_exposed.then(|| ExposedObject {
        created: kv.create_revision,
        ports,
        routes: routes.collect(),
    })
}

fn parse_replica(kv: &KeyValue) -> Option<ExposedReplica> {
    let status = decode::<StoredStatus>(kv).ok()?;
    let ports = ContainerPorts::new(&status.ports, status.route_ports);
    let has_ipv6 = !status.serving_v6.is_empty();
    (ports != ContainerPorts::default() || status.exposure.is_some()).then_some(ExposedReplica {
        serving: status.serving,
        has_ipv6,
        is_unhealthy: status.ready && status.container.is_unhealthy(),
        role: status.role,
        ports,
        exposure: status.exposure,
    })
}
