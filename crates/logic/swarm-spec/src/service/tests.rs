//! Tests of service conversion, with specs as the `docker` command sends them.

use jiff::Timestamp;
use serde_json::json;
use smr_model::{Rollout, RolloutState, docker_names::swarm_node_id};

use super::*;

struct Cluster;

impl Names for Cluster {
    fn network(&self, reference: &str) -> Option<(String, NetworkRef)> {
        let name = reference.trim_start_matches("id-");
        let group = if name == "host" { "" } else { "docker" }.to_owned();
        let network = NetworkRef { group, name: name.to_owned(), ..NetworkRef::default() };
        ["front", "back", "host"].contains(&name).then(|| (format!("id-{name}"), network))
    }

    fn data(&self, kind: Kind, id: &str) -> Option<(ObjectKey, String)> {
        (id == "known").then(|| (ObjectKey::new(kind, "docker", "key"), "data".to_owned()))
    }

    fn node(&self, id: &str) -> Option<String> {
        (id == swarm_node_id("n1")).then(|| "n1".to_owned())
    }

    fn published_ports(&self) -> BTreeMap<(u16, Protocol), PortOwner> {
        let owner = |is_ingress| PortOwner { name: "other".into(), id: "o".into(), is_ingress };
        BTreeMap::from([((30000, Protocol::Tcp), owner(true)), ((81, Protocol::Tcp), owner(false))])
    }
}

/// Sets the value at a dotted path. `C` stands for the container's spec, and `T` for the task's.
fn set(spec: &mut Value, path: &str, value: Value) {
    let step = |at: &'_ str| match at {
        "C" => vec!["TaskTemplate".to_owned(), "ContainerSpec".to_owned()],
        "T" => vec!["TaskTemplate".to_owned()],
        key => vec![key.to_owned()],
    };
    *path.split('.').flat_map(step).fold(spec, |at, key| &mut at[key]) = value;
}

fn spec(fields: &[(&str, Value)]) -> Value {
    let mut spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx:1"}}});
    for (path, value) in fields {
        set(&mut spec, path, value.clone());
    }
    spec
}

fn create(fields: &[(&str, Value)]) -> Definition {
    to_definition(&spec(fields), "sid", &Cluster).unwrap().0
}

/// Applies an update that changes one field of the spec that the client sees.
fn change(running: &Definition, path: &str, value: Value) -> Result<Definition> {
    let mut spec = current_spec(running);
    set(&mut spec, path, value);
    Ok(updated(running, &spec, "sid", None, &Cluster)?.0)
}

fn field(definition: &Definition, pointer: &str) -> Value {
    json!(definition)["spec"].pointer(pointer).cloned().unwrap_or_default()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn what_swarm_accepts_is_accepted_and_what_differs_is_reported() {
    let generic = json!([{"DiscreteResourceSpec": {"Kind": "ssd", "Value": 2}},
        {"NamedResourceSpec": {"Kind": "mpi", "Value": "new"}}]);
    let sent = spec(&[
        (
            "T.Resources",
            json!({"Limits": {"NanoCPUs": 4_000_000}, "Reservations": {"GenericResources": generic}}),
        ),
        ("T.Placement.Preferences", json!([{"Spread": {"SpreadDescriptor": "com.example.zone"}}])),
        ("T.Networks", json!([{"Target": "front", "priority": 1}])),
    ]);
    let (definition, warnings) = to_definition(&sent, "sid", &Cluster).unwrap();
    let constraints = json!(["node.labels.ssd==*", "node.labels.mpi==new"]);
    assert_eq!(field(&definition, "/placement/constraints"), constraints);
    assert_eq!(warnings.len(), 4, "{warnings:?}");
    assert_eq!(current_spec(&definition), normalize(&sent, &Cluster).unwrap());
    assert_eq!(
        ignored_fields(&sent),
        ["TaskTemplate.Networks.priority has no effect in a cluster"]
    );
}

#[test]
fn each_field_reaches_the_definition_and_comes_back_as_sent() {
    let node = format!(r#"["NODE.ID != {}"]"#, swarm_node_id("n1"));
    for (path, sent, pointer, expected) in [
        ("C.Command", r#"["sh"]"#, "/entrypoint", r#"["sh"]"#),
        ("C.Args", r#"["(( .index ))"]"#, "/args", r#"["(( .index ))"]"#),
        ("C.Env", r#"["A=((x))","B"]"#, "/envs", r#"["A=(( \"((\" ))x))"]"#),
        ("C.Env", r#"["A=******"]"#, "/envs/0", r#""A=(( \"******\" ))""#),
        ("C.Env", r#"["A=$({{ .Task.Slot }})"]"#, "/envs/0", r#""A=(( \"$(\" ))(( .index )))""#),
        (
            "C.Env",
            r#"["A={{join \"-\" .Service.Name .Node.ID}}"]"#,
            "/envs/0",
            r#""A=web-(( .nodeId ))""#,
        ),
        (
            "C.Hostname",
            r#""{{.Node.Hostname}}-{{.Service.ID}}""#,
            "/hostname",
            r#""(( .node ))-sid""#,
        ),
        ("C.Labels", r#"{"a":"{{.Task.Slot}}","managed":"x"}"#, "/labels/a", r#""{{.Task.Slot}}""#),
        ("C.Hosts", r#"["::1 a b"]"#, "/extraHosts", r#"{"a":"::1","b":"::1"}"#),
        ("C.StopGracePeriod", "1500000000", "/stopTimeout", r#""1s500ms""#),
        ("C.StopGracePeriod", "10000000000", "/stopTimeout", "null"),
        (
            "C.Healthcheck",
            r#"{"Test":["CMD-SHELL","x"]}"#,
            "/healthcheck/command",
            r#"["/bin/sh","-c","x"]"#,
        ),
        ("C.Healthcheck", r#"{"Test":["NONE"]}"#, "/healthcheck", "{}"),
        ("C.Privileges", r#"{"NoNewPrivileges":true}"#, "/securityOpt", r#"["no-new-privileges"]"#),
        ("C.Ulimits", r#"[{"Name":"nofile","Soft":1,"Hard":2}]"#, "/ulimits/nofile", r#""1:2""#),
        (
            "C.Mounts",
            r#"[{"Type":"volume","Source":"d-{{.Task.Slot}}","Target":"/{{.Service.Name}}"}]"#,
            "/volumes",
            r#"[{"name":"d-(( .index ))","type":"volume","mountPoint":"/web"}]"#,
        ),
        ("C.Mounts", r#"[{"Type":"volume","Target":"/d"}]"#, "/anonymousVolumes", r#"["/d"]"#),
        (
            "C.Secrets",
            r#"[{"File":{"Name":"pw","UID":"7","Mode":256},"SecretID":"known"}]"#,
            "/secrets/0/mountPoint",
            r#""/run/secrets/pw""#,
        ),
        ("C.Configs", r#"[{"File":{"Name":"c"},"ConfigID":"known"}]"#, "/resources/0/raw", "true"),
        ("T.Resources.Limits.Pids", "9", "/pidsLimit", "9"),
        ("T.RestartPolicy.MaxAttempts", "3", "/restartAttempts", "3"),
        ("T.RestartPolicy.Condition", r#""none""#, "/restart", r#""never""#),
        ("T.Placement.Constraints", &node, "/placement/constraints/0", r#""node.name!=n1""#),
        (
            "T.Placement.Constraints",
            r#"["node.labels.a == x*"]"#,
            "/placement/constraints/0",
            r#""node.labels.a==/(?i)^x\\x2a$/""#,
        ),
        (
            "T.Placement.Platforms",
            r#"[{"OS":"linux","Architecture":"amd64"},{"OS":"unknown","Architecture":"unknown"}]"#,
            "/placement/platforms",
            r#"["linux/amd64"]"#,
        ),
        ("T.Networks", r#"[{"Target":"id-host"}]"#, "/network_mode", r#""host""#),
        (
            "T.Networks",
            r#"[{"Target":"id-front","Aliases":["a","b"]},{"Target":"id-back","Aliases":["b"]}]"#,
            "/aliases",
            r#"["b"]"#,
        ),
        ("Mode.Global", "{}", "/placement/strategy", r#""global""#),
        ("Mode.GlobalJob", "{}", "/restart", r#""on-failure""#),
        ("Mode.ReplicatedJob.MaxConcurrent", "3", "/replicas", "3"),
        (
            "UpdateConfig.Monitor",
            "5000000000",
            "/update",
            r#"{"parallelism":0,"order":"stop-first"}"#,
        ),
        ("RollbackConfig.Parallelism", "2", "/rollback/parallelism", "2"),
        (
            "EndpointSpec.Ports",
            r#"[{"TargetPort":80,"Protocol":"tcp","PublishMode":"ingress"}]"#,
            "/ports/0/host",
            r#""30001""#,
        ),
        ("T.Future", r#"{"a":[1]}"#, "/image", r#""nginx""#),
    ] {
        let fields = [(path, parse(sent))];
        let definition = create(&fields);
        assert_eq!(field(&definition, pointer), parse(expected), "{path}: {sent}");
        let mut shown = current_spec(&definition);
        assert_eq!(shown, normalize(&spec(&fields), &Cluster).unwrap(), "{path}: {sent}");
        if !is_job(&shown) {
            let again = updated(&definition, &spec(&fields), "sid", None, &Cluster).unwrap().0;
            assert_eq!(again, definition, "{path}: {sent}");
            insert_defaults(&mut shown);
            let again = updated(&definition, &shown, "sid", None, &Cluster).unwrap().0;
            assert_eq!(again.spec, definition.spec, "{path} with defaults");
        }
    }
}

#[test]
fn what_cannot_work_is_refused_by_name() {
    for (path, sent, expected) in [
        ("Name", r#""a.b""#, "valid as a DNS name"),
        ("C.Image", r#""""#, "image reference must be provided"),
        ("C.Env", "[1]", "Env must be a string"),
        ("C.Env", r#"["A={{.Nothing}}"]"#, "invalid template in the variable \"A\""),
        ("C.Env", r#"["A={{\"é}}"]"#, "invalid template"),
        ("C.Isolation", r#""hyperv""#, "--isolation"),
        ("C.Privileges.CredentialSpec", r#"{"File":"a"}"#, "--credential-spec"),
        ("C.Secrets", r#"[{"File":{"Name":"a"},"SecretName":"b"}]"#, "secret not found: b"),
        ("C.Mounts", r#"[{"Type":"npipe","Target":"/a"}]"#, "npipe"),
        ("C.Mounts", r#"[{"Type":"tmpfs","Target":"/{{.Task.ID}}"}]"#, "only to .Service"),
        ("C.Mounts", "[null]", "must not contain null"),
        ("T.Networks", r#"[{"Target":"ingress"}]"#, "use --publish"),
        ("T.Placement.Constraints", r#"["zone"]"#, "one operator from ==, !="),
        ("Mode", r#"{"global":{},"replicated":{}}"#, "only one service mode"),
        ("Mode.Replicated.Replicas", "5000000000", "too many"),
        ("UpdateConfig.Delay", "-1", "not negative"),
        (
            "EndpointSpec.Ports",
            r#"[{"TargetPort":1,"PublishedPort":30000,"PublishMode":"host"}]"#,
            "port '30000' is already in use by service 'other' (o) as an ingress port",
        ),
        (
            "EndpointSpec.Ports",
            r#"[{"TargetPort":1,"PublishedPort":81}]"#,
            "as a host-published port",
        ),
    ] {
        let error = to_definition(&spec(&[(path, parse(sent))]), "sid", &Cluster).unwrap_err().0;
        assert!(error.contains(expected), "{path}: {error}");
    }
}

#[test]
fn every_valid_name_has_an_object_of_its_own() {
    let (long, stack) = ("n".repeat(63), json!({identity::STACK_LABEL: "My_App"}));
    let names = ["a_b", "a-b", "A-b", "My_App_a_b", &long, &long[1..]];
    let key = |name: &str| {
        create(&[
            ("Name", name.into()),
            ("Labels", stack.clone()),
            ("Mode.Replicated.Replicas", 1000.into()),
        ])
        .key()
    };
    assert_eq!(std::collections::BTreeSet::from(names.map(key)).len(), names.len());
}

#[test]
fn each_slot_gets_a_volume_with_its_own_options() {
    let mount = json!([{"Type": "volume", "Source": "d{{.Task.Slot}}", "Target": "/d",
        "VolumeOptions": {"DriverConfig": {"Options": {"device": ":/{{.Task.Slot}}"}}}}]);
    let spec = spec(&[("C.Mounts", mount), ("Mode.Replicated.Replicas", 2.into())]);
    let found = volumes(&spec, "sid").unwrap();
    let found: Vec<_> =
        found.iter().map(|it| (it.name.as_str(), it.options["device"].as_str())).collect();
    assert_eq!(found, [("d1", ":/1"), ("d2", ":/2")]);
}

#[test]
fn only_changes_of_the_task_need_a_rollout() {
    let mounts = |first: &str, second: &str| {
        json!([first, second].map(|it| json!({"Type": "bind", "Source": it, "Target": it})))
    };
    let running = create(&[
        ("C.Mounts", mounts("/b", "/a")),
        ("EndpointSpec.Ports", json!([{"TargetPort": 80}])),
    ]);
    for (path, value, is_same) in [
        ("Mode.Replicated.Replicas", json!(5), true),
        ("Labels.a", json!("b"), true),
        ("C.Mounts", mounts("/a", "/b"), true),
        ("T.ForceUpdate", json!(1), false),
        ("C.Image", json!("nginx:2"), false),
        ("EndpointSpec.Ports", json!([{"TargetPort": 79}, {"TargetPort": 80}]), false),
    ] {
        let next = change(&running, path, value).unwrap();
        assert_eq!(is_equivalent(&running, &next), is_same, "{path}");
        let port = containers(&next).unwrap().ports.last().unwrap();
        assert_eq!((&*port.container, &*port.host), ("80", "30001"), "{path}");
    }
}

#[test]
fn a_job_runs_again_unless_its_stack_is_unchanged() {
    let job = ("Mode.GlobalJob", json!({}));
    let in_stack = create(&[job.clone(), ("Labels", json!({identity::STACK_LABEL: "app"}))]);
    let iteration = |it, user: Value| job_iteration(&change(it, "Name", user).unwrap());
    let alone = create(&[job]);
    assert_eq!((iteration(&alone, json!("web")), iteration(&in_stack, json!("web"))), (1, 0));
    assert_eq!(job_iteration(&change(&in_stack, "T.ForceUpdate", json!(1)).unwrap()), 1);
}

#[test]
fn changes_by_smrctl_are_shown_and_survive_and_passwords_are_masked() {
    let mut running = create(&[("C.Env", json!(["A=hunter2"])), ("C.Args", json!(["hunter2"]))]);
    let Spec::Containers(stored, _) = &mut running.spec else { panic!() };
    (stored.replicas, stored.privileged, stored.registry_auth) = (Some(7), true, "YTpi".to_owned());
    let mut shown = current_spec(&running);
    smr_docker_spec::show::mask_for_viewer(&mut shown);
    assert_eq!(shown["Mode"]["Replicated"]["Replicas"], 7);
    assert!(
        !shown.to_string().contains("hunter2")
            && !current_spec(&running).to_string().contains("YTpi")
    );
    let next = change(&running, "C.Image", json!("nginx:2")).unwrap();
    let kept = ["/replicas", "/privileged", "/registryAuth"].map(|it| field(&next, it));
    assert_eq!(json!(kept), json!([7, true, "YTpi"]));
    assert_eq!(
        field(&change(&running, "C.Image", json!("other.test/a")).unwrap(), "/registryAuth"),
        Value::Null
    );
}

#[test]
fn an_update_of_a_definition_file_changes_only_what_the_client_changed() {
    let document = json!({"kind": "containers", "meta": {"group": "shop", "name": "web"}, "spec": {
        "image": "nginx", "envs": ["A=(( .index ))", "B={{x"], "privileged": true,
        "networks": [{"name": "external"}], "placement": {"constraints": ["node.cpus>1"], "affinity": ["label.a==b"]},
        "secrets": [{"group": "shop", "name": "keys", "key": "one"}], "update": {"canary": 1},
        "ports": [{"container": "80", "host": "8080", "mode": "ingress", "allow": ["10.0.0.0/8"]}],
    }});
    let running: Definition = serde_json::from_value(document.clone()).unwrap();
    let port =
        |target: u16, published: u16| json!({"TargetPort": target, "PublishedPort": published});
    for (path, value, key, expected) in [
        ("Mode.Replicated.Replicas", json!(3), "replicas", json!(3)),
        ("C.Image", json!("nginx:2"), "tag", json!("2")),
        ("C.Env", json!(["C=1", "A=(( .index ))"]), "envs", json!(["C=1", "A=(( .index ))"])),
        ("UpdateConfig.Parallelism", json!(2), "update", json!({"parallelism": 2, "canary": 1})),
        (
            "EndpointSpec.Ports",
            json!([port(80, 8080), port(1, 2)]),
            "ports",
            json!([document["spec"]["ports"][0], {"container": "1", "host": "2", "mode": "ingress"}]),
        ),
    ] {
        let mut wanted = document.clone();
        wanted["spec"][key] = expected;
        assert_eq!(
            change(&running, path, value).unwrap(),
            serde_json::from_value(wanted).unwrap(),
            "{path}"
        );
    }
    let error = change(&running, "EndpointSpec.Ports", json!([port(80, 9090)])).unwrap_err().0;
    assert!(error.contains("`ports`") && error.contains("smrctl apply"), "{error}");
}

#[test]
fn removing_a_port_of_a_range_drops_no_other_port() {
    let running: Definition = serde_json::from_value(json!({
        "kind": "containers", "meta": {"group": "shop", "name": "web"},
        "spec": {"image": "nginx", "ports": [{"container": "9"}, {"container": "80-81", "host": "90-91"}]},
    }))
    .unwrap();
    let second = current_spec(&running)["EndpointSpec"]["Ports"][1].clone();
    assert!(
        change(&running, "EndpointSpec.Ports", json!([second])).unwrap_err().0.contains("`ports`")
    );
}

#[test]
fn a_secret_that_was_created_again_is_found_by_name() {
    let secret = |id| json!([{"File": {"Name": "a"}, "SecretID": id, "SecretName": "known"}]);
    let running = create(&[("C.Secrets", secret("former"))]);
    assert_eq!(change(&running, "C.Secrets", secret("known")).unwrap().spec, running.spec);
}

#[test]
fn all_templates_of_a_spec_share_one_limit() {
    let variables = json!(vec!["A={{.Service.Labels.a}}"; 2000]);
    let spec = spec(&[("Labels.a", "x".repeat(100_000).into()), ("C.Env", variables)]);
    assert!(to_definition(&spec, "sid", &Cluster).unwrap_err().0.contains("more than 1 MiB"));
}

#[test]
fn a_rollback_of_an_older_version_has_its_own_policy_until_the_next_update() {
    let first = create(&[("RollbackConfig.Parallelism", json!(4))]);
    let mut back = first.clone();
    let note = json!({"generation": 3, "update": field(&first, "/update")});
    back.meta.annotations.insert("io.smr.swarm.rollback".to_owned(), note.to_string());
    let smr_model::Spec::Containers(spec, _) = &mut back.spec else { unreachable!() };
    spec.update = spec.rollback.clone();
    assert_eq!(current_spec(&back), current_spec(&first));
    assert_eq!(field(&back, "/update/parallelism"), 4);
    let scaled = change(&back, "Mode.Replicated.Replicas", json!(2)).unwrap();
    assert!(is_equivalent(&back, &scaled));
    assert_eq!(
        field(&change(&scaled, "C.User", json!("1")).unwrap(), "/update"),
        field(&first, "/update")
    );
}

#[test]
fn clients_see_only_the_rollout_of_the_stored_generation() {
    use RolloutState as S;
    let plain = create(&[]);
    let automatic = create(&[("UpdateConfig.FailureAction", json!("rollback"))]);
    let manual = create(&[("RollbackConfig.Parallelism", json!(4))]);
    let (start, now) = (Timestamp::UNIX_EPOCH, Timestamp::from_second(60).unwrap());
    for (stored, to, state, is_scaled, expected, running) in [
        (&plain, 4, S::Completed, false, None, 5),
        (&plain, 4, S::RolledBack, false, None, 5),
        (&plain, 5, S::Completed, true, None, 5),
        (&plain, 5, S::Completed, false, Some("completed"), 5),
        (&plain, 5, S::Updating, true, Some("updating"), 5),
        (&plain, 5, S::Paused, false, Some("paused"), 5),
        (&automatic, 5, S::RollingBack, false, Some("rollback_started"), 3),
        (&automatic, 5, S::RolledBack, true, Some("rollback_completed"), 3),
        (&automatic, 5, S::Paused, false, Some("rollback_paused"), 3),
        (&manual, 5, S::Updating, false, Some("rollback_started"), 5),
        (&manual, 5, S::Completed, false, Some("rollback_completed"), 5),
    ] {
        let record = json!({"uid": "u", "from": 3, "to": to, "state": state, "failed": [1], "started": start, "since": start});
        let rollout: Rollout = serde_json::from_value(record).unwrap();
        let status =
            update_status(stored, 5, start, is_scaled, *stored == manual, Some(&rollout), now);
        assert_eq!(status["State"].as_str(), expected, "{state:?} to {to}");
        assert_eq!(running_generation(stored, 5, Some(&rollout)), running, "{state:?} to {to}");
    }
}
