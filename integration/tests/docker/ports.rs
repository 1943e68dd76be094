//! Ports that the client does not number, and builds that depend on where a network is.

use std::{collections::BTreeSet, fs, sync::Barrier, thread, time::Duration};

use serde_json::json;
use smr_integration::{Client, Cluster, Docker, Rig, wait};

const LIMIT: Duration = Duration::from_secs(30);

fn docker(node: &Client, line: &str) -> String {
    node.docker_ok(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Starts a container that serves its name on a random port. Returns the warnings.
fn serve(node: &Client, name: &str, flags: &str) -> String {
    let script = format!("echo {name} >/tmp/index.html; exec httpd -f -h /tmp");
    let line = format!("run -d --name {name} --stop-signal KILL -p 80 {flags} busybox sh -c");
    let words: Vec<&str> = line.split_whitespace().chain([script.as_str()]).collect();
    let output = node.docker(&words).unwrap();
    assert_eq!(output.code, 0, "{}", output.stderr);
    output.stderr
}

#[test]
fn unnumbered_ports_and_builds_work_through_every_node() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    a_random_port_answers_at_the_node_of_the_client(&cluster[2], &rig);
    concurrent_services_get_different_ports(&cluster);
    a_build_reaches_containers_on_any_node(&cluster);
}

fn a_random_port_answers_at_the_node_of_the_client(second: &Client, rig: &Rig) {
    for (name, is_local) in [("one", true), ("two", true), ("three", false)] {
        assert_eq!(serve(second, name, ""), "");
        let address = docker(second, &format!("port {name} 80"));
        let rows = Docker::new(&second.docker_socket())
            .call("GET", "/containers/json?limit=1", None)
            .unwrap();
        let gateway = rows[0]["NetworkSettings"]["Networks"]["bridge"]["Gateway"].as_str().unwrap();
        // Testcontainers uses the gateway if it runs in a container itself.
        let host = if is_local { "127.0.0.1" } else { gateway };
        let url = format!("http://{host}:{}/", address.rsplit(':').next().unwrap());
        wait(name, LIMIT, || {
            let output = rig[2].command("curl").args(["-sS", "-m", "2", &url]).output().unwrap();
            if output.stdout.trim_ascii() == name.as_bytes() {
                Ok(())
            } else {
                Err(format!("{output:?}"))
            }
        })
        .unwrap();
    }
    let warning = serve(second, "far", "-e constraint:node==n1");
    assert!(warning.contains("runs on n1, so its random ports are open only there"), "{warning}");
}

fn concurrent_services_get_different_ports(cluster: &Cluster<'_>) {
    const ROUNDS: usize = 6;
    let (apis, start) = ([1, 2].map(|node| cluster[node].docker_socket()), Barrier::new(2));
    let create = |node: usize, round: usize| {
        let service = json!({
            "Name": format!("s-{node}-{round}"), "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80}]},
        });
        start.wait();
        Docker::new(&apis[node]).call("POST", "/services/create", Some(&service)).unwrap();
    };
    for round in 0..ROUNDS {
        thread::scope(|scope| {
            scope.spawn(|| create(0, round));
            create(1, round);
        });
    }
    let services = Docker::new(&apis[0]).call("GET", "/services", None).unwrap();
    let services = services.as_array().unwrap().iter();
    let ports: BTreeSet<u64> =
        services.filter_map(|it| it["Endpoint"]["Ports"][0]["PublishedPort"].as_u64()).collect();
    assert_eq!(ports.len(), 2 * ROUNDS, "{ports:?}");
}

fn a_build_reaches_containers_on_any_node(cluster: &Cluster<'_>) {
    let (first, context) = (&cluster[1], cluster[1].dir().join("context"));
    fs::create_dir(&context).unwrap();
    let build = |network: &str, step: &str| {
        fs::write(context.join("Dockerfile"), format!("FROM busybox\nRUN {step}\n")).unwrap();
        let mut command = first.docker_command();
        command.env("DOCKER_BUILDKIT", "0").args(["build", "-t", "built", "--network", network]);
        let output = command.arg(&context).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    docker(first, "network create --internal closed");
    build("closed", "test ! -e /sys/class/net/eth0");

    docker(first, "network create Tools");
    serve(first, "mirror", "--network Tools --network-alias m.example -e constraint:node==n2");
    build("Tools", "ping -c 1 -w 10 mirror && ping -c 1 m.example && echo remote >/word");
    assert_eq!(docker(first, "run --rm -e constraint:node==n1 built cat /word"), "remote");
    serve(first, "near", "--network Tools");
    build("Tools", "ping -c 1 -w 10 near && ping -c 1 -w 10 mirror");
    build("container:mirror", "wget -qO- 127.0.0.1 | grep mirror");
}
