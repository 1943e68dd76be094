//! Streams reach any container from any node, on the socket and on the control API's port.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use serde_json::Value;
use smr_integration::{Client, Cluster, Rig, wait};
use smr_pki::ContextStore;

const LIMIT: Duration = Duration::from_mins(1);
const SECRET: &str = "hunter2-of-the-safe";
const BOX: &str = "reach-box-1";

/// Returns a replica on `node` that has the secret wherever a template can put it.
fn definitions(node: u32) -> String {
    let secret = r#"'(( lookup "secret/reach/key:value" ))'"#;
    format!(
        "
kind: secret
meta: {{group: reach, name: key}}
spec: {{data: {{value: {SECRET}}}}}
---
kind: containers
meta: {{group: reach, name: box}}
spec:
  image: busybox
  tag: latest
  args: [sh, -c, 'echo out; echo err >&2; exec nc -ll -p 7 -e cat', {secret}]
  envs: [PLAIN={SECRET}, 'TOKEN=(( lookup \"secret/reach/key:value\" ))']
  labels: {{tier: back, token: {secret}}}
  logging: {{driver: json-file, options: {{env: TOKEN}}}}
  readiness: [{{command: [test, probe, '!=', {secret}]}}]
  stopSignal: SIGKILL
  reschedule: never
  placement: {{constraints: [node==n{node}]}}
"
    )
}

/// A command whose output goes to a file. It is killed on drop.
struct Background {
    child: Child,
    output: PathBuf,
}

impl Background {
    fn start(node: &Client, command: &mut Command) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let output = node.dir().join(format!("output-{}", COUNT.fetch_add(1, Ordering::Relaxed)));
        let file = fs::File::create(&output).unwrap();
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: command.spawn().unwrap(), output }
    }

    fn docker(node: &Client, arguments: &[&str]) -> Self {
        Self::start(node, node.docker_command().args(arguments))
    }

    /// Waits until the output contains `text`, and returns all of it.
    fn shows(&self, text: &str) -> String {
        wait(&format!("`{text}` in the output"), LIMIT, || {
            let output = fs::read_to_string(&self.output).unwrap();
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
        .unwrap()
    }

    fn exit_code(&mut self) -> Option<i32> {
        let ended = || self.child.try_wait().unwrap().ok_or_else(|| "it runs".to_owned());
        wait("the command to end", LIMIT, ended).unwrap().code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A user of the control API's port.
struct User<'a> {
    node: &'a Client,
    /// The file with the key, the certificate and the CA.
    pem: String,
}

impl<'a> User<'a> {
    /// Creates a user that is named after its role.
    fn create(node: &'a Client, role: &str) -> Self {
        let created = node
            .program("smr")
            .args(["user", "create", role, "--role", role, "--save", "--data-dir"])
            .arg(node.dir().join("data"))
            .output()
            .unwrap();
        assert!(created.status.success(), "{created:?}");
        let context =
            ContextStore::open(node.dir().join("home/.smrctl/contexts")).get(role).unwrap();
        let pem = node.dir().join(format!("{role}.pem"));
        context.credentials().unwrap().save(&pem).unwrap();
        Self { node, pem: pem.to_string_lossy().into_owned() }
    }

    fn docker(&self, arguments: &[&str]) -> Command {
        let mut command = self.node.docker_command();
        command.env("DOCKER_HOST", "tcp://127.0.0.1:1443").arg("--tlsverify");
        command
            .args(["--tlscacert", "--tlscert", "--tlskey"].map(|it| format!("{it}={}", self.pem)));
        command.args(arguments);
        command
    }

    /// Returns the response's head and body.
    fn curl(&self, rig: &Rig, path: &str, more: &[&str]) -> String {
        let mut curl = rig[1].command("curl");
        curl.args([
            "-si",
            "--max-time",
            "30",
            "--http1.1",
            "--cacert",
            &self.pem,
            "--cert",
            &self.pem,
        ]);
        let output = curl.args(more).arg(format!("https://127.0.0.1:1443{path}")).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Returns bytes of every value, which no buffer size divides.
fn payload() -> Vec<u8> {
    (0..1_000_003_u32).map(|it| (it.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

fn streams_on_the_socket(node: &Client, id: &str) {
    let logs = node.docker(&["logs", BOX]).unwrap();
    assert_eq!((logs.stdout.as_str(), logs.stderr.as_str()), ("out\n", "err\n"));
    let exec = node.docker(&["exec", BOX, "sh", "-c", "echo a; echo b >&2; exit 3"]).unwrap();
    assert_eq!((exec.code, exec.stdout.as_str(), exec.stderr.as_str()), (3, "a\n", "b\n"));
    assert_eq!(node.docker(&["exec", "-t", BOX, "echo", "a"]).unwrap().stdout, "a\r\n");
    let format = "{{.ID}} {{.Name}}";
    let stats = node.docker_ok(&["stats", "--no-stream", "--no-trunc", "--format", format, BOX]);
    assert_eq!(stats.unwrap(), format!("{id} {BOX}"));
    let file = node.file("note", "text").unwrap();
    node.docker_ok(&["cp", &file, &format!("{BOX}:/note")]).unwrap();
    node.docker_ok(&["cp", &format!("{BOX}:/note"), &format!("{file}-back")]).unwrap();
    assert_eq!(fs::read_to_string(format!("{file}-back")).unwrap(), "text");
    assert!(node.docker_ok(&["diff", BOX]).unwrap().contains("A /note"));
    let unknown = node.docker(&["inspect", "nothing"]).unwrap();
    assert!(unknown.stderr.to_lowercase().contains("no such object"), "{unknown:?}");
}

fn an_exec_of_another_container_is_unknown(rig: &Rig, node: &Client) {
    let run = ["run", "-d", "--network=none", "--name=stranger", "busybox", "sleep", "600"];
    assert!(rig[1].docker_cli().args(run).output().unwrap().status.success());
    let post = |socket: &std::path::Path, path: &str| {
        let mut curl = rig[1].command("curl");
        curl.args(["-s", "--json", r#"{"Cmd":["true"]}"#, "--unix-socket"]).arg(socket);
        let output = curl.arg(format!("http://docker{path}")).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let exec = post(rig[1].docker().socket(), "/containers/stranger/exec");
    let id = format!("{}0001", exec["Id"].as_str().unwrap());
    let refused = post(&node.docker_socket(), &format!("/exec/{id}/start"));
    assert_eq!(refused["message"], format!("No such exec instance: {id}"));
    assert!(rig[1].docker_cli().args(["rm", "-f", "stranger"]).output().unwrap().status.success());
}

fn files_and_ports_with_smrctl(rig: &Rig, node: &Client) {
    let logs = node.smrctl(&["logs", "reach/box"]).unwrap();
    assert_eq!((logs.stdout.as_str(), logs.stderr.as_str()), ("out\n", "err\n"));
    fs::create_dir_all(node.dir().join("tree/sub")).unwrap();
    node.ok(&["cp", "tree", "reach/box:/copy"]).unwrap();
    node.ok(&["cp", "payload", "reach/box:/copy/sub"]).unwrap();
    node.ok(&["cp", "reach/box:/copy", "back"]).unwrap();
    assert!(fs::read(node.dir().join("back/sub/payload")).unwrap() == payload());
    let missing = node.smrctl(&["cp", "reach/box:/missing", "."]).unwrap();
    assert!(missing.code == 1 && missing.stderr.contains("/missing"), "{missing:?}");

    let arguments = ["port-forward", "reach/box", "7007:7", "7008:8"];
    let forward = Background::start(node, node.program("smrctl").args(arguments));
    forward.shows("127.0.0.1:7008 -> reach-box-1:8");
    let send = |port| {
        let input = fs::File::open(node.dir().join("payload")).unwrap();
        rig[1].command("busybox").args(["nc", "127.0.0.1", port]).stdin(input).output().unwrap()
    };
    assert!(send("7007").stdout == payload());
    send("7008");
    forward.shows("connection to port 8 failed");
}

fn a_viewer_sees_no_secret(rig: &Rig, viewer: &User) {
    let until = jiff::Timestamp::now().as_second() + 1;
    let container = |endpoint| format!("/containers/{BOX}/{endpoint}");
    let lists =
        ["_ping", "version", "info", "system/df", "containers/json?all=1&size=1", "volumes"];
    let more = [
        "networks",
        "networks/bridge",
        "images/json",
        "images/busybox/json",
        "images/busybox/history",
    ];
    let mut paths: Vec<String> = lists.iter().chain(&more).map(|it| format!("/{it}")).collect();
    paths.extend(
        ["json?size=1", "logs?stdout=1&details=1", "stats?stream=0&one-shot=1"].map(container),
    );
    paths.push(format!("/v1.44/events?since=1&until={until}"));
    for path in paths {
        let response = viewer.curl(rig, &path, &[]);
        assert!(
            response.starts_with("HTTP/1.1 200") && !response.contains(SECRET),
            "{path}: {response}"
        );
    }
    let inside = ["top", "changes", "export", "archive?path=/", "attach/ws"].map(|it| ("GET", it));
    for (method, endpoint) in inside.into_iter().chain([("POST", "attach"), ("POST", "exec")]) {
        let response = viewer.curl(rig, &container(endpoint), &["-X", method]);
        assert!(response.starts_with("HTTP/1.1 403"), "{endpoint}: {response}");
    }
}

#[test]
fn streams_reach_a_container_on_another_node_and_viewers_see_no_secret() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let events = Background::docker(&cluster[1], &["events", "--since", "1"]);
    cluster[1].apply(&definitions(2)).unwrap();
    let id = cluster[1].docker_ok(&["inspect", "--format", "{{.Id}}", BOX]).unwrap();
    fs::write(cluster[1].dir().join("payload"), payload()).unwrap();

    let socket = fs::metadata(cluster[1].docker_socket()).unwrap();
    let engine = fs::metadata(rig[1].docker().socket()).unwrap();
    assert_eq!((socket.mode() & 0o777, socket.gid()), (0o660, engine.gid()));
    for node in cluster.nodes() {
        streams_on_the_socket(node, &id);
    }
    an_exec_of_another_container_is_unknown(&rig, &cluster[1]);
    files_and_ports_with_smrctl(&rig, &cluster[1]);

    let shown = events.shows("exec_die");
    let start = shown.lines().find(|it| it.contains(&format!("container start {id}"))).unwrap();
    for attribute in ["name=reach-box-1", "node.name=n2", "tier=back"] {
        assert!(start.contains(attribute), "{start}");
    }
    for hidden in ["probe", "smr.", "stranger", SECRET] {
        assert!(!shown.contains(hidden), "{hidden}: {shown}");
    }

    let operator = User::create(&cluster[1], "operator");
    let input = fs::File::open(cluster[1].dir().join("payload")).unwrap();
    let echoed = operator.docker(&["exec", "-i", BOX, "cat"]).stdin(input).output().unwrap();
    assert!(echoed.status.success() && echoed.stdout == payload(), "{:?}", echoed.stderr);
    assert!(operator.docker(&["exec", BOX, "echo", SECRET]).output().unwrap().status.success());
    let details = format!("/containers/{BOX}/logs?stdout=1&details=1");
    assert!(operator.curl(&rig, &details, &[]).contains(SECRET), "the check below can fail");
    let foreign = operator.curl(&rig, "/_ping", &["-H", "Origin: https://example.test"]);
    assert!(foreign.contains("{\"message\":\"cross-origin"), "{foreign}");
    assert!(operator.curl(&rig, "/x", &[]).contains("\"code\":\"not_found\""));

    let viewer = User::create(&cluster[1], "viewer");
    a_viewer_sees_no_secret(&rig, &viewer);
    let mut logs = Background::start(&cluster[1], &mut viewer.docker(&["logs", "-f", BOX]));
    let mut events =
        Background::start(&cluster[1], &mut viewer.docker(&["events", "--since", "1"]));
    logs.shows("out");
    events.shows("start");
    cluster[1].ok(&["cert", "revoke", "viewer"]).unwrap();
    assert_eq!(logs.exit_code(), Some(1));
    logs.shows("is revoked");
    assert_eq!(events.exit_code(), Some(1));
}

#[test]
fn streams_end_or_continue_when_a_node_is_lost() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let leader = cluster.leader(1).unwrap();
    let (asked, holder) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster[asked].apply(&definitions(holder)).unwrap();
    let streams = |node: &Client| {
        let streams = [
            Background::docker(node, &["logs", "-f", BOX]),
            Background::docker(node, &["exec", BOX, "sh", "-c", "echo out; exec sleep 600"]),
        ];
        for stream in &streams {
            stream.shows("out");
        }
        streams
    };
    let say = |node: &Client, word: &str| {
        node.docker_ok(&["exec", BOX, "sh", "-c", &format!("echo {word} >/proc/1/fd/1")]).unwrap();
    };
    let mut events = Background::docker(&cluster[asked], &["events", "--since", "1"]);
    let mut open = streams(&cluster[asked]);

    cluster.node(leader).kill().unwrap();
    say(&cluster[asked], "without-leader");
    open[0].shows("without-leader");
    events.shows("without-leader");
    assert!(open.iter_mut().all(|it| it.child.try_wait().unwrap().is_none()));
    cluster.node(leader).restart().unwrap();
    cluster.wait_ready().unwrap();

    // A killed node closes its connections, and a node behind a cut cable does not.
    for is_cut in [false, true] {
        if is_cut { rig.cut(holder) } else { cluster.node(holder).kill() }.unwrap();
        for stream in &mut open {
            assert_eq!(stream.exit_code(), Some(1));
            stream.shows(&format!("lost the connection to the engine of node `n{holder}`"));
        }
        let missed = format!("missed-{is_cut}");
        assert!(
            rig[holder]
                .docker_cli()
                .args(["exec", BOX, "true", &missed])
                .status()
                .unwrap()
                .success()
        );
        if is_cut { rig.join(holder) } else { cluster.node(holder).restart() }.unwrap();
        cluster.wait_ready().unwrap();
        let shown = events.shows(&format!("exec_start: true {missed}"));
        assert_eq!(shown.matches("exec_start: sh -c echo without-leader").count(), 1, "{shown}");
        open = streams(&cluster[asked]);
    }

    cluster.node(asked).kill().unwrap();
    for stream in open.iter_mut().chain([&mut events]) {
        assert_ne!(stream.exit_code(), Some(0));
    }
    let mut open = streams(&cluster[leader]);
    cluster.node(leader).stop().unwrap();
    for stream in &mut open {
        assert_eq!(stream.exit_code(), Some(1));
        stream.shows("the node is stopping");
    }
}

#[test]
fn a_run_ends_with_its_exit_code_or_an_error_when_a_node_is_killed() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    for victim in ["leader", "holder", "asked"] {
        let leader = cluster.leader(1).unwrap();
        let (asked, holder) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let constraint = format!("constraint:node==n{holder}");
        let script = "echo out; until [ -e /end ]; do sleep 0.1; done; exit 7";
        let run = |node: &Client, name: &str, script: &str| {
            Background::docker(
                node,
                &["run", "--name", name, "-e", &constraint, "busybox", "sh", "-c", script],
            )
        };
        let mut attached = run(&cluster[asked], victim, script);
        attached.shows("out");
        // This one is somewhere between its creation and its start.
        let early = format!("{victim}-early");
        let mut starting = run(&cluster[asked], &early, "echo once; exit 7");
        let count = |node: &Client, name: &str| {
            node.docker_ok(&["ps", "-aq", "--filter", &format!("name=^{name}$")])
                .unwrap()
                .lines()
                .count()
        };
        wait("the container to be stored", LIMIT, || {
            (count(&cluster[leader], &early) == 1).then_some(()).ok_or_else(String::new)
        })
        .unwrap();
        let killed = match victim {
            "leader" => leader,
            "holder" => holder,
            _ => asked,
        };
        cluster.node(killed).kill().unwrap();
        if victim != "leader" {
            assert!(!matches!(attached.exit_code(), Some(0 | 7)), "{victim}");
        }
        cluster.node(killed).restart().unwrap();
        cluster.wait_ready().unwrap();
        assert_ne!(starting.exit_code(), Some(0), "{victim}");
        assert!(count(&cluster[asked], &early) <= 1, "{victim}");
        let log = cluster[asked].docker_ok(&["logs", &early]).unwrap_or_default();
        assert!(log.matches("once").count() <= 1, "{victim}: {log}");

        // The container has outlived the node's process.
        cluster[asked].docker_ok(&["exec", "-d", victim, "touch", "/end"]).unwrap();
        assert_eq!(cluster[asked].docker_ok(&["wait", victim]).unwrap(), "7");
        assert_eq!(cluster[asked].docker_ok(&["logs", victim]).unwrap(), "out");
        if victim == "leader" {
            assert_eq!(attached.exit_code(), Some(7));
        }
    }
}

#[test]
fn files_put_before_the_first_start_follow_a_container_or_tie_it_to_its_node() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let node = &cluster[1];
    let events =
        Background::docker(node, &["events", "--since", "1", "--filter", "container=small"]);
    let mut attached = Vec::new();
    for (name, content) in [("small", SECRET.to_owned()), ("large", "x".repeat(2 << 20))] {
        let create = ["create", "--name", name, "--stop-signal=KILL", "-e", "constraint:node==~n3"];
        let command = ["busybox", "sh", "-c", "echo out; exec sleep 600"];
        node.docker_ok(&[&create[..], &command].concat()).unwrap();
        node.docker_ok(&["cp", &node.file(name, &content).unwrap(), &format!("{name}:/config")])
            .unwrap();
        attached.push(Background::docker(node, &["start", "--attach", name]));
    }
    for stream in &attached {
        stream.shows("out");
    }
    let node_of = |name| node.docker_ok(&["inspect", "--format", "{{.Node.Name}}", name]).unwrap();
    assert_eq!((node_of("small").as_str(), node_of("large").as_str()), ("n3", "n3"));

    rig.cut(3).unwrap();
    for stream in &mut attached {
        assert_ne!(stream.exit_code(), Some(0));
    }
    let moved = wait("the file on another node", 2 * LIMIT, || {
        node.docker_ok(&["exec", "small", "cat", "/config"]).map_err(|error| error.to_string())
    });
    assert_eq!(moved.unwrap(), SECRET);
    assert_eq!(node_of("large"), "n3");

    node.docker_ok(&["rm", "--force", "small"]).unwrap();
    let shown = events.shows("container destroy");
    let actions = shown.lines().filter_map(|line| line.split(' ').nth(2));
    let actions: Vec<_> =
        actions.filter(|it| ["create", "start", "die", "destroy"].contains(it)).collect();
    assert_eq!(actions, ["create", "start", "start", "die", "destroy"], "{shown}");
}
