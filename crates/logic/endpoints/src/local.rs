//! A node's local view of its own replicas, which is ahead of the keyspace.

use std::collections::BTreeMap;

use smr_model::{Exposure, MemberRole, PortMapping, ReplicaKey, ReplicaStatus};

/// The replicas on this node that are serving.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalEndpoints {
    /// A version that increases with every change.
    pub version: u64,
    /// The addresses of each serving replica, by network name.
    pub replicas: BTreeMap<ReplicaKey, BTreeMap<String, String>>,
    /// The ports of each serving replica that has ingress ports or routes.
    pub exposed: BTreeMap<ReplicaKey, ExposedPorts>,
    /// The addresses of each container of a replica, ready or not, for identifying DNS clients.
    pub containers: BTreeMap<ReplicaKey, Vec<BTreeMap<String, String>>>,
    /// The addresses of each container that has yet to become ready, also beside a predecessor.
    pub unready: BTreeMap<ReplicaKey, BTreeMap<String, String>>,
    /// The replicas that run, but get clients only if there is no better one.
    pub conditions: BTreeMap<ReplicaKey, Condition>,
    /// The roles of the members that have a `primary` check.
    pub roles: BTreeMap<ReplicaKey, MemberRole>,
}

/// Why a running replica is not the first choice for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// It serves, but its health check fails.
    Unhealthy,
    /// It has yet to become ready.
    Starting {
        /// Its addresses, by network name.
        addresses: BTreeMap<String, String>,
        /// See [`ReplicaStatus::awaits_peers`].
        awaits_peers: bool,
    },
}

impl Condition {
    /// Returns the condition of a status, or `None` if the replica is healthy or does not run.
    pub fn from_status(status: &ReplicaStatus) -> Option<Self> {
        if status.is_starting() && status.serving.is_empty() {
            let addresses = status.addresses.clone();
            return Some(Self::Starting { addresses, awaits_peers: status.awaits_peers });
        }
        status.is_unhealthy().then_some(Self::Unhealthy)
    }
}

/// The ports at which a serving container accepts clients from outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedPorts {
    /// The ports with `mode: ingress`.
    pub ingress: Vec<PortMapping>,
    /// The container port of each route, by host and path.
    pub routes: BTreeMap<String, u16>,
    /// The ports and routes as the container's release defines them.
    pub exposure: Option<Exposure>,
    /// The container's IPv6 addresses, by network name.
    pub addresses_v6: BTreeMap<String, String>,
}

impl ExposedPorts {
    /// Returns the ports of a status, or `None` if it is not serving or has no such ports.
    pub fn from_status(status: &ReplicaStatus) -> Option<Self> {
        let ingress: Vec<_> = status.ports.iter().filter(|it| it.is_ingress()).cloned().collect();
        let has_ports =
            !ingress.is_empty() || !status.route_ports.is_empty() || status.exposure.is_some();
        (has_ports && !status.serving.is_empty()).then(|| Self {
            ingress,
            routes: status.route_ports.clone(),
            exposure: status.exposure.clone(),
            addresses_v6: status.serving_v6.clone(),
        })
    }
}

impl LocalEndpoints {
    /// Sets or removes the exposed ports of a replica.
    pub fn set_exposed(&mut self, key: &ReplicaKey, ports: Option<ExposedPorts>) {
        match ports {
            Some(ports) => self.exposed.insert(key.clone(), ports),
            None => self.exposed.remove(key),
        };
    }

    /// Sets or removes the condition of a replica.
    pub fn set_condition(&mut self, key: &ReplicaKey, condition: Option<Condition>) {
        match condition {
            Some(condition) => self.conditions.insert(key.clone(), condition),
            None => self.conditions.remove(key),
        };
    }

    /// Sets or removes the role of a replica.
    pub fn set_role(&mut self, key: &ReplicaKey, role: Option<MemberRole>) {
        match role {
            Some(role) => self.roles.insert(key.clone(), role),
            None => self.roles.remove(key),
        };
    }

    /// Returns whether the health check of a serving replica fails.
    pub fn is_unhealthy(&self, key: &ReplicaKey) -> bool {
        self.conditions.get(key) == Some(&Condition::Unhealthy)
    }

    /// Returns the replicas whose containers, ready or not, differ from those in `previous`.
    pub fn containers_changed_since<'o>(
        &'o self,
        previous: &'o Self,
    ) -> impl Iterator<Item = &'o ReplicaKey> {
        differing(&self.containers, &previous.containers)
    }

    /// Returns the replicas whose addresses, conditions or roles differ from those in `previous`.
    pub fn changed_since<'o>(&'o self, previous: &'o Self) -> impl Iterator<Item = &'o ReplicaKey> {
        differing(&self.replicas, &previous.replicas)
            .chain(differing(&self.conditions, &previous.conditions))
            .chain(differing(&self.roles, &previous.roles))
    }
}

/// Returns the keys whose values differ, or that only one map has.
fn differing<'m, V: PartialEq>(
    now: &'m BTreeMap<ReplicaKey, V>,
    before: &'m BTreeMap<ReplicaKey, V>,
) -> impl Iterator<Item = &'m ReplicaKey> {
    let changed = now.iter().filter(|(key, it)| before.get(*key) != Some(*it));
    changed.map(|(key, _)| key).chain(before.keys().filter(|key| !now.contains_key(*key)))
}
