//! `docker create`: options reach the engine, data decides the node, and a refusal leaves nothing.

use std::{thread, time::Duration};

use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_secs(30);

/// Runs a `docker` command line whose arguments have no spaces. Returns its output, or its error.
fn docker(client: &Client, line: &str) -> Result<String, String> {
    let output = client.docker(&line.split_whitespace().collect::<Vec<_>>()).unwrap();
    if output.code == 0 { Ok(output.stdout.trim().to_owned()) } else { Err(output.stderr) }
}

/// Creates a container and returns its node.
#[track_caller]
fn create(client: &Client, flags: &str) -> String {
    let id =
        docker(client, &format!("create --stop-signal KILL {flags} busybox sleep 999")).unwrap();
    docker(client, &format!("inspect -f {{{{.Node.Name}}}} {id}")).unwrap()
}

fn options_reach_the_engine(client: &Client, rig: &Rig) {
    let flags = "--name Web_1 -e constraint:node==n2 -e A=((.node)) -e B=****** -l name=mine -l managed=me -P \
                 --expose 81 -p 8000-8010:80 --add-host a:10.0.0.1 --add-host a:10.0.0.2 --cpu-quota 50000 \
                 --security-opt systempaths=unconfined --mount type=volume,src=empty,dst=/bin2,volume-nocopy \
                 -v /anonymous \
                 --log-opt max-size=1m --health-cmd true";
    assert_eq!(create(client, flags), "n2");
    let on_engine = rig[2].docker_cli().args(["inspect", "Web_1"]).output().unwrap().stdout;
    let on_engine: Value = serde_json::from_slice(&on_engine).unwrap();
    let id = docker(client, "inspect -f {{.Id}} Web_1").unwrap();
    for (pointer, expected) in [
        ("State/Status", json!("created")),
        ("Config/Hostname", json!(id[..12])),
        ("Config/Labels/name", json!("mine")),
        ("Config/Labels/managed", json!("smr")),
        ("Config/Healthcheck/Test", json!(["CMD", "/bin/sh", "-c", "true"])),
        ("HostConfig/PublishAllPorts", json!(true)),
        ("HostConfig/PortBindings/80~1tcp/0/HostPort", json!("8000-8010")),
        ("HostConfig/ExtraHosts", json!(["a:10.0.0.1", "a:10.0.0.2"])),
        ("HostConfig/CpuQuota", json!(50000)),
        ("HostConfig/MaskedPaths", json!([])),
        ("HostConfig/Mounts/0/VolumeOptions/NoCopy", json!(true)),
        ("HostConfig/Mounts/1/Target", json!("/anonymous")),
        ("HostConfig/LogConfig/Config/max-size", json!("1m")),
    ] {
        assert_eq!(on_engine[0].pointer(&format!("/{pointer}")), Some(&expected), "{pointer}");
    }
    // The client sends variables in a random order.
    let variables = on_engine[0]["Config"]["Env"].as_array().unwrap();
    for expected in ["A=((.node))", "B=******"] {
        assert!(variables.contains(&json!(expected)), "{variables:?}");
    }
    assert!(!variables.contains(&json!("constraint:node==n2")), "{variables:?}");
    assert_eq!(docker(client, "ps -aq -f label=managed=me -f label=name=mine").unwrap(), id[..12]);
}

fn refusals_leave_nothing(client: &Client, other: &Client) {
    let objects = || client.ok(&["list", "containers", "--output", "name"]).unwrap();
    let before = objects();
    for (flags, expected) in [
        ("--name Web_1", "The container name \"/Web_1\" is already in use"),
        (
            "-m 9000g -v new:/data",
            "no resources available to schedule container: 2 nodes: 2 lack memory",
        ),
        ("--runtime missing -v new:/data", "runtime"),
        ("--mount type=bind,src=/does/not/exist,dst=/x", "/does/not/exist"),
        ("--network missing", "network missing not found"),
    ] {
        let error = docker(client, &format!("create {flags} busybox")).unwrap_err();
        assert!(error.contains(expected) && !error.contains("Unable to find image"), "{error}");
    }
    assert!(
        docker(client, "create --pull never missing")
            .unwrap_err()
            .contains("No such image: missing:latest")
    );
    assert_eq!(objects(), before);
    wait("the volume to be gone", LIMIT, || {
        let volumes = docker(client, "volume ls -q -f name=new")?;
        if volumes.is_empty() { Ok(()) } else { Err(volumes) }
    })
    .unwrap();

    let results = thread::scope(|scope| {
        let race =
            [client, other].map(|it| scope.spawn(|| docker(it, "create --name twice busybox")));
        race.map(|thread| thread.join().unwrap())
    });
    let (Ok(id), Err(error)) = (results.iter().min().unwrap(), results.iter().max().unwrap())
    else {
        panic!("{results:?}")
    };
    assert!(error.contains(id), "{error}");
}

fn data_and_neighbors_decide_the_node(client: &Client, rig: &Rig) {
    let writer = "--name writer -e constraint:node==n2 -v data:/data -v /own -p 8080:80";
    assert_eq!(create(client, writer), "n2");
    assert_eq!(create(client, "-v data:/data:ro"), "n2", "before anything is written");
    docker(client, "start writer").unwrap();
    docker(client, "exec writer touch /data/a /own/b").unwrap();
    assert_eq!(docker(client, "run --rm -v data:/x busybox ls /x").unwrap(), "a");
    assert_eq!(docker(client, "run --rm --volumes-from writer busybox ls /own").unwrap(), "b");
    let id = docker(client, "inspect -f {{.Id}} writer").unwrap();
    let joined = "run --rm --network container:writer busybox hostname";
    assert_eq!(docker(client, joined).unwrap(), id[..12]);
    docker(client, "run --rm --link writer:db busybox ping -c 1 db").unwrap();
    assert_eq!(create(client, &format!("-v {}:/host", rig.dir().display())), "n1");

    // The port is taken, except for a successor and once its container has stopped.
    let same_port = "create -e constraint:node==n2 -p 8080:80 busybox";
    assert!(docker(client, same_port).unwrap_err().contains("has port 8080 in use"));
    let successor = format!("{}_writer", &id[..12]);
    assert_eq!(create(client, &format!("--name {successor} -p 8080:80")), "n2");
    docker(client, &format!("rm {successor}")).unwrap();
    docker(client, "stop writer").unwrap();
    docker(client, same_port).unwrap();
}

#[test]
fn containers_are_created_as_requested_or_not_at_all() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    options_reach_the_engine(&cluster[1], &rig);
    refusals_leave_nothing(&cluster[1], &cluster[2]);
    data_and_neighbors_decide_the_node(&cluster[1], &rig);
}
