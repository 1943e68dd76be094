//! The serving addresses of all replicas, updated incrementally from the keyspace.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use jiff::Timestamp;
use smr_keyspace::{
    Change, FLANNEL_PREFIX, HEALTH, MEMBERS, NETWORK_CONFIG, OBJECTS, Row, SERVICE_ADDRESSES,
    STATUSES, SUBNETS, service_of,
};
use smr_mesh::{Lease, NetworkConfig};
use smr_model::{
    Health, Member, MemberRole, NodeHealth, PortMapping, ReplicaKey, ServiceAddresses, ServiceKey,
    keep_primary,
};
use smr_state::{Cache, Event, KeyValue, Revision};

use crate::{
    CLUSTER, LocalEndpoints,
    aliases::NetworkAliases,
    members::{Members, Membership},
    rank::{Addresses, Rank, best},
    record::{Object, Status},
};

/// The address at which a replica serves on one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// The replica.
    pub replica: &'a ReplicaKey,
    /// The node that the replica runs on.
    pub node: u64,
    /// The network of the address.
    pub network: &'a str,
    /// The replica's address.
    pub address: IpAddr,
}

/// The addresses of a node's primaries that members on other nodes can replace.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OwnPrimaries {
    /// Those of all of them.
    pub all: BTreeSet<IpAddr>,
    /// Those of the ones that another primary has replaced, and that have yet to notice.
    pub replaced: BTreeSet<IpAddr>,
}

/// By replica, the addresses of a container and the names that lead to itself when it asks.
pub type OwnNames = BTreeMap<ReplicaKey, (BTreeMap<String, String>, Vec<String>)>;

/// By group and name, the links of the objects that have any, each `CONTAINER:ALIAS`.
pub type Links = BTreeMap<ServiceKey, BTreeSet<String>>;

/// A cache of the cluster's endpoints, built from keyspace changes.
#[derive(Debug, Default)]
pub struct Endpoints {
    /// This node's ID. Its own replicas come from the agent, not from the keyspace.
    me: u64,
    statuses: BTreeMap<(ReplicaKey, u64), Status>,
    down: BTreeSet<u64>,
    /// Those of `down` that lack only their engine.
    without_engine: BTreeSet<u64>,
    /// [`NodeHealth::ready_since`] of each node.
    ready_since: BTreeMap<u64, Timestamp>,
    /// The nodes to which this node's overlay has no path.
    unreachable: BTreeSet<u64>,
    members: BTreeMap<u64, (String, Option<IpAddr>)>,
    /// The node and public overlay address of each lease, by key.
    leased: BTreeMap<String, (u64, IpAddr)>,
    /// The networks of each object's containers, by group and name.
    objects: BTreeMap<ServiceKey, BTreeSet<String>>,
    /// The aliases of the objects that have any.
    aliases: BTreeMap<ServiceKey, BTreeSet<String>>,
    /// The network aliases of the objects that have any.
    network_aliases: BTreeMap<ServiceKey, NetworkAliases>,
    links: Links,
    /// The objects with one replica.
    singles: BTreeSet<ServiceKey>,
    sets: Members,
    /// The virtual addresses of the objects that have any.
    service_addresses: BTreeMap<ServiceKey, ServiceAddresses>,
    /// The objects whose containers have their own DNS servers.
    with_dns: BTreeSet<ServiceKey>,
    /// The overlay's ranges. An address within them is reachable from all nodes.
    ranges: Vec<IpNet>,
    revision: Revision,
    changed: EndpointChanges,
}

/// The parts of the endpoints that may have changed.
#[derive(Debug, Default)]
pub struct EndpointChanges {
    /// Whether everything may have changed.
    pub all: bool,
    /// Whether nodes or their addresses changed.
    pub members: bool,
    /// The changed objects, by group and name.
    pub objects: BTreeSet<ServiceKey>,
    /// The changed replicas.
    pub replicas: BTreeSet<ReplicaKey>,
    /// The keys of statuses that could not be parsed.
    pub unreadable: Vec<String>,
}

impl Cache for Endpoints {
    const PREFIXES: &'static [&'static str] = &[
        FLANNEL_PREFIX,
        HEALTH.prefix(),
        MEMBERS.prefix(),
        OBJECTS.prefix(),
        SERVICE_ADDRESSES.prefix(),
        STATUSES.prefix(),
    ];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        let unreachable = std::mem::take(&mut self.unreachable);
        let last = std::mem::take(&mut self.sets.last);
        *self = Self { unreachable, revision, ..Self::new(self.me) };
        for kv in kvs {
            self.set(kv.into());
        }

        // A status may have come before its object.
        self.sets.last = last;
        self.sets.forget_former();
        for ((key, node), status) in self.statuses.iter().filter(|(_, it)| it.is_running()) {
            self.sets.observe(key, *node, &status.addresses);
        }
        self.changed = EndpointChanges {
            all: true,
            unreadable: std::mem::take(&mut self.changed.unreadable),
            ..EndpointChanges::default()
        };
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

impl Endpoints {
    /// Creates an empty cache for node `me`.
    pub fn new(me: u64) -> Self {
        Self { me, ..Self::default() }
    }

    /// Returns the keyspace revision that the cache reflects.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the links of all objects.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Returns the changes since the last call.
    pub fn take_changed(&mut self) -> EndpointChanges {
        std::mem::take(&mut self.changed)
    }

    /// Adds a range of the overlay.
    pub fn add_range(&mut self, range: IpNet) {
        if !self.ranges.contains(&range) {
            self.ranges.push(range);
            self.changed.all = true;
        }
    }

    fn set(&mut self, change: Change<'_>) {
        if let Some((id, row)) = change.row(&STATUSES.view::<Status>()) {
            self.changed.replicas.insert(id.0.clone());
            if let Row::Present(status) = &row
                && status.is_running()
            {
                self.changed.replicas.extend(self.sets.observe(&id.0, id.1, &status.addresses));
            }
            match row {
                Row::Unreadable(error) => self.changed.unreadable.push(error.key),
                row => row.update(&mut self.statuses, id),
            }
        } else if let Some(object) = change.key(&OBJECTS) {
            if service_of(&object).is_some() {
                self.set_object(
                    ServiceKey::new(object.group, object.name),
                    Row::new(change.written),
                );
            }
        } else if let Some((object, row)) = change.row(&SERVICE_ADDRESSES) {
            // For an unreadable record, the name resolves to the replicas directly.
            match row.readable() {
                Some(record) => self.service_addresses.insert(object.clone(), record),
                None => self.service_addresses.remove(&object),
            };
            self.changed.objects.insert(object);
        } else if let Some((node, row)) = change.row(&HEALTH) {
            self.set_health(node, row.readable().as_ref());
        } else if let Some((node, row)) = change.row(&MEMBERS) {
            self.set_member(node, row);
        } else if SUBNETS.contains(change.path) {
            let lease = change.written.and_then(|kv| Lease::parse(change.path, &kv.value).ok());
            // Leases of isolated networks only repeat the node's address.
            let lease = lease.filter(|lease| lease.network().is_none());
            self.set_node_lease(change.path, lease.and_then(|it| Some((it.node()?, it.address()))));
        } else if change.path == NETWORK_CONFIG.as_str()
            && let Some(Ok(config)) = change.written.map(|kv| NetworkConfig::parse(&kv.value))
        {
            config.networks().into_iter().for_each(|range| self.add_range(range));
        }
    }

    fn set_object(&mut self, key: ServiceKey, row: Row<Object>) {
        self.changed.objects.insert(key.clone());
        self.objects.remove(&key);
        self.aliases.remove(&key);
        self.network_aliases.remove(&key);
        self.with_dns.remove(&key);
        self.links.remove(&key);
        self.singles.remove(&key);
        self.set_membership(&key, &row);
        let definition = match row {
            Row::Present(object) => object.definition,
            Row::Deleted => return,
            // It is assumed to be on the default network.
            Row::Unreadable(_) => Object::default().definition,
        };
        let network_aliases = NetworkAliases::new(&definition);
        if !network_aliases.by_network.is_empty() {
            self.network_aliases.insert(key.clone(), network_aliases);
        }
        let mut spec = definition.spec;
        if !spec.aliases.is_empty() {
            self.aliases.insert(key.clone(), std::mem::take(&mut spec.aliases));
        }
        self.singles.extend(spec.has_one_replica().then(|| key.clone()));
        let links = spec.links();
        if !links.is_empty() {
            self.links.insert(key.clone(), links);
        }
        if !spec.dns.is_empty() {
            self.with_dns.insert(key.clone());
        }
        self.objects.insert(key, spec.networks());
    }

    fn set_membership(&mut self, key: &ServiceKey, row: &Row<Object>) {
        let membership = match row {
            Row::Present(object) => Membership::from_spec(&object.definition.spec),
            Row::Deleted | Row::Unreadable(_) => None,
        };
        let before = match membership {
            Some(membership) => self.sets.services.insert(key.clone(), membership),
            None => self.sets.services.remove(key),
        };

        if let Some(before) = before {
            self.changed.objects.extend(before.set.map(|set| ServiceKey::new(&key.group, set)));
            self.changed.replicas.extend(self.sets.forget_former());
        }
    }

    fn set_member(&mut self, node: u64, row: Row<Member>) {
        match row {
            Row::Present(member) => {
                let host = member.peer.rsplit_once(':').map_or("", |(host, _)| host);
                let address = host.trim_matches(['[', ']']).parse().ok();
                self.members.insert(node, (member.name, address));
            }
            Row::Deleted => drop(self.members.remove(&node)),
            Row::Unreadable(_) => return,
        }
        self.changed.members = true;
    }

    fn set_node_lease(&mut self, key: &str, lease: Option<(u64, IpAddr)>) {
        let previous = match lease {
            Some(lease) => self.leased.insert(key.to_owned(), lease),
            None => self.leased.remove(key),
        };
        self.changed.members |= previous != lease;
    }

    fn set_health(&mut self, node: u64, health: Option<&NodeHealth>) {
        let set = |nodes: &mut BTreeSet<u64>, is_in: bool| {
            if is_in { nodes.insert(node) } else { nodes.remove(&node) }
        };
        let ready_since = health.map(NodeHealth::ready_since);
        let previous = match ready_since {
            Some(time) => self.ready_since.insert(node, time),
            None => self.ready_since.remove(&node),
        };

        let changed = set(&mut self.down, health.is_some_and(|it| it.state == Health::Down))
            | set(&mut self.without_engine, health.is_some_and(NodeHealth::is_down_by_engine));
        if changed || previous != ready_since {
            let on_node = self.statuses.keys().filter(|(_, at)| *at == node);
            self.changed.replicas.extend(on_node.map(|(key, _)| key.clone()));
        }
    }

    /// Sets the nodes that this node cannot reach. Their replicas get clients only if no others serve.
    pub fn set_unreachable(&mut self, nodes: &BTreeSet<u64>) {
        if self.unreachable == *nodes {
            return;
        }
        let changed: BTreeSet<u64> =
            self.unreachable.symmetric_difference(nodes).copied().collect();
        let on_changed = self.statuses.keys().filter(|(_, node)| changed.contains(node));

        self.changed.replicas.extend(on_changed.map(|(key, _)| key.clone()));
        self.unreachable.clone_from(nodes);
    }

    /// Returns all serving endpoints as seen from this node: its own from `local`, and those of
    /// other nodes if they are reachable.
    pub fn all<'a>(&'a self, local: &'a LocalEndpoints) -> impl Iterator<Item = Endpoint<'a>> {
        let own = local.replicas.iter().map(|(key, it)| (key, Rank::Healthy, it));
        let all = self.reachable(own, self.statuses.iter());
        all.filter(|(rank, _)| *rank <= Rank::Unreachable).map(|(_, endpoint)| endpoint)
    }

    /// Returns the endpoints that clients of an object are sent to: the healthy ones, or else the
    /// unhealthy ones, or else the unreachable ones, or else those that may be waiting for their peers.
    ///
    /// Of members with a `primary` check, only the primary counts. The name of a set stands for the
    /// services in it, and that of a single member for itself, ready or not.
    pub fn for_object<'a>(
        &'a self,
        local: &'a LocalEndpoints,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = Endpoint<'a>> {
        let membership = self.sets.of(group, name);
        if membership.is_some_and(Membership::is_single) {
            let own: Vec<_> = self.for_replica(local, &ReplicaKey::new(group, name, 1)).collect();
            return own.into_iter();
        }

        let of_set = self.services_of_set(group, name);
        let names = of_set.iter().map(|it| it.name.as_str()).chain([name]);
        let ranked = names.flat_map(|name| self.ranked(local, object_range(group, name)));
        let mut ranked: Vec<_> = ranked.filter(|(rank, _)| *rank != Rank::Starting).collect();
        if membership.is_some() || !of_set.is_empty() {
            let role = |(_, it): &(Rank, Endpoint<'_>)| {
                if it.node == self.me {
                    local.roles.get(it.replica).copied()
                } else {
                    self.statuses.get(&(it.replica.clone(), it.node))?.role
                }
            };
            keep_primary(&mut ranked, role, |(_, it)| self.ready_since.get(&it.node).copied());
        }
        best(ranked.into_iter(), |it| it.network).collect::<Vec<_>>().into_iter()
    }

    /// Returns the services in the set with this name, unless an object has that name itself.
    fn services_of_set(&self, group: &str, name: &str) -> Vec<&ServiceKey> {
        let mut services = self.sets.of_set(group, name);
        services.retain(|_| !self.objects.contains_key(&ServiceKey::new(group, name)));
        services
    }

    /// Returns the name that also leads to a service's replicas, because it is that of their set.
    pub fn set_of(&self, service: &ServiceKey) -> Option<ServiceKey> {
        let set = self.sets.services.get(service)?.set.as_ref()?;
        Some(ServiceKey::new(&service.group, set))
    }

    /// Returns the objects whose addresses lead only to the primary of their members.
    pub fn objects_with_primary(&self) -> impl Iterator<Item = &ServiceKey> {
        let all = self.sets.services.iter();
        all.filter(|(_, it)| it.has_primary && !it.is_single()).map(|(key, _)| key)
    }

    /// Returns this node's members that pass their `primary` check, and have peers on other nodes.
    pub fn own_primaries(&self, local: &LocalEndpoints) -> OwnPrimaries {
        let mut found = OwnPrimaries::default();

        for (key, _) in local.roles.iter().filter(|(_, role)| role.is_primary()) {
            let set = self.set_of(&key.service()).unwrap_or_else(|| key.service());
            let mut names: Vec<_> =
                self.services_of_set(&set.group, &set.name).iter().map(|it| &it.name).collect();
            names.push(&set.name);
            let mut members = names.iter().flat_map(|name| self.running(local, &set.group, name));
            if members.all(|it| it.node == self.me) {
                continue;
            }

            let addresses: Vec<_> = self.for_replica(local, key).map(|it| it.address).collect();
            if self.for_object(local, &set.group, &set.name).any(|it| it.replica != key) {
                found.replaced.extend(&addresses);
            }
            found.all.extend(addresses);
        }
        found
    }

    /// Returns the endpoints of all running replicas of an object, ready or not.
    pub fn running<'a>(
        &'a self,
        local: &'a LocalEndpoints,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = Endpoint<'a>> {
        best(self.ranked(local, object_range(group, name)), |it| (it.replica.index, it.network))
    }

    /// Like `running`, for one replica. A member that does not run has its last addresses.
    pub fn for_replica<'a>(
        &'a self,
        local: &'a LocalEndpoints,
        key: &ReplicaKey,
    ) -> impl Iterator<Item = Endpoint<'a>> {
        let mut ranked: Vec<_> = self.ranked(local, key.clone()..=key.clone()).collect();
        if let Some((replica, (node, addresses))) = self.sets.last.get_key_value(key)
            && ranked.is_empty()
        {
            let last = self.endpoints(replica, *node, addresses);
            ranked.extend(last.map(|it| (Rank::Unreachable, it)));
        }
        best(ranked.into_iter(), |it| it.network)
    }

    fn ranked<'a>(
        &'a self,
        local: &'a LocalEndpoints,
        keys: RangeInclusive<ReplicaKey>,
    ) -> impl Iterator<Item = (Rank, Endpoint<'a>)> {
        let (first, last) = (keys.start().clone(), keys.end().clone());
        let others = self.statuses.range((first, 0)..=(last, u64::MAX));
        self.reachable(local.ranked(keys), others)
    }

    fn reachable<'a>(
        &'a self,
        local: impl Iterator<Item = (&'a ReplicaKey, Rank, &'a Addresses)>,
        statuses: impl Iterator<Item = (&'a (ReplicaKey, u64), &'a Status)>,
    ) -> impl Iterator<Item = (Rank, Endpoint<'a>)> {
        let own = local.map(|(key, rank, addresses)| (key, self.me, (rank, addresses)));
        let others = statuses
            .filter(|((_, node), status)| {
                let is_kept = self.without_engine.contains(node)
                    && status.role.is_some_and(MemberRole::is_primary);
                *node != self.me && (is_kept || !self.down.contains(node))
            })
            .map(|((key, node), status)| {
                let (rank, addresses) = status.ranked();
                let best =
                    if self.unreachable.contains(node) { Rank::Unreachable } else { Rank::Healthy };
                (key, *node, (rank.max(best), addresses))
            });
        own.chain(others).flat_map(move |(replica, node, (rank, addresses))| {
            self.endpoints(replica, node, addresses).map(move |it| (rank, it))
        })
    }

    /// Returns those of a container's addresses that mean it on this node.
    fn endpoints<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        node: u64,
        addresses: &'a Addresses,
    ) -> impl Iterator<Item = Endpoint<'a>> {
        let all = addresses.iter().filter_map(move |(network, address)| {
            Some(Endpoint { replica, node, network, address: address.parse().ok()? })
        });
        all.filter(|it| {
            it.node == self.me || it.network == CLUSTER || self.is_in_overlay(it.address)
        })
    }

    /// Returns whether an address is in the overlay, and thus reachable from all nodes.
    fn is_in_overlay(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(&address))
    }

    /// Returns a replica's ports and generation on a node, once that node has reported them.
    pub fn ports(&self, replica: &ReplicaKey, node: u64) -> Option<(&[PortMapping], u64)> {
        let status = self.statuses.get(&(replica.clone(), node))?;
        Some((&status.ports, status.generation))
    }

    /// Returns the networks of an object's containers.
    pub fn networks(&self, group: &str, name: &str) -> impl Iterator<Item = &str> {
        let key = ServiceKey::new(group, name);
        let key = self.services_of_set(group, name).first().copied().unwrap_or(&key);
        self.objects.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Returns an object's aliases.
    pub fn aliases(&self, group: &str, name: &str) -> impl Iterator<Item = &str> {
        let key = ServiceKey::new(group, name);
        self.aliases.get(&key).into_iter().flatten().map(String::as_str)
    }

    /// Returns each network on which an object has aliases, with them and the addresses that they
    /// resolve to on this node.
    pub fn network_aliases(
        &self,
        local: &LocalEndpoints,
        group: &str,
        name: &str,
    ) -> Vec<(&str, &BTreeSet<String>, Vec<IpAddr>)> {
        let Some(aliases) = self.network_aliases.get(&ServiceKey::new(group, name)) else {
            return Vec::new();
        };
        let key = |index| ReplicaKey::new(group, name, index);
        let mut found: Vec<(&str, IpAddr)> = Vec::new();
        if aliases.ignore_readiness {
            let own = local.containers.range(key(0)..=key(u32::MAX)).flat_map(|(_, it)| it);
            let statuses = self.statuses.range((key(0), 0)..=(key(u32::MAX), u64::MAX));
            let others = statuses.filter(|((_, node), status)| {
                let is_running = matches!(status.engine_state.as_str(), "running" | "paused");
                is_running && *node != self.me && !self.down.contains(node)
            });
            let all = own.map(|it| (true, it)).chain(others.map(|(_, it)| (false, &it.addresses)));
            for (is_own, addresses) in all {
                let parsed = addresses
                    .iter()
                    .filter_map(|(network, it)| Some((network.as_str(), it.parse().ok()?)));
                found.extend(parsed.filter(|(_, address)| is_own || self.is_in_overlay(*address)));
            }
        } else {
            found.extend(self.for_object(local, group, name).map(|it| (it.network, it.address)));
        }
        let on = |network: &str| found.iter().filter(|it| it.0 == network).map(|it| it.1).collect();
        aliases
            .by_network
            .iter()
            .map(|(network, names)| (network.as_str(), names, on(network)))
            .collect()
    }

    /// Returns the group and name of each object that has this name or alias.
    pub fn objects_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let is_alias = |key| self.aliases.get(key).is_some_and(|aliases| aliases.contains(name));
        let found = self.objects.keys().filter(move |key| key.name == name || is_alias(key));
        found.map(|ServiceKey { group, name: object }| (group.as_str(), object.as_str()))
    }

    /// Returns an object's virtual addresses, each with its network name.
    pub fn service_addresses(
        &self,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = (&str, Ipv4Addr)> {
        let key = ServiceKey::new(group, name);
        let addresses = self.service_addresses.get(&key).into_iter().flat_map(|it| &it.addresses);
        addresses.map(|(network, address)| (network.as_str(), *address))
    }

    /// Like `service_addresses`, with those that it has inherited.
    pub fn routed_addresses(
        &self,
        group: &str,
        name: &str,
    ) -> impl Iterator<Item = (&str, Ipv4Addr)> {
        let key = ServiceKey::new(group, name);
        self.service_addresses.get(&key).into_iter().flat_map(ServiceAddresses::routed)
    }

    /// Returns the name of the object whose replicas get the traffic of these virtual addresses.
    pub fn served_by<'a>(&'a self, group: &str, name: &'a str) -> &'a str {
        let record = self.service_addresses.get(&ServiceKey::new(group, name));
        record.and_then(|record| record.successor.as_deref()).unwrap_or(name)
    }

    /// Returns the group and name of each object that has virtual addresses.
    pub fn objects_with_vips(&self) -> impl Iterator<Item = (&str, &str)> {
        self.service_addresses
            .keys()
            .map(|ServiceKey { group, name }| (group.as_str(), name.as_str()))
    }

    /// Returns the local containers that are yet to become ready, with the names of their services.
    ///
    /// A health check that asks such a name would otherwise reach the previous container. Services with several
    /// replicas are left out, because those may find their peers by it.
    pub fn own_names(&self, local: &LocalEndpoints) -> OwnNames {
        let entry = |(key, addresses): (&ReplicaKey, &BTreeMap<String, String>)| {
            self.singles.get(&key.service())?;
            let names = self.aliases(&key.group, &key.name).chain([key.name.as_str()]);
            Some((key.clone(), (addresses.clone(), names.map(str::to_owned).collect())))
        };
        local.unready.iter().filter_map(entry).collect()
    }

    /// Returns the addresses of local containers that use their own DNS servers for names outside
    /// the cluster.
    pub fn addresses_with_own_dns(&self) -> HashSet<IpAddr> {
        if self.with_dns.is_empty() {
            return HashSet::new();
        }
        let (mut custom_dns, mut default_dns) = (HashSet::new(), HashSet::new());
        for ((key, _), status) in self.statuses.iter().filter(|((_, node), _)| *node == self.me) {
            let object = key.service();
            let set =
                if self.with_dns.contains(&object) { &mut custom_dns } else { &mut default_dns };
            set.extend(status.addresses.values().filter_map(|it| it.parse::<IpAddr>().ok()));
        }
        // The address of an exited container may have been reused.
        custom_dns.retain(|address| !default_dns.contains(address));
        custom_dns
    }

    /// Returns the name of each node and the address at which others reach it.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, Option<IpAddr>)> {
        // Other nodes cannot reach a loopback address.
        let is_routable = |address: &IpAddr| !address.is_loopback() && !address.is_unspecified();
        self.members.iter().map(move |(id, (name, address))| {
            let leased = || self.leased.values().find(|(node, _)| node == id).map(|(_, at)| *at);
            let address = address.filter(is_routable).or_else(leased).filter(is_routable);
            (name.as_str(), address)
        })
    }

    /// Returns a change set with every object and replica that may have endpoints.
    pub fn all_as_changed(&self, local: &LocalEndpoints) -> EndpointChanges {
        let replicas = self
            .statuses
            .keys()
            .map(|(key, _)| key)
            .chain(local.replicas.keys())
            .chain(local.conditions.keys())
            .chain(self.sets.last.keys());
        EndpointChanges {
            members: true,
            objects: self.objects.keys().chain(self.service_addresses.keys()).cloned().collect(),
            replicas: replicas.cloned().collect(),
            ..EndpointChanges::default()
        }
    }

    /// Returns the name of a node.
    pub fn node_name(&self, node: u64) -> String {
        self.members.get(&node).map_or_else(|| format!("node {node}"), |(name, _)| name.clone())
    }

    /// Returns the ID of the node with this name or ID.
    pub fn find_node(&self, text: &str) -> Option<u64> {
        let by_name = self.members.iter().find(|(_, (name, _))| name == text).map(|(id, _)| *id);
        by_name.or_else(|| text.parse().ok().filter(|id| self.members.contains_key(id)))
    }
}

fn object_range(group: &str, name: &str) -> RangeInclusive<ReplicaKey> {
    ReplicaKey::new(group, name, 0)..=ReplicaKey::new(group, name, u32::MAX)
}
