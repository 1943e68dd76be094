//! `docker swarm` and `docker node`.

use std::{fs, time::Duration};

use smr_integration::{Client, Cluster, Node, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Starts a single node on every host, with default addresses. They are named `n1`, `n2`, ...,
/// because the hosts share one host name.
pub(crate) fn lone_nodes(rig: &Rig) -> Vec<Node<'_>> {
    let binary = smr_integration::smr_binary().unwrap();
    let mut nodes = Vec::new();
    for host in rig.hosts() {
        let config = format!("[node]\nname = \"n{}\"\n", host.number());
        nodes.push(Node::prepare(host, &binary, &config).unwrap());
        nodes.last_mut().unwrap().spawn().unwrap();
    }
    for node in &mut nodes {
        node.wait_ready().unwrap();
    }
    nodes
}

/// Returns the arguments of the `docker swarm join` line that a manager prints for a role.
pub(crate) fn join_line(manager: &Client, role: &str) -> String {
    let printed = ok(manager, &format!("swarm join-token {role}"));
    printed.lines().find_map(|line| line.trim().strip_prefix("docker ")).unwrap().to_owned()
}

fn ok(node: &Client, line: &str) -> String {
    let output = node.docker_ok(&line.split(' ').collect::<Vec<_>>());
    output.unwrap_or_else(|error| panic!("{error:#}\n{}", node.log()))
}

#[track_caller]
fn assert_refused(node: &Client, line: &str, words: &str) {
    let output = node.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.code != 0 && output.stderr.contains(words), "{output:?}");
}

fn state(node: &Client) -> String {
    ok(node, "info -f {{.Swarm.LocalNodeState}}/{{.Swarm.ControlAvailable}}/{{.Swarm.Nodes}}")
}

fn cluster_id(node: &Client) -> String {
    ok(node, "info -f {{.ID}}")
}

fn wait_for(node: &Client, line: &str, expected: &str) {
    let seen = wait(expected, LIMIT, || {
        let output = ok(node, line).replace('\n', " ");
        if output == expected { Ok(()) } else { Err(output) }
    });
    seen.unwrap();
}

fn wait_for_nodes(node: &Client, expected: &str) {
    wait_for(node, "node ls --format {{.Hostname}}/{{.Status}}/{{.ManagerStatus}}", expected);
}

#[test]
fn two_hosts_form_a_swarm_hand_it_over_and_part() {
    let Some(rig) = Rig::require(2) else { return };
    let nodes = lone_nodes(&rig);
    let (first, second) = (&nodes[0], &nodes[1]);
    assert_eq!(state(first), "inactive/false/0");
    assert_refused(first, "swarm init --autolock", "encrypted file system");
    let printed = ok(first, &format!("swarm init --advertise-addr {}", rig[1].address()));
    let line = join_line(first, "worker");
    assert!(printed.contains(&line), "{printed}");
    assert_refused(first, "swarm init", "already part of a swarm");

    ok(second, "network create mine");
    assert_refused(second, &line, "1 object(s) of its own");
    ok(second, "network rm mine");
    assert_eq!(ok(second, &line), "This node joined a swarm as a worker.");
    assert!(state(second).starts_with("active/false/"));
    assert_refused(second, "node ls", "not a swarm manager");
    wait_for_nodes(first, "n1/Ready/Leader n2/Ready/");

    ok(first, "node update --label-add disk=ssd --availability drain n2");
    assert_eq!(ok(first, "node ls -f node.label=disk=ssd --format {{.Availability}}"), "Drain");
    ok(first, "node update --label-rm disk --availability active n2");
    assert_eq!(ok(first, "node inspect n2 -f {{.Spec.Labels}}"), "map[]");
    assert_refused(first, "node rm n2", "is not down");
    assert_refused(first, "node demote n1", "last manager");
    assert_refused(first, "swarm leave", "--force");
    assert_refused(first, "swarm leave --force", "cannot run without this manager");

    an_operator_gets_no_token_and_changes_no_node(first);

    ok(first, "node promote n2");
    let swarm = cluster_id(first);
    ok(first, "swarm leave --force");
    assert_eq!(state(first), "inactive/false/0");
    assert!(!first.ok(&["node", "ls"]).unwrap().contains("n2"));
    wait_for_nodes(second, "n2/Ready/Leader");
    assert_eq!(state(second), "active/true/1");
    // The last node keeps its state, because a user has a certificate for it.
    ok(second, "swarm leave --force");
    assert_eq!((cluster_id(second), state(second).as_str()), (swarm, "inactive/false/0"));

    ok(first, "swarm init --advertise-addr 127.0.0.1");
    ok(first, "swarm leave --force");
    let entries = fs::read_dir(first.data_dir()).unwrap().flatten();
    assert_eq!(entries.filter(|it| it.path().join("store/format").exists()).count(), 2);
}

fn an_operator_gets_no_token_and_changes_no_node(node: &Client) {
    let script = "smrctl context import --name bob $(smr user create bob --role operator --api localhost:1443)
                  eval $(smrctl --context bob env); smrctl context switch n1
                  docker swarm join-token worker
                  docker node promote n2 2>&1 || docker swarm join-token --rotate worker 2>&1";
    let bin = node.dir().join("bin");
    std::os::unix::fs::symlink("/bin/sh", bin.join("sh")).unwrap();
    let mut shell = node.program("sh");
    shell.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    shell.env("SHELL", "/bin/sh").env("SMR_CONFIG", node.dir().join("smr.toml"));
    let output = shell.args(["-ec", script]).output().unwrap();
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(shown.contains("docker swarm join --token") && !shown.contains("SWMTKN"), "{output:?}");
    assert_eq!(shown.matches("is not allowed to POST").count(), 2, "{output:?}");
}

#[test]
fn a_swarm_survives_failed_joins_crashes_and_a_new_ca() {
    let Some(rig) = Rig::require(3) else { return };
    let mut nodes = lone_nodes(&rig);
    nodes[2].reconfigure(|text| format!("{text}[cluster]\njoin_timeout = \"8s\"\n")).unwrap();
    nodes[2].restart().unwrap();
    let [first, second, third] = [0, 1, 2].map(|index| Client::clone(&nodes[index]));
    rig[1].image("busybox").unwrap();
    ok(&first, "run -d --name own --stop-signal KILL busybox sleep 3600");
    let started = "inspect -f {{.State.Running}}/{{.State.StartedAt}} own";
    let before = ok(&first, started);
    ok(&first, &format!("swarm init --advertise-addr {}", rig[1].address()));

    let (old_line, alone) = (join_line(&first, "manager"), cluster_id(&third));
    ok(&first, "swarm join-token --rotate manager");
    assert_refused(&third, &old_line, "token");
    // The cluster admits the node, and then cannot reach it.
    let unreachable =
        format!("{} --advertise-addr {}", join_line(&first, "manager"), rig.address_of(9));
    assert_refused(&third, &unreachable, "the node is as it was before");
    assert_eq!((cluster_id(&third), state(&third).as_str()), (alone, "inactive/false/0"));
    third.ok(&["ps"]).unwrap();
    ok(&first, "node demote n3");
    ok(&first, "node rm --force n3");

    for node in [&second, &third] {
        assert_eq!(
            ok(node, &join_line(&first, "manager")),
            "This node joined a swarm as a manager."
        );
    }
    for node in &mut nodes {
        node.kill().unwrap();
        node.spawn().unwrap();
    }
    for node in &mut nodes {
        node.wait_ready().unwrap();
    }
    wait_for(&third, "node ls --format {{.Status}}", "Ready Ready Ready");
    assert_eq!(join_line(&first, "manager").split(' ').nth(3), unreachable.split(' ').nth(3));

    let authority = ok(&first, "swarm ca");
    ok(&second, "swarm ca --rotate --detach");
    wait_for(&first, "info -f {{.Swarm.Cluster.RootRotationInProgress}}", "false");
    assert!(!ok(&first, "swarm ca").contains(&authority));

    ok(&first, "node demote n3");
    ok(&first, "node rm --force n3");
    wait_for(&third, "info -f {{.Swarm.LocalNodeState}}", "inactive");
    ok(&third, &join_line(&second, "worker"));
    ok(&third, "swarm leave");
    ok(&second, "swarm leave --force");
    ok(&first, "service create --detach --name web --stop-signal KILL busybox sleep 3600");
    ok(&first, "swarm update --task-history-limit 1");
    wait_for(&first, "service ls --format {{.Replicas}}", "1/1");
    ok(&first, "service update --quiet --force --update-monitor 1s web");
    assert_eq!(ok(&first, "service ps -q web").lines().count(), 1);
    ok(&first, "swarm update --task-history-limit 5");
    assert_eq!(ok(&first, "service ps -q web").lines().count(), 2);
    ok(&first, "swarm leave --force");
    assert_eq!(
        (state(&first).as_str(), ok(&first, "service ls -q").as_str()),
        ("inactive/false/0", "")
    );
    assert_eq!(ok(&first, started), before);
}

#[test]
fn a_member_that_smrctl_joined_leaves_for_good_and_keeps_its_volumes() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    rig[2].image("busybox").unwrap();
    let run = "run -d --name db -e constraint:node==n2 -v data:/data --stop-signal KILL busybox";
    ok(&cluster[1], &format!("{run} sleep 3600"));
    ok(&cluster[1], "exec db touch /data/kept");
    ok(&cluster[1], "node demote n2");
    assert_refused(&cluster[2], "swarm leave", "container `db` is on this node");
    ok(&cluster[1], "rm -f db");
    let service = "--name db --constraint node.hostname==n2 --mount src=data,dst=/data";
    ok(&cluster[1], &format!("service create -d {service} --stop-signal KILL busybox sleep 3600"));
    wait_for(&cluster[2], "ps --format {{.State}}", "running");
    assert_refused(&cluster[2], "swarm leave", "has data in a volume on this node");
    ok(&cluster[2], "swarm leave --force");
    assert_eq!(cluster[2].containers("").unwrap(), []);

    // Its configuration still says to join, and to apply the cluster's definitions.
    let manifests = cluster[2].dir().join("manifests");
    fs::create_dir(&manifests).unwrap();
    let app =
        "kind: containers\nmeta: {group: shop, name: app}\nspec: {image: busybox, replicas: 0}\n";
    fs::write(manifests.join("app.yaml"), app).unwrap();
    let bootstrap = format!("[bootstrap]\nmanifests = \"{}\"\n", manifests.display());
    cluster[2].reconfigure(|text| format!("{text}\n{bootstrap}")).unwrap();
    cluster.node(2).restart().unwrap();
    assert_eq!(
        (state(&cluster[1]), state(&cluster[2])),
        ("active/true/1".into(), "inactive/false/0".into())
    );
    assert_eq!(ok(&cluster[2], "run --rm -v data:/data busybox ls /data"), "kept");
    assert_eq!(ok(&cluster[2], "service ls -q"), "");
    ok(&cluster[2], "swarm init");
    wait_for(&cluster[2], "service ls --format {{.Name}}", "shop_app");
}
