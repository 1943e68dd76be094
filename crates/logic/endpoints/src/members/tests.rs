//! Tests of which members get a set's names and traffic.

use serde_json::{Value, json};
use smr_keyspace::{HEALTH, OBJECTS, STATUSES};
use smr_model::ReplicaKey;
use smr_state::{Cache as _, Event, EventKind, KeyValue};

use crate::{Endpoint, Endpoints, LocalEndpoints};

/// The endpoints as node 9 sees them. Replica N runs on node N, unless a test says otherwise.
struct Cluster(Endpoints);

impl Cluster {
    fn new() -> Self {
        Self(Endpoints::new(9))
    }

    fn write(&mut self, key: String, value: Option<Value>) {
        let kind = if value.is_some() { EventKind::Put } else { EventKind::Delete };
        let value = value.map(|it| it.to_string().into_bytes()).unwrap_or_default();
        let event = Event { kind, kv: KeyValue { key, value, ..KeyValue::default() }, prev: None };
        self.0.apply(self.0.revision() + 1, &[event]);
    }

    fn define(&mut self, name: &str, spec: Value) {
        let key = OBJECTS.path(key(name, 1).object());
        self.write(key, Some(json!({"definition": {"spec": spec}})));
    }

    fn run(&mut self, replica: &ReplicaKey, node: u64, role: Value) {
        let addresses = json!({"cluster": format!("10.0.{node}.2")});
        let status = json!({"serving": addresses, "addresses": addresses, "engineState": "running", "role": role});
        self.write(STATUSES.path((replica, node)), Some(status));
    }

    fn service(&self, name: &str) -> Vec<u64> {
        nodes(self.0.for_object(&LocalEndpoints::default(), "shop", name))
    }

    fn replica(&self, replica: &ReplicaKey) -> Vec<u64> {
        nodes(self.0.for_replica(&LocalEndpoints::default(), replica))
    }
}

fn nodes<'a>(endpoints: impl Iterator<Item = Endpoint<'a>>) -> Vec<u64> {
    endpoints.map(|it| it.node).collect()
}

fn key(name: &str, index: u32) -> ReplicaKey {
    ReplicaKey::new("shop", name, index)
}

fn role(name: &str, second: u32) -> Value {
    json!({"name": name, "promoted": true, "since": format!("2027-01-01T00:00:{second:02}Z")})
}

#[test]
fn a_service_leads_only_to_its_latest_primary_and_each_member_has_its_own_name() {
    let mut cluster = Cluster::new();
    cluster.define("db", json!({"replicas": 3, "members": {"primary": {}}}));
    for index in 1..=3 {
        cluster.run(&key("db", index), index.into(), role("follower", 0));
    }
    assert!(cluster.service("db").is_empty());

    cluster.run(&key("db", 2), 2, role("primary", 1));
    assert_eq!(cluster.service("db"), [2]);
    cluster.run(&key("db", 1), 1, role("primary", 2));
    assert_eq!(cluster.service("db"), [1]);
    assert_eq!(cluster.replica(&key("db", 3)), [3]);
}

#[test]
fn a_primary_whose_engine_is_away_keeps_its_clients_until_another_one_passes() {
    let mut cluster = Cluster::new();
    cluster.define("db", json!({"replicas": 2, "members": {"primary": {}}}));
    cluster.run(&key("db", 1), 1, role("primary", 9));
    cluster.run(&key("db", 2), 2, role("follower", 0));

    for (cause, expected) in [("silence", vec![]), ("engine", vec![1])] {
        let down = json!({"state": "down", "cause": cause, "since": "2027-01-01T00:00:00Z"});
        cluster.write(HEALTH.path(1_u64), Some(down));
        assert_eq!(cluster.service("db"), expected);
    }

    cluster.run(&key("db", 2), 2, role("primary", 1));
    assert_eq!(cluster.service("db"), [2]);
}

#[test]
fn a_primary_whose_node_returns_does_not_take_back_its_clients() {
    let mut cluster = Cluster::new();
    cluster.define("db", json!({"replicas": 2, "members": {"primary": {}}}));
    cluster.run(&key("db", 1), 1, role("primary", 1));
    cluster.run(&key("db", 2), 2, json!({"name": "primary", "since": "2027-01-01T00:00:05Z"}));
    assert_eq!(cluster.service("db"), [1]);

    let returned = json!({"state": "ready", "since": "2027-01-01T00:00:09Z"});
    cluster.write(HEALTH.path(1_u64), Some(returned));
    assert_eq!(cluster.service("db"), [2]);
}

#[test]
fn the_name_of_a_set_leads_to_the_primary_among_its_services() {
    let mut cluster = Cluster::new();
    for (node, name, state) in [(1, "a", "follower"), (2, "b", "primary")] {
        cluster.define(name, json!({"members": {"set": "db", "primary": {}}}));
        cluster.run(&key(name, 1), node, role(state, 0));
    }

    assert_eq!(cluster.service("db"), [2]);
    assert_eq!(cluster.service("a"), [1], "a follower's own name");
}

#[test]
fn a_member_keeps_its_last_address_until_another_container_takes_it() {
    let mut cluster = Cluster::new();
    let (member, other) = (key("redis1", 1), key("web", 1));
    cluster.define("redis1", json!({"members": {"set": "redis"}}));
    cluster.define("web", json!({}));
    cluster.run(&member, 1, Value::Null);
    cluster.run(&other, 2, Value::Null);

    for node in [1_u64, 2] {
        let down = json!({"state": "down", "since": "2027-01-01T00:00:00Z"});
        cluster.write(HEALTH.path(node), Some(down));
    }
    assert_eq!((cluster.service("redis1"), cluster.service("web")), (vec![1], vec![]));
    assert!(cluster.service("redis").is_empty(), "the set's name is for clients");

    cluster.write(STATUSES.path((&member, 1_u64)), None);
    assert_eq!(cluster.replica(&member), [1]);

    cluster.run(&other, 1, Value::Null);
    assert!(cluster.replica(&member).is_empty());
}

#[test]
fn a_member_that_is_scaled_away_loses_its_name() {
    let mut cluster = Cluster::new();
    cluster.define("db", json!({"replicas": 2, "members": {}}));
    cluster.run(&key("db", 2), 2, Value::Null);
    cluster.write(STATUSES.path((&key("db", 2), 2_u64)), None);

    cluster.define("db", json!({"replicas": 1, "members": {}}));
    assert!(cluster.replica(&key("db", 2)).is_empty());
}

#[test]
fn only_a_primary_with_peers_elsewhere_can_be_replaced() {
    let mut cluster = Cluster::new();
    cluster.define("db", json!({"replicas": 2, "members": {"primary": {}}}));
    let mut local = LocalEndpoints::default();
    local.replicas.insert(key("db", 1), [("cluster".to_owned(), "10.0.9.2".to_owned())].into());
    local.roles.insert(key("db", 1), serde_json::from_value(role("primary", 1)).unwrap());
    let counts = |cluster: &Cluster| {
        let found = cluster.0.own_primaries(&local);
        (found.all.len(), found.replaced.len())
    };

    assert_eq!(counts(&cluster), (0, 0));
    cluster.run(&key("db", 2), 2, role("follower", 0));
    assert_eq!(counts(&cluster), (1, 0));
    cluster.run(&key("db", 2), 2, role("primary", 2));
    assert_eq!(counts(&cluster), (1, 1));
}
