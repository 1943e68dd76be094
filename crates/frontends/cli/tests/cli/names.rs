//! `GROUP/NAME`, and the names that were given to Docker clients.

use serde_json::json;

use crate::{
    fake::{Fake, Request, error, ok},
    run::Sandbox,
};

const CONTAINER: &str = "c0123456789ab";

/// Responds as a cluster with `store/web` and the container of `docker run --name front`.
fn answer(request: &Request) -> (u16, String) {
    let replica = |group: &str, name: &str, docker_name: &str| {
        json!({
            "key": { "group": group, "name": name, "index": 1 }, "dockerName": docker_name, "node": "n1",
            "nodeId": 1, "state": "running", "since": "2026-01-31T10:00:00Z", "ready": true, "generation": 1,
        })
    };
    match request.line.split('?').next().unwrap() {
        "GET /api/v1/replicas" => {
            let items = [replica("docker", CONTAINER, "front"), replica("store", "web", "")];
            ok(&json!({ "revision": 7, "items": items }))
        }
        "GET /api/v1/objects" => ok(&json!({ "revision": 7, "items": [] })),
        line if line.starts_with("DELETE") => ok(&json!({ "revision": 8, "deleted": [] })),
        _ => error(404, "not_found", "nothing is there"),
    }
}

#[test]
fn commands_take_a_docker_name_and_a_group_that_resembles_a_kind() {
    let place = Sandbox::new();
    let fake = Fake::start(&place, answer);
    let run = |line: &str| place.run(&format!("smrctl {line}").split(' ').collect::<Vec<_>>());
    for command in ["get", "edit", "inspect", "logs", "restart", "rollout status", "remove"] {
        for (argument, path) in [("front", CONTAINER), ("store/web", "store/")] {
            let ran = run(&format!("{command} {argument}"));
            assert!(fake.lines().last().unwrap().contains(path), "{command} {argument}: {ran:?}");
        }
    }
    assert!(run("ps").stdout.lines().any(|it| it.contains(CONTAINER) && it.ends_with(" front")));
    assert_eq!(run("ps store/web -o name").stdout, "containers/store/store-web-1\n");
    assert!(!run("ps store/web").stdout.contains("NAME"));
    for line in ["get secrt/db", "logs secrt/db", "ps secrts"] {
        assert!(run(line).stderr.contains("did you mean `secret`?"), "{line}");
    }
    assert!(!run("get store/db").stderr.contains("did you mean"));

    // Neither a replica nor a missing directory stands for a whole object.
    let removals = || fake.lines().iter().filter(|it| it.starts_with("DELETE")).count();
    let before = removals();
    assert_eq!([run("remove store-web-1").code, run("remove web").code], [2, 2]);
    assert_eq!(removals(), before);
}
