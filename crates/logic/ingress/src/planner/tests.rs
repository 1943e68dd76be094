//! Tests of the planner, with clusters whose nodes share one keyspace.

use proptest::prelude::*;
use serde_json::{Value, json};
use smr_endpoints::ExposedPorts;
use smr_keyspace::{HEALTH, OBJECTS, STATUSES};
use smr_mesh::Transit;
use smr_model::{Kind, ObjectKey};
use smr_state::{Cache as _, Event, EventKind, KeyValue};

use super::*;

mod health;
mod releases;

const PORT: HostPort = HostPort { transport: Transport::Tcp, number: 8080 };
const HOST: &str = "shop.example.com";

#[derive(Default)]
struct Cluster {
    exposures: Exposures,
    local: BTreeMap<u64, LocalEndpoints>,
    planners: BTreeMap<u64, Planner>,
    unreachable: BTreeSet<u64>,
    now: Duration,
}

impl Cluster {
    fn put(&mut self, key: String, value: &Value) {
        let revision = self.exposures.revision() + 1;
        let value = value.to_string().into_bytes();
        let kv = KeyValue { key, value, create_revision: revision, ..KeyValue::default() };
        self.exposures.apply(revision, &[Event { kind: EventKind::Put, kv, prev: None }]);
    }

    fn define(&mut self, name: &str, affinity: Option<&str>) {
        let port =
            json!({"container": "80", "host": "8080", "mode": "ingress", "affinity": affinity});
        let spec = json!({"ports": [port], "routes": [{"host": HOST}]});
        let key = OBJECTS.path(ObjectKey::new(Kind::Containers, "shop", name));
        self.put(key, &json!({"definition": {"spec": spec}}));
    }

    /// Starts a ready replica at `172.17.0.INDEX` that listens on `port`.
    fn start(&mut self, name: &str, index: u32, node: u64, port: u16) {
        let key = ReplicaKey::new("shop", name, index);
        let addresses = Addresses::from([
            ("backend".to_owned(), format!("10.9.0.{index}")),
            ("bridge".to_owned(), format!("172.17.0.{index}")),
        ]);
        let ports = json!([{"container": port.to_string(), "host": "8080", "mode": "ingress"}]);
        let status = json!({"serving": addresses, "ports": ports, "routePorts": {HOST: port}});
        self.put(STATUSES.path((&key, node)), &status);
        let local = self.local.entry(node).or_default();
        local.set_exposed(&key, Some(exposed(port)));
        local.containers.insert(key.clone(), vec![addresses.clone()]);
        local.replicas.insert(key, addresses);
    }

    /// Gives a replica that listens on port 80 the address `fd17::INDEX`.
    fn add_ipv6(&mut self, name: &str, index: u32, node: u64) {
        let key = ReplicaKey::new("shop", name, index);
        let addresses = Addresses::from([("bridge".to_owned(), format!("fd17::{index}"))]);
        let local = self.local.get_mut(&node).unwrap();
        let ports = ExposedPorts { addresses_v6: addresses.clone(), ..exposed(80) };
        let status = json!({"serving": local.replicas[&key], "servingV6": addresses, "ports": ports.ingress});
        local.set_exposed(&key, Some(ports));
        self.put(STATUSES.path((&key, node)), &status);
    }

    fn plan(&mut self, node: u64) -> Plan {
        let local = LocalState {
            endpoints: self.local.entry(node).or_default(),
            networks: &["bridge".to_owned(), "backend".to_owned()],
            has_overlay: true,
            unreachable: &self.unreachable,
            now: self.now,
        };
        self.planners
            .entry(node)
            .or_insert_with(|| Planner::new(node))
            .plan(&self.exposures, &local)
    }

    fn targets(&mut self, node: u64) -> PortTargets {
        self.plan(node).ports[&PORT].forwarding.v4.clone()
    }

    /// Follows the kernel rules from a node, and returns the container for a client with this hash.
    fn connect(&mut self, node: u64, client: usize) -> SocketAddr {
        let entry = self.targets(node).entry;
        match entry[client % entry.len()] {
            PortTarget::Local(address) => address,
            PortTarget::Node(number) => {
                let target = (1..9).find(|id| NodeNumber::from_id(*id) == number).unwrap();
                let forwarded = self.targets(target).forwarded;
                forwarded[client % forwarded.len()]
            }
        }
    }
}

fn exposed(port: u16) -> ExposedPorts {
    let mapping = json!({"container": port.to_string(), "host": "8080", "mode": "ingress"});
    let ingress = vec![serde_json::from_value(mapping).unwrap()];
    ExposedPorts {
        ingress,
        routes: [(HOST.to_owned(), port)].into(),
        exposure: None,
        addresses_v6: Addresses::new(),
    }
}

fn container(index: u8, port: u16) -> SocketAddr {
    ([172, 17, 0, index], port).into()
}

fn node(id: u64) -> PortTarget {
    PortTarget::Node(NodeNumber::from_id(id))
}

#[test]
fn ipv6_clients_are_forwarded_only_while_all_replicas_have_ipv6() {
    let mut cluster = Cluster::default();
    let v6 = |cluster: &mut Cluster, node| cluster.plan(node).ports[&PORT].forwarding.v6.clone();
    let first: SocketAddr = "[fd17::1]:80".parse().unwrap();
    cluster.define("web", None);
    cluster.start("web", 1, 1, 80);
    cluster.start("web", 2, 2, 80);
    assert_eq!(v6(&mut cluster, 1), PortTargets::default());
    cluster.add_ipv6("web", 1, 1);
    assert_eq!(v6(&mut cluster, 1), PortTargets { entry: vec![], forwarded: vec![first] });
    assert_eq!(v6(&mut cluster, 2), PortTargets::default());
    cluster.add_ipv6("web", 2, 2);
    assert_eq!(v6(&mut cluster, 1).entry, [PortTarget::Local(first), node(2)]);
    assert_eq!(v6(&mut cluster, 3).entry, [node(1), node(2)]);

    // Other nodes still forward to a replica that is being drained.
    cluster.local.get_mut(&1).unwrap().set_exposed(&ReplicaKey::new("shop", "web", 1), None);
    assert_eq!(v6(&mut cluster, 1), PortTargets { entry: vec![node(2)], forwarded: vec![first] });
}

#[test]
fn each_replica_has_one_slot_with_the_port_of_its_own_generation() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    assert_eq!(cluster.targets(1), PortTargets::default());
    cluster.start("web", 1, 1, 80);
    cluster.start("web", 2, 2, 80);
    cluster.start("web", 3, 2, 3000);
    assert_eq!(cluster.targets(1).entry, [PortTarget::Local(container(1, 80)), node(2), node(2)]);
    assert_eq!(cluster.targets(2).forwarded, [container(2, 80), container(3, 3000)]);
}

#[test]
fn a_withdrawn_replica_stays_reachable_for_other_nodes_until_the_drain_ends() {
    let key = ReplicaKey::new("shop", "web", 1);
    for is_container_gone in [false, true] {
        let mut cluster = Cluster::default();
        cluster.define("web", None);
        cluster.start("web", 1, 1, 80);
        let before = cluster.plan(1);
        cluster.local.get_mut(&1).unwrap().replicas.remove(&key);
        let plan = cluster.plan(1);
        let draining = PortTargets { entry: Vec::new(), forwarded: vec![container(1, 80)] };
        assert_eq!(plan.ports[&PORT].forwarding.v4, draining);
        assert!(plan.routes[0].backends.is_empty());
        assert_eq!(plan.local_replicas, before.local_replicas);
        assert_eq!(plan.expires_at, Some(DRAIN_TIME));
        if is_container_gone {
            cluster.local.get_mut(&1).unwrap().containers.remove(&key);
        } else {
            cluster.now = DRAIN_TIME;
        }
        let plan = cluster.plan(1);
        assert_eq!(plan.ports[&PORT].forwarding.v4, PortTargets::default());
        assert!(plan.local_replicas.is_empty() && plan.expires_at.is_none());
    }
}

#[test]
fn forwarded_clients_reach_only_the_replica_that_was_withdrawn_last() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    cluster.start("web", 1, 1, 80);
    cluster.start("web", 2, 1, 80);
    cluster.plan(1);
    for index in [2, 1] {
        cluster.now += Duration::from_millis(100);
        cluster.local.get_mut(&1).unwrap().replicas.remove(&ReplicaKey::new("shop", "web", index));
        assert_eq!(cluster.targets(1).forwarded, [container(1, 80)]);
    }
}

#[test]
fn a_new_local_container_gets_clients_at_its_own_port_before_its_status_is_stored() {
    let key = ReplicaKey::new("shop", "web", 1);
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    cluster.start("web", 1, 1, 3000);
    let local = cluster.local.get_mut(&1).unwrap();
    local.replicas.insert(key.clone(), [("bridge".to_owned(), "172.17.0.9".to_owned())].into());
    local.set_exposed(&key, Some(exposed(80)));
    assert_eq!(cluster.targets(1).entry, [PortTarget::Local(container(9, 80))]);
}

#[test]
fn a_new_route_uses_replicas_on_older_nodes_that_listen_on_its_port() {
    let mut cluster = Cluster::default();
    cluster.start("web", 1, 1, 80);
    cluster.start("web", 2, 1, 3000);
    let key = OBJECTS.path(ObjectKey::new(Kind::Containers, "shop", "web"));
    cluster.put(key, &json!({"definition": {"spec": {"routes": [{"host": "new.example.com"}]}}}));
    let backends = cluster.plan(1).routes.remove(0).backends;
    assert_eq!(backends.iter().map(|it| it.address).collect::<Vec<_>>(), [container(1, 80)]);
}

#[test]
fn objects_under_another_prefix_are_ignored() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    let before = cluster.plan(1);
    let other = ObjectKey {
        prefix: "a.io/v1".to_owned(),
        ..ObjectKey::new(Kind::Containers, "shop", "web")
    };
    cluster.put(OBJECTS.path(&other), &json!({"definition": {"spec": {}}}));
    assert_eq!(cluster.plan(1), before);
}

#[test]
fn a_shared_port_leads_to_the_local_object_and_elsewhere_to_the_older_one() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    cluster.define("admin", None);
    cluster.start("web", 1, 1, 80);
    cluster.start("admin", 2, 2, 80);
    let reached = [1, 2, 3].map(|node| cluster.connect(node, 0));
    assert_eq!(reached, [container(1, 80), container(2, 80), container(1, 80)]);
    // Node 1 forwards the port to `web`, so it must not get clients of `admin`.
    cluster.start("admin", 3, 1, 80);
    assert_eq!(cluster.targets(2).entry, [PortTarget::Local(container(2, 80))]);
}

#[test]
fn unreachable_nodes_are_a_last_resort_and_down_nodes_get_nothing() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    cluster.start("web", 1, 2, 80);
    cluster.start("web", 2, 3, 80);
    cluster.unreachable.insert(2);
    assert_eq!(cluster.targets(1).entry, [node(3)]);
    cluster.put(HEALTH.path(3), &json!({"state": "down", "since": "2026-01-01T00:00:00Z"}));
    assert_eq!(cluster.targets(1).entry, [node(2)]);
}

#[test]
fn changes_to_objects_without_ports_or_routes_cause_no_planning() {
    let mut cluster = Cluster::default();
    let key = ReplicaKey::new("shop", "db", 1);
    let status =
        json!({"serving": {"bridge": "172.17.0.2"}, "ports": [{"container": "1", "host": "1"}]});
    cluster.put(STATUSES.path((&key, 1)), &status);
    assert!(!cluster.exposures.take_changed());
    cluster.define("web", None);
    assert!(cluster.exposures.take_changed());
}

proptest! {
    #[test]
    fn a_client_with_affinity_reaches_the_same_replica_through_every_node(
        nodes in proptest::collection::vec(1..4_u64, 1..8), client in 0..100_000_usize
    ) {
        let mut cluster = Cluster::default();
        cluster.define("web", Some("client"));
        for (index, node) in (1..).zip(nodes) {
            cluster.start("web", index, node, 80);
        }
        let reached: BTreeSet<_> = (1..5).map(|node| cluster.connect(node, client)).collect();
        prop_assert_eq!(reached.len(), 1);
    }

    #[test]
    fn every_backend_of_every_node_leads_to_its_own_replica(
        nodes in proptest::collection::vec(1..4_u64, 1..8), entry in 1..5_u64
    ) {
        let mut cluster = Cluster::default();
        cluster.define("web", None);
        for (index, node) in (1..).zip(&nodes) {
            cluster.start("web", index, *node, 80);
        }
        let backends = cluster.plan(entry).routes.remove(0).backends;
        prop_assert_eq!(backends.len(), nodes.len());
        for (backend, node) in backends.into_iter().zip(nodes) {
            let SocketAddr::V4(mut address) = backend.address else { panic!("IPv6") };
            if node != entry {
                prop_assert!(Transit::parse(*address.ip()).is_some());
                prop_assert!(NodeNumber::from_id(node).range().contains(address.ip()));
                address = cluster.plan(node).local_replicas[&(Transport::Tcp, address)];
            }
            prop_assert_eq!(SocketAddr::V4(address), container(backend.replica.index as u8, 80));
        }
    }
}
