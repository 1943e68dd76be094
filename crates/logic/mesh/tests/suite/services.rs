//! Property tests of virtual addresses: they are unique, stable, and not reassigned right after
//! release.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use proptest::prelude::*;
use smr_mesh::{
    Addresses, FormerAddresses, Lease, Leases, NetworkConfig, Pools, ServicePlan, ServiceView,
    SubnetKey, allocate_addresses, choose_subnet, service_block,
};
use smr_model::ServiceKey;

/// The stored state, including the addresses of removed services.
struct Cluster {
    config: NetworkConfig,
    leases: Leases,
    services: BTreeMap<ServiceKey, BTreeSet<String>>,
    present: BTreeMap<ServiceKey, Addresses>,
    former: BTreeMap<ServiceKey, FormerAddresses>,
}

fn config(range: &str, len: u8) -> NetworkConfig {
    NetworkConfig::new(range.parse().unwrap(), len, "wireguard")
}

fn service(number: u16) -> ServiceKey {
    ServiceKey::new("shop", format!("s{number}"))
}

fn networks(of: &[&str]) -> BTreeSet<String> {
    of.iter().map(|it| (*it).to_owned()).collect()
}

impl Cluster {
    fn new(config: NetworkConfig) -> Self {
        let (leases, services) = (Leases::new(), BTreeMap::new());
        Self { config, leases, services, present: BTreeMap::new(), former: BTreeMap::new() }
    }

    fn plan(&self) -> ServicePlan {
        allocate_addresses(&ServiceView {
            config: &self.config,
            leases: &self.leases,
            pools: &Pools::new(),
            services: &self.services,
            current: &self.present,
            former: &self.former,
        })
    }

    /// Applies the plan and checks that planning again changes nothing.
    fn settle(&mut self) -> bool {
        let plan = self.plan();
        self.leases.extend(plan.lease.iter().map(|subnet| (*subnet, Lease::services())));
        self.leases.retain(|subnet, _| !plan.release.contains(subnet));
        for (service, before) in std::mem::replace(&mut self.present, plan.addresses) {
            for (network, address) in before {
                if self.address(&service, &network) != Some(address) {
                    let former = self.former.entry(service.clone()).or_default();
                    former.addresses.insert(network, address);
                }
            }
        }
        let again = self.plan();
        assert_eq!(again.addresses, self.present);
        assert_eq!((again.lease, again.release), (Vec::new(), Vec::new()));
        self.check();
        plan.is_full
    }

    fn check(&self) {
        let mut seen = BTreeSet::new();
        let mut blocks = BTreeMap::new();
        for (network, address) in self.present.values().flatten() {
            assert!(seen.insert(address), "{address} is given twice");
            let block = service_block(&self.config, *address);
            assert_eq!(blocks.entry(block).or_insert(network), &network, "{block}");
            let holds = |(subnet, lease): (&SubnetKey, &Lease)| {
                lease.is_service_lease() && subnet.v4.contains(address)
            };
            assert!(self.leases.iter().any(holds), "{address} is of no subnet that is leased");
        }
    }

    fn address(&self, service: &ServiceKey, network: &str) -> Option<Ipv4Addr> {
        self.present.get(service)?.get(network).copied()
    }
}

#[test]
fn a_service_has_one_address_in_each_network_and_keeps_it() {
    let mut cluster = Cluster::new(config("10.10.0.0/16", 24));
    cluster.services.insert(service(1), networks(&["bridge", "back"]));
    assert!(!cluster.settle());
    let first = cluster.present.clone();
    assert_eq!(first[&service(1)].len(), 2);
    assert_eq!(cluster.leases.keys().next().unwrap().to_string(), "10.10.255.0-24");
    cluster.services.insert(service(0), networks(&["back"]));
    cluster.services.insert(service(1), networks(&["back", "front"]));
    cluster.settle();
    let now = cluster.present[&service(1)].clone();
    assert_eq!(now["back"], first[&service(1)]["back"]);
    assert_eq!(now.keys().collect::<Vec<_>>(), ["back", "front"]);
}

#[test]
fn a_new_range_changes_all_addresses_and_a_lost_lease_none() {
    let mut cluster = Cluster::new(config("10.10.0.0/16", 24));
    for number in 0..300 {
        cluster.services.insert(service(number), networks(&["back"]));
    }
    cluster.settle();
    let before = cluster.present.clone();
    assert_eq!(cluster.leases.len(), 2);
    cluster.leases.clear();
    cluster.settle();
    assert_eq!((&cluster.present, cluster.leases.len()), (&before, 2));
    cluster.config = config("10.20.0.0/16", 24);
    cluster.settle();
    let is_inside = |address: &Ipv4Addr| cluster.config.network.contains(address);
    assert!(cluster.present.values().all(|it| is_inside(&it["back"])));
    assert_eq!(cluster.leases.len(), 2);
}

#[test]
fn a_recreated_service_gets_its_reserved_address_back() {
    let mut cluster = Cluster::new(config("10.10.0.0/16", 24));
    cluster.services.insert(service(1), networks(&["back"]));
    cluster.settle();
    let before = cluster.address(&service(1), "back");
    cluster.services.remove(&service(1));
    cluster.services.insert(service(2), networks(&["back"]));
    cluster.settle();
    assert_ne!(cluster.address(&service(2), "back"), before);
    cluster.services.insert(service(1), networks(&["back"]));
    cluster.settle();
    assert_eq!(cluster.address(&service(1), "back"), before);
}

#[test]
fn a_full_range_keeps_node_subnets_and_is_reported() {
    for len in [24, 27, 29] {
        let mut cluster = Cluster::new(config("10.10.0.0/21", len));
        for number in 0..1000 {
            cluster.services.insert(service(number), networks(&["back"]));
        }
        assert!(cluster.settle(), "/{len}");
        assert!(cluster.present.values().any(|it| !it.is_empty()));
        choose_subnet(&cluster.config, &cluster.leases, None, 1).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn any_history_leaves_every_service_its_own_addresses(
        steps in prop::collection::vec((0..60_u16, 0..5_u8, 0..16_u8), 1..80),
    ) {
        let mut cluster = Cluster::new(config("10.10.0.0/18", 26));
        // The last owner of each address.
        let mut known: BTreeMap<Ipv4Addr, ServiceKey> = BTreeMap::new();
        for (number, what, mask) in steps {
            let it = service(number);
            let before = cluster.present.clone();
            match what {
                0 => drop(cluster.services.remove(&it)),
                1 => {
                    // A node leases its own subnet.
                    let subnet = choose_subnet(&cluster.config, &cluster.leases, None, number.into());
                    let lease = Lease::host_gw(number.into(), Ipv4Addr::LOCALHOST.into());
                    cluster.leases.extend(subnet.ok().map(|subnet| (subnet, lease)));
                }
                _ => {
                    let all = ["a", "b", "c", "d"].into_iter().enumerate();
                    let on = all.filter(|(bit, _)| mask & (1 << bit) != 0).map(|(_, name)| name);
                    cluster.services.insert(it, networks(&on.collect::<Vec<_>>()));
                }
            }
            let is_full = cluster.settle();
            let had = before.iter().flat_map(|(service, it)| it.values().map(move |at| (*at, service.clone())));
            known.extend(had);
            for (service, addresses) in &cluster.present {
                prop_assert!(is_full || addresses.len() == cluster.services[service].len());
                for (network, address) in addresses {
                    let former = before.get(service).and_then(|it| it.get(network));
                    prop_assert!(former.is_none_or(|former| former == address), "it stays");
                    prop_assert!(known.get(address).is_none_or(|former| former == service));
                }
            }
        }
    }
}
