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
    if !request.line.starts_with("POST") {
        return error(404, "not_found", "nothing is there");
    }

    let left = [key("resource", "site"), key("containers", "db"), key("containers", "debug")];
    let removed = if request.line.contains("remove_orphans=true") { &left[..2] } else { &[] };
    ok(&json!({ "revision": 3, "results": [], "left": left, "removed": removed }))
}

#[test]
fn services_that_left_a_project_are_named_and_removed_on_request() {
    let place = Sandbox::new();
    place.file("compose.yaml", PROJECT);
    let _fake = Fake::start(&place, answer);
    let named = place.run(&["smrctl", "apply", "compose.yaml"]);
    assert_eq!(named.code, 0, "{named:?}");
    assert!(named.stderr.contains("`shop/db` is no longer in the project"), "{named:?}");
    assert!(named.stderr.contains("shop/debug` stays although its profile"), "{named:?}");

    let removed = place.run(&["smrctl", "apply", "--remove-orphans", "compose.yaml"]);
    assert_eq!(removed.code, 0, "{removed:?}");
    assert!(removed.stderr.contains("containers/shop/db: removed because"), "{removed:?}");
    assert!(!removed.stderr.contains("still running"), "{removed:?}");
}
