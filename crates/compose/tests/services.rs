//! Conversion of individual service fields, checked on the definitions as a node parses them.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};
use smr_model::{SourceName, Spec, parse};

/// Returns the `spec` of each `containers` object by name. All definitions must be valid.
fn specs(text: &str) -> Value {
    let files = [("compose.yaml", text), ("web.env", "URL=postgres://${DB_HOST}/app\n")];
    let files = MemoryFiles(files.map(|(name, text)| (name.into(), text.into())).into());
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
    let definitions = convert(&project, ConvertOptions::default(), &files, &mut report);
    assert!(!report.has_errors(), "{:?}", report.issues);
    let mut specs = json!({});
    for definition in definitions {
        let lines: Vec<&str> = definition.lines.iter().map(|it| it.text.as_str()).collect();
        let parsed = parse(&lines.join("\n"), &SourceName::new("converted"));
        assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
        if let Spec::Containers(spec, _) = &parsed.documents[0].definition.spec {
            specs[definition.name] = serde_json::to_value(spec).unwrap();
        }
    }
    specs
}

/// Returns the `spec` of one service with these fields.
fn web(fields: &str) -> Value {
    specs(&format!("services: {{web: {{image: web, {fields}}}}}\nvolumes: {{data: }}"))["web"]
        .take()
}

#[test]
fn a_shell_runs_a_health_check_of_several_words() {
    let spec = web("healthcheck: {test: [CMD-SHELL, test -d /tmp, '||', exit 1]}");
    assert_eq!(
        spec["healthcheck"]["command"],
        json!(["/bin/sh", "-c", "test -d /tmp", "||", "exit 1"])
    );
}

#[test]
fn a_command_is_split_without_a_shell() {
    for (text, words) in [
        ("sleep 9 > /dev/null 2>&1", json!(["sleep", "9"])),
        ("sleep 9 2>&1", json!(["sleep", "9"])),
        ("sh -c 'a > b' \\; ''", json!(["sh", "-c", "a > b", ";", ""])),
        ("paint #fff \"a\\.b\"", json!(["paint", "#fff", "a.b"])),
        ("a \\\n b", json!(["a", "b"])),
        ("--rule=Host(`a`) b", json!(["--rule=Host(`a`)", "b"])),
    ] {
        assert_eq!(web(&format!("command: {}", json!(text)))["args"], words, "{text}");
    }
}

#[test]
fn an_env_file_sees_the_environment_of_its_service() {
    let spec = web("env_file: web.env, environment: {DB_HOST: db}");
    assert_eq!(spec["envs"], json!(["URL=postgres://db/app", "DB_HOST=db"]));
}

#[test]
fn other_spellings_give_the_same_definition() {
    for (one, other) in [
        ("network_mode: default", "network_mode: bridge"),
        ("network_mode: host, networks: []", "network_mode: host"),
        ("network_mode: '', dns: ''", ""),
        ("volumes: ['data:/data:rwz']", "volumes: ['data:/data']"),
        ("volumes: ['data:/data:ro,U']", "volumes: ['data:/data:ro']"),
        ("pull_policy: refresh", "pull_policy: missing"),
        ("ports: ['0:80/']", "ports: [80]"),
        ("environment: {A: True, B: 'True'}", "environment: [A=true, B=True]"),
    ] {
        assert_eq!(web(one), web(other), "{one}");
    }
}

#[test]
fn a_service_in_the_network_of_another_has_no_other_and_follows_it() {
    let specs = specs(
        "services:
  loader: {image: loader, network_mode: 'service:My_Tunnel', container_name: downloads}
  My_Tunnel: {image: tunnel, ports: ['8080:8080']}",
    );
    let loader = &specs["loader"];
    assert_eq!(loader["network_mode"], "container:shop-my-tunnel-1");
    assert_eq!((loader.get("networks"), loader.get("aliases")), (None, None));
    assert_eq!(loader["dependencies"][0]["name"], "my-tunnel");
    assert_eq!(loader["placement"]["affinity"], json!(["containers/shop/my-tunnel"]));
    assert_eq!(specs["my-tunnel"]["placement"], json!({"strategy": "spread"}));
}

#[test]
fn only_names_that_do_not_fit_are_shortened() {
    let long = "thumbnails-subscription-consumer-counters";
    let (fits, key) = ("a".repeat(35), "k".repeat(64));
    let specs = specs(&format!(
        "name: photo-library-self-hosted
services:
  {long}: {{image: a, scale: 10, networks: [{key}], configs: [{key}]}}
  {long}-2: {{image: a, volumes: ['{key}:/a', './{key}:/b', /{key}]}}
  {fits}: {{image: a, pid: 'service:{long}'}}
networks: {{{key}: }}
volumes: {{{key}: }}
configs: {{{key}: {{content: a}}}}"
    ));
    let short = "thumbnails-subscription-co-e3fbb5";
    assert_eq!(specs[short]["aliases"], json!([long]), "{specs}");
    assert_eq!(specs[&fits]["dependencies"][0]["name"], short);
    assert_eq!(specs[&fits]["pidMode"], format!("container:photo-library-self-hosted-{short}-1"));
}
