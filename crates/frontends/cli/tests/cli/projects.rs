//! `apply` of a Compose project from which services were removed.

use serde_json::{Value, json};

use crate::{
    fake::{Fake, Request, error, ok},
    run::Sandbox,
};

const PROJECT: &str = "name: shop
services:
  web: {image: web}
  debug: {image: debug, profiles: [debug]}
";

fn key(kind: &str, name: &str) -> Value {
    json!({ "prefix": "simplecontainer.io/v1", "kind": kind, "group": "shop", "name": name })
}

/// Responds as a cluster that still has two of the project's services, and a file of one of them.
fn answer(request: &Request) -> (u16, String) {
    match request.line.split(['?', ' ']).next().unwrap() {
        "POST" => ok(&json!({ "revision": 3, "results": [], "left": [
            key("resource", "site"), key("containers", "db"), key("containers", "debug"),
        ] })),
        "DELETE" => ok(&json!({ "revision": 4, "deleted": [] })),
        _ => error(404, "not_found", "nothing is there"),
    }
}

#[test]
fn services_that_left_a_project_are_named_and_removed_on_request() {
    let place = Sandbox::new();
    place.file("compose.yaml", PROJECT);
    let fake = Fake::start(&place, answer);
    let deleted = || {
        let lines = fake.lines();
        lines.into_iter().filter(|line| line.starts_with("DELETE")).collect::<Vec<_>>()
    };
    let named = place.run(&["smrctl", "apply", "compose.yaml"]);
    assert_eq!(named.code, 0, "{named:?}");
    assert!(named.stderr.contains("containers/shop/db` is no longer in the project"), "{named:?}");
    assert!(named.stderr.contains("shop/debug` stays although its profile"), "{named:?}");
    let dry = place.run(&["smrctl", "apply", "--remove-orphans", "--dry-run", "compose.yaml"]);
    assert!(dry.code == 0 && deleted().is_empty(), "{dry:?}");

    let removed = place.run(&["smrctl", "apply", "--remove-orphans", "compose.yaml"]);
    assert_eq!(removed.code, 0, "{removed:?}");
    let deleted = deleted();
    assert_eq!(deleted.len(), 2, "{deleted:?}");
    assert!(deleted[0].contains("shop/db") && deleted[1].contains("shop/site"), "{deleted:?}");
}
