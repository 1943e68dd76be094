//! Unambiguous alternative syntax is accepted: definitions in the style of Compose, Kubernetes and
//! simplecontainer's documentation.

use smr_model::{Definition, Parsed, SourceName, canonical_json, parse, parse_value, to_yaml};

fn read(text: &str) -> Parsed {
    parse(text, &SourceName::new("f.yaml"))
}

/// Parses `text` and returns the definitions and warnings.
#[track_caller]
fn taken(text: &str) -> (Vec<Definition>, Vec<String>) {
    match read(text).into_result() {
        Ok((definitions, warnings)) => {
            (definitions, warnings.iter().map(ToString::to_string).collect())
        }
        Err(issues) => panic!("{issues:?}\n{text}"),
    }
}

fn containers(spec: &str) -> String {
    format!("kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: nginx\n{spec}")
}

/// Asserts that both specifications are equivalent and that the first causes no warning.
#[track_caller]
fn same(written: &str, meant: &str) {
    let (written, warnings) = taken(&containers(written));
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(canonical_json(&written[0]), canonical_json(&taken(&containers(meant)).0[0]));
}

#[test]
fn field_names_of_other_tools_are_accepted_as_aliases() {
    same("  mem_limit: 64m\n  cmd: [a]", "  memory: 64MiB\n  args: [a]");
    same("  environment: {LEVEL: debug, PORT: 80}", "  envs: [LEVEL=debug, PORT=80]");
    same("  env:\n    - {name: A, value: 'x: y'}\n    - B=2", "  envs: ['A=x: y', B=2]");
    same("  capabilities: {add: [NET_ADMIN]}", "  capabilities: [NET_ADMIN]");
    same("  restartPolicy: OnFailure\n  runAsUser: 5", "  restart: on-failure\n  user: '5'");
    same("  readOnlyRootFilesystem: true", "  readOnly: true");
}

#[test]
fn ports_keep_their_address_and_protocol() {
    let meant = "  ports: [{container: 53/udp, host: '127.0.0.1:5353'}]";
    same("  ports: [{container: 53, host: 5353, hostIP: 127.0.0.1, protocol: UDP}]", meant);
    same("  ports: [{target: 53, published: 5353, host_ip: 127.0.0.1, protocol: udp}]", meant);
    same("  ports: ['127.0.0.1:5353:53/udp']", meant);
    same("  ports: [{containerPort: 80, protocol: TCP}]", "  ports: [{container: 80}]");
    let six = "  ports: [{container: 80, host: '[::1]:8080'}]";
    same("  ports: [{container: 80, host: 8080, hostIP: '::1'}]", six);
    same("  ports: [8080:80]", "  ports: [{container: 80, host: 8080}]");
}

#[test]
fn mounts_stay_read_only() {
    let meant = "  volumes: [{hostPath: /srv, mountPoint: /www, readOnly: true}]";
    same("  volumes: [{hostPath: /srv, mountPoint: /www, ro: true}]", meant);
    same("  volumes: [{type: bind, source: /srv, target: /www, read_only: true}]", meant);
    same("  volumes: ['/srv:/www:ro,z']", meant);
    let named = "  volumes: [{type: volume, name: data, mountPoint: /data}]";
    same("  volumes: ['data:/data']", named);
    same("  volumes: [{type: volume, source: data, destination: /data}]", named);
}

#[test]
fn checks_accept_cmd_and_cmd_shell_prefixes() {
    let plain = "  healthcheck: {command: ['true']}\n  liveness: [{command: [a, b]}]";
    same("  healthcheck: {test: [CMD, 'true']}\n  liveness: [{command: [CMD, a, b]}]", plain);
    let shell = "  healthcheck: {command: [/bin/sh, -c, a || b]}";
    same("  healthcheck: {command: [CMD-SHELL, a || b]}", shell);
    same("  healthcheck: {test: a || b}", shell);
}

#[test]
fn a_mode_is_octal_in_every_notation() {
    let files = |permissions: &str| {
        let mount = "group: a, name: b, key: k, mountPoint: /a";
        format!("  resources: [{{{mount}, permissions: {permissions}}}]")
    };
    for (written, meant) in [
        ("644", "0644"),
        ("'644'", "0644"),
        ("'0644'", "0644"),
        ("0o644", "0644"),
        ("420", "0644"),
        ("600", "0600"),
        ("384", "0600"),
        ("755", "0755"),
        ("493", "0755"),
        ("511", "0777"),
        ("400", "0400"),
    ] {
        let meant = files(&format!("{{permissions: {meant}}}"));
        same(&files(&format!("{{permissions: {written}}}")), &meant);
        same(&files(&format!("{{mode: {written}}}")), &meant);
        same(&files(written), &meant);
    }
    let (definitions, _) = taken(&containers(&files("{permissions: 0644}")));
    let yaml = to_yaml(&definitions[0]);
    assert!(yaml.contains("0644"), "{yaml}");
    assert_eq!(taken(&yaml).0, definitions);
}

#[test]
fn stored_modes_are_not_reinterpreted() {
    let mut value = serde_json::json!({
        "kind": "containers", "meta": {"group": "a", "name": "b"},
        "spec": {"image": "x", "envs": ["A=1", "A=2"], "resources": [{"group": "a", "name": "b",
            "key": "k", "mountPoint": "/a", "permissions": {"permissions": 400}}]},
    });
    let read = |value: &serde_json::Value| {
        let parsed = parse_value(value, &SourceName::new("patch"));
        let output =
            parsed.issues.iter().map(|i| format!("{}: {i}", i.severity)).collect::<Vec<_>>();
        (parsed.documents.into_iter().next().expect("a definition").definition, output)
    };
    let (definition, output) = read(&value);
    assert!(canonical_json(&definition).contains("\"permissions\":400"));
    assert_eq!(
        output,
        [
            "warning: patch: spec.envs[1]: `A` is set twice, first in `envs[0]`; remove one of the two"
        ]
    );
    value["spec"]["resources"][0]["permissions"]["permissions"] = 644.into();
    assert!(canonical_json(&read(&value).0).contains("\"permissions\":644"));
    assert_eq!(smr_model::ambiguous_mode(&value), Some(644));
}

#[test]
fn numbers_keep_their_digits() {
    same("  replicas: 010\n  readOnly: 'yes'", "  replicas: 10\n  readOnly: true");
    same("  replicas: '3'", "  replicas: 3");
    let custom = "kind: custom\nmeta: {group: a, name: b}\nspec: {tag: 1.10, code: 01234, size: 7}";
    let yaml = to_yaml(&taken(custom).0[0]);
    assert!(yaml.ends_with("spec:\n  code: \"01234\"\n  size: 7\n  tag: \"1.10\"\n"), "{yaml}");
}

#[test]
fn wrapped_credentials_are_joined() {
    let auth = "cm9ib3Q6bm90LW9uLWEtbGlzdA==";
    let (one, two) = auth.split_at(12);
    same(&format!("  registryAuth: |\n    {one}\n    {two}"), &format!("  registryAuth: {auth}"));
}

#[test]
fn lists_of_objects_are_definitions() {
    let object = |name: &str| {
        format!("kind: configuration\nmeta: {{group: a, name: {name}}}\nspec: {{data: {{k: v}}}}\n")
    };
    let (plain, _) = taken(&format!("{}---\n{}---\n{}", object("x"), object("y"), object("z")));
    let wrapped: Vec<serde_json::Value> = plain[..2]
        .iter()
        .map(|definition| serde_json::json!({"definition": definition, "generation": 3}))
        .collect();
    let yaml = smr_model::value_to_yaml(&wrapped);
    let (listed, warnings) = taken(&format!("{yaml}---\n{}", object("z")));
    assert_eq!((listed, warnings.len()), (plain, 0));
    let items = serde_json::json!({"revision": 5, "items": wrapped}).to_string();
    assert_eq!(taken(&items).0.len(), 2);
    let numbers: Vec<usize> = read(&items).documents.iter().map(|d| d.number).collect();
    assert_eq!(numbers, [1, 2]);
}

#[test]
fn cr_line_endings_are_accepted() {
    let text = "# a comment\nkind: volume\nmeta:\n  group: a\n  name: b\n";
    assert_eq!(taken(&text.replace('\n', "\r")).0, taken(text).0);
    assert_eq!(taken(&text.replace('\n', "\r\n")).0, taken(text).0);
}

#[test]
fn invisible_characters_are_reported() {
    let output = |data: &str| {
        let text = format!("kind: secret\nmeta: {{group: a, name: b}}\nspec:\n  data:\n{data}\n");
        let parsed = read(&text);
        let issues: Vec<String> = parsed
            .issues
            .iter()
            .map(|i| format!("{} {}:{} {}; {}", i.severity, i.line, i.column, i.message, i.hint))
            .collect();
        assert!(!issues.concat().contains("hunter2"), "{issues:?}");
        issues.join("\n")
    };
    for (data, expected) in [
        ("    a: hunter2\u{a0} ", "warning 5:8 ends with a no-break space; "),
        ("    a: \"\u{200b}hunter2\"", "warning 5:8 begins with a zero-width space; "),
        ("    a: hunter2\u{a0}# old", "warning 5:8 has a no-break space before `#`"),
        (
            "    a:\u{a0}hunter2",
            "error 5:5 expected a mapping, found another value (not shown); a no-",
        ),
        ("    a:\u{a0}hunter2\n    b: c", "error 5:6 not valid YAML: a no-break space follows `:`"),
        ("\u{a0}\u{a0} a: hunter2", "error 5:1 a no-break space precedes this key; indent"),
        ("    a\u{a0}: hunter2", "error 5:5 a no-break space is between this key and its `:`"),
    ] {
        let output = output(data);
        assert!(output.contains(expected), "{data:?}: {output}");
    }
    // No warning for explicit escapes, multi-line file contents or characters inside a value.
    for data in ["    a: \"x\\u00a0\"", "    a: |\n      x\u{a0}\n      y", "    a: 10\u{a0}000 #5"]
    {
        assert_eq!(output(data), "", "{data:?}");
    }
}

#[test]
fn documented_definitions_are_accepted() {
    let (definitions, warnings) = taken(
        "kind: Volume\nmeta: {group: shop, name: data}\nspec: {driver: local}\n---\n\
         kind: gitops\nprefix: simplecontainers.io/v1\nmeta: {group: shop, name: apps}\nspec:\n  \
         repoURL: git@git.shop.example/team/apps.git\n  directoryPath: ./apps\n  \
         certKeyRef: {prefix: simplecontainers.io/v1, group: shop, name: key}\n  \
         httpAuthRef: {prefix: simplecontainers.io/v1, group: shop, name: login}\n---\n\
         kind: containers\nmeta: {group: shop, name: web}\nspec:\n  image: nginx\n  \
         command: [/bin/sh, -c]\n  args: [nginx]\n",
    );
    assert_eq!(definitions[0].prefix, "simplecontainer.io/v1");
    assert!(canonical_json(&definitions[1]).contains("git@git.shop.example:team/apps.git"));
    assert!(canonical_json(&definitions[2]).contains("\"entrypoint\":[\"/bin/sh\",\"-c\"]"));
    assert_eq!(warnings.len(), 3, "{warnings:?}");
}
