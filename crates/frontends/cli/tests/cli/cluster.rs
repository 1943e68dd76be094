//! Cluster commands, tested against a fake control API.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::{
    fake::{Fake, error, ok, stream},
    run::Sandbox,
};

const TIME: &str = "2026-01-31T10:00:00Z";

fn node(id: u64, leader: bool, replicas: u64, availability: &str) -> Value {
    json!({
        "id": id, "name": format!("node-{id}"), "addresses": [], "version": "0.1.0",
        "engine": "docker 28.0", "engineReady": true, "os": "linux", "kernel": "6.12",
        "arch": "x86_64", "cpus": 8, "memory": 1 << 30, "labels": {}, "startedAt": TIME,
        "member": {
            "id": id, "name": format!("node-{id}"), "peer": format!("node-{id}:9212"),
            "api": format!("https://node-{id}:1443"), "joined": TIME,
        },
        "health": { "state": "ready", "since": TIME },
        "raft": "voter", "leader": leader, "availability": availability, "replicas": replicas,
    })
}

fn cluster(leader: Option<u64>) -> Value {
    let members: Vec<Value> = [1, 2]
        .map(|id| {
            json!({
                "id": id, "name": format!("node-{id}"), "peer": format!("node-{id}:9212"),
                "joined": TIME, "raft": "voter", "leader": leader == Some(id),
            })
        })
        .to_vec();
    json!({
        "id": "c1", "node": 1, "leader": leader, "term": 4, "voters": [1, 2], "learners": [],
        "quorum": 2, "revision": 17, "members": members, "settings": {},
    })
}

fn replica(index: u32, node: u64, generation: u64, state: &str) -> Value {
    json!({
        "key": { "group": "shop", "name": "web", "index": index },
        "node": format!("node-{node}"), "nodeId": node, "state": state, "since": TIME,
        "ready": state == "running", "generation": generation,
    })
}

#[test]
fn nodes_are_listed_as_a_table_and_as_data() {
    let place = Sandbox::new();
    let nodes = json!({ "items": [node(1, true, 3, "active"), node(2, false, 0, "pause")] });
    let answer = ok(&nodes);
    let fake = Fake::start(&place, move |_| answer.clone());
    let ran = place.run(&["smrctl", "node", "ls"]);
    let rows: Vec<&str> = ran.stdout.lines().collect();
    assert!(rows[0].starts_with("NODE    ID  ROLE     HEALTH  AVAILABILITY  REPLICAS"), "{ran:?}");
    assert!(rows[2].starts_with("node-1  1   voter *  ready   active        3"), "{ran:?}");
    assert!(rows[3].starts_with("node-2  2   voter    ready   pause         0"), "{ran:?}");
    for line in [&["smrctl", "node", "ls"][..], &["smrctl", "nodes"], &["smr", "node"]] {
        let ran = place.run(&[line, &["--output", "json"]].concat());
        let list: Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!(list["items"][1]["name"], "node-2");
    }
    let ran = place.run(&["smrctl", "node", "ls", "--output", "name", "--stale"]);
    assert_eq!(ran.stdout, "node-1\nnode-2\n");
    let note = fake.clean(&ran.stderr);
    assert!(note.starts_with("note: stale read from the node at https://FAKE, read at 20"));
    assert_eq!(fake.lines().last().unwrap(), "GET /api/v1/nodes?stale=true");
}

#[test]
fn the_leader_comes_first_in_its_line() {
    let place = Sandbox::new();
    let leads = AtomicUsize::new(2);
    let _fake = Fake::start(&place, move |request| {
        if request.is("POST /api/v1/cluster/transfer") {
            let to: Value = serde_json::from_str(&request.body).unwrap();
            assert_eq!(to, json!({ "to": "node-1" }));
            leads.store(1, Ordering::Relaxed);
        }
        ok(&cluster(Some(leads.load(Ordering::Relaxed) as u64)))
    });
    assert_eq!(place.run(&["smrctl", "cluster", "leader"]).stdout, "node-2 (2)\n");
    assert_eq!(
        place.run(&["smrctl", "cluster", "transfer", "node-1"]).stdout,
        "node-1 (1) leads\n"
    );
    let status = place.run(&["smrctl", "cluster", "status"]).stdout;
    let head = "cluster:  c1\nleader:   node-1 (1), term 4\nvoters:   2 of at most 5, quorum 2\n\
                revision: 17\n\nNODE    ID  ROLE";
    assert!(status.starts_with(head), "{status}");
}

#[test]
fn without_a_leader_the_reason_and_next_step_are_shown() {
    let place = Sandbox::new();
    let _fake = Fake::start(&place, |request| match request.line.as_str() {
        "GET /api/v1/cluster" => ok(&cluster(None)),
        _ => error(503, "no_quorum", "1 of 3 voters answers"),
    });
    let ran = place.run(&["smrctl", "cluster", "leader"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""));
    assert!(
        ran.stderr.starts_with(
            "error: the cluster currently has no leader\nhint: a majority of the voters"
        )
    );
    let ran = place.run(&["smrctl", "node", "pause", "node-1"]);
    assert_eq!(ran.stderr, "error: 1 of 3 voters answers\nhint: do what helps\n");
    assert_eq!(ran.code, 1);
}

#[test]
fn a_token_is_printed_alone_or_with_usage_instructions() {
    let place = Sandbox::new();
    let _fake = Fake::start(&place, |request| {
        assert!(request.is("POST /api/v1/tokens"), "{request:?}");
        let wanted: Value = serde_json::from_str(&request.body).unwrap();
        assert_eq!((&wanted["uses"], &wanted["ttlSeconds"]), (&json!(3), &json!(172_800)));
        assert_eq!(wanted["endpoints"], json!(["https://a:1443"]));
        ok(&json!({
            "id": "k3", "state": "valid", "role": "worker", "uses": 3, "createdBy": "me",
            "created": TIME, "expires": TIME, "token": "smr-token-1",
        }))
    });
    let create = ["smrctl", "token", "create", "--role", "worker", "--uses", "3", "--ttl", "2d"];
    let create = [&create[..], &["--endpoint", "a:1443"]].concat();
    let ran = place.run(&[&create[..], &["--quiet"]].concat());
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("smr-token-1\n", ""));
    let ran = place.run(&create);
    assert_eq!(ran.stdout, "smr-token-1\n");
    assert!(ran.stderr.contains("smr start --token-file join-token"), "{ran:?}");
    assert!(!ran.stderr.contains("smr-token-1"));
    let ran = place.run(&[&create[..], &["--output", "json"]].concat());
    assert_eq!(serde_json::from_str::<Value>(&ran.stdout).unwrap()["token"], "smr-token-1");
}

#[test]
fn a_drain_waits_until_nothing_is_left() {
    let place = Sandbox::new();
    let asked = AtomicUsize::new(0);
    let fake = Fake::start(&place, move |request| match request.line.split('?').next().unwrap() {
        "GET /api/v1/nodes/node-2" => ok(&node(2, false, 1, "active")),
        "PATCH /api/v1/nodes/node-2" => {
            assert_eq!(request.body, r#"{"availability":"drain"}"#);
            ok(&node(2, false, 1, "drain"))
        }
        // The moved replica disappears only on the third request.
        "GET /api/v1/nodes/2" => {
            let left = u64::from(asked.fetch_add(1, Ordering::Relaxed) < 2);
            ok(&node(2, false, left, "drain"))
        }
        "GET /api/v1/replicas" => {
            let on = if asked.load(Ordering::Relaxed) == 0 { 2 } else { 1 };
            ok(&json!({ "revision": 3, "items": [replica(1, on, 1, "running")] }))
        }
        "GET /api/v1/watch" => stream(&[]),
        _ => error(404, "not_found", &request.line),
    });
    let ran = place.run(&["smrctl", "node", "drain", "node-2", "--wait"]);
    assert_eq!(ran.stdout, "node node-2 is drained (1 replica moved)\n", "{ran:?}");
    assert_eq!(ran.code, 0);
    let asked = fake.lines().iter().filter(|line| line.ends_with("/nodes/2")).count();
    assert_eq!(asked, 3);
}

fn rollout(state: &str, ready: bool) -> Value {
    json!({
        "revision": 9,
        "key": { "prefix": "simplecontainer.io/v1", "kind": "containers", "group": "shop",
                 "name": "web" },
        "generation": 2,
        "rollout": { "uid": "u", "from": 1, "to": 2, "state": state, "message": "1 replica failed",
                     "started": TIME, "since": TIME },
        "replicas": [{ "name": "shop-web-1", "index": 1, "node": "node-1", "wanted": 2,
                       "generation": 2, "state": "running", "ready": ready }],
        "history": [
            { "generation": 2, "time": TIME, "by": "me", "message": "spec.tag", "current": true },
            { "generation": 1, "time": TIME },
        ],
    })
}

#[test]
fn a_waiting_apply_reports_what_stopped_its_rollout() {
    let place = Sandbox::new();
    place.file("web.yaml", "kind: containers\n");
    let key = rollout("paused", false)["key"].clone();
    let _fake = Fake::start(&place, move |request| match request.line.split('?').next().unwrap() {
        "POST /api/v1/apply" => ok(&json!({
            "revision": 8, "results": [{ "key": key, "action": "updated", "generation": 2 }],
        })),
        "GET /api/v1/rollouts/shop/web" => ok(&rollout("paused", false)),
        "POST /api/v1/verdicts" => ok(&json!({ "revision": 9, "items": [{
            "key": key, "rollout": "paused", "status": { "state": "failed", "message": "1 replica failed" },
        }] })),
        "GET /api/v1/watch" => stream(&[json!({ "watch": { "kind": "synced", "revision": 9 } })]),
        _ => error(404, "not_found", &request.line),
    });
    let ran = place.run(&["smrctl", "apply", "web.yaml", "--wait"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, "object proposed for apply: containers\n"));
    assert!(ran.stderr.starts_with("containers/shop/web: changed\n"), "{ran:?}");
    let reported = "error: the rollout of `containers/shop/web` is paused: 1 replica failed\n";
    assert!(ran.stderr.contains(reported), "{ran:?}");
}

/// Returns the verdicts of a node of 0.6, which do not say whether the replicas work now.
fn web_is_ready() -> serde_json::Value {
    let key = json!({ "prefix": "simplecontainer.io/v1", "kind": "containers", "group": "shop", "name": "web" });
    json!({ "revision": 9, "items": [{ "key": key, "status": { "state": "ready" } }] })
}

fn web_with_health(health: &str) -> serde_json::Value {
    json!({ "revision": 9, "items": [{
        "key": { "group": "shop", "name": "web", "index": 1 }, "node": "n1", "nodeId": 1, "state": "running",
        "since": "2026-01-01T00:00:00Z", "ready": true, "generation": 2, "container": { "health": health },
    }] })
}

#[test]
fn a_wait_fails_for_an_unhealthy_replica_although_an_older_node_calls_it_ready() {
    let place = Sandbox::new();
    let _fake = Fake::start(&place, |request| match request.line.as_str() {
        "GET /api/v1/rollouts/shop/web" => ok(&rollout("completed", true)),
        "POST /api/v1/verdicts" => ok(&web_is_ready()),
        "GET /api/v1/replicas" => ok(&web_with_health("unhealthy")),
        _ => error(409, "conflict", &request.line),
    });

    let ran = place.run(&["smrctl", "rollout", "status", "containers/shop/web", "--wait"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.stderr.contains("shop-web-1: its health check fails"), "{ran:?}");
}

#[test]
fn rollouts_are_shown_and_waited_for() {
    let place = Sandbox::new();
    let asked = AtomicUsize::new(0);
    let _fake = Fake::start(&place, move |request| match request.line.as_str() {
        "GET /api/v1/rollouts/shop/web" => ok(&match asked.fetch_add(1, Ordering::Relaxed) {
            0 => rollout("updating", false),
            _ => rollout("completed", true),
        }),
        "POST /api/v1/verdicts" => ok(&web_is_ready()),
        "GET /api/v1/replicas" => ok(&web_with_health("healthy")),
        "POST /api/v1/rollouts/shop/web/undo?to=1" => {
            ok(&json!({ "revision": 10, "generation": 3 }))
        }
        _ => error(409, "conflict", &request.line),
    });
    let ran = place.run(&["smrctl", "rollout", "status", "containers/shop/web", "--wait"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.stderr, "0 of 1 replica ready with generation 2\n");
    assert!(ran.stdout.starts_with("containers/shop/web: generation 2, completed (1 to 2, for "));
    let ran = place.run(&["smrctl", "rollout", "history", "containers/shop/web"]);
    assert!(ran.stdout.lines().nth(2).unwrap().starts_with("2 *         "), "{ran:?}");
    let ran = place.run(&["smrctl", "rollout", "undo", "containers/shop/web", "--to", "1"]);
    assert_eq!(ran.stdout, "containers/shop/web: rolling back as generation 3\n");
    let ran = place.run(&["smrctl", "rollout", "pause", "containers/shop/web"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""));
}

#[test]
fn scripts_can_wait_for_a_node_state() {
    let place = Sandbox::new();
    let _fake = Fake::start(&place, |request| match request.line.as_str() {
        "GET /api/v1/health" => ok(&json!({ "ok": true, "checks": [], "store": {
                "revision": 1, "compacted": 0, "leader": 1, "term": 1, "applied": 1 } })),
        "GET /api/v1/cluster" => ok(&cluster(Some(1))),
        "GET /api/v1/nodes/node-2" => ok(&node(2, false, 0, "drain")),
        "GET /api/v1/nodes/fake" => ok(&node(1, true, 0, "active")),
        _ => error(404, "not_found", &request.line),
    });
    for persona in [&["smrctl", "events"][..], &["smr", "agent", "events"]] {
        let wait = [persona, &["--timeout", "20s", "--wait"]].concat();
        // The context is named after the node, like a node's own context.
        assert_eq!(
            place.run(&[&wait[..], &["cluster_started", "--node", "fake"]].concat()).code,
            0
        );
        let drained = ["drain_success", "--node", "node-2"];
        assert_eq!(place.run(&[&wait[..], &drained].concat()).code, 0);
        let ran = place.run(&[&wait[..], &["drain_success", "--node", "node-9"]].concat());
        assert_eq!(ran.code, 1, "{ran:?}");
    }
}

#[test]
fn events_during_a_node_restart_are_not_missed() {
    let place = Sandbox::new();
    let asked = AtomicUsize::new(0);
    let drained = json!({ "event": { "revision": 20, "type": "drain_success", "time": TIME,
        "object": { "prefix": "simplecontainer.io/v1", "kind": "custom", "group": "node", "name": "node-2" } } });
    let fake = Fake::start(&place, move |request| match request.line.as_str() {
        // The revision advances while the node is away.
        "GET /api/v1/cluster" => {
            let mut cluster = cluster(Some(1));
            cluster["revision"] = json!(17 + 10 * asked.load(Ordering::Relaxed));
            ok(&cluster)
        }
        "GET /api/v1/nodes" => ok(&json!({ "items": [node(2, false, 0, "active")] })),
        line if line.starts_with("GET /api/v1/events") => {
            match asked.fetch_add(1, Ordering::Relaxed) {
                0 => error(503, "unavailable", "the node is stopping"),
                _ => stream(std::slice::from_ref(&drained)),
            }
        }
        _ => error(404, "not_found", &request.line),
    });
    let ran = place.run(&["smrctl", "events", "--timeout", "20s", "--wait", "drain_success"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    let lines = fake.lines();
    let events: Vec<&String> = lines.iter().filter(|line| line.contains("/events?")).collect();
    assert_eq!(events.len(), 2, "{lines:?}");
    assert!(events.iter().all(|line| line.contains("from=18")), "{events:?}");
}

#[test]
fn rotating_stops_before_users_are_locked_out() {
    let place = Sandbox::new();
    let step = AtomicUsize::new(0);
    let fake = Fake::start(&place, move |request| {
        if request.line.starts_with("POST") {
            step.fetch_add(1, Ordering::Relaxed);
        }
        let step = step.load(Ordering::Relaxed);
        let state = ["stable", "begun", "switched"][step.min(2)];
        let node = json!({ "node": 1, "name": "node-1", "ready": true, "current": true,
                           "renewed": step == 2 });
        ok(&json!({ "state": state, "authorities": [], "nodes": [node], "oldUsers": ["me"] }))
    });
    let ran = place.run(&["smrctl", "cert", "rotate-ca"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    let reported =
        "error: certificates from the old CA are still in use by me\nhint: issue them new";
    assert!(ran.stderr.contains(reported), "{ran:?}");
    let posts = fake.lines().iter().filter(|line| line.starts_with("POST")).count();
    assert_eq!(posts, 2, "begun and switched, not finished");
}

#[test]
fn the_local_node_is_identified_by_its_identity_file() {
    let place = Sandbox::new();
    place.file("data/node.json", r#"{ "id": 1, "name": "node-1" }"#);
    let data = place.work().join("data").display().to_string();
    let fake = Fake::start(&place, |request| match request.line.as_str() {
        "GET /api/v1/replicas" => ok(&json!({ "revision": 3, "items": [] })),
        line if line.ends_with(" /api/v1/nodes/node-1") => ok(&node(1, true, 2, "drain")),
        _ => error(404, "not_found", &request.line),
    });
    let ran = place.run(&["smr", "agent", "drain", "--data-dir", &data]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "controls batch applied\n"), "{ran:?}");
    assert_eq!(fake.lines().last().unwrap(), "PATCH /api/v1/nodes/node-1");
}

#[test]
fn alerts_list_who_was_notified_and_a_failed_test_exits_with_an_error() {
    let place = Sandbox::new();
    let alert = json!({
        "object": "containers/shop/shop-web-7", "node": "node-1", "state": "backoff",
        "reason": "exit code 137", "help": "smrctl logs containers/shop/shop-web-7",
        "since": TIME, "noted": TIME, "times": 1,
        "told": { "ops": { "state": "begin", "time": TIME }, "me": { "state": "sending", "time": TIME } },
    });
    let receivers = json!([{ "name": "me", "type": "ntfy", "error": "answered 404" }]);
    let list = json!({ "revision": 4, "items": [alert], "receivers": receivers });
    let answer = |receiver: &str, ok: bool, message: &str| json!({ "receiver": receiver, "type": "ntfy", "ok": ok, "message": message });
    let test = json!({ "node": "node-1", "answers": [answer("ops", true, "answered 200 OK"), answer("me", false, "answered 404")] });
    let _fake = Fake::start(&place, move |request| {
        if request.is("POST /api/v1/alerts/test") { ok(&test) } else { ok(&list) }
    });
    let ran = place.run(&["smrctl", "alerts"]);
    let rows: Vec<&str> = ran.stdout.lines().collect();
    assert!(rows[2].starts_with("containers/shop/shop-web-7  node-1  backoff"), "{ran:?}");
    assert!(rows[2].contains("  ops       exit code 137"), "only who knows: {ran:?}");
    assert!(ran.stderr.contains("receiver `me`: answered 404"), "{ran:?}");
    let ran = place.run(&["smrctl", "alerts", "test"]);
    assert!(ran.stdout.contains("me        ntfy  answered 404"), "{ran:?}");
    assert_eq!(ran.code, 1);
}

#[test]
fn top_shows_the_busiest_first_along_with_reservations() {
    let place = Sandbox::new();
    let samples =
        |cpu: u64, memory: u64| json!([{ "time": TIME, "cpuMillis": cpu, "memory": memory }]);
    let used = json!({
        "nodes": [{
            "node": "node-1", "cpuMillis": 4000, "memory": 8_u64 << 30, "reservedCpuMillis": 500,
            "reservedMemory": 1 << 30, "samples": samples(1000, 2 << 30),
        }],
        "replicas": [
            { "replica": "containers/shop/shop-db-1", "node": "node-1", "samples": samples(20, 512 << 20) },
            { "replica": "containers/shop/shop-web-1", "node": "node-1", "reservedCpuMillis": 250,
              "limitMemory": 64 << 20, "samples": samples(1250, 12 << 20) },
        ],
        "silent": [{ "node": "node-2", "message": "it is down: silence" }],
    });
    let _fake = Fake::start(&place, move |_| ok(&used));
    let ran = place.run(&["smrctl", "top"]);
    let row = |ran: &crate::run::Ran, line: usize| -> Vec<String> {
        let line = ran.stdout.lines().nth(line).unwrap_or_default();
        line.split("  ").map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
    };
    let web = [
        "containers/shop/shop-web-1",
        "node-1",
        "1.250",
        "0.250",
        "-",
        "12.0 MiB",
        "-",
        "64.0 MiB",
    ];
    assert_eq!(row(&ran, 2), web, "{ran:?}");
    assert!(ran.stderr.contains("no data from node `node-2`: it is down"), "{ran:?}");
    let ran = place.run(&["smrctl", "top", "--sort", "memory", "--output", "name"]);
    assert_eq!(ran.stdout, "containers/shop/shop-db-1\ncontainers/shop/shop-web-1\n");
    let ran = place.run(&["smrctl", "top", "nodes"]);
    let node = ["node-1", "1.000", "25%", "0.500", "4.000", "2.0 GiB", "25%", "1.0 GiB", "8.0 GiB"];
    assert_eq!(row(&ran, 2), node, "{ran:?}");
}
