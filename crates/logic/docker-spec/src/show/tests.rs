//! Tests of the responses for containers.

use serde_json::json;
use smr_model::{
    EngineState, MountedPath, NodeSettings, Reason, ReasonCode, ReplicaKey, ReplicaState, Spec,
    annotations,
};

use super::{state::human_duration, *};
use crate::Query;

const NOW: Timestamp = Timestamp::constant(1000, 0);

struct Sample {
    id: String,
    definition: Definition,
    status: ReplicaStatus,
    node: NodeSummary,
}

impl Sample {
    /// Returns a running replica. If `request` is given, it is a container created by `docker run`.
    fn new(spec: Value, request: Option<Value>) -> Self {
        let id = "ab".repeat(32);
        let mut meta = json!({"group": "docker", "name": "web"});
        if let Some(request) = request {
            meta["annotations"] = json!({annotations::DOCKER_ID: id, annotations::DOCKER_REQUEST: request.to_string()});
        }
        let definition = Definition {
            prefix: smr_model::DEFAULT_PREFIX.to_owned(),
            meta: serde_json::from_value(meta).unwrap(),
            spec: Spec::Containers(serde_json::from_value(spec).unwrap(), None),
        };
        let key = ReplicaKey::new("docker", "web", 1);
        let mut status = ReplicaStatus::new(key, "node-1", 1, Timestamp::UNIX_EPOCH);
        (status.state, status.engine_state) = (ReplicaState::Running, Some(EngineState::Running));
        status.container_id = "e".repeat(64);
        status.started_at = Some(Timestamp::constant(983, 0));
        status.addresses.insert("cluster".into(), "10.10.1.2".into());
        status.container.image_id = "sha256:dbd3aa".into();
        status.container.image_command = vec!["/entry.sh".into()];
        let (protocol, address) = ("tcp".to_owned(), String::new());
        status.container.ports =
            vec![PublishedPort { container: 80, protocol, address, host: Some(8080) }];
        status.container.mounts = vec![MountedPath {
            volume: "data".into(),
            destination: "/data".into(),
            ..Default::default()
        }];
        let node = json!({
            "id": 1, "name": "node-1", "addresses": [], "version": "1", "engine": "docker 26.1.5",
            "engineReady": true, "startedAt": NOW, "peer": "192.168.0.42:9212", "cpus": 2,
            "memory": 3_u64 << 30, "reservedMemory": 1 << 30, "engineLabels": {"storage": "ssd"},
        });
        let node =
            NodeSummary::new(serde_json::from_value(node).unwrap(), NodeSettings::default(), None);
        Self { id, definition, status, node }
    }

    fn view(&self) -> ContainerView<'_> {
        let Spec::Containers(spec, _) = &self.definition.spec else { unreachable!() };
        ContainerView {
            id: &self.id,
            name: "web",
            definition: &self.definition,
            spec,
            status: &self.status,
            image_id: &self.status.container.image_id,
            created: Timestamp::UNIX_EPOCH,
            node: Some(&self.node),
            networks: vec![JoinedNetwork {
                id: "n1d",
                name: "bridge",
                engine_name: "cluster",
                aliases: &[],
            }],
            request: RequestSummary::new(&self.definition),
        }
    }
}

/// Returns what an engine reports, with `rendered` wherever a template may have put a secret.
fn reported() -> Value {
    json!({
        "Id": "e".repeat(64), "Name": "/docker-web-1", "Path": "rendered", "Args": ["rendered"],
        "State": {"Status": "running", "Running": true, "Health": {"Log": [{"Output": "hunter2"}]}},
        "HostConfig": {"Dns": ["10.10.1.1"], "RestartPolicy": {"Name": "no"}},
        "Config": {
            "Hostname": "rendered", "Env": ["A=rendered"], "Cmd": ["rendered"], "Entrypoint": ["rendered"],
            "Labels": {"managed": "smr", "name": "docker-web-1", "token": "rendered"},
            "Healthcheck": {"Test": ["CMD", "rendered"], "Retries": 3},
        },
        "NetworkSettings": {
            "Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "::", "HostPort": "8080"}], "53/udp": null},
            "Networks": {"bridge": {"IPAddress": "172.17.0.2"}, "cluster": {"NetworkID": "local", "IPAddress": "10.10.1.2"}},
        },
    })
}

#[test]
fn values_come_from_the_definition_and_viewers_see_none() {
    let spec = json!({
        "image": "app", "envs": ["A=(( lookup \"secret/a\" ))", "B=hunter2"], "args": ["-p", "hunter2"],
        "hostname": "(( .token ))", "labels": {"token": "(( .token ))"}, "healthcheck": {"command": ["check", "hunter2"]},
    });
    let request = json!({"Env": spec["envs"], "Cmd": ["hunter2"], "Healthcheck": {"Test": ["CMD-SHELL", "hunter2"]}});
    let image = json!({"Env": ["B=1", "PATH=/bin"], "Entrypoint": ["/entry.sh"], "Cmd": ["serve"]});
    for sample in [Sample::new(spec.clone(), None), Sample::new(spec, Some(request))] {
        let open = inspect(&sample.view(), reported(), &image);
        assert!(!open.to_string().contains("rendered"), "{open}");
        assert_eq!(
            open["Config"]["Env"],
            json!(["A=(( lookup \"secret/a\" ))", "B=hunter2", "PATH=/bin"])
        );
        assert_eq!(
            (&open["Path"], &open["Args"]),
            (&json!("/entry.sh"), &json!(["-p", "hunter2"]))
        );
        let view = sample.view();
        let mut masked = inspect(&view, reported(), &image);
        super::mask_for_viewer(&mut masked);
        assert_eq!(masked["Config"]["Env"], json!(["A=******", "B=******", "PATH=******"]));
        for mut shown in [masked, inspect(&view, Value::Null, &Value::Null), list_row(&view, NOW)] {
            super::mask_for_viewer(&mut shown);
            let text = shown.to_string();
            assert!(!text.contains("hunter2") && !text.contains("rendered"), "{text}");
        }
    }
}

#[test]
fn a_client_reads_back_what_it_sent_with_the_clusters_ids() {
    let spec = json!({"image": "app", "envs": ["A=(( \"$((\" ))1))"]});
    let labels = json!({"name": "mine", "sum": "$((1))"});
    let host = json!({"Dns": [], "AutoRemove": true, "RestartPolicy": {"Name": "unless-stopped"}});
    let request =
        json!({"Image": "app", "Env": ["A=$((1))"], "Labels": labels, "HostConfig": host});
    let sample = Sample::new(spec, Some(request));
    let shown = inspect(&sample.view(), reported(), &Value::Null);
    assert_eq!((&shown["Id"], &shown["Name"]), (&json!(sample.id), &json!("/web")));
    assert_eq!((&shown["Config"]["Labels"], &shown["Config"]["Image"]), (&labels, &json!("app")));
    assert_eq!(shown["Config"]["Env"], json!(["A=$((1))"]));
    let expected = json!({
        "Dns": [], "AutoRemove": true, "NetworkMode": "bridge",
        "RestartPolicy": {"Name": "unless-stopped", "MaximumRetryCount": 0},
    });
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&shown["HostConfig"][key], value);
    }
    let settings = &shown["NetworkSettings"];
    let ports = json!({"80/tcp": [{"HostIp": "192.168.0.42", "HostPort": "8080"}], "53/udp": null});
    assert_eq!((&settings["Ports"], &settings["IPAddress"]), (&ports, &json!("10.10.1.2")));
    assert_eq!(settings["Networks"]["bridge"]["NetworkID"], "n1d");
    assert_eq!(shown["Node"]["Labels"], json!({"storage": "ssd"}));
    let row = list_row(&sample.view(), NOW);
    assert_eq!(row["Labels"], json!({"name": "mine", "sum": "$((1))", NODE_LABEL: "node-1"}));
    assert_eq!(row["NetworkSettings"]["Networks"]["bridge"]["NetworkID"], "n1d");
    assert_eq!(
        (&row["Mounts"][0]["Name"], &row["Ports"][0]["IP"]),
        (&json!("data"), &json!("192.168.0.42"))
    );
}

#[test]
fn settings_are_answered_as_sent_and_without_the_clusters_additions() {
    let spec = json!({"image": "app", "cpus": "334m", "restart": "always"});
    let mount =
        json!({"type": "volume", "volumeoptions": {"driverconfig": {"options": {"o": "hunter2"}}}});
    let request = json!({"Image": "app", "Env": ["constraint:node==a"], "HostConfig": {
        "init": false, "NanoCpus": 333_333_333, "ShmSize": 0, "CapAdd": "KILL", "Mounts": [mount],
        "NetworkMode": "front", "RestartPolicy": {"Name": "always"}}});
    let mut sample = Sample::new(spec, Some(request));
    let update = json!({"RestartPolicy": {"Name": "unless-stopped"}});
    crate::stored_request::Amendment::Update(&update).record(&mut sample.definition);
    let mut reported = reported();
    reported["HostConfig"]["ShmSize"] = 64.into();
    reported["HostConfig"]["LogConfig"] =
        json!({"Type": "json-file", "Config": {"max-size": "1m"}});

    let mut shown = inspect(&sample.view(), reported, &Value::Null);

    let expected = json!({"Init": false, "NanoCpus": 333_333_333, "ShmSize": 64, "CapAdd": null, "Dns": null,
        "NetworkMode": "front", "LogConfig": {"Type": "json-file", "Config": {}},
        "RestartPolicy": {"Name": "unless-stopped", "MaximumRetryCount": 0}});
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&shown["HostConfig"][key], value, "{key}");
    }
    assert_eq!(shown["Config"]["Env"], json!(["constraint:node==a"]));
    super::mask_for_viewer(&mut shown);
    assert!(!shown.to_string().contains("hunter2"), "{shown}");
}

#[test]
fn a_stored_request_of_any_shape_is_tolerated() {
    for request in [json!(1), json!({"HostConfig": [], "Healthcheck": "x", "Labels": 2})] {
        let sample = Sample::new(json!({"image": "app"}), Some(request));
        for reported in [Value::Null, json!({"State": 1, "Config": [], "NetworkSettings": ""})] {
            assert_eq!(
                inspect(&sample.view(), reported, &Value::Null)["Config"]["Image"],
                "app:latest"
            );
        }
    }
}

#[test]
fn a_container_is_exited_then_pending_when_its_node_is_lost() {
    let mut sample = Sample::new(json!({"image": "app"}), None);
    assert_eq!(status_text(&sample.status, NOW), "Up 17 seconds");
    sample.status.node_down = true;
    sample.status.reason = Some(Reason::new(ReasonCode::NodeUnavailable, "node `node-1` is down"));
    assert_eq!(status_text(&sample.status, NOW), "Exited (node `node-1` is down)");
    let state = &inspect(&sample.view(), Value::Null, &Value::Null)["State"];
    assert_eq!(
        (&state["Running"], &state["Error"]),
        (&json!(false), &json!("node `node-1` is down"))
    );
    let mut status = ReplicaStatus::new(sample.status.key, "", 0, NOW);
    (status.state, status.reason) =
        (ReplicaState::Pending, Some(Reason::new(ReasonCode::NoNode, "no\n node")));
    assert_eq!(status_text(&status, NOW), "Pending (no node)");
}

#[test]
fn an_exit_that_the_restart_policy_handles_is_a_restart() {
    let mut sample = Sample::new(json!({"image": "app"}), None);
    (sample.status.engine_state, sample.status.exit_code) = (Some(EngineState::Exited), Some(3));
    sample.status.container.finished_at = Some(Timestamp::constant(700, 0));
    for (state, text, is_restarting) in [
        (ReplicaState::Backoff, "Restarting (3) 5 minutes ago", true),
        (ReplicaState::Failed, "Exited (3) 5 minutes ago", false),
        (ReplicaState::Stopped, "Exited (3) 5 minutes ago", false),
    ] {
        sample.status.state = state;
        assert_eq!(status_text(&sample.status, NOW), text);
        let reported = json!({"State": {"Status": "exited", "Restarting": false}});
        assert_eq!(
            inspect(&sample.view(), reported, &Value::Null)["State"]["Restarting"],
            is_restarting
        );
    }
}

#[test]
fn durations_are_rounded_like_dockers() {
    let shown =
        [-5, 1, 59, 119, 3599, 5399, 5400, 172_800, 1_209_600, 63_072_000].map(human_duration);
    let expected = "Less than a second, 1 second, 59 seconds, About a minute, 59 minutes, About an hour, \
                    2 hours, 2 days, 2 weeks, 2 years";
    assert_eq!(shown.join(", "), expected);
}

#[test]
fn each_filter_accepts_and_rejects() {
    let sample = Sample::new(json!({"image": "app", "labels": {"tier": "front"}}), None);
    let filter = |key: &str, value: &str| {
        ListFilter::new(&Query::default().with("filters", json!({key: [value]}).to_string()))
    };
    for (key, matching, other) in [
        ("ancestor", "docker.io/library/app", "app:2"),
        ("ancestor", "dbd3", "dbd4"),
        ("expose", "70-80/tcp", "80/udp"),
        ("publish", "8080", "80"),
        ("health", "none", "healthy"),
        ("id", "abab", "baba"),
        ("is-task", "true", "false"),
        ("label", "tier=front", "managed"),
        ("label", "io.smr.NODE=node-1", "io.smr.NODE=node-2"),
        ("name", "^/w.b$", "("),
        ("network", "n1d", "cluster"),
        ("node", "node-1", "2"),
        ("status", "running", "pending"),
        ("volume", "/data", "other"),
    ] {
        let results = [matching, other].map(|it| filter(key, it).unwrap().matches(&sample.view()));
        assert_eq!(results, [true, false], "{key}={matching}");
    }
    for key in ["status", "exited", "health", "publish", "is-task"] {
        assert_eq!(filter(key, "x").err().unwrap().0, format!("invalid filter '{key}=x'"));
    }
    let includes_exited = |query| {
        ListFilter::new(&Query::parse(query)).unwrap().matches_state(ContainerState::Exited)
    };
    assert_eq!(
        ["", "limit=-1", "limit=1", "all=1"].map(includes_exited),
        [false, false, true, true]
    );
}

#[test]
fn info_adds_up_the_nodes_that_are_ready() {
    let sample = Sample::new(
        json!({"image": "app", "memory": "512MiB", "placement": {"reserveLimits": true}, "cpuReservation": "500m"}),
        None,
    );
    let down = NodeSummary { failure: Some("no response".into()), ..sample.node.clone() };
    let nodes = BTreeMap::from([(1, sample.node.clone()), (2, down), (3, sample.node.clone())]);
    let containers = [(&sample.status, sample.view().spec)];
    let info = cluster_info(json!({"NCPU": 2, "SwapLimit": false}), "c", 1, &nodes, &containers);
    assert_eq!((&info["NCPU"], &info["ContainersRunning"]), (&json!(4), &json!(1)));
    assert_eq!((&info["SwapLimit"], &info["CPUSet"]), (&json!(false), &json!(true)));
    let rows = info["SystemStatus"].to_string();
    for text in ["512 MiB / 2 GiB", "0.5 / 2", "Unhealthy (no response)", "storage=ssd"] {
        assert!(rows.contains(text), "{text} in {rows}");
    }
}
