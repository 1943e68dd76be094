//! `apply` lists what it takes away, and asks on a terminal.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::{
    fake::{Fake, error, ok},
    run::{Ran, Sandbox},
};

/// Starts a cluster in which a colleague adds a backup right after the first dry run.
fn cluster(place: &Sandbox) -> Fake {
    place.file("web.yaml", "kind: containers\n");
    let key = json!({ "prefix": "simplecontainer.io/v1", "kind": "containers", "group": "shop", "name": "web" });
    let has_changed = AtomicBool::new(false);

    Fake::start(place, move |request| {
        if request.line.contains("confirmed=route") {
            return error(409, "conflict", "it would lose more");
        }
        let lost = if has_changed.swap(true, Ordering::SeqCst) { "backup" } else { "route" };
        ok(&json!({
            "revision": 8,
            "results": [{ "key": key, "action": "updated", "generation": 2 }],
            "losses": [{ "key": key, "subject": lost, "message": format!("web loses its {lost}") }],
            "confirmation": lost,
        }))
    })
}

fn on_terminal(place: &Sandbox, flags: &str, typed: &str) -> Ran {
    let program = place.work().with_file_name("smrctl");
    let line = format!("{} apply web.yaml {flags}", program.display());
    place.run_with(&["/usr/bin/script", "-qec", &line, "/dev/null"], typed)
}

#[test]
fn a_pipeline_and_yes_list_the_losses_with_one_request() {
    let place = Sandbox::new();
    let fake = cluster(&place);

    let ran = place.run(&["smrctl", "apply", "web.yaml"]);
    assert!(ran.code == 0 && ran.stderr.contains("loss: web loses its route\n"), "{ran:?}");
    let ran = on_terminal(&place, "--yes", "");
    assert!(ran.code == 0 && ran.stdout.contains("web loses its backup"), "{ran:?}");
    assert_eq!(fake.lines().len(), 2, "{:?}", fake.lines());
}

#[test]
fn a_terminal_is_asked_again_if_the_answer_no_longer_covers_the_losses() {
    for (typed, is_applied) in [("n\n", false), ("y\nn\n", false), ("y\ny\n", true)] {
        let place = Sandbox::new();
        let fake = cluster(&place);

        let ran = on_terminal(&place, "", typed);
        let last = fake.lines().pop().unwrap();
        assert_eq!(ran.code == 0, is_applied, "{ran:?}");
        let expected = if is_applied { "confirmed=backup" } else { "dry_run=true" };
        assert!(last.contains(expected), "{last}");
    }
}
