//! The life of a container of `docker run`: start, exit, stop, restart, changes and removal.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Command, Stdio},
    time::Duration,
};

use smr_integration::{Client, Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_secs(60);
/// Runs on the second node, while the client asks the first.
const RUN: &str = "run -e constraint:node==n2 --stop-signal KILL";

/// Splits a command line at spaces. What follows ` -c ` is one argument.
fn words(line: &str) -> Vec<&str> {
    let (head, script) =
        line.split_once(" -c ").map_or((line, None), |(head, it)| (head, Some(it)));
    head.split_whitespace().chain(script.into_iter().flat_map(|it| ["-c", it])).collect()
}

#[track_caller]
fn ok(client: &Client, line: &str) -> String {
    client.docker_ok(&words(line)).unwrap()
}

#[track_caller]
fn fails(client: &Client, line: &str, code: i32, message: &str) {
    let output = client.docker(&words(line)).unwrap();
    assert!(
        output.code == code && output.stderr.contains(message),
        "{line}: {} {}",
        output.code,
        output.stderr
    );
}

#[track_caller]
fn inspect(client: &Client, name: &str, field: &str) -> String {
    ok(client, &format!("inspect -f {{{{.{field}}}}} {name}"))
}

#[track_caller]
fn on_engine(rig: &Rig, host: u32, line: &str) -> String {
    let output = rig[host].docker_cli().args(words(line)).output().unwrap();
    rig[host].without_node(&String::from_utf8_lossy(&output.stdout)).trim().to_owned()
}

#[track_caller]
fn until(what: &str, expected: &str, read: impl Fn() -> String) {
    wait(what, LIMIT, || Some(read()).filter(|it| it != expected).map_or(Ok(()), Err)).unwrap();
}

mod main_flow {
    use super::*;

    #[test]
    fn a_container_lives_as_on_one_engine() {
        let Some(rig) = Rig::require(2) else { return };
        let mut cluster = Cluster::form(&rig, "").unwrap();
        commands_run_in_the_foreground(&cluster[1], &rig);
        the_container_is_kept(&cluster[1], &rig);

        let starts = || on_engine(&rig, 2, "inspect -f {{.Id}}{{.State.StartedAt}} db flaky");
        let before = starts();
        cluster.node(2).kill().unwrap();
        cluster.node(2).restart().unwrap();
        cluster.wait_ready().unwrap();
        // The node has planned all its replicas when it has carried out a request.
        ok(&cluster[1], "update --pids-limit 40 db");
        assert_eq!(starts(), before);

        let client = &cluster[1];
        fails(client, "rm db", 1, "container is running");
        assert!(ok(client, "container prune -f").contains(&on_engine(
            &rig,
            2,
            "inspect -f {{.Config.Hostname}} flaky"
        )));
        ok(client, "rm -fv db");
        assert_eq!(on_engine(&rig, 2, "ps -aq"), "");
        until("only the named volume is left", "named", || on_engine(&rig, 2, "volume ls -q"));
    }
}

fn commands_run_in_the_foreground(client: &Client, rig: &Rig) {
    let output = client
        .docker(&words(&format!("{RUN} --rm busybox sh -c echo out; echo err >&2; exit 3")))
        .unwrap();
    assert_eq!(
        (output.code, output.stdout.as_str(), output.stderr.as_str()),
        (3, "out\n", "err\n")
    );
    fails(client, &format!("{RUN} --rm busybox missing"), 127, "executable file not found");

    let spawn = |line: &str| {
        let mut command = client.docker_command();
        command.args(words(line)).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut cat = spawn(&format!("{RUN} --rm -i busybox cat"));
    cat.stdin.take().unwrap().write_all(b"x\n").unwrap();
    assert_eq!(cat.wait_with_output().unwrap().stdout, b"x\n");

    let mut sleeper =
        spawn(&format!("{RUN} --rm busybox sh -c trap 'exit 7' INT; echo up; sleep 999 & wait"));
    BufReader::new(sleeper.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    Command::new("kill").args(["-INT", &sleeper.id().to_string()]).status().unwrap();
    assert_eq!(sleeper.wait().unwrap().code(), Some(7));
    assert_eq!((ok(client, "ps -aq"), on_engine(rig, 2, "ps -aq")), Default::default());
}

fn the_container_is_kept(client: &Client, rig: &Rig) {
    ok(
        client,
        &format!(
            "{RUN} -d --name flaky --restart on-failure:3 busybox sh -c echo >>/runs; wc -l </runs; exit 1"
        ),
    );
    let flags = "-d --name web --restart always -v named:/named -v /anonymous";
    ok(client, &format!("{RUN} {flags} busybox sh -c echo >>/runs; sleep 999"));
    let id = on_engine(rig, 2, "inspect -f {{.Id}} web");
    let runs = || ok(client, "exec web wc -l /runs");
    until("it has started", "1 /runs", runs);
    ok(client, "restart web");
    until("it has restarted", "2 /runs", runs);
    for (command, state) in
        [("pause", "paused"), ("unpause", "running"), ("kill", "exited"), ("start", "running")]
    {
        ok(client, &format!("{command} web"));
        assert_eq!(ok(client, "ps -a -f name=web --format {{.State}}"), state);
    }
    ok(client, "stop web");
    assert_eq!(ok(client, "wait web flaky"), "137\n1");
    assert_eq!(ok(client, "logs flaky"), "1\n2\n3\n4");
    fails(client, "kill web", 1, "is not running");
    fails(client, "rename web flaky", 1, "is already in use");
    ok(client, "rename web db");
    ok(client, "start db");
    ok(client, "update --pids-limit 50 --restart no db");
    ok(client, "network create back");
    for (command, addresses, route) in
        [("connect --alias sql", 3, "/16 via"), ("disconnect", 2, "default via 10.10.")]
    {
        ok(client, &format!("network {command} back db"));
        assert_eq!(ok(client, "exec db ip -o -4 address").lines().count(), addresses);
        assert!(ok(client, "exec db ip route").contains(route), "the route to other nodes");
    }
    fails(client, "update --cpuset-cpus 4000 db", 1, "Cannot update container");
    assert_eq!(inspect(client, "db", "HostConfig.CpusetCpus"), "");
    assert_eq!(
        on_engine(rig, 2, "inspect -f {{.Id}}/{{.HostConfig.PidsLimit}} db"),
        format!("{id}/50")
    );
}

#[test]
fn a_drain_moves_a_container_only_if_its_user_allowed_that() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let client = &cluster[1];
    let run = "run -d -e constraint:node==~n2 --stop-signal KILL";
    ok(client, &format!("{run} --name stays busybox sleep 999"));
    ok(client, &format!("{run} -e reschedule:on-node-failure --name moves busybox sleep 999"));
    ok(client, "exec stays touch /notes");

    client.ok(&["node", "drain", "n2", "--wait"]).unwrap();
    assert_eq!(on_engine(&rig, 2, "ps --format {{.Names}}"), "stays");
    client.ok(&["node", "drain", "n2", "--stop", "--wait"]).unwrap();
    assert_eq!(on_engine(&rig, 2, "ps -q"), "");
    client.ok(&["node", "uncordon", "n2"]).unwrap();
    until("it has its file", "/notes", || on_engine(&rig, 2, "exec stays ls /notes"));
    assert_eq!(inspect(client, "moves", "Node.Name"), "n1");
}

#[test]
fn only_running_containers_leave_a_lost_node_and_the_old_ones_stay_there() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let client = &cluster[1];
    let prefers = "-e constraint:node==~n3 --stop-signal KILL";
    let id = ok(client, &format!("run -d {prefers} --name web busybox sleep 999"));
    ok(client, &format!("run -d {prefers} --name job busybox true"));
    ok(client, &format!("create {prefers} --name idle busybox true"));
    assert_eq!(ok(client, "wait job"), "0");
    let waiting =
        client.docker_command().args(["wait", "web"]).stdout(Stdio::piped()).spawn().unwrap();

    rig.cut(3).unwrap();
    let row = || {
        client
            .docker(&words("ps -f name=web --format {{.ID}}/{{.State}}"))
            .unwrap()
            .stdout
            .trim()
            .to_owned()
    };
    assert_eq!(waiting.wait_with_output().unwrap().stdout, b"-1\n");
    until("it runs elsewhere", &format!("{}/running", &id[..12]), row);
    fails(client, "start job", 1, "n3 is down");

    rig.join(3).unwrap();
    until("the old container is stopped", "exited", || {
        on_engine(&rig, 3, "inspect -f {{.State.Status}} web")
    });
    assert_ne!(inspect(client, "web", "Node.Name"), "n3");
    assert_eq!(
        [inspect(client, "job", "Node.Name"), inspect(client, "idle", "Node.Name")],
        ["n3", "n3"]
    );
    cluster.wait_ready().unwrap();

    client.ok(&["node", "drain", "n3"]).unwrap();
    fails(client, "start job", 1, "is drained");
    ok(client, "rm -f web job idle");
    assert_eq!(on_engine(&rig, 3, "ps -aq"), "");
}
