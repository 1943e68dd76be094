//! Tasks show what the replicas do and why, and their logs are merged across nodes.

use std::{
    collections::BTreeSet,
    fs,
    process::{Child, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Docker, Rig, docker::encode, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// A process that is killed on drop.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn docker(node: &Client, line: &str) -> String {
    node.docker_ok(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn create(node: &Client, options: &str, script: &str) {
    let line = format!("service create -d --no-resolve-image --stop-signal KILL {options} sh -c");
    node.docker_ok(&line.split(' ').chain([script]).collect::<Vec<_>>()).unwrap();
}

fn tasks(node: &Client, filters: &Value) -> Vec<Value> {
    let path = format!("/tasks?filters={}", encode(&filters.to_string()));
    Docker::new(&node.docker_socket()).call("GET", &path, None).unwrap().as_array().unwrap().clone()
}

/// Waits until `count` up-to-date tasks of a service are in this state, and returns them.
fn await_tasks(node: &Client, service: &str, state: &str, count: usize) -> Vec<Value> {
    wait(&format!("{count} {state} tasks of {service}"), LIMIT, || {
        let all = tasks(node, &json!({ "service": [service], "_up-to-date": ["true"] }));
        let found: Vec<Value> =
            all.iter().filter(|it| it["Status"]["State"] == state).cloned().collect();
        if found.len() == count { Ok(found) } else { Err(format!("{all:?}")) }
    })
    .unwrap()
}

fn values(tasks: &[Value], pointer: &str) -> BTreeSet<String> {
    tasks.iter().map(|it| it.pointer(pointer).unwrap().as_str().unwrap().to_owned()).collect()
}

#[test]
fn tasks_tell_their_state_and_their_logs_are_merged() {
    const CONTAINER: &str = "/Status/ContainerStatus/ContainerID";
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    let node = &cluster[1];
    let script = "echo out-$V-$SLOT; echo err-$SLOT >&2; exec sleep 600";
    let options =
        "--replicas 2 --update-parallelism 0 --update-monitor 1ms -e V=1 -e SLOT={{.Task.Slot}}";
    create(node, &format!("--name web {options} busybox"), script);
    create(node, "--name crash --restart-delay 1ms --restart-max-attempts 1 busybox", "exit 3");
    create(node, "--name nowhere --constraint node.labels.disk==ssd busybox", "true");
    create(node, "--name missing 127.0.0.1:1/missing", "true");
    create(node, "--name each --mode global --tty busybox", "echo on-a-terminal; exec sleep 600");

    let failed = await_tasks(node, "crash", "failed", 2);
    assert_eq!(values(&failed, "/Status/Err"), ["task: non-zero exit (3)".to_owned()].into());
    let error =
        |service, state| await_tasks(node, service, state, 1)[0]["Status"]["Err"].to_string();
    assert!(error("nowhere", "pending").contains("no suitable node ("));
    assert!(error("missing", "rejected").contains("127.0.0.1:1/missing"));
    let global = await_tasks(node, "each", "running", 2);
    assert!(global.iter().all(|it| it["Slot"].is_null()) && values(&global, "/NodeID").len() == 2);
    assert_eq!(docker(node, "service logs --raw each").matches("on-a-terminal").count(), 2);

    // A task is found as a container and by its own id, from any node.
    let first = await_tasks(node, "web", "running", 2);
    let id = first[0]["ID"].as_str().unwrap();
    let names =
        docker(&cluster[2], "ps --format {{.Names}} -f label=com.docker.swarm.service.name=web");
    assert!(names.lines().any(|it| it == format!("web.1.{id}")), "{names}");
    assert_eq!(
        cluster[2].docker_ok(&["exec", &format!("web.1.{id}"), "sh", "-c", "echo $SLOT"]).unwrap(),
        "1"
    );
    assert_eq!(docker(node, &format!("service logs --raw {}", &id[..12])), "out-1-1");
    assert_eq!(tasks(node, &json!({ "service": ["web"], "node": ["n2"] })).len(), 1);
    let logs = node.docker(&["service", "logs", "web"]).unwrap();
    assert!(logs.stdout.contains(&format!("web.1.{}@n", &id[..12])), "{}", logs.stdout);
    assert!(
        logs.stdout.contains("| out-1-2") && logs.stderr.contains("| err-2"),
        "{}",
        logs.stderr
    );

    // Scaling leaves tasks up to date, an update does not, and a follower sees the new ones.
    let path = node.dir().join("followed");
    let mut follow = node.docker_command();
    follow.args(["service", "logs", "-f", "web"]).stderr(Stdio::null());
    let _follower = Background(follow.stdout(fs::File::create(&path).unwrap()).spawn().unwrap());
    let await_lines = |count: usize| {
        wait("followed lines", LIMIT, || {
            let text = fs::read_to_string(&path).unwrap();
            if text.lines().count() == count { Ok(text) } else { Err(text) }
        })
        .unwrap()
    };
    await_lines(2);
    docker(node, "service scale -d web=3");
    let scaled = await_tasks(node, "web", "running", 3);
    assert!(values(&scaled, "/ID").is_superset(&values(&first, "/ID")));
    await_lines(3);
    docker(node, "service update -d --no-resolve-image --env-add V=2 web");
    let updated = await_tasks(node, "web", "running", 3);
    assert!(values(&updated, CONTAINER).is_disjoint(&values(&scaled, CONTAINER)));
    let ended = tasks(node, &json!({ "service": ["web"], "desired-state": ["shutdown"] }));
    assert_eq!(values(&ended, "/ID"), values(&scaled, "/ID"));
    assert!(ended.iter().all(|it| it["Spec"]["ContainerSpec"]["Env"].to_string().contains("V=1")));
    assert_eq!(await_lines(6).matches("| out-2-").count(), 3);

    // The log options add their attributes to each line.
    let labelled =
        "--name tagged --container-label tier=gold --log-driver json-file --log-opt labels=tier";
    create(node, &format!("{labelled} busybox"), "echo hello; exec sleep 600");
    await_tasks(node, "tagged", "running", 1);
    wait("the line with its attributes", LIMIT, || {
        let text = docker(node, "service logs --details tagged");
        if text.contains("| tier=gold hello") { Ok(()) } else { Err(text) }
    })
    .unwrap();

    // A follower outlasts a service without replicas.
    docker(node, "service scale web=0");
    await_tasks(node, "web", "running", 0);
    docker(node, "service scale -d web=3");
    await_tasks(node, "web", "running", 3);
    await_lines(9);

    // A lost node ends only its part.
    cluster.node(2).kill().unwrap();
    let logs = cluster[1].docker(&["service", "logs", "web"]).unwrap();
    assert!(logs.stdout.contains("@n1") && !logs.stdout.contains("@n2"), "{}", logs.stdout);
    assert!(
        logs.code == 1 && logs.stderr.contains("incomplete log stream: node n2"),
        "{}",
        logs.stderr
    );
}

#[test]
fn a_stack_neither_prunes_nor_removes_the_tasks_of_a_definition_file() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let node = &cluster[1];
    let db = "kind: containers\nmeta: {group: shop, name: db}\nspec: {image: busybox, args: [sleep, '600']}\n";
    docker(node, "swarm init");
    node.apply(db).unwrap();
    let stack = "version: '3.8'\nservices: {web: {image: busybox, command: sleep 600, stop_signal: SIGKILL}}";
    let file = node.file("stack.yaml", stack).unwrap();
    for action in [&format!("deploy --prune --resolve-image never -c {file}"), "rm"] {
        let line = format!("stack {action} shop");
        let done = node.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(done.stderr.contains("smrctl remove"), "{done:?}");
        await_tasks(node, "shop_db", "running", 1);
    }
}
