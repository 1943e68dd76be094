//! `docker ps`, `inspect`, `port`, `info` and `smrctl env`.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);
/// The decoded value of the secret, which no role may see.
const SECRET: &str = "secret-of-the-safe";
const DEFINITIONS: &str = r#"kind: secret
meta: {group: shop, name: key}
spec: {data: {value: c2VjcmV0LW9mLXRoZS1zYWZl}}
---
kind: containers
meta: {group: shop, name: web}
spec:
  image: busybox
  stopSignal: SIGKILL
  args: [sh, -c, "sleep 3600 # hunter2"]
  envs: ['KEY=(( lookup "secret/shop/key:value" | base64decode ))', PASSWORD=hunter2]
  labels: {name: mine, key: '(( lookup "secret/shop/key:value" | base64decode ))'}
  ports: [{container: "80", host: "0"}]
  healthcheck: {command: [echo, hunter2], interval: 500ms}
  placement: {constraints: ["engine.labels.storage==ssd", "storagedriver==*"]}
"#;

/// Runs shell commands as a user on the node's host, and returns their output.
fn shell(node: &Client, script: &str) -> String {
    let link = node.dir().join("bin/sh");
    let _ = std::os::unix::fs::symlink("/bin/sh", link);
    let path = format!("{}:{}", node.dir().join("bin").display(), std::env::var("PATH").unwrap());
    let mut command = node.program("sh");
    command
        .env("PATH", path)
        .env("SHELL", "/bin/sh")
        .env("SMR_CONFIG", node.dir().join("smr.toml"));
    for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG"] {
        command.env_remove(name);
    }
    let output = command.args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn inspect(node: &Client, name: &str) -> Value {
    serde_json::from_str(&node.docker_ok(&["inspect", "--format", "{{json .}}", name]).unwrap())
        .unwrap()
}

/// Waits until the row of the replica, as `STATE NODE STATUS`, starts and ends with these texts.
fn wait_for_row(node: &Client, start: &str, end: &str) {
    let format = r#"{{.State}} {{.Label "io.smr.NODE"}} {{.Status}}"#;
    let row = wait(start, LIMIT, || {
        let row = node.docker_ok(&["ps", "-a", "-f", "name=shop-web", "--format", format]).unwrap();
        if row.starts_with(start) && row.ends_with(end) { Ok(()) } else { Err(row) }
    });
    row.unwrap();
}

fn env_selects_the_cluster_and_leaves_the_engine_reachable(node: &Client, rig: &Rig) {
    let engine = format!("unix://{}", rig[1].docker().socket().display());
    let (socket, names) = (node.docker_socket(), "docker ps --format '{{.Names}}'");
    // Only the engine has this tag, and it is pushed although `docker` means the cluster.
    let script = format!(
        "export DOCKER_HOST={engine}; docker tag busybox mine:1
         eval $(smrctl env); echo $DOCKER_HOST; {names}
         eval $(smrctl env --tls); echo $DOCKER_HOST; {names}; smrctl image push mine:1 >/dev/null
         eval $(smrctl env --unset); echo $DOCKER_HOST $DOCKER_TLS_VERIFY; {names}"
    );
    let expected = format!(
        "unix://{}\nshop-web-1\ntcp://localhost:1443\nshop-web-1\n{engine}\n",
        socket.display()
    );
    assert_eq!(rig[1].without_node(&shell(node, &script)), expected);
    let key = node.dir().join("home/.smrctl/docker/n1/key.pem");
    assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);

    shell(
        node,
        &format!("docker context create own --docker host={engine}; docker context use own"),
    );
    for flag in ["--tls", ""] {
        let table = shell(node, &format!("smrctl env --default {flag} >/dev/null; docker ps"));
        let last_words =
            |line: &str| line.split_whitespace().rev().take(2).collect::<Vec<_>>().join(" ");
        assert_eq!(
            table.lines().map(last_words).collect::<Vec<_>>(),
            ["NAMES NODE", "shop-web-1 n2"],
            "{table}"
        );
    }
    let script = "smrctl env --default --unset >/dev/null; docker context ls -q";
    assert_eq!(shell(node, script), "default\nown\n");
    assert_eq!(rig[1].without_node(&shell(node, names)), "");
}

fn a_viewer_sees_no_values(node: &Client) {
    let script = "smrctl context import --name bob $(smr user create bob --role viewer --api localhost:1443)
                  eval $(smrctl --context bob env)
                  docker inspect shop-web-1; docker ps --no-trunc --format '{{json .}}'; docker system df -v
                  smrctl context switch n1";
    let shown = shell(node, script);
    assert!(shown.contains("PASSWORD=******"), "{shown}");
    assert!(!shown.contains("hunter2") && !shown.contains(SECRET), "{shown}");
}

#[test]
fn docker_shows_the_containers_of_all_nodes_and_no_secret() {
    let Some(rig) = Rig::require(2) else { return };
    rig[2].stop_dockerd().unwrap();
    fs::write(rig[2].dir().join("daemon.json"), r#"{"labels": ["storage=ssd"]}"#).unwrap();
    rig[2].start_dockerd().unwrap();
    let mut cluster = Cluster::form(&rig, "").unwrap();
    let node: Client = (*cluster[1]).clone();
    node.ok(&["cluster", "settings", "down_after=3s"]).unwrap();
    node.apply(DEFINITIONS).unwrap();
    rig[2]
        .docker()
        .call(
            "POST",
            "/containers/create?name=other",
            Some(&json!({"Image": "busybox", "Cmd": ["true"]})),
        )
        .unwrap();
    wait_for_row(&node, "running n2 Up ", "(healthy)");

    // Ports, with the node's address.
    let own = rig[2].docker().inspect("shop-web-1").unwrap();
    let port = own["NetworkSettings"]["Ports"]["80/tcp"][0]["HostPort"].as_str().unwrap();
    let address = format!("{}:{port}", rig[2].address());
    let ps = |arguments: &[&str]| node.docker_ok(&[&["ps", "-a"], arguments].concat()).unwrap();
    assert_eq!(ps(&["--format", "{{.Names}} {{.Ports}}"]), format!("shop-web-1 {address}->80/tcp"));
    assert_eq!(node.docker_ok(&["port", "n2/shop-web-1"]).unwrap(), format!("80/tcp -> {address}"));
    assert!(node.ok(&["ps"]).unwrap().contains(&format!("{port}:80")));
    let id = ps(&["-q", "-f", "node=n2", "-f", "label=name=mine", "-f", "ancestor=busybox"]);
    assert!(id.len() == 12 && own["Id"].as_str().unwrap().starts_with(&id), "{id}");
    assert_eq!(ps(&["-q", "-f", "node=n1"]), "");
    assert!(ps(&["--size", "--format", "{{.Size}}"]).contains("virtual"));

    // The engine has the secret, but the cluster shows the definition.
    assert!(own.to_string().contains(SECRET));
    let shown = inspect(&node, &id);
    assert!(!shown.to_string().contains(SECRET), "{shown}");
    assert_eq!(
        (&shown["Path"], &shown["Config"]["Env"][1]),
        (&json!("sh"), &json!("PASSWORD=hunter2"))
    );
    assert_eq!(shown["State"]["Pid"], own["State"]["Pid"]);
    assert_eq!(
        (&shown["Config"]["Labels"]["name"], &shown["Config"]["Labels"]["managed"]),
        (&json!("mine"), &Value::Null)
    );
    let network = node.docker_ok(&["network", "inspect", "--format", "{{.Id}}", "bridge"]).unwrap();
    assert_eq!(shown["NetworkSettings"]["Networks"]["bridge"]["NetworkID"], network);
    assert_eq!(node.docker_ok(&["inspect", "-f", "{{.Node.Name}}", &id]).unwrap(), "n2");
    assert!(
        node.docker(&["inspect", "other"])
            .unwrap()
            .stderr
            .to_lowercase()
            .contains("no such object")
    );

    let info = node.docker_ok(&["info"]).unwrap();
    for text in
        ["Nodes: 2", " Running: 1", "Containers: 1 (1 Running", "storage=ssd", "Swarm: active"]
    {
        assert!(info.contains(text), "{text}: {info}");
    }
    assert_eq!(node.docker_ok(&["version", "--format", "{{.Server.APIVersion}}"]).unwrap(), "1.49");
    let usage = node.docker_ok(&["system", "df", "--format", "{{.Type}} {{.TotalCount}}"]).unwrap();
    assert!(usage.contains("Containers 1\n"), "{usage}");

    env_selects_the_cluster_and_leaves_the_engine_reachable(&node, &rig);
    a_viewer_sees_no_values(&node);

    // A stopped node is lost as well: nobody knows what its containers do.
    cluster.node(2).kill().unwrap();
    let lost = inspect(&node, "shop-web-1");
    assert_eq!((&lost["Name"], &lost["Path"]), (&json!("/shop-web-1"), &json!("sh")));
    wait("the container to be lost", LIMIT, || match node.docker_ok(&["ps", "-q"]).unwrap() {
        ids if ids.is_empty() => Ok(()),
        ids => Err(ids),
    })
    .unwrap();
    // No other node fits, so it stays assigned to this one.
    wait_for_row(&node, "exited n2 Exited (node `n2` is down, and no other node fits", ")");
    assert_eq!(inspect(&node, "shop-web-1")["State"]["Status"], "exited");
    node.apply(&DEFINITIONS.replace("engine.labels.storage==ssd", "node.name!=none")).unwrap();
    wait_for_row(&node, "running n1 Up ", "");
}
