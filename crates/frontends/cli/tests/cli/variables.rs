//! `var`, and the stored variables in an `apply`.

use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::{
    fake::{Fake, Request, ok},
    run::{Ran, Sandbox},
};

const PROJECT: &str = "name: shop
services:
  web: {image: web, env_file: .env, command: 'serve ${PASSWORD:?}'}
";

/// Runs a command against a cluster that stores a password, and returns what it has sent there.
fn run(place: &Sandbox, line: &[&str], input: &str) -> (Ran, String) {
    let sent: Arc<Mutex<String>> = Arc::default();
    let log = Arc::clone(&sent);
    let _fake = Fake::start(place, move |request: &Request| {
        log.lock().unwrap().push_str(&request.body);
        let mut variable = json!({"name": "PASSWORD", "changed": "2026-01-01T00:00:00Z"});
        if request.line.ends_with("/variables/values") {
            variable["value"] = "live-password".into();
        }

        ok(&match request.line.split(' ').next() {
            Some("POST") => json!({"revision": 3, "results": []}),
            Some("PATCH") => json!({"changed": ["PASSWORD"], "isDeployed": true}),
            _ if request.line.contains("/shop/variables") => {
                json!({"version": 7, "items": [variable]})
            }
            _ => json!({"revision": 3, "items": []}),
        })
    });

    let ran = place.run_with(line, input);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!format!("{ran:?}").contains("live-password"), "{ran:?}");
    let sent = sent.lock().unwrap().clone();
    (ran, sent)
}

#[test]
fn two_clients_send_the_same_although_one_has_no_dotenv() {
    let (laptop, pipeline) = (Sandbox::new(), Sandbox::new());
    laptop.file("compose.yaml", PROJECT).file(".env", "PASSWORD=development\n");
    pipeline.file("compose.yaml", PROJECT);

    let (ran, from_laptop) = run(&laptop, &["smrctl", "apply", "."], "");
    assert!(ran.stderr.contains("the stored variables override `PASSWORD`"), "{ran:?}");
    assert!(from_laptop.contains("PASSWORD=live-password"), "{from_laptop}");
    assert!(from_laptop.contains(r#""version":7"#), "{from_laptop}");

    // The request also says which directory the files come from.
    let from_pipeline = run(&pipeline, &["smrctl", "apply", "."], "").1;
    let without_place = |sent: &str, it: &Sandbox| sent.replace(it.work().to_str().unwrap(), "");
    assert_eq!(without_place(&from_pipeline, &pipeline), without_place(&from_laptop, &laptop));
}

#[test]
fn a_value_comes_from_standard_input() {
    let line = ["smrctl", "var", "set", "shop", "PASSWORD"];
    let (ran, sent) = run(&Sandbox::new(), &line, "live-password\n");
    assert_eq!(ran.stdout, "shop: PASSWORD changed; the next apply or sync releases it\n");
    assert!(sent.contains(r#"{"name":"PASSWORD","value":"live-password"}"#), "{sent}");
}

#[test]
fn a_terminal_is_asked_before_a_file_replaces_a_stored_value() {
    for (value, flag, is_asked) in
        [("other", "", true), ("other", "--yes", false), ("live-password", "", false)]
    {
        let place = Sandbox::new();
        place.file(".env", &format!("PASSWORD={value}\nNEW=1\n"));
        let program = place.work().with_file_name("smrctl");
        let line = format!("{} var set shop --from-file .env {flag}", program.display());

        let typed = if is_asked { "y\n" } else { "" };
        let (ran, _) = run(&place, &["/usr/bin/script", "-qec", &line, "/dev/null"], typed);
        assert_eq!(ran.stdout.contains("values of PASSWORD. Replace them?"), is_asked, "{ran:?}");
    }
}
