//! Tests of objects whose replicas belong to different releases.

use smr_model::{Exposure, ReplicaStatus, port_mappings, route_ports, spec::ContainersSpec};

use super::*;

impl Cluster {
    fn store(&mut self, name: &str, spec: &Value) {
        let key = OBJECTS.path(ObjectKey::new(Kind::Containers, "shop", name));
        self.put(key, &json!({"definition": {"spec": spec}}));
    }

    /// Runs a ready replica of `web` with the release `spec`, on the node with its index.
    fn run(&mut self, index: u32, spec: &Value) {
        let (key, node) = (ReplicaKey::new("shop", "web", index), u64::from(index));
        let spec: ContainersSpec = serde_json::from_value(spec.clone()).unwrap();
        let status = ReplicaStatus {
            serving: [("bridge".to_owned(), format!("172.17.0.{index}"))].into(),
            ports: port_mappings(&spec),
            route_ports: route_ports(&spec),
            exposure: Exposure::from_spec(&spec),
            ..ReplicaStatus::new(key.clone(), "n", node, Default::default())
        };
        self.put(STATUSES.path((&key, node)), &json!(status));
        let local = self.local.entry(node).or_default();
        local.set_exposed(&key, ExposedPorts::from_status(&status));
        local.replicas.insert(key, status.serving);
    }

    /// Describes the routes and ports with their replicas, which must be the same on all nodes.
    fn served(&mut self) -> Vec<String> {
        let indexes = |backends: &[Backend]| -> Vec<u32> {
            backends.iter().map(|it| it.replica.index).collect()
        };
        let [first, other] = [1, 9].map(|node| {
            let plan = self.plan(node);
            let routes = plan.routes.iter().map(|it| {
                let auth = if it.route.auth.is_some() { " auth" } else { "" };
                let auth = [auth, &it.route.allow.concat()].concat();
                format!("{}{auth} {:?}", it.route.key(), indexes(&it.backends))
            });
            let ports = plan.ports.iter().map(|(port, it)| {
                format!("{} {:?} {:?}", port.number, it.forwarding.allow, indexes(&it.backends))
            });
            routes.chain(ports).collect::<Vec<_>>()
        });
        assert_eq!(first, other);
        first
    }
}

/// Returns what is served at each step of a rollout of three replicas from `old` to `new`.
fn rollout(old: &Value, new: &Value) -> Vec<String> {
    let mut cluster = Cluster::default();
    (1..=3).for_each(|index| cluster.run(index, old));
    cluster.store("web", new);
    let mut steps = vec![cluster.served().join("; ")];
    for index in 1..=3 {
        cluster.run(index, new);
        steps.push(cluster.served().join("; "));
    }
    steps
}

fn protected(path: &str) -> Value {
    json!({"host": "a.test", "path": path, "auth": {"group": "shop", "name": "staff"}})
}

fn open(path: &str) -> Value {
    json!({"host": "a.test", "path": path})
}

fn port(host: &str, allow: &[&str]) -> Value {
    json!({"ports": [{"container": "80", "host": host, "mode": "ingress", "allow": allow}]})
}

#[test]
fn a_dropped_password_applies_until_the_last_old_replica_is_gone() {
    let steps = rollout(&json!({"routes": [protected("")]}), &json!({"routes": [open("")]}));
    let expected = [
        "a.test auth [1, 2, 3]",
        "a.test auth [1]; a.test auth [2, 3]",
        "a.test auth [1, 2]; a.test auth [3]",
        "a.test [1, 2, 3]",
    ];
    assert_eq!(steps, expected);
}

#[test]
fn an_added_password_applies_to_all_replicas_at_once() {
    let steps = rollout(&json!({"routes": [open("")]}), &json!({"routes": [protected("")]}));
    assert_eq!(steps[..2], ["a.test auth [1, 2, 3]", "a.test auth [1]; a.test auth [2, 3]"]);
}

#[test]
fn a_changed_login_applies_at_once_and_identity_headers_stay_guarded() {
    let in_force = |old: &Value, new: &Value| {
        let mut cluster = Cluster::default();
        cluster.run(1, &json!({"routes": [old]}));
        cluster.store("web", &json!({"routes": [new]}));
        cluster.plan(1).routes.remove(0).route
    };
    let single_sign_on = |headers: &[&str]| json!({"host": "a.test", "forwardAuth": {"url": "https://auth.test/", "headers": headers}});
    let staff = protected("");
    let owners = json!({"host": "a.test", "auth": {"group": "shop", "name": "owners"}});

    assert_eq!(in_force(&staff, &owners).auth.unwrap().name, "owners");
    assert_eq!(in_force(&staff, &single_sign_on(&[])).guard_names(), ["forwardAuth"]);
    assert_eq!(in_force(&single_sign_on(&[]), &staff).guard_names(), ["auth"]);
    assert_eq!(
        in_force(&single_sign_on(&["X-User"]), &staff).guard_names(),
        ["auth", "forwardAuth"]
    );
}

#[test]
fn a_protected_path_begins_at_once_and_stays_while_its_release_serves() {
    let with = json!({"routes": [open(""), protected("/admin")]});
    let without = json!({"routes": [open("")]});
    let dropped = rollout(&with, &without);
    assert_eq!(dropped[2..], ["a.test [1, 2, 3]; a.test/admin auth [3]", "a.test [1, 2, 3]"]);
    let added = rollout(&without, &with);
    assert_eq!(added[0], "a.test [1, 2, 3]; a.test/admin auth [1, 2, 3]");
    assert_eq!(added[1], "a.test [1, 2, 3]; a.test/admin auth [1]");
}

#[test]
fn a_dropped_host_or_port_answers_until_its_last_replica_is_replaced() {
    let steps = rollout(&json!({"routes": [open("")]}), &json!({"routes": [{"host": "b.test"}]}));
    assert_eq!(steps[0], "a.test [1, 2, 3]; b.test []");
    assert_eq!(steps[2..], ["b.test [1, 2]; a.test [3]", "b.test [1, 2, 3]"]);
    let steps = rollout(&port("81", &[]), &port("82", &[]));
    assert_eq!(steps[2..], ["81 [] [3]; 82 [] [1, 2]", "82 [] [1, 2, 3]"]);
    assert_eq!(rollout(&port("81", &[]), &json!({}))[2..], ["81 [] [3]", ""]);
}

#[test]
fn no_replica_gets_a_client_that_its_release_does_not_allow() {
    let (office, home) = (port("81", &["10.0.0.0/8"]), port("81", &["192.0.2.0/24"]));
    let opened = rollout(&office, &port("81", &[]));
    assert_eq!(opened[2..], ["81 [10.0.0.0/8] [1, 2, 3]", "81 [] [1, 2, 3]"]);
    let closed = rollout(&port("81", &[]), &office);
    assert_eq!(closed[..2], ["81 [] [1, 2, 3]", "81 [10.0.0.0/8] [1, 2, 3]"]);
    let moved = rollout(&office, &home);
    assert_eq!(moved[1..3], ["81 [10.0.0.0/8] [2, 3]", "81 [192.0.2.0/24] [1, 2]"]);
}

#[test]
fn an_earlier_release_loses_its_route_to_another_object_and_with_its_own_removal() {
    let mut cluster = Cluster::default();
    let hosts = |cluster: &Cluster| -> Vec<(String, bool)> {
        cluster.exposures.routes().into_iter().map(|it| (it.object.name, it.is_defined)).collect()
    };
    cluster.run(1, &json!({"routes": [open("")]}));
    assert!(cluster.served().is_empty() && hosts(&cluster).is_empty());
    cluster.exposures.take_changed();
    cluster.store("web", &json!({}));
    assert!(cluster.exposures.take_changed());
    assert_eq!(cluster.served(), ["a.test [1]"]);
    assert_eq!(hosts(&cluster), [("web".to_owned(), false)]);
    cluster.store("blog", &json!({"routes": [open("")]}));
    assert_eq!(cluster.served(), ["a.test []"]);
}

#[test]
fn a_guard_of_either_release_applies_to_all_replicas() {
    let guarded = |path: &str, list: &str| json!({"host": "a.test", "path": path, "allow": [format!(" {list}")]});
    let steps = |old: Value, new: Value| rollout(&json!({"routes": old}), &json!({"routes": new}));
    let added = steps(json!([open("")]), json!([open(""), guarded("/admin", "new")]));
    assert_eq!(added[0], "a.test [1, 2, 3]; a.test/admin new [1, 2, 3]");
    assert_eq!(
        steps(json!([guarded("", "old")]), json!([guarded("", "new")]))[0],
        "a.test new [1, 2, 3]"
    );
    let dropped = steps(json!([guarded("", "old")]), json!([open("")]));
    assert_eq!(dropped[2..], ["a.test old [1, 2]; a.test old [3]", "a.test [1, 2, 3]"]);
}

#[test]
fn a_route_passes_to_a_renamed_service_once_that_is_ready_and_its_guard_at_once() {
    let mut cluster = Cluster::default();
    let open = json!({"routes": [{"host": HOST}]});
    cluster.store("web", &open);
    cluster.run(1, &open);

    cluster.store("app", &json!({"routes": [{"host": HOST, "allow": ["10.0.0.0/8"]}]}));
    assert_eq!(cluster.served(), [format!("{HOST}10.0.0.0/8 [1]")]);

    cluster.start("app", 2, 2, 80);
    assert_eq!(cluster.served(), [format!("{HOST}10.0.0.0/8 [2]")]);
}
