//! Computes the replicas behind each virtual address, as seen from this node. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use smr_endpoints::{Endpoints, LocalEndpoints};
use smr_host_net::{Service, ServiceBridge, ServiceRouting};
use smr_model::ServiceKey;

use crate::primaries::PrimaryRoutes;

/// The inputs of the service rules other than endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostInterfaces {
    /// The bridges of this node, by the name of their network.
    pub(crate) bridges: BTreeMap<String, (String, ServiceBridge)>,
    /// The overlay's device with its address.
    pub(crate) device: Option<(String, Ipv4Addr)>,
}

/// An incrementally updated map from virtual addresses to replicas.
#[derive(Debug, Default)]
pub(crate) struct ServicePlanner {
    /// For each object with virtual addresses: the network name and replicas of each address.
    objects: BTreeMap<ServiceKey, BTreeMap<Ipv4Addr, (String, BTreeSet<Ipv4Addr>)>>,
    /// The objects whose addresses lead to the replicas of a successor.
    renamed: BTreeSet<ServiceKey>,
    local: Arc<LocalEndpoints>,
}

impl ServicePlanner {
    /// Applies the changes since the last call. Returns whether they may affect the plan.
    pub(crate) fn update(
        &mut self,
        endpoints: &mut Endpoints,
        local: &Arc<LocalEndpoints>,
    ) -> bool {
        let changed = endpoints.take_changed();
        let mut is_affected = changed.all || networks_in_use(local) != networks_in_use(&self.local);
        let mut objects: BTreeSet<ServiceKey> = if changed.all {
            self.objects.clear();
            let with_addresses = endpoints.objects_with_vips();
            with_addresses.map(|(group, name)| ServiceKey::new(group, name)).collect()
        } else {
            let own = local.changed_since(&self.local).cloned();
            let replicas = changed.replicas.into_iter().chain(own);
            changed.objects.into_iter().chain(replicas.map(|key| key.service())).collect()
        };
        // They are few and short-lived, so they are not matched against the changes of their successors.
        objects.append(&mut self.renamed);

        for object in objects {
            if endpoints.served_by(&object.group, &object.name) != object.name {
                self.renamed.insert(object.clone());
            }

            let services = services(endpoints, local, &object);
            if services.is_empty() {
                is_affected |= self.objects.remove(&object).is_some();
            } else {
                is_affected |= self.objects.get(&object) != Some(&services);
                self.objects.insert(object, services);
            }
        }
        self.local = Arc::clone(local);
        is_affected
    }

    /// Returns the group and name of each object that has virtual addresses.
    pub(crate) fn objects(&self) -> BTreeSet<ServiceKey> {
        self.objects.keys().cloned().collect()
    }

    /// Returns the routes of the objects that lead only to a primary.
    pub(crate) fn primaries(&self, endpoints: &Endpoints) -> PrimaryRoutes {
        let services = endpoints.objects_with_primary().filter_map(|it| self.objects.get(it));
        services.flatten().map(|(address, (_, replicas))| (*address, replicas.clone())).collect()
    }

    /// Returns the desired routing.
    pub(crate) fn plan(&self, interfaces: &HostInterfaces) -> ServiceRouting {
        let device = interfaces.device.clone();
        let mut plan = ServiceRouting { device, ..ServiceRouting::default() };
        let in_use = networks_in_use(&self.local);
        for (ServiceKey { group, name }, services) in &self.objects {
            for (address, (network, replicas)) in services {
                let bridge = interfaces.bridges.get(network);
                // The rules would refuse the clients on a network without a bridge, such as macvlan. DNS gives them the replicas instead.
                if bridge.is_none() && in_use.contains(network) {
                    continue;
                }
                if let Some((name, bridge)) = bridge {
                    plan.bridges.entry(name.clone()).or_insert_with(|| bridge.clone());
                }
                let service = Service {
                    name: format!("{group}/{name}"),
                    bridge: bridge.map(|(name, _)| name.clone()),
                    replicas: replicas.clone(),
                };
                plan.services.insert(*address, service);
            }
        }
        plan
    }
}

fn networks_in_use(local: &LocalEndpoints) -> BTreeSet<&String> {
    let mut names = BTreeSet::new();
    // `collect` would first sort a name for each container.
    names.extend(local.containers.values().flatten().flat_map(BTreeMap::keys));
    names
}

fn services(
    endpoints: &Endpoints,
    local: &LocalEndpoints,
    ServiceKey { group, name }: &ServiceKey,
) -> BTreeMap<Ipv4Addr, (String, BTreeSet<Ipv4Addr>)> {
    let addresses = endpoints.routed_addresses(group, name);
    let server = endpoints.served_by(group, name);

    let service = |(network, address): (&str, Ipv4Addr)| {
        let on_network =
            endpoints.for_object(local, group, server).filter(|it| it.network == network);
        let replicas = on_network.filter_map(|it| match it.address {
            IpAddr::V4(replica) => Some(replica),
            IpAddr::V6(_) => None,
        });
        (address, (network.to_owned(), replicas.collect()))
    };
    addresses.map(service).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use smr_keyspace::{HEALTH, SERVICE_ADDRESSES, STATUSES};
    use smr_model::ReplicaKey;
    use smr_state::{Cache as _, Event, EventKind, KeyValue};

    use super::*;

    const NETWORKS: [&str; 2] = ["cluster", "bridge"];

    /// One change to an object.
    #[derive(Debug, Clone)]
    enum Step {
        /// The object has an address in each of this many networks.
        Addresses(u8, usize),
        /// Another node starts or stops serving a replica.
        Elsewhere(u8, u64, Option<u8>),
        /// This node starts or stops serving a replica.
        Here(u8, Option<u8>),
        /// A node goes down or comes up.
        Down(u64, bool),
        /// The full state is reloaded.
        Everything,
    }

    fn step() -> impl Strategy<Value = Step> {
        let (object, node) = (0..2_u8, 2..4_u64);
        let address = proptest::option::weighted(0.7, 1..9_u8);
        prop_oneof![
            2 => (object.clone(), 0..=2_usize).prop_map(|(it, count)| Step::Addresses(it, count)),
            4 => (object.clone(), node.clone(), address.clone())
                .prop_map(|(it, node, address)| Step::Elsewhere(it, node, address)),
            4 => (object, address).prop_map(|(it, address)| Step::Here(it, address)),
            2 => (node, any::<bool>()).prop_map(|(node, down)| Step::Down(node, down)),
            1 => Just(Step::Everything),
        ]
    }

    fn serving(node: u64, address: u8) -> BTreeMap<String, String> {
        let on = |network: &str, range: &str| (network.to_owned(), format!("{range}.{address}"));
        [on("cluster", &format!("10.10.{node}")), on("bridge", "172.17.0")].into()
    }

    fn name(object: u8) -> String {
        format!("web{object}")
    }

    fn stored(step: &Step) -> Option<(String, Option<Value>)> {
        Some(match step {
            Step::Addresses(object, count) => {
                let networks = NETWORKS.iter().zip(1..).take(*count);
                let addresses: BTreeMap<&str, String> = networks
                    .map(|(it, last)| (*it, format!("10.10.250.1{object}{last}")))
                    .collect();
                let record = (*count > 0).then(|| json!({"addresses": addresses}));
                (SERVICE_ADDRESSES.path(("shop", name(*object))), record)
            }
            Step::Elsewhere(object, node, address) => {
                let key = STATUSES.path((ReplicaKey::new("shop", name(*object), 1), *node));
                (key, address.map(|it| json!({"serving": serving(*node, it)})))
            }
            Step::Down(node, down) => {
                let state = if *down { "down" } else { "ready" };
                let health = json!({"state": state, "since": "2026-01-01T00:00:00Z"});
                (HEALTH.path(*node), Some(health))
            }
            Step::Here(..) | Step::Everything => return None,
        })
    }

    fn around() -> HostInterfaces {
        let bridge = |name: &str| (name.to_owned(), ServiceBridge::default());
        HostInterfaces { bridges: [("cluster".to_owned(), bridge("br-smr0"))].into(), device: None }
    }

    #[test]
    fn the_address_of_a_renamed_service_follows_the_replicas_of_its_successor() {
        let mut endpoints = Endpoints::new(1);
        let mut planner = ServicePlanner::default();
        let address = Ipv4Addr::new(10, 10, 250, 1);

        let record = json!({"addresses": {"cluster": address}, "successor": name(1)});
        let renamed = Some((SERVICE_ADDRESSES.path(("shop", name(0))), Some(record)));
        let successor_serves = stored(&Step::Elsewhere(1, 2, Some(7)));

        for (revision, change) in (1..).zip([renamed, successor_serves]) {
            let (key, value) = change.unwrap();
            let value = value.unwrap().to_string().into_bytes();
            let kv = KeyValue { key, value, ..KeyValue::default() };
            endpoints.apply(revision, &[Event { kind: EventKind::Put, kv, prev: None }]);
            planner.update(&mut endpoints, &Arc::default());
        }

        let replicas = &planner.plan(&around()).services[&address].replicas;
        assert_eq!(*replicas, [Ipv4Addr::new(10, 10, 2, 7)].into());
    }

    proptest! {
        #[test]
        fn addresses_route_to_exactly_the_serving_replicas(
            steps in proptest::collection::vec((step(), any::<bool>()), 1..40)
        ) {
            let mut endpoints = Endpoints::new(1);
            let mut local = LocalEndpoints::default();
            let mut planner = ServicePlanner::default();
            let mut kept: BTreeMap<String, KeyValue> = BTreeMap::new();
            let (mut down, mut replicas) = (BTreeSet::new(), BTreeMap::new());
            let mut counts = BTreeMap::new();
            for (revision, (step, is_looked_at)) in (1..).zip(steps) {
                if let Some((key, value)) = stored(&step) {
                    let kind = if value.is_some() { EventKind::Put } else { EventKind::Delete };
                    let value = value.map(|it| it.to_string().into_bytes()).unwrap_or_default();
                    let kv = KeyValue { key: key.clone(), value, mod_revision: revision, ..KeyValue::default() };
                    match kind {
                        EventKind::Put => drop(kept.insert(key, kv.clone())),
                        EventKind::Delete => drop(kept.remove(&key)),
                    }
                    endpoints.apply(revision, &[Event { kind, kv, prev: None }]);
                }
                match step {
                    Step::Addresses(object, count) => {
                        counts.insert(object, count);
                    }
                    Step::Elsewhere(object, node, address) => {
                        replicas.insert((object, node), address);
                    }
                    Step::Down(node, true) => drop(down.insert(node)),
                    Step::Down(node, false) => drop(down.remove(&node)),
                    Step::Here(object, address) => {
                        replicas.insert((object, 1), address);
                        local.version += 1;
                        let key = ReplicaKey::new("shop", name(object), 2);
                        match address {
                            Some(it) => drop(local.replicas.insert(key, serving(1, it))),
                            None => drop(local.replicas.remove(&key)),
                        }
                    }
                    Step::Everything => {
                        let all: Vec<KeyValue> = kept.values().cloned().collect();
                        endpoints.replace(revision, &all);
                    }
                }
                if !is_looked_at {
                    continue;
                }
                planner.update(&mut endpoints, &Arc::new(local.clone()));
                let plan = planner.plan(&around());
                let mut expected = BTreeMap::new();
                for (object, count) in &counts {
                    for (network, last) in NETWORKS.iter().zip(1..).take(*count) {
                        let is_cluster = *network == "cluster";
                        let there = replicas.iter().filter(|((of, node), _)| {
                            // Outside the `cluster` network, a replica is reachable only on its own
                            // node.
                            of == object && !down.contains(node) && (is_cluster || *node == 1)
                        });
                        let there = there.filter_map(|((_, node), address)| {
                            serving(*node, (*address)?)[*network].parse().ok()
                        });
                        let service = Service {
                            name: format!("shop/{}", name(*object)),
                            bridge: is_cluster.then(|| "br-smr0".to_owned()),
                            replicas: there.collect(),
                        };
                        expected.insert(format!("10.10.250.1{object}{last}").parse().unwrap(), service);
                    }
                }
                prop_assert_eq!(&plan.services, &expected);
                prop_assert_eq!(plan.bridges.len(), usize::from(expected.values().any(|it| it.bridge.is_some())));
            }
        }
    }
}
