//! `remove` of a `gitops` object, which also removes its application.

use serde_json::{Value, json};

use crate::{
    fake::{Fake, Request, error, ok},
    run::{Ran, Sandbox},
};

const TIME: &str = "2026-01-31T10:00:00Z";

fn object(kind: &str, name: &str, meta: &Value) -> Value {
    let mut meta = meta.clone();
    meta["group"] = "shop".into();
    meta["name"] = name.into();
    json!({
        "key": { "prefix": "simplecontainer.io/v1", "kind": kind, "group": "shop", "name": name },
        "definition": { "kind": kind, "meta": meta, "spec": {} },
        "generation": 1, "revision": 7, "created": TIME, "updated": TIME,
    })
}

/// Responds as a cluster with an application and unrelated objects.
fn answer(request: &Request) -> (u16, String) {
    let owner = json!({ "owner": { "kind": "gitops", "group": "shop", "name": "main" } });
    let mut kept = owner.clone();
    kept["labels"] = json!({ "simplecontainer.io/prune": "false" });
    match request.line.split([' ', '?']).next().unwrap() {
        "GET" => ok(&json!({ "revision": 7, "items": [
            object("containers", "web", &owner), object("containers", "kept", &kept),
            object("volume", "data", &owner), object("containers", "other", &json!({})),
        ] })),
        "DELETE" => ok(&json!({ "revision": 8, "deleted": [
            { "prefix": "simplecontainer.io/v1", "kind": "gitops", "group": "shop", "name": "main" },
        ] })),
        _ if request.is("POST /api/v1/gitops/shop/main/release") => ok(&json!({ "revision": 8 })),
        _ => error(404, "not_found", "nothing is there"),
    }
}

/// Runs the command on a terminal and answers its prompt.
fn on_terminal(place: &Sandbox, typed: &str) -> Ran {
    let program = place.work().with_file_name("smrctl");
    let line = format!("{} remove gitops/shop/main", program.display());
    place.run_with(&["/usr/bin/script", "-qec", &line, "/dev/null"], typed)
}

#[test]
fn an_application_is_removed_after_confirmation_or_kept_on_request() {
    let place = Sandbox::new();
    let fake = Fake::start(&place, answer);
    let is_removed = || fake.lines().iter().any(|line| line.starts_with("DELETE"));
    let refused = on_terminal(&place, "n\n");
    assert!(refused.stdout.contains("containers/shop/web"), "{refused:?}");
    for other in ["shop/kept", "shop/data", "shop/other"] {
        assert!(!refused.stdout.contains(other), "{refused:?}");
    }
    assert!(refused.code != 0 && !is_removed(), "{refused:?}");

    let kept = place.run(&["smrctl", "remove", "--keep", "gitops/shop/main"]);
    assert_eq!(kept.code, 0, "{kept:?}");
    assert!(!is_removed());
    let mixed =
        place.run(&["smrctl", "remove", "--keep", "gitops/shop/main", "containers/shop/web"]);
    assert!(mixed.code == 2 && !is_removed(), "{mixed:?}");

    // Without a terminal there is no prompt.
    let removed = place.run(&["smrctl", "remove", "gitops/shop/main"]);
    assert!(removed.code == 0 && is_removed(), "{removed:?}");
    assert_eq!(on_terminal(&place, "y\n").code, 0);
}

#[test]
fn an_escape_sequence_in_an_answer_does_not_reach_the_terminal() {
    let place = Sandbox::new();
    let _fake =
        Fake::start(&place, |_: &Request| error(409, "conflict", "in /srv\x1b]0;title\x07"));
    let refused = place.run(&["smrctl", "remove", "secret/shop/db"]);
    assert!(refused.stderr.contains(r"in /srv\u001b]0;title\u0007"), "{refused:?}");
}
