//! Tests of the conversion from requests to definitions.

use proptest::prelude::*;
use serde_json::json;
use smr_model::spec::NetworkRef;

use super::*;

const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Converts a request at node 1, in a cluster where node 2 has the image and the container `db`.
fn convert(mut body: Value) -> Result<(Value, Vec<String>)> {
    if body.is_object() && body.get("Image").is_none() {
        body["Image"] = "busybox".into();
    }
    let mut request = ContainerRequest::parse(&body, "")?;
    let image = json!({"Healthcheck": {"Test": ["CMD-SHELL", "true"]}, "Shell": ["bash", "-c"]});
    request.set_image(&request.image.clone(), &image, &[2])?;
    for network in request.networks.clone() {
        request
            .join(&network, NetworkRef { name: network.name.clone(), ..NetworkRef::default() })?;
    }
    let (volume, destination) = ("db.data".to_owned(), "/data".to_owned());
    let mounts = [MountedPath { volume, destination, ..MountedPath::default() }];
    let db = Neighbor { name: "db", object: Some(container_key("d")), node: 2, mounts: &mounts };
    for reference in request.references.clone() {
        request.resolve(&reference, (reference.target == "db").then_some(&db))?;
    }
    let definition = serde_json::to_value(request.to_definition(ID, "web", 1)?).unwrap();
    Ok((definition["spec"].clone(), request.warnings))
}

/// Checks the listed fields of the specification, and that nothing was ignored.
#[track_caller]
fn check(body: Value, expected: &Value) {
    let (spec, warnings) = convert(body).unwrap();
    assert_eq!(warnings, [""; 0]);
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(spec.pointer(&format!("/{key}")).unwrap_or(&Value::Null), value, "{key}");
    }
}

#[test]
fn what_a_client_sends_without_flags_sets_nothing() {
    let body = json!({
        "Hostname": "", "AttachStdout": false, "Env": null, "Cmd": null, "Volumes": {}, "Entrypoint": null,
        "Labels": {},
        "HostConfig": {
            "Binds": null, "LogConfig": {"Type": "", "Config": {}}, "NetworkMode": "default", "PortBindings": {},
            "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0}, "ConsoleSize": [0, 0], "Dns": [], "Isolation": "",
            "BlkioWeightDevice": [], "KernelMemory": 0, "MemorySwap": 0, "MemorySwappiness": -1,
            "OomKillDisable": false,
            "PidsLimit": 0, "MaskedPaths": null,
        },
        "NetworkingConfig": {"EndpointsConfig": {"default": {"IPAMConfig": null, "MacAddress": "", "GwPriority": 0}}},
    });
    let expected = json!({
        "image": "busybox", "networks": [{"name": "bridge"}], "restart": "never", "keepContainer": true,
        "manualStart": true, "engineName": "web", "hostname": "0123456789ab",
        "placement": {"strategy": "spread", "reserveLimits": true},
    });
    assert_eq!(convert(body).unwrap(), (expected, Vec::new()));
}

#[test]
fn text_stays_text() {
    let env = ["A=(( .node ))", "A B=c", "UNSET", "P=******"];
    let envs = ["A=(( \"((\" )) .node ))", "A B=c", "UNSET", "P=(( \"******\" ))"];
    let labels = json!({"name": "((", "managed": "me", "smr.node": "9"});
    check(
        json!({"Env": env, "Labels": labels}),
        &json!({"envs": envs, "labels": {"name": "(( \"((\" ))"}}),
    );
}

#[test]
fn images_commands_and_health_checks() {
    let digest = format!("sha256:{ID}");
    check(json!({"Image": "host:5000/a"}), &json!({"image": "host:5000/a", "tag": null}));
    check(json!({"Image": format!("a:1@{digest}")}), &json!({"image": "a", "tag": digest}));
    check(
        json!({"Entrypoint": [], "WorkingDir": "/a/../b/"}),
        &json!({"entrypoint": [], "args": null, "workingDir": "/b"}),
    );
    check(json!({"entrypoint": [""], "cmd": "ls"}), &json!({"entrypoint": [], "args": ["ls"]}));
    check(json!({"Healthcheck": {"Test": ["NONE"]}}), &json!({"healthcheck": {}}));
    let inherited = json!({"healthcheck": {"command": ["bash", "-c", "true"], "interval": "2s"}});
    check(json!({"Healthcheck": {"Interval": 2_000_000_000}}), &inherited);
}

#[test]
fn limits_are_reserved_and_packed_except_for_compose() {
    let host = json!({"Memory": 1 << 30, "NanoCpus": 500_000_000, "MemorySwap": -1, "MemorySwappiness": 0,
    "MaskedPaths": []});
    let extra = json!({"MaskedPaths": [], "MemorySwap": -1, "MemorySwappiness": 0});
    check(
        json!({"HostConfig": host}),
        &json!({"placement": {"reserveLimits": true}, "hostConfig": extra}),
    );
    let together =
        json!({"strategy": "spread", "affinity": ["~label.com.docker.compose.project==shop"]});
    check(
        json!({"HostConfig": host, "Labels": {"com.docker.compose.project": "shop"}}),
        &json!({"placement": together}),
    );
}

#[test]
fn ports_hosts_and_networks() {
    let bindings = json!({
        "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "80"}, {"HostIp": "::", "HostPort": "80"}],
        "53/udp": [{}], "81/tcp": [{"HostPort": "8000-8010"}],
    });
    let hosts = ["a:10.0.0.1", "a:::1", "b=host-gateway"];
    let body = json!({
        "ExposedPorts": {"80/tcp": {}, "9/tcp": {}},
        "HostConfig": {"PortBindings": bindings, "ExtraHosts": hosts, "NetworkMode": "front"},
        "NetworkingConfig": {"EndpointsConfig": {"back": {}, "front": {"Aliases": ["www"]}}},
    });
    let ports = [("80", "0.0.0.0:80"), ("80", "[::]:80"), ("53/udp", "0"), ("81", "8000-8010")];
    let mut ports =
        ports.map(|(container, host)| json!({"container": container, "host": host})).to_vec();
    ports.push(json!({"container": "9"}));
    let networks = json!([{"name": "front", "aliases": ["www"]}, {"name": "back"}]);
    let hosts = json!({"a": "10.0.0.1,::1", "b": "host-gateway"});
    check(body, &json!({"ports": ports, "networks": networks, "extraHosts": hosts}));
    let host = json!({"network_mode": "host", "networks": null, "hostname": "(( .node ))"});
    check(json!({"HostConfig": {"NetworkMode": "host"}}), &host);
}

#[test]
fn host_paths_tie_a_container_to_the_asked_node_unless_a_rule_decides() {
    let host = json!({
        "Binds": ["/a//b:/b:ro,rslave", "data:/d:nocopy"],
        "Mounts": [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 9, "Mode": 0o700}}],
    });
    let expected = json!({
        "volumes": [
            {"type": "bind", "hostPath": "/a/b", "mountPoint": "/b", "readOnly": true, "propagation": "rslave"},
            {"type": "volume", "name": "data", "mountPoint": "/d", "noCopy": true},
        ],
        "tmpfs": {"/t": "size=9,mode=700"}, "anonymousVolumes": ["/x"], "placement/constraints": ["node.id==1"],
    });
    check(json!({"Volumes": {"/x": {}, "/d/": {}}, "HostConfig": host}), &expected);
    let decided = json!({"placement/constraints": ["node==b"]});
    check(json!({"Env": ["constraint:node==b"], "HostConfig": host}), &decided);
}

#[test]
fn a_random_port_draws_a_container_to_the_asked_node_unless_a_rule_decides() {
    let host = |port: &str| json!({"PortBindings": {"80/tcp": [{"HostPort": port}]}});
    let here = json!({"placement/constraints": ["node.id==~1"], "placement/affinity": null});
    for host in [host(""), host("0"), host("8000-8010"), json!({"PublishAllPorts": true})] {
        check(json!({"HostConfig": host}), &here);
    }
    let labels = json!({"com.docker.compose.project": "shop"});
    check(json!({"HostConfig": host(""), "Labels": labels}), &here);
    check(json!({"HostConfig": host(""), "Image": format!("sha256:{ID}")}), &here);

    let anywhere = json!({"placement/constraints": null});
    check(json!({"HostConfig": host("80"), "ExposedPorts": {"81/tcp": {}}}), &anywhere);
    check(json!({"HostConfig": {"PublishAllPorts": true, "NetworkMode": "host"}}), &anywhere);
    for rule in ["node==b", "node==~b"] {
        let body = json!({"HostConfig": host(""), "Env": [format!("constraint:{rule}")]});
        check(body, &json!({"placement/constraints": [rule]}));
    }
}

#[test]
fn containers_that_share_something_run_together() {
    let host =
        json!({"NetworkMode": "container:db", "PidMode": "container:db", "VolumesFrom": ["db:ro"]});
    let expected = json!({
        "network_mode": "container:db", "pidMode": "container:db", "placement/affinity": ["containers/docker/cd"],
        "volumes": [{"type": "volume", "name": "db.data", "mountPoint": "/data", "readOnly": true}],
    });
    check(json!({"HostConfig": host}), &expected);
    check(json!({"HostConfig": {"Links": ["/db:/web/sql"]}}), &json!({"links": ["db:sql"]}));
}

#[test]
fn classic_rules_leave_the_environment() {
    let env = [
        "constraint:storage=ssd",
        "constraint:KernelVersion!=~3.*",
        "constraint:reschedule=never",
        "A=constraint:b",
        "affinity:container!=~redis*",
        "affinity:tier==web",
        "whitelist:node==a.b|c",
    ];
    let expected = json!({
        "envs": ["A=constraint:b"], "reschedule": "never",
        "placement/constraints": [
            "labels.storage==ssd", "node.kernel!=~3.*", "node==/^(a\\.b|c)$/", "node.role==worker",
        ],
        "placement/affinity": ["label.tier==web", "~!label.smr.engineName==redis*"],
    });
    check(
        json!({"Env": env, "Labels": {"com.docker.swarm.constraints": "[\"node.role==worker\"]"}}),
        &expected,
    );
}

#[test]
fn a_one_off_command_runs_once_and_where_its_image_is() {
    let expected = json!({
        "reschedule": "never", "removeWhenDone": true, "placement/constraints": ["node.id==~/^(2)$/"],
    });
    check(json!({"AttachStdout": true, "HostConfig": {"AutoRemove": true}}), &expected);
}

#[test]
fn what_has_no_effect_is_named() {
    let endpoint = json!({"GwPriority": 1});
    let body = json!({"HostConfig": {"KernelMemory": 9}, "NetworkingConfig": {"EndpointsConfig": {"n": endpoint}}});
    let warnings = convert(body).unwrap().1.join("\n");
    for word in ["GwPriority", "HostConfig.KernelMemory"] {
        assert!(warnings.contains(word), "{warnings}");
    }
}

#[test]
fn invalid_requests_say_why() {
    let host = |host: Value| json!({"HostConfig": host});
    for (body, expected) in [
        (Value::Null, "config cannot be empty"),
        (
            json!({"NetworkingConfig": {"EndpointsConfig": {"n": {"IPAMConfig": {"IPv4Address": "10.0.0.9"}}}}}),
            "fixed address 10.0.0.9 cannot be kept on network n",
        ),
        (json!({"Env": [1]}), "Env must be a list of strings"),
        (json!({"Env": ["constraint:ssd"]}), "One of operator"),
        (json!({"Env": ["constraint:node.rol==a"]}), "did you mean `node.role`"),
        (json!({"Env": ["reschedule:off", "reschedule:always"]}), "too many reschedule policies"),
        (json!({"Env": [format!("A={}", "x".repeat(600_000))]}), "configuration has"),
        (host(json!({"Isolation": "hyperv"})), "--isolation is for Windows"),
        (host(json!({"Memory": -1})), "HostConfig.Memory cannot be negative"),
        (host(json!({"BlkioWeight": "a"})), "has the wrong type"),
        (host(json!({"CapAdd": ["FLY"]})), "`FLY` is not a capability"),
        (host(json!({"Binds": ["/a:/x", "b:/x/"]})), "Duplicate mount point: /x"),
        (host(json!({"Binds": ["/a:/x:nocopy"]})), "invalid mode: nocopy"),
        (host(json!({"Mounts": [{"Type": "npipe", "Target": "/x"}]})), "mount type unknown"),
        (host(json!({"Mounts": [{"Type": "image", "Target": "/x"}]})), "COPY --from"),
        (host(json!({"IpcMode": "container:gone"})), "No such container: gone"),
        (host(json!({"AutoRemove": true, "RestartPolicy": {"Name": "always"}})), "'AutoRemove'"),
    ] {
        let error = convert(body).unwrap_err().0;
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_names_of_compose_successors_replace_a_container() {
    assert_eq!(replaced_id("0123456789ab_shop-web-1"), Some("0123456789ab"));
    assert_eq!((replaced_id("shop_web"), replaced_id("0123456789ab")), (None, None));
}

proptest! {
    #[test]
    fn generated_names_are_valid(id in "[0-9a-f]{64}", attempt in 0..40_usize) {
        prop_assert!(check_name(&generated_name(&id, attempt)).is_ok());
    }

    #[test]
    fn no_text_makes_the_conversion_panic(text in "(constraint:|affinity:|whitelist:|/)?[a/:=!~<(.é ]{0,8}") {
        let _ = convert(json!({"Env": [text], "Image": text}));
        let _ = convert(json!({"HostConfig": {"Binds": [text], "Links": [text], "ExtraHosts": [text]}}));
    }
}
