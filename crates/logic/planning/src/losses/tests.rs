//! Removes each field from generated projects.

use serde_json::{Value, json};
use smr_model::Definition;
use smr_wire::ChangeSubject::{
    self, Backup, File, Guard, Job, Mount, Port, Route, Setting, Standby, Variable,
};

use super::fields::{Entrances, lost};

/// The fields that somebody would miss. Removing an item of a list counts as removing the list.
const MISSED: &[(ChangeSubject, &[&str])] = &[
    (Route, &["routes", "routes/host", "routes/path", "routes/redirect"]),
    (Guard, &["routes/allow", "routes/auth", "routes/forwardAuth", "routes/certificate"]),
    (Guard, &["ports/allow"]),
    (Port, &["ports", "ports/host", "ports/container", "ports/mode"]),
    (Variable, &["envs", "configuration", "configuration/token"]),
    (File, &["secrets", "secrets/key"]),
    (Mount, &["volumes", "volumes/name", "volumes/subdirectory", "volumes/mountPoint"]),
    (Setting, &["schedule", "volumesFrom", "volumesFrom/name"]),
    (Setting, &["update", "update/canary", "autoUpdate"]),
    (Job, &["jobs", "jobs/name"]),
    (Backup, &["backup", "backup/schedule", "backup/dump", "backup/before"]),
    (Backup, &["backup/keep", "backup/check", "backup/check/command"]),
    (Standby, &["standby", "standby/failoverAfter"]),
];

/// Validation refuses a definition without these.
const REQUIRED: &[&str] = &["volumes/type", "schedule/cron", "jobs/schedule", "jobs/schedule/cron"];

const MARKER: &str = "hunter2";

/// Returns the fields of the service with this number. It shares no host and no port with another.
fn all_fields(number: u64) -> Value {
    let name = json!({"group": "shop", "name": "staff"});
    json!({
        "envs": [format!("PASSWORD={MARKER}"), format!("URL=db://me:{MARKER}@db?a=b")],
        "configuration": {"token": MARKER},
        "routes": [
            {"host": format!("a{number}.test"), "allow": ["10.0.0.0/8"], "auth": name, "compress": true},
            {"host": format!("b{number}.test"), "path": "/api", "forwardAuth": {"url": "https://id.test"}},
            {"host": format!("c{number}.test"), "certificate": name, "redirect": "a.test"},
        ],
        "ports": [
            {"container": "80", "host": format!("800{number}"), "mode": "ingress", "allow": ["10.0.0.0/8"]},
            {"container": "53/udp", "host": format!("127.0.0.1:530{number}")},
        ],
        "volumes": [
            {"type": "volume", "name": "data", "subdirectory": "db", "mountPoint": "/data", "noCopy": true},
        ],
        "volumesFrom": [{"name": "files"}],
        "secrets": [{"group": "shop", "name": "keys", "key": "key"}],
        "schedule": {"cron": "@daily", "retries": 2},
        "jobs": [{"name": "mail", "command": [MARKER], "schedule": {"cron": "@hourly"}}],
        "backup": {
            "schedule": "@hourly", "dump": [MARKER], "before": [MARKER], "exclude": ["*.tmp"],
            "keep": {"daily": 30}, "check": {"command": [MARKER]},
        },
        "standby": {"every": "1m", "failoverAfter": "5m"},
        "autoUpdate": {"notify": true},
        "update": {"canary": 1, "parallelism": 2},
        "replicas": 2, "user": "www", "args": [MARKER], "labels": {"team": "a"}, "init": true,
    })
}

/// Returns the specs of one to three services, each with about half of the fields.
fn project(seed: u64) -> Vec<Value> {
    let mut state = seed;
    let mut is_chosen = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state >> 63 == 1
    };

    let mut specs: Vec<Value> = (0..=seed % 3).map(all_fields).collect();
    for spec in &mut specs {
        spec.as_object_mut().unwrap().retain(|_, _| is_chosen());
    }
    specs
}

fn service(spec: &Value) -> Definition {
    let meta = json!({"group": "shop", "name": "web"});
    serde_json::from_value(json!({"kind": "containers", "meta": meta, "spec": spec})).unwrap()
}

/// Returns the value without each of its fields and items in turn, at any depth, with their names.
fn removals(value: &Value) -> Vec<(Vec<String>, Value)> {
    let mut all = Vec::new();

    for (name, field) in value.as_object().into_iter().flatten() {
        let mut without = value.clone();
        without.as_object_mut().unwrap().retain(|it, _| it != name);
        all.push((vec![name.clone()], without));

        for (mut path, rest) in removals(field) {
            let mut changed = value.clone();
            changed[name.as_str()] = rest;
            path.insert(0, name.clone());
            all.push((path, changed));
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        let mut without = value.clone();
        without.as_array_mut().unwrap().remove(index);
        all.push((Vec::new(), without));

        for (path, rest) in removals(item) {
            let mut changed = value.clone();
            changed[index] = rest;
            all.push((path, changed));
        }
    }
    all
}

/// Returns what the first service loses if the project becomes `after`.
fn losses(before: &Value, after: &[Value]) -> Vec<(ChangeSubject, String)> {
    let after: Vec<Definition> = after.iter().map(service).collect();
    let all: Vec<&Definition> = after.iter().collect();
    let found = lost(&service(before), &after[0], &Entrances::new(&all));
    found.into_iter().map(|it| (it.subject, it.what)).collect()
}

#[test]
fn a_removed_field_is_listed_if_somebody_would_miss_it_and_an_unchanged_project_lists_nothing() {
    let mut unseen: Vec<&str> = MISSED.iter().flat_map(|it| it.1).copied().collect();

    for seed in 0..40 {
        let specs = project(seed);
        assert_eq!(losses(&specs[0], &specs), [], "seed {seed}");

        for (path, smaller) in removals(&specs[0]) {
            let path = path.join("/");
            if REQUIRED.contains(&path.as_str()) {
                continue;
            }
            let mut after = specs.clone();
            after[0] = smaller;
            let found = losses(&specs[0], &after);

            match MISSED.iter().find(|it| it.1.contains(&path.as_str())) {
                Some((subject, _)) => {
                    assert!(
                        found.iter().any(|it| it.0 == *subject),
                        "seed {seed}, {path}: {found:?}"
                    );
                }
                None => assert_eq!(found, [], "seed {seed}, {path}"),
            }
            assert!(!format!("{found:?}").contains(MARKER), "seed {seed}, {path}: {found:?}");
            unseen.retain(|it| *it != path);
        }
    }
    assert!(unseen.is_empty(), "never generated: {unseen:?}");
}

#[test]
fn what_replaces_a_field_decides_whether_it_is_lost() {
    let words = |before: Value, after: &[Value]| -> Vec<String> {
        losses(&before, after).into_iter().map(|it| it.1).collect()
    };
    let port = |host: &str| json!({"ports": [{"container": "80", "host": host}]});
    let mount =
        |name: &str| json!({"volumes": [{"type": "volume", "name": name, "mountPoint": "/data"}]});
    let site =
        json!({"routes": [{"host": "shop.test"}], "ports": [{"container": "80", "host": "81"}]});
    let admin = json!({"routes": [{"host": "shop.test", "path": "/admin", "allow": ["10.0.0.1"]}]});

    assert!(words(site.clone(), &[json!({}), site.clone()]).is_empty(), "moved to another service");
    assert_eq!(
        words(admin, &[site]),
        ["the route `shop.test/admin`", "the `allow` list of `shop.test/admin`"]
    );
    assert_eq!(words(mount("old"), &[mount("new")]), ["the mount of `old` at `/data`"]);
    let (mut moved, mut read_only) = (mount("old"), mount("old"));
    moved["volumes"][0]["mountPoint"] = json!("/date");
    read_only["volumes"][0]["readOnly"] = json!(true);
    assert_eq!(words(mount("old"), &[moved]), ["the mount of `old` at `/data`"]);
    assert_eq!(words(mount("old"), &[read_only]), ["write access to `old` at `/data`"]);
    assert_eq!(words(json!({}), &[json!({"replicas": 0})]), ["all its replicas"]);
    assert!(words(json!({"replicas": 0}), &[json!({"replicas": 0})]).is_empty());
    assert_eq!(words(port("81"), &[port("127.0.0.1:81")]), ["the port `81`"]);
    assert!(words(port("127.0.0.1:81"), &[port("81")])[0].ends_with("opens on all addresses"));
    assert_eq!(
        words(json!({"envs": ["A=1", "B=", "C=1"]}), &[json!({"envs": ["A=", "C=2"]})]),
        ["the value of `A`"]
    );
}
