//! The password of a route, and `x-canary`: what needs no second file.

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};
use smr_model::{SourceName, parse};

const SECRETS: &str = "secrets: {file: {file: password.txt}, variable: {environment: PASSWORD}, \
                       outside: {external: true}}";

/// Returns the valid definitions of a service with these fields, by kind, or the errors.
fn definitions(fields: &str) -> Result<Value, String> {
    let text = format!("services: {{web: {{image: web, {fields}}}}}\n{SECRETS}\n");
    let files = [("compose.yaml".into(), text.into()), ("password.txt".into(), "filed\n".into())];
    let files = MemoryFiles(files.into());
    let variables = vec![[("PASSWORD".to_owned(), "hunter2 ((".to_owned())].into()];
    let options = Options { directory_name: "shop".to_owned(), variables, ..Options::default() };

    let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
    let converted = convert(&project, ConvertOptions::default(), &files, &mut report);
    if report.has_errors() {
        return Err(report.issues.iter().map(ToString::to_string).collect());
    }

    let mut by_kind = json!({});
    for definition in converted {
        let lines: Vec<&str> = definition.lines.iter().map(|it| it.text.as_str()).collect();
        let parsed = parse(&lines.join("\n"), &SourceName::new("converted"));
        assert!(!parsed.has_errors(), "{:?}", parsed.issues);
        by_kind[definition.kind] = json!(parsed.documents[0].definition);
    }
    Ok(by_kind)
}

fn guarded(auth: &str) -> Result<Value, String> {
    definitions(&format!("x-routes: [{{host: shop.test, path: /admin, auth: {{{auth}}}}}]"))
}

#[test]
fn a_password_is_only_in_an_object_whose_name_depends_on_the_route_alone() {
    for (written, password) in [
        ("password: '${PASSWORD}'", "hunter2 (("),
        ("password: 0.10", "0.10"),
        ("passwordSecret: variable", "hunter2 (("),
        ("passwordSecret: file", "filed"),
    ] {
        let mut all = guarded(&format!("username: staff, {written}")).unwrap();
        let login = all["httpauth"].take();
        assert_eq!(login["spec"], json!({"username": "staff", "password": password}));

        let name = "login-shop.test-admin";
        assert_eq!(login["meta"]["name"], name);
        assert_eq!(
            all["containers"]["spec"]["routes"][0]["auth"],
            json!({"group": "shop", "name": name})
        );
        let others = all.to_string();
        assert!(!others.contains(password) && !others.contains("staff"), "{others}");
    }
}

#[test]
fn a_login_that_cannot_be_read_is_refused_without_its_password() {
    for (auth, expected) in [
        ("user: staff, password: hunter2", "unknown, extra or nested"),
        ("group: shop, name: staff, password: hunter2", "unknown, extra or nested"),
        ("username: staff, password: hunter2, passwordSecret: file", "unknown, extra or nested"),
        ("username: staff, password: [hunter2]", "unknown, extra or nested"),
        ("username: staff, passwordSecret: missing", "is no secret"),
        ("username: staff, passwordSecret: outside", "is no secret"),
    ] {
        let error = guarded(auth).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{auth}: {error}");
    }
}

#[test]
fn a_canary_joins_the_other_update_settings() {
    let update = |deploy: &str| {
        let all = definitions(&format!("x-canary: 1, deploy: {{replicas: 3, {deploy}}}"));
        all.unwrap()["containers"]["spec"]["update"].take()
    };

    assert_eq!(update(""), json!({"canary": 1}));
    assert_eq!(
        update("update_config: {failure_action: rollback}"),
        json!({"canary": 1, "onFailure": "rollback"})
    );
}

#[test]
fn a_login_in_one_string_is_refused_without_its_password() {
    let errors =
        definitions("x-routes: [{host: shop.test, auth: 'staff:${PASSWORD}'}]").unwrap_err();
    assert!(errors.contains("username: NAME") && !errors.contains("hunter2"), "{errors}");
}
