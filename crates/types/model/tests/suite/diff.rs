//! Diffs between definitions, and the masking of confidential values in them.

use serde_json::json;
use smr_model::{
    Change, ChangeOp, Definition, MASK, SourceName, diff, is_scale_only, parse, redact,
};

fn read(kind: &str, rest: &str) -> Definition {
    let text = format!("kind: {kind}\nmeta: {{group: shop, name: web}}\n{rest}");
    let (mut definitions, _) =
        parse(&text, &SourceName::new("f.yaml")).into_result().unwrap_or_else(|issues| {
            panic!("{}", issues.iter().map(ToString::to_string).collect::<String>())
        });
    definitions.remove(0)
}

fn show(change: &Change) -> String {
    let value = |v: &Option<serde_json::Value>| v.as_ref().map_or(String::new(), |v| v.to_string());
    let op = match change.op {
        ChangeOp::Add => '+',
        ChangeOp::Remove => '-',
        ChangeOp::Replace => '~',
    };
    format!("{op} {} {}>{}", change.path, value(&change.old), value(&change.new))
}

fn check(kind: &str, old: &str, new: &str, expected: &[&str]) {
    let (old, new) = (read(kind, old), read(kind, new));
    let changes: Vec<String> = diff(&old, &new).iter().map(show).collect();
    assert_eq!(changes, expected);
}

#[test]
fn differences_are_pointers_with_both_values() {
    check(
        "containers",
        "spec: {image: nginx, tag: 1, envs: [A=1, B=2], user: root}",
        "spec: {image: nginx, tag: 2, envs: [A=1], labels: {a/b: c}}",
        &[
            "~ /spec/tag \"1\">\"2\"",
            "- /spec/envs/1 \"B=2\">",
            "- /spec/user \"root\">",
            "+ /spec/labels >{\"a/b\":\"c\"}",
        ],
    );
    check(
        "configuration",
        "spec: {data: {a/b~c: one}}",
        "spec: {data: {a/b~c: two}}",
        &["~ /spec/data/a~1b~0c \"one\">\"two\""],
    );
}

#[test]
fn secret_values_are_masked_keys_are_not() {
    check(
        "secret",
        "spec: {data: {password: hunter2, gone: hunter2}}",
        "spec: {data: {password: hunter3, more: hunter2}}",
        &[
            "- /spec/data/gone \"******\">",
            "~ /spec/data/password \"******\">\"******\"",
            "+ /spec/data/more >\"******\"",
        ],
    );
    check(
        "containers",
        "spec: {image: nginx}",
        "spec: {image: nginx, registryAuth: dTpodW50ZXIy}\ninitContainer: {image: a, registryAuth: dTpodW50ZXIy}",
        &[
            "+ /spec/registryAuth >\"******\"",
            "+ /initContainer >{\"image\":\"a\",\"registryAuth\":\"******\"}",
        ],
    );
}

#[test]
fn scaling_is_distinguished_from_other_changes() {
    let check = |old: &str, new: &str, expected: bool| {
        let (old, new) = (read("containers", old), read("containers", new));
        assert_eq!(is_scale_only(&old, &new), expected);
    };
    check("spec: {image: a}", "spec: {image: a, replicas: 3}", true);
    check("spec: {image: a}", "spec: {image: a, replicas: 1}", false);
    check("spec: {image: a}", "spec: {image: b, replicas: 3}", false);
    check("spec: {image: a, replicas: 0}", "spec: {image: a}", true);
    check("spec: {image: a}", "spec: {image: a, endpoint: vip}", true);
    check("spec: {image: a, endpoint: vip}", "spec: {image: a, endpoint: dns, replicas: 2}", true);
    check("spec: {image: a, endpoint: vip}", "spec: {image: b}", false);
    check("spec: {image: a}", "spec: {image: a, routes: [a.test]}", true);
    let port = |rest: &str| format!("spec: {{image: a, ports: [{{container: 80, {rest}}}]}}");
    let ingress = port("host: 81, mode: ingress");
    check(&ingress, &port("host: 82, mode: ingress, affinity: client, allow: ['::1']"), true);
    check(&ingress, &port(""), true);
    check(&ingress, &port("host: 81"), false);
    check(&ingress, &ingress.replace("80", "90"), false);
    check(&port("host: 81"), &port("host: 81, mode: host"), true);
    check(&port("host: 81"), &port("host: 82"), false);
}

#[test]
fn all_spellings_of_a_route_are_the_same_definition() {
    let routes = |text: &str| read("containers", &format!("spec: {{image: a, routes: {text}}}"));
    let long = routes("[{host: a.test}, {host: a.test, path: /Api}, {host: b.test, tls: off}]");
    assert_eq!(routes("[A.test./, a.TEST/Api/, {host: B.test, path: /, tls: 'off'}]"), long);
    let mut value = serde_json::to_value(&long).unwrap();
    assert_eq!(value["spec"]["routes"][0], json!({"host": "a.test"}));
    value["spec"]["routes"][1] = json!("a.test/Api");
    let parsed = smr_model::parse_value(&value, &SourceName::new("request"));
    assert_eq!(parsed.documents[0].definition, long);
}

#[test]
fn redacted_definitions_show_keys_only_and_are_recognised() {
    let check = |kind: &str, spec: &str, shown: serde_json::Value| {
        let definition = read(kind, &format!("spec: {spec}"));
        let mut redacted = serde_json::to_value(&definition).unwrap();
        redact(&mut redacted, definition.kind());
        assert_eq!(redacted["spec"], shown);
        (definition, serde_json::from_value::<Definition>(redacted).unwrap())
    };
    check("secret", "{data: {password: hunter2}}", json!({"data": {"password": MASK}}));
    let login = json!({"username": MASK, "password": MASK});
    check("httpauth", "{username: git, password: hunter2}", login);
    check("certkey", "{privateKey: hunter2}", json!({"privateKey": MASK}));
    let masked = json!({"image": "a", "registryAuth": MASK});
    let (pull, masked) = check("containers", "{image: a, registryAuth: dTpodW50ZXIy}", masked);
    assert!(!pull.is_masked() && masked.is_masked());
    assert!(!format!("{pull:?}").contains("dTpodW50ZXIy"));
    let template = json!({"image": "a", "registryAuth": "(( .auth ))"});
    check("containers", "{image: a, registryAuth: (( .auth ))}", template);
}
