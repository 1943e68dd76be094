//! `registry login` against a fake cluster.

use serde_json::json;

use crate::{
    fake::{Fake, ok},
    run::Sandbox,
};

#[test]
fn a_login_with_a_short_lived_token_says_when_it_expires() {
    let place = Sandbox::new();
    Fake::start(&place, |_| ok(&json!({ "revision": 3, "results": [] })));
    let login = |user: &str| {
        let command = ["smrctl", "registry", "login", "registry.test", "--no-check"];
        let credentials = ["--username", user, "--password-stdin"];
        let ran = place.run_with(&[&command[..], &credentials[..]].concat(), "s3cret\n");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(ran.stdout, format!("registry.test: all nodes pull as `{user}`\n"));
        ran.stderr
    };
    let output = login("AWS");
    assert!(output.contains("this Amazon ECR token expires within 12 hours"), "{output}");
    let output = login("kim");
    assert!(!output.contains("token expires"), "{output}");
}
