//! Tests of the leader's allocation against an in-memory keyspace.

use std::net::Ipv4Addr;

use serde_json::json;
use smr_state::{EventKind, KeyRange, Op};

use super::*;

/// An in-memory keyspace and the leader's cache of it.
struct Cluster {
    stored: BTreeMap<String, KeyValue>,
    services: Services,
    revision: Revision,
    config: Option<NetworkConfig>,
    now: Timestamp,
}

impl Cluster {
    fn new() -> Self {
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        Self {
            stored: BTreeMap::new(),
            services: Services::default(),
            revision: 0,
            config: Some(config),
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
        }
    }

    fn put(&mut self, key: &str, value: &serde_json::Value) {
        self.write(&[Op::put(key, value.to_string())]);
    }

    fn write(&mut self, ops: &[Op]) {
        self.revision += 1;
        let mut events = Vec::new();
        for op in ops {
            let (kind, kv) = match op {
                Op::Put(put) => {
                    let kv = KeyValue {
                        key: put.key.clone(),
                        value: put.value.clone(),
                        mod_revision: self.revision,
                        create_revision: self.revision,
                        ..KeyValue::default()
                    };
                    self.stored.insert(kv.key.clone(), kv.clone());
                    (EventKind::Put, kv)
                }
                Op::DeleteRange { range, .. } => {
                    let KeyRange::Key(key) = range else { panic!("{range:?}") };
                    let Some(kv) = self.stored.remove(key) else { continue };
                    (EventKind::Delete, kv)
                }
                other => panic!("{other:?}"),
            };
            events.push(Event { kind, kv, prev: None });
        }
        self.services.apply(self.revision, &events);
    }

    fn object(&mut self, name: &str, spec: &serde_json::Value) {
        let key = OBJECTS.path(ObjectKey::new(Kind::Containers, "shop", name));
        self.put(&key, &json!({"definition": {"spec": spec}}));
    }

    fn remove(&mut self, name: &str) {
        let key = OBJECTS.path(ObjectKey::new(Kind::Containers, "shop", name));
        self.write(&[Op::delete(key)]);
    }

    /// Runs the allocation until nothing changes. Returns the number of transactions.
    fn settle(&mut self) -> usize {
        let mut count = 0;
        while self.services.take_changed() {
            let of_leases = |(key, kv): (&String, &KeyValue)| {
                let subnet = SubnetKey::parse(&SUBNETS.parse(key)?).ok()?;
                Some((subnet, Lease::parse(key, &kv.value).ok()?))
            };
            let leases = self.stored.iter().filter_map(of_leases).collect();
            let pools = Pools::new();
            let range =
                AddressRange { config: self.config.as_ref(), leases: &leases, pools: &pools };
            for txn in self.services.decide(&range, self.now).txns {
                for compare in &txn.compares {
                    let KeyRange::Key(key) = &compare.range else { panic!("{compare:?}") };
                    assert!(compare.holds(self.stored.get(key)), "{compare:?}");
                }
                self.write(&txn.then);
                count += 1;
            }
            assert!(count < 20, "it never ends");
        }
        count
    }

    fn addresses(&self, name: &str) -> Option<Addresses> {
        let kv = self.stored.get(&SERVICE_ADDRESSES.path(("shop", name)))?;
        Some(serde_json::from_slice::<ServiceAddresses>(&kv.value).unwrap().addresses)
    }

    fn on_bridge(&self, name: &str) -> Option<Ipv4Addr> {
        self.addresses(name)?.get("bridge").copied()
    }
}

#[test]
fn an_explicit_endpoint_mode_overrides_the_stored_one() {
    let mut cluster = Cluster::new();
    cluster.object("a", &json!({}));
    cluster.object("b", &json!({"endpoint": "vip"}));
    cluster.put(&SERVICE_ADDRESSES.path(("shop", "c")), &json!({}));
    cluster.object("c", &json!({}));
    cluster.settle();
    assert_eq!(cluster.addresses("a"), None);
    let (b, c) = (cluster.on_bridge("b").unwrap(), cluster.on_bridge("c").unwrap());
    assert_ne!(b, c);
    cluster.object("b", &json!({}));
    cluster.object("c", &json!({"endpoint": "dns"}));
    cluster.settle();
    assert_eq!((cluster.on_bridge("b"), cluster.addresses("c")), (Some(b), None));
    // A recreated object gets back the address that clients have cached.
    cluster.object("d", &json!({"endpoint": "vip"}));
    cluster.object("c", &json!({"endpoint": "vip"}));
    cluster.settle();
    assert_eq!(cluster.on_bridge("c"), Some(c));
    assert_eq!(cluster.settle(), 0);
}

#[test]
fn each_network_with_containers_gets_an_address() {
    let mut cluster = Cluster::new();
    let network = |name: &str| OBJECTS.path(ObjectKey::new(Kind::Network, "shop", name));
    cluster.put(&network("back"), &json!({"definition": {"spec": {"driver": "overlay"}}}));
    cluster.put(&network("lan"), &json!({"definition": {"spec": {"driver": "macvlan"}}}));
    let on = |names: &[&str]| {
        let networks: Vec<_> = names.iter().map(|name| json!({"name": name})).collect();
        json!({"endpoint": "vip", "networks": networks})
    };
    cluster.object("a", &on(&["back"]));
    cluster.object("b", &on(&["lan", "cluster"]));
    cluster.object("c", &json!({"endpoint": "vip", "network_mode": "host"}));
    cluster.settle();
    let names = |cluster: &Cluster, name: &str| {
        cluster.addresses(name).unwrap().into_keys().collect::<Vec<_>>()
    };
    assert_eq!(names(&cluster, "a"), ["back"], "an isolated network takes the place of `bridge`");
    assert_eq!(names(&cluster, "b"), ["bridge", "cluster", "lan"]);
    assert_eq!(names(&cluster, "c"), [""; 0]);
    let before = cluster.addresses("a").unwrap();
    cluster.object("a", &on(&["back", "lan"]));
    cluster.settle();
    let now = cluster.addresses("a").unwrap();
    assert_eq!((now.len(), now["back"]), (2, before["back"]));
}

#[test]
fn addresses_are_released_with_the_object() {
    let mut cluster = Cluster::new();
    cluster.object("a", &json!({"endpoint": "vip"}));
    cluster.settle();
    let first = cluster.on_bridge("a").unwrap();
    // An older version has removed only the object, not its record.
    cluster.remove("a");
    cluster.settle();
    assert_eq!(cluster.addresses("a"), None);
    cluster.object("b", &json!({"endpoint": "vip"}));
    cluster.settle();
    assert_ne!(cluster.on_bridge("b"), Some(first));
    cluster.now += RESERVATION_PERIOD;
    cluster.remove("b");
    cluster.settle();
    cluster.now += RESERVATION_PERIOD;
    cluster.services.has_changed = true;
    cluster.settle();
    let left: Vec<&String> = cluster.stored.keys().collect();
    assert!(left.is_empty(), "nothing is left, the subnet neither: {left:?}");
}

#[test]
fn without_a_range_the_record_has_the_reason() {
    let mut cluster = Cluster::new();
    let config = cluster.config.take();
    cluster.object("a", &json!({"endpoint": "vip"}));
    cluster.settle();
    let record = |cluster: &Cluster| {
        let kv = &cluster.stored[&SERVICE_ADDRESSES.path(("shop", "a"))];
        serde_json::from_slice::<ServiceAddresses>(&kv.value).unwrap()
    };
    assert!(record(&cluster).problem.contains("overlay network, which is disabled"));
    cluster.config = config;
    cluster.services.has_changed = true;
    cluster.settle();
    assert!(record(&cluster).problem.is_empty() && cluster.on_bridge("a").is_some());
}

#[test]
fn an_object_with_a_foreign_prefix_gets_no_address_and_takes_none_away() {
    let mut cluster = Cluster::new();
    let mut foreign = ObjectKey::new(Kind::Containers, "shop", "a");
    foreign.prefix = "other.io/v1".to_owned();
    cluster.put(&OBJECTS.path(&foreign), &json!({"definition": {"spec": {"endpoint": "vip"}}}));
    assert_eq!((cluster.settle(), cluster.addresses("a")), (0, None));

    cluster.object("a", &json!({"endpoint": "vip"}));
    cluster.settle();
    let address = cluster.on_bridge("a").unwrap();
    cluster.write(&[OBJECTS.key(&foreign).delete()]);
    assert_eq!((cluster.settle(), cluster.on_bridge("a")), (0, Some(address)));
}

#[test]
fn an_unreadable_record_is_left_alone_until_its_object_is_removed() {
    let mut cluster = Cluster::new();
    cluster.object("a", &json!({"endpoint": "vip"}));
    cluster.settle();
    let (key, address) = (SERVICE_ADDRESSES.path(("shop", "a")), cluster.on_bridge("a"));
    cluster.put(&key, &json!({"addresses": 1}));
    assert_eq!(cluster.settle(), 0);
    cluster.object("b", &json!({"endpoint": "vip"}));
    cluster.settle();
    assert!(cluster.on_bridge("b").is_some_and(|other| Some(other) != address));
    cluster.remove("b");
    cluster.settle();

    // A new leader has never seen its addresses.
    let stored: Vec<_> = cluster.stored.values().cloned().collect();
    cluster.services.replace(cluster.revision, &stored);
    assert_eq!(cluster.settle(), 0);
    cluster.remove("a");
    cluster.settle();
    assert_eq!(cluster.addresses("a"), None);
}

#[test]
fn an_unreadable_object_keeps_its_addresses() {
    let mut cluster = Cluster::new();
    cluster.object("a", &json!({"endpoint": "vip", "networks": [{"name": "cluster"}]}));
    cluster.settle();
    cluster.object("a", &json!({"networks": 1}));
    assert_eq!((cluster.settle(), cluster.addresses("a").unwrap().len()), (0, 2));
}

#[test]
fn the_address_of_a_removed_object_follows_its_alias_until_it_returns() {
    let mut cluster = Cluster::new();
    let spec = json!({"endpoint": "vip", "aliases": ["backend"]});
    cluster.object("api", &spec);
    cluster.object("app", &spec);
    let inherited = |cluster: &mut Cluster| -> Vec<Ipv4Addr> {
        cluster.settle();
        cluster.services.current.values().flat_map(|it| it.0.inherited.keys()).copied().collect()
    };
    assert!(inherited(&mut cluster).is_empty());
    let cached = cluster.on_bridge("api").unwrap();
    cluster.remove("api");
    assert_eq!(inherited(&mut cluster), [cached]);
    cluster.now += RESERVATION_PERIOD * 2;
    cluster.object("other", &json!({"endpoint": "vip"}));
    assert_eq!(inherited(&mut cluster), [cached]);
    cluster.object("api", &spec);
    assert!(inherited(&mut cluster).is_empty());
    assert_eq!(cluster.on_bridge("api"), Some(cached));
}

#[test]
fn the_address_follows_an_alias_that_moved_before_its_object_was_removed() {
    let mut cluster = Cluster::new();
    let aliased = json!({"endpoint": "vip", "aliases": ["backend"]});
    cluster.object("blue", &aliased);
    cluster.settle();
    let cached = cluster.on_bridge("blue").unwrap();
    cluster.object("blue", &json!({"endpoint": "vip"}));
    cluster.object("green", &aliased);
    cluster.settle();
    cluster.remove("blue");
    cluster.settle();
    assert!(cluster.services.current.values().any(|it| it.0.inherited.contains_key(&cached)));
}

#[test]
fn an_orphan_names_its_only_successor_while_it_has_stopped_for_that() {
    let mut cluster = Cluster::new();
    cluster.object("db", &json!({"endpoint": "vip"}));

    for (successors, is_displaced, expected) in [
        (vec!["pg"], false, None),
        (vec!["pg"], true, Some("pg")),
        (vec!["pg", "proxy"], true, None),
    ] {
        let key = ObjectKey::new(Kind::Containers, "shop", "db");
        let orphan =
            json!({"key": key, "uid": "u", "successors": successors, "isDisplaced": is_displaced});
        cluster.put(&RELEASES.path("shop"), &json!({"orphans": [orphan]}));
        cluster.settle();

        let stored = &cluster.stored[&SERVICE_ADDRESSES.path(("shop", "db"))];
        let record: ServiceAddresses = serde_json::from_slice(&stored.value).unwrap();
        assert_eq!(record.successor.as_deref(), expected);
    }
}
