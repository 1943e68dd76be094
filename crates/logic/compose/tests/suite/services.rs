//! Conversion of individual service fields, checked on the definitions as a node parses them.

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};
use smr_model::{
    SourceName, Spec, parse,
    spec::{CONTAINER_OPTIONS, OptionName},
};

/// Returns the `spec` of each `containers` object by name. All definitions must be valid.
pub(crate) fn specs(text: &str) -> Value {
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
pub(crate) fn web(fields: &str) -> Value {
    specs(&format!("services: {{web: {{image: web, {fields}}}}}\nvolumes: {{data: }}"))["web"]
        .take()
}

#[test]
fn every_option_with_a_key_is_copied() {
    for option in CONTAINER_OPTIONS {
        let OptionName::At(key) = option.compose else { continue };
        let (options, name) = (option.example(), option.name());
        let spec = web(&format!("{key}: {}", option.value(&options).unwrap()));
        assert_eq!(spec[&name], serde_json::to_value(&options).unwrap()[&name], "{key}");
    }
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

#[test]
fn a_restart_policy_keeps_the_limits_that_have_an_effect() {
    let limits = "delay: 5s, max_attempts: 3, window: 2m";
    for (deploy, expected) in [
        (
            format!("restart_policy: {{condition: on-failure, {limits}}}"),
            r#"["on-failure","5s",3,"2m"]"#,
        ),
        (format!("restart_policy: {{{limits}}}"), r#"[null,"5s",3,"2m"]"#),
        (format!("restart_policy: {{condition: none, {limits}}}"), r#"["never",null,null,null]"#),
        (
            "restart_policy: {delay: 0s, max_attempts: 0, window: 1s}".into(),
            "[null,null,null,null]",
        ),
        ("mode: replicated-job".into(), r#"["never",null,null,null]"#),
        (
            "mode: global-job, restart_policy: {condition: any}".into(),
            r#"["on-failure",null,null,null]"#,
        ),
        (
            "mode: replicated-job, restart_policy: {max_attempts: 2}".into(),
            r#"["on-failure",null,2,null]"#,
        ),
    ] {
        let spec = web(&format!("deploy: {{{deploy}}}"));
        let found =
            ["restart", "restartDelay", "restartAttempts", "restartWindow"].map(|it| &spec[it]);
        assert_eq!(json!(found).to_string(), expected, "{deploy}");
    }
}

#[test]
fn a_job_is_not_held_up_by_its_health_check() {
    let spec = web("deploy: {mode: replicated-job}, healthcheck: {test: 'true'}");
    assert!(spec["readiness"].is_null() && !spec["healthcheck"].is_null());
}

#[test]
fn a_rollback_has_its_own_pace() {
    let spec = web("deploy: {rollback_config: {parallelism: 0, delay: 1s, order: any}}");
    assert_eq!(spec["rollback"], json!({ "parallelism": 0, "delay": "1s" }));
}

#[test]
fn only_the_placeholders_of_swarm_become_templates() {
    for (mode, value, expected) in [
        ("replicated", "{{.Node.Hostname}}-{{ .Task.Slot }}", "(( .node ))-(( .index ))"),
        ("global", "{{.Task.Slot}}", "(( .nodeId ))"),
        ("replicated", "{{.Task.Name}}", "shop_web.(( .index )).(( .taskId ))"),
        ("replicated", "{{.Service.Name}} {{.Node.Platform.OS}}", "shop_web linux"),
        ("replicated", r#"{{.Service.Labels.a}}{{index .Service.Labels "a"}}"#, r#"(( "((" ))"#),
        (
            "replicated",
            "$${{.Task.ID}}(({{.Node.ID}}",
            r#"(( "$" ))(( .taskId ))(( "((" ))(( .nodeId ))"#,
        ),
        (
            "replicated",
            "{{ .Name }} {{.Service.Labels.b}} }} {{",
            "{{ .Name }} {{.Service.Labels.b}} }} {{",
        ),
        ("replicated", "{{{.Task.Slot}}} {{.Task}}", "{(( .index ))} {{.Task}}"),
    ] {
        let deploy = format!("deploy: {{mode: {mode}, labels: {{a: (}}}}");
        let labels = "labels: {b: '{{.Task.ID}}'}";
        let spec = web(&format!("{deploy}, environment: {{A: '{value}'}}, {labels}"));
        assert_eq!(spec["envs"][0], format!("A={expected}"), "{value}");
        assert_eq!(spec["labels"]["b"], "{{.Task.ID}}");
    }
}

#[test]
fn each_replica_can_have_its_own_host_name_and_volumes() {
    let spec = specs(
        "services:
           db:
             image: db
             hostname: 'db-{{.Task.Slot}}'
             deploy: {replicas: 2}
             volumes: ['data:/data', '/srv/{{.Node.Hostname}}:/logs']
volumes: {data: {name: '{{.Service.Name}}-{{.Task.Slot}}'}}",
    )["db"]
        .take();
    assert_eq!((&spec["hostname"], &spec["aliases"]), (&json!("db-(( .index ))"), &Value::Null));
    let data = json!({ "type": "volume", "name": "shop_db-(( .index ))", "mountPoint": "/data" });
    assert_eq!(
        (&spec["volumes"][0], &spec["volumes"][1]["hostPath"]),
        (&data, &json!("/srv/(( .node ))"))
    );
}

#[test]
fn the_hint_for_replicas_that_share_a_volume_works_in_a_compose_file() {
    let shared = "kind: containers\nmeta: {group: shop, name: web}\n\
        spec: {image: web, replicas: 2, volumes: [{type: volume, name: files, mountPoint: /files}]}";
    let issues = parse(shared, &SourceName::new("shared")).issues;
    let said: String = issues.iter().map(ToString::to_string).collect();
    let name = said.split('`').find(|part| part.starts_with("name: ")).expect(&said);

    let services =
        "services: {web: {image: web, deploy: {replicas: 2}, volumes: ['files:/files']}}";
    let specs = specs(&format!("{services}\nvolumes: {{files: {{{name}}}}}"));
    assert_eq!(specs["web"]["volumes"][0]["name"], "shop_web-files-(( .index ))");
}

#[test]
fn a_directory_that_is_named_like_a_placeholder_stays_in_use() {
    let text = "services: {db: {image: db, volumes: ['/srv/{{.Task.Slot}}:/data']}}";
    let files = [("compose.yaml", text), ("/srv/{{.Task.Slot}}/table", "rows")];
    let files = MemoryFiles(files.map(|(name, text)| (name.into(), text.into())).into());
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
    let local = ConvertOptions { local: true, ..ConvertOptions::default() };
    let lines = convert(&project, local, &files, &mut report).pop().unwrap().lines;
    assert!(lines.iter().any(|line| line.text.contains("/srv/{{.Task.Slot}}")), "{lines:?}");
    convert(&project, ConvertOptions::default(), &files, &mut report);
    assert!(
        format!("{:?}", report.issues).contains("move it first"),
        "it cannot be seen from afar"
    );
}

#[test]
fn the_options_of_mounts_are_obeyed() {
    let mounts = &web(
        "volumes: [{type: bind, source: /mnt, target: /a, bind: {create_host_path: false, propagation: rslave}}, \
        {type: volume, source: data, target: /b, volume: {nocopy: true, subpath: inner}}]",
    )["volumes"];
    assert_eq!(
        json!([
            mounts[0]["noCreate"],
            mounts[0]["propagation"],
            mounts[1]["noCopy"],
            mounts[1]["subdirectory"]
        ]),
        json!([true, "rslave", true, "inner"])
    );
}

#[test]
fn odd_values_that_compose_accepts_are_accepted() {
    let spec = web(
        "platform: '', hostname: 'git.example.com:8929', volumes: ['./dnsmasq.d:/etc/dnsmasq.d']",
    );
    assert_eq!(spec["hostname"], "git.example.com:8929");
}

/// A field that is parsed and then dropped changes the meaning of a file in silence.
#[test]
fn every_field_changes_the_definition_or_gets_a_message() {
    const VALUES: [&str; 17] = [
        "[{command: a}]",
        "all",
        "{service: a}",
        "true",
        "2",
        "2s",
        "host",
        "always",
        "[a]",
        "[a=b]",
        "[/a]",
        "['80']",
        "{a: 1}",
        "{driver: a}",
        "{replicas: 2}",
        "{test: a}",
        "[a.example.com]",
    ];
    let outcome = |line: String| {
        let text = format!(
            "services:\n  a: {{image: a, user: a}}\n  web:\n    <<: {{image: a}}\n    {line}\nnetworks: {{a: }}\n\
            configs: {{a: {{file: a}}}}\nsecrets: {{a: {{file: a}}}}"
        );
        let files =
            MemoryFiles([("compose.yaml".into(), text.into()), ("a".into(), "A=1".into())].into());
        let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
        let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
        (!report.has_errors()).then(|| {
            let definitions = convert(&project, ConvertOptions::default(), &files, &mut report);
            let lines = definitions.into_iter().flat_map(|it| it.lines);
            (lines.map(|it| it.text).collect::<String>(), report.issues.len())
        })
    };
    let plain = outcome(String::new()).unwrap();
    let is_silent = |field: &&str| {
        VALUES.iter().filter_map(|value| outcome(format!("{field}: {value}"))).all(|it| it == plain)
    };
    let silent: Vec<_> = smr_compose::Service::FIELDS.iter().copied().filter(is_silent).collect();
    // One is for the client's terminal, and the other means nothing without `cpu_quota`.
    assert_eq!(silent, ["attach", "cpu_period"]);
}

#[test]
fn a_step_has_the_surroundings_of_its_service_and_none_of_its_duties() {
    let all = specs(
        "services:
  db: {image: db}
  web:
    build: .
    entrypoint: serve
    networks: {default: {aliases: [site]}}
    ports: ['8080:80']
    x-routes: [shop.test]
    x-jobs: [{name: a, cron: '@daily', command: [a]}]
    labels: {traefik.enable: 'true'}
    healthcheck: {test: 'true'}
    environment: {A: a, B: b}
    depends_on: [db]
    volumes: ['data:/data', /cache]
    deploy: {replicas: 3}
    post_start: [{command: warm}]
    x-smr: {ignore: [unprepared_volumes]}
    pre_start: [{command: migrate, environment: {B: c}}, {image: 'seed:1', user: root}]
volumes: {data: }",
    );
    let (first, second) = (&all["web-pre-1"], &all["web-pre-2"]);
    assert_eq!(
        json!([first["image"], first["envs"], first["restart"]]),
        json!(["shop-web", ["A=a", "B=c"], "never"])
    );
    assert_eq!(json!([second["image"], second["user"]]), json!(["seed", "root"]));
    for field in
        ["entrypoint", "aliases", "ports", "routes", "jobs", "labels", "readiness", "postStart"]
    {
        assert!(first[field].is_null() && !all["web"][field].is_null(), "{field}");
    }
    let names = |list: &Value| {
        list.as_array().unwrap().iter().map(|it| it["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&first["volumes"]), ["data"]);
    assert_eq!(names(&second["dependencies"]), ["db", "web-pre-1"]);
    assert_eq!(names(&all["web"]["dependencies"]), ["db", "web-pre-1", "web-pre-2"]);
}

/// Returns one field of each service's `spec`, for a project with these top-level keys.
fn inherited(field: &str, top: &str, services: &str) -> Value {
    let all = specs(&format!("{top}\nservices:\n{services}\nvolumes: {{data: , files: , own: }}"));
    let having = all.as_object().unwrap().iter().filter(|(_, spec)| !spec[field].is_null());
    Value::Object(having.map(|(name, spec)| (name.clone(), spec[field].clone())).collect())
}

#[test]
fn automatic_updates_have_short_forms_and_steps_do_not_inherit_them() {
    let services = "
  web: {image: i, x-auto-update: '0 4 * * *', pre_start: [{command: [migrate]}]}
  db: {image: i, volumes: ['data:/data'], x-auto-update: notify}
  cache: {image: i, x-auto-update: off}";
    assert_eq!(
        inherited("autoUpdate", "", services),
        json!({"web": {"cron": "0 4 * * *"}, "db": {"notify": true}})
    );
}

#[test]
fn each_volume_is_saved_by_one_writer_with_the_settings_of_the_project() {
    let services = "
  init: {image: i, volumes: ['files:/files']}
  web: {image: i, volumes: ['files:/files'], depends_on: {init: {condition: service_completed_successfully}}}
  worker: {image: i, volumes: ['files:/in', 'own:/own']}
  helper: {image: i, volumes: ['files:/files']}
  db: {image: i, volumes: ['data:/data'], pre_start: [{command: [migrate]}], x-backup: {mode: stop}}
  cache: {image: i, volumes: [/cache], x-backup: off}
  scratch: {image: i, volumes: [/tmp], labels: {io.smr.movable: /tmp}}
  proxy: {image: i, volumes: ['files:/files:ro', '/var/run/docker.sock:/var/run/docker.sock']}";
    assert_eq!(
        inherited("backup", "x-backup: {to: ops/offsite, mode: live}", services),
        json!({
            "web": {"to": "ops/offsite", "mode": "live"},
            "worker": {"to": "ops/offsite", "mode": "live", "exclude": ["/in"]},
            "db": {"to": "ops/offsite", "mode": "stop"},
        })
    );
}

#[test]
fn no_inherited_backup_leaves_out_all_that_it_should_save() {
    let services = "
  web: {image: i, volumes: ['files:/files']}
  worker: {image: i, volumes: ['files:/app', 'own:/app/own']}
  cache: {image: i, volumes: ['data:/cache/pages']}";
    let settings = json!({"to": "ops/offsite", "exclude": ["/cache"]});
    assert_eq!(
        inherited("backup", "x-backup: {to: ops/offsite, exclude: [/cache]}", services),
        json!({"web": settings, "worker": settings})
    );
}

#[test]
fn a_service_that_may_write_to_a_single_file_inherits_the_backup_without_its_commands() {
    let services = "
  web: {image: i, volumes: ['files:/files']}
  admin: {image: i, volumes: ['./web.env:/state']}
  worker: {image: i, volumes: ['./web.env:/state', 'files:/files']}
  proxy: {image: i, volumes: ['./web.env:/state:ro']}";
    assert_eq!(
        inherited("backup", "x-backup: {to: ops/offsite, mode: stop, before: [sync]}", services),
        json!({
            "web": {"to": "ops/offsite", "mode": "stop", "before": ["sync"]},
            "admin": {"to": "ops/offsite"},
            "worker": {"to": "ops/offsite", "exclude": ["/files"]},
        })
    );
}

#[test]
fn a_top_level_key_with_an_anchor_is_only_a_template() {
    let services = "
  db: {image: i, volumes: ['data:/data'], x-backup: *nightly}
  web: {image: i, volumes: ['files:/files']}";
    assert_eq!(
        inherited("backup", "x-backup: &nightly {to: ops/offsite}", services),
        json!({"db": {"to": "ops/offsite"}})
    );
}

#[test]
fn services_share_the_standby_of_the_project_unless_they_need_another_copy() {
    let services = "
  db: {image: i, volumes: ['data:/data']}
  web: {image: i, volumes: ['files:/files'], x-standby: {maxLoss: 1h}}
  archive: {image: i, volumes: ['own:/own'], x-standby: {node: n3}}
  cache: {image: i, volumes: [/cache], x-standby: off}
  proxy: {image: i}";
    let found = inherited("standby", "x-standby: {node: n2}", services);
    let summary = found.as_object().unwrap().iter().map(|(name, standby)| {
        (name.clone(), json!([standby["node"], standby["together"] == true]))
    });
    assert_eq!(
        Value::Object(summary.collect()),
        json!({"db": ["n2", true], "web": ["n2", true], "archive": ["n3", false]})
    );
}
