//! Everyday commands on real hosts (`stop`, `start`, `scale`, `restart --wait`, `run`, `logs` of an
//! object), and their output for unhealthy versions.

use std::{io::Write as _, process::Stdio, time::Duration};

use serde_json::{Value, json};
use smr_integration::{Cluster, Lab, Node, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

fn service(name: &str, script: &str, more: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  \
         stopSignal: SIGKILL\n  args: [sh, -c, '{script}']\n  {}\n",
        more.replace('\n', "\n  ")
    )
}

fn replicas(node: &Node<'_>, name: &str) -> Vec<Value> {
    let all: Vec<Value> = serde_json::from_str(&node.ok(&["ps", "-o", "json"]).unwrap()).unwrap();
    all.into_iter().filter(|it| it["key"]["name"] == name).collect()
}

fn states(node: &Node<'_>, name: &str) -> Vec<String> {
    replicas(node, name).iter().map(|it| it["state"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_version_that_exits_or_is_unhealthy_fails_the_wait_with_its_reason() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let apply = |text: &str| {
        node.smrctl(&[
            "apply",
            &node.file("app.yaml", text).unwrap(),
            "--wait",
            "--monitor",
            "20s",
            "--timeout",
            "2m",
        ])
        .unwrap()
    };
    node.apply(&service("app", "exec sleep 3600", "")).unwrap();
    let exits = apply(&service("app", "sleep 1; exit 3", ""));
    assert!(exits.code == 1 && exits.stderr.contains("exit code 3"), "{exits:?}");
    node.ok(&["remove", "containers/shop/app"]).unwrap();

    let api = |test: &str| {
        let check =
            format!("healthcheck: {{command: [sh, -c, '{test}'], interval: 1s, retries: 2}}");
        let more = format!(
            "envs: [PASSWORD=s3cret]\nreadiness: [{{healthcheck: true}}]\nupdate: {{onFailure: rollback}}\n{check}"
        );
        service("api", "exec sleep 3600", &more)
    };
    node.apply(&api("true")).unwrap();
    let unhealthy = apply(&api("echo no table for $PASSWORD; false"));
    let reason = "the health check failed: no table for ******";
    assert!(unhealthy.code == 1 && unhealthy.stderr.contains(reason), "{unhealthy:?}");
    assert!(!unhealthy.stderr.contains("s3cret"), "{unhealthy:?}");
    node.wait_running("shop-api", 1, LIMIT).unwrap();
}

#[test]
fn a_rollout_survives_a_restart_of_the_engine_and_a_power_cut() {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, "").unwrap();
    let web = |version: u32| {
        let more = format!("envs: [V={version}]\nupdate: {{onFailure: rollback, monitor: 10m}}");
        service("web", "exec sleep 3600", &more)
    };
    node.apply(&web(1)).unwrap();
    node.apply(&web(2)).unwrap();
    let recovers = |node: &Node<'_>, before: &Value| {
        let id = wait("a new container to be ready", LIMIT, || match &replicas(node, "web")[0] {
            it if it["ready"] == true && it["containerId"] != *before => {
                Ok(it["containerId"].clone())
            }
            it => Err(it.to_string()),
        });
        let view = node.ok(&["rollout", "status", "containers/shop/web", "-o", "json"]).unwrap();
        let rollout = &serde_json::from_str::<Value>(&view).unwrap()["rollout"];
        assert_eq!(
            (&rollout["state"], &rollout["to"]),
            (&json!("updating"), &json!(2)),
            "{rollout}"
        );
        id.unwrap()
    };
    let first = replicas(&node, "web")[0]["containerId"].clone();
    lab.stop_dockerd().unwrap();
    lab.start_dockerd().unwrap();
    wait("the node", LIMIT, || node.ok(&["ps"]).map_err(|it| it.to_string())).unwrap();
    let second = recovers(&node, &first);

    node.kill().unwrap();
    lab.power_off().unwrap();
    lab.start_dockerd().unwrap();
    node.restart().unwrap();
    recovers(&node, &second);
}

#[test]
fn replicas_are_stopped_started_scaled_and_given_commands_through_any_node() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    let network = "networks: [{group: internal, name: cluster}]";
    let web = |version: u32| {
        let more =
            format!("replicas: 2\nspread: {{spread: uniform}}\nenvs: [V={version}]\n{network}");
        service("web", "echo version $V; exec httpd -f -h /etc", &more)
    };
    let data = "volumes: [{type: volume, name: data, mountPoint: /data}]\nports: [{container: '80', host: '8080'}]";
    let db = service("db", "exec sleep 3600", &format!("envs: [WORD=s3cret]\n{network}\n{data}"));
    let node = &cluster[1];
    node.apply(&web(1)).unwrap();
    cluster[2].apply(&db).unwrap();

    let mut lines: Vec<String> =
        node.ok(&["logs", "shop/web"]).unwrap().lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["shop-web-1 | version 1", "shop-web-2 | version 1"]);
    assert_eq!(node.ok(&["logs", "shop/web-2"]).unwrap(), "version 1\n");
    let container = rig[2].docker().inspect("shop-db-1").unwrap();
    assert_eq!(container["HostConfig"]["LogConfig"]["Config"]["max-size"], "10m");

    // `run` works next to a running replica with a host port on the other node, with name
    // resolution, stdin and the exit code.
    let script = "cat >/data/x; echo $WORD; nc -w 5 web 80 </dev/null && echo reached >&2; exit 7";
    let mut run = node.program("smrctl");
    run.args(["run", "-i", "shop/db", "--", "sh", "-c", script]);
    let mut run =
        run.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    run.stdin.take().unwrap().write_all(b"migrated\n").unwrap();
    let ran = run.wait_with_output().unwrap();
    assert_eq!(
        (ran.status.code(), &ran.stdout[..], &ran.stderr[..]),
        (Some(7), &b"s3cret\n"[..], &b"reached\n"[..]),
        "{ran:?}"
    );
    assert_eq!(node.ok(&["exec", "shop/db", "cat", "/data/x"]).unwrap(), "migrated\n");

    node.ok(&["stop", "shop/db"]).unwrap();
    assert!(cluster.running("shop-db-1").unwrap().iter().all(|(name, _)| name != "shop-db-1"));
    assert_eq!(node.ok(&["run", "shop/db", "--", "cat", "/data/x"]).unwrap(), "migrated\n");
    wait("one-off containers to be removed", LIMIT, || {
        let left = cluster[2].containers("shop-db-1.run").unwrap();
        if left.is_empty() { Ok(()) } else { Err(format!("{} left", left.len())) }
    })
    .unwrap();

    // An apply neither undoes a stop nor waits for stopped replicas.
    node.ok(&["stop", "shop/web-2"]).unwrap();
    node.apply(&web(2)).unwrap();
    assert_eq!(states(node, "web"), ["running", "stopped"]);
    node.ok(&["start", "shop/web", "--wait"]).unwrap();
    assert_eq!(node.ok(&["logs", "shop/web-2"]).unwrap(), "version 2\n");
    node.ok(&["rollout", "undo", "containers/shop/web", "--wait"]).unwrap();
    assert_eq!(node.ok(&["logs", "shop/web-2"]).unwrap(), "version 1\n");

    let before = replicas(node, "web")[0]["containerId"].clone();
    node.ok(&["restart", "shop/web-1", "--wait"]).unwrap();
    let after = &replicas(node, "web")[0];
    assert!(after["ready"] == true && after["containerId"] != before, "{after}");
    node.ok(&["scale", "shop/web", "3", "--wait"]).unwrap();
    assert_eq!(states(node, "web"), ["running"; 3]);

    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
    assert_eq!(states(&cluster[1], "db"), ["stopped"]);
    cluster[1].ok(&["restart", "shop/db", "--wait"]).unwrap();
    assert_eq!(states(&cluster[1], "db"), ["running"]);

    // The node moves off its default ports, and the overlay and DNS keep working.
    let ports = "ports: [{container: 51820/udp, host: '51820'}, {container: 10052-10054/udp, host: '10052-10054'}]";
    cluster[2].apply(&service("vpn", "exec sleep 3600", ports)).unwrap();
    let status = cluster[2].smrctl(&["net", "status", "-o", "json"]).unwrap().stdout;
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["port"], 51821);
    assert!(status["problems"].to_string().contains("uses UDP port 51821: open that"), "{status}");
    wait("a replica of the other node to answer by name", LIMIT, || {
        let ask = ["exec", "shop/db", "--", "nc", "-w", "2", "cluster.shop-web-1.private", "80"];
        cluster[2].ok(&ask).map_err(|error| format!("{error:#}"))
    })
    .unwrap();
    assert_eq!(replicas(&cluster[1], "web")[0]["node"], "n1");

    cluster.node(2).kill().unwrap();
    wait("`ps` to show that the node is down", LIMIT, || match &states(&cluster[1], "db")[..] {
        [state] if state == "node_down" => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
    let refused = cluster[1].smrctl(&["stop", "shop/db"]).unwrap();
    assert!(refused.code == 1 && refused.stderr.contains("node `n2` is down"), "{refused:?}");
}
