//! `smrctl import swarm` moves a stack from a real Swarm manager to a node, with its data.

use std::{fs, time::Duration};

use serde_json::json;
use smr_integration::{Lab, Node, wait};

const LIMIT: Duration = Duration::from_mins(1);

const STACK: &str = "
version: '3.8'
services:
  db:
    image: busybox
    command: [sh, -c, 'echo started >> /data/starts; exec sleep 600']
    stop_signal: SIGKILL
    environment: {GREETING: '(( not a template'}
    volumes: ['data:/data']
    configs: [{source: settings, target: /etc/settings}]
    secrets: [key]
    deploy: {placement: {constraints: [node.role==manager]}}
volumes: {data: {}}
configs: {settings: {file: ./settings}}
secrets: {key: {file: ./key}}
";

#[test]
fn an_imported_stack_runs_with_the_data_that_swarm_left() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let swarm = |line: &str| {
        let output = lab.docker_cli().args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "docker {line}: {output:?}");
    };
    let import = |arguments: &[&str]| {
        let mut command = node.program("smrctl");
        command.env("DOCKER_HOST", format!("unix://{}", lab.docker().socket().display()));
        let output = command.args(["import", "swarm"]).args(arguments).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (is_done, error) = import(&["none"]);
    assert!(!is_done && error.contains("is not a Swarm manager"), "{error}");

    node.file("settings", "colour=blue\n").unwrap();
    node.file("key", "hunter2\n").unwrap();
    let stack = node.file("stack.yaml", STACK).unwrap();
    swarm("swarm init --advertise-addr 127.0.0.1");
    swarm(&format!("stack deploy --resolve-image never -c {stack} app"));
    wait("Swarm's task to write", LIMIT, || {
        let running =
            lab.docker().containers(&json!({ "status": ["running"], "name": ["app_db"] })).unwrap();
        let name = &running.first().ok_or("it has no container")?.name;
        let status = lab.docker().call("GET", "/tasks", None).unwrap()[0]["Status"].clone();
        let has_written =
            lab.docker_cli().args(["exec", name, "test", "-s", "/data/starts"]).status().unwrap();
        if has_written.success() && status["State"] == "running" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .unwrap();

    swarm("service create -d --no-resolve-image --name idle --replicas 0 --network host busybox");
    let (is_done, notes) = import(&["plain"]);
    let command = "docker secret create --label com.docker.stack.namespace=app app_key FILE";
    assert!(is_done && notes.contains(command), "{notes}");
    assert!(!node.dir().join("plain/secrets.yaml").exists());
    let (is_done, notes) = import(&["all", "--read-secrets"]);
    assert!(is_done && !notes.contains("secret"), "{notes}");
    let service = fs::read_to_string(node.dir().join("all/service-app_db.yaml")).unwrap();
    assert!(service.contains("external: true"), "{service}");

    swarm("swarm leave --force");
    // The engine removes Swarm's networks in the background.
    wait("Swarm's network to go", LIMIT, || {
        match lab.docker().call("GET", "/networks/app_default", None) {
            Ok(network) => Err(network.to_string()),
            Err(_) => Ok(()),
        }
    })
    .unwrap();
    node.ok(&["apply", "--wait", "all"]).unwrap();
    let script = "cat /data/starts /etc/settings /run/secrets/key; echo $GREETING";
    wait("the replica to have everything", LIMIT, || {
        let found = node.docker_ok(&["exec", "app_db.1", "sh", "-c", script]).unwrap();
        let expected = "started\nstarted\ncolour=blue\nhunter2\n(( not a template";
        if found == expected { Ok(()) } else { Err(found) }
    })
    .unwrap();

    // The stack file still applies, and changes no container.
    node.docker_ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).unwrap();
    let tasks = || {
        node.docker_ok(&["stack", "ps", "--format", "{{.ID}} {{.DesiredState}}", "app"]).unwrap()
    };
    assert_eq!(node.docker_ok(&["stack", "ls", "--format", "{{.Name}}"]).unwrap(), "app");
    assert!(node.ok(&["get", "containers/docker/idle"]).unwrap().contains("network_mode"));
    let before = tasks();
    node.docker_ok(&["stack", "deploy", "--resolve-image", "never", "-c", &stack, "app"]).unwrap();
    node.ok(&["rollout", "status", "containers/app/db"]).unwrap();
    assert_eq!(tasks(), before);
    assert!(node.ok(&["get", "containers/app/db"]).unwrap().contains("external"));
}
