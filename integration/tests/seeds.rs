//! Runs the published instructions for joining verbatim, on two hosts with resolvable names.

use std::{
    fs,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use smr_integration::{Lab, Node, Output, Rig, smr_binary, wait};

const LIMIT: Duration = Duration::from_mins(1);

const NAMES: &str = "127.0.0.1 localhost
10.77.0.1 node-1.simplecontainer.io smr1.example.com
10.77.0.2 node-2.simplecontainer.io smr2.example.com
";

/// The published busybox, one replica on each of two nodes.
const BUSYBOX: &str = "prefix: simplecontainer.io/v1
kind: containers
meta:
  group: example
  name: busybox
spec:
  image: busybox
  tag: latest
  replicas: 2
  spread:
    spread: specific
    agents: [1, 2]
  args: [sleep, '3600']
  stopSignal: SIGKILL
";

/// A machine with only the three binaries and the address of its Docker engine.
struct Machine<'rig> {
    lab: &'rig Lab,
    /// Never started by the harness.
    node: Node<'rig>,
}

fn machines(rig: &Rig) -> Vec<Machine<'_>> {
    let machine = |lab| {
        let node = Node::prepare(lab, &smr_binary().unwrap(), "").unwrap();
        node.file("hosts", NAMES).unwrap();
        Machine { lab, node }
    };
    rig.hosts().iter().map(|host| machine(&**host)).collect()
}

impl Machine<'_> {
    /// Builds a command that runs a published shell line verbatim.
    fn command(&self, line: &str) -> Command {
        let dir = self.node.dir();
        let bin = dir.join("bin");
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec bash -c \"$1\""])
            .arg(dir.join("hosts"))
            .arg(line)
            .env("PATH", path)
            .env("HOME", dir.join("home"))
            .env("SMR_CONFIG", dir.join("smr.toml"))
            .env("NO_COLOR", "1")
            .env_remove("SUDO_USER")
            .env_remove("SMR_CONTEXT")
            .env_remove("SMR_HOME")
            .current_dir(dir);
        self.lab.wrap(&command)
    }

    fn run(&self, line: &str) -> Output {
        let output = self.command(line).output().unwrap();
        Output {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        let log = fs::read_to_string(self.node.data_dir().join("smr.log")).unwrap_or_default();
        assert_eq!(output.code, 0, "{line}\n{}{}\n{log}", output.stdout, output.stderr);
        output.stdout
    }
}

/// Waits until `smrctl ps` prints the same table on both machines, containing all of `shown`, and
/// returns it.
fn same_table(machines: &[Machine<'_>], shown: &[&str]) -> String {
    wait("the same table on both", LIMIT, || {
        let tables: Vec<String> = machines.iter().map(|it| it.ok("smrctl ps")).collect();
        let all = shown.iter().all(|text| tables[0].contains(text));
        let one = tables.iter().all(|table| *table == tables[0]);
        if all && one { Ok(tables[0].clone()) } else { Err(tables.join("\n")) }
    })
    .unwrap()
}

fn apply_busybox(machine: &Machine<'_>) {
    machine.node.file("Containers.yaml", BUSYBOX).unwrap();
    machine.ok("smrctl apply Containers.yaml");
    machine.ok("smrctl events --wait readiness_ready --resource \
         simplecontainer.io/v1/kind/containers/example/example-busybox-2");
}

#[test]
fn the_published_join_instructions_work_verbatim() {
    let Some(rig) = Rig::require(2) else { return };
    let machines = machines(&rig);
    let [one, two] = &machines[..] else { panic!("two machines") };
    one.ok("smrmgr start -d node-1.simplecontainer.io");
    let exported = one.ok("smrctl context export --api node-1.simplecontainer.io:1443");
    assert_eq!(exported.split_whitespace().count(), 2, "context and key");
    two.ok(&format!("smr agent import {exported}"));
    two.ok("smrmgr start -d node-2.simplecontainer.io -j");
    two.ok("smr agent events --wait cluster_started");
    apply_busybox(two);
    let table = same_table(&machines, &["example-busybox-1", "example-busybox-2"]);
    assert!(table.contains("node-1") && table.contains("node-2"), "{table}");

    // Restart the cluster: the leader first, then the other node is drained. Clients of both nodes
    // see the drain, although it lasts only a moment.
    let watch = |machine: &Machine<'_>| {
        let mut event = machine.command("smrctl events --wait drain_success");
        event.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    };
    let mut watching = [watch(one), watch(two)];
    two.ok("smrctl ps");
    let message = one.ok("smr agent restart");
    assert!(message.contains("controls batch applied"), "{message}");
    for event in &mut watching {
        let seen = wait("drain_success to be seen", LIMIT, || match event.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
        assert!(seen.success(), "{seen}");
    }
    one.ok("smr agent events --wait cluster_started");
    one.ok("smrctl events --wait cluster_started --node node-1");
    for machine in &machines {
        let past = machine.ok("smrctl events --past --output wide");
        let of_one: Vec<&str> = past.lines().filter(|line| line.contains("node/node-1")).collect();
        let drained = of_one.iter().position(|line| line.contains("drain_success")).unwrap();
        let started = of_one.iter().rposition(|line| line.contains("cluster_started")).unwrap();
        assert!(drained < started, "{past}");
    }
    let object = two.ok("smrctl get containers/example/busybox");
    assert!(object.contains("busybox"), "{object}");
    two.ok("smr agent drain");
    two.ok("smr agent events --wait drain_success");
    one.ok("smrctl events --wait drain_success --node node-2");
    let left = two.node.containers("example-").unwrap();
    assert!(left.is_empty(), "{left:?}");
    for machine in &machines {
        machine.ok("smrmgr stop --now");
    }
}

#[test]
fn the_original_quick_start_works_with_its_old_commands() {
    let Some(rig) = Rig::require(2) else { return };
    let machines = machines(&rig);
    let [one, two] = &machines[..] else { panic!("two machines") };
    one.ok("smrmgr start -a smr-agent-1 -d smr1.example.com");
    let exported = one.ok("smrmgr export https://smr1.example.com:1443");
    let (context, key) = exported.trim().split_once(' ').unwrap();
    two.ok(&format!("smrmgr import {context} <<< {key}"));
    two.ok("smrmgr start -a smr-agent-2 -d smr2.example.com -j smr1.example.com:1443");
    // `start` returns only when the cluster can place replicas on the node.
    let nodes: Value = serde_json::from_str(&two.ok("smrctl node ls -o json")).unwrap();
    let joined =
        nodes["items"].as_array().unwrap().iter().find(|node| node["name"] == "smr-agent-2");
    assert!(joined.is_some_and(|node| node["health"]["state"] == "ready"), "{nodes}");
    two.ok("smrmgr wait");
    apply_busybox(two);
    let table = same_table(&machines, &["example-busybox-1", "example-busybox-2"]);
    assert!(table.contains("smr-agent-1") && table.contains("smr-agent-2"), "{table}");
    two.ok("smrmgr restart -a smr-agent-2 -d smr2.example.com");
    same_table(&machines, &["example-busybox-1", "example-busybox-2"]);
    // Stopping a node drains it first.
    let stop = "spread:\n    spread: specific\n    agents: [1, 2]";
    two.node.file("Containers.yaml", &BUSYBOX.replace(stop, "spread: {spread: uniform}")).unwrap();
    two.ok("smrctl apply Containers.yaml --wait");
    two.ok("smrmgr stop");
    assert!(two.node.containers("example-").unwrap().is_empty());
    one.ok("smrctl ps");
    one.ok("smrmgr stop --now");
}

/// A volume that no engine here can create. It must not affect the unrelated objects in `MEDIA`.
const EXPORTS: &str = "kind: volume
meta: {group: storage, name: exports}
spec: {driver: nfs, driver_opts: {type: nfs, o: 'addr=10.0.0.5,rw', device: ':/exports'}}
";
const MEDIA: &str = "kind: volume
meta: {group: demo, name: data}
spec: {driver: local}
---
kind: containers
meta: {group: demo, name: media}
spec:
  image: busybox
  tag: latest
  replicas: 2
  spread: {spread: specific, agents: [1, 2]}
  entrypoint: [sleep, '3600']
  stopSignal: SIGKILL
  networks: [{group: internal, name: cluster}]
  volumes:
    - {type: volume, name: data-(( .index )), mountPoint: /data}
    - {type: bind, hostPath: DIRECTORY/not/there/yet, mountPoint: /media}
";

#[test]
fn machines_that_had_simplecontainer_are_accepted_as_they_are() {
    let Some(rig) = Rig::require(2) else { return };
    let machines = machines(&rig);
    let [one, two] = &machines[..] else { panic!("two machines") };
    for (machine, subnet) in [(one, "10.10.23.0/24"), (two, "10.10.77.0/24")] {
        let create = ["network", "create", "--subnet", subnet, "cluster"];
        let created = machine.lab.docker_cli().args(create).stdout(Stdio::null()).status().unwrap();
        assert!(created.success());
    }
    one.ok("smrmgr start -n node-1 -a 10.77.0.1");
    let exported = one.ok("smrctl context export --api 10.77.0.1:1443");
    two.ok(&format!("smr agent import {exported}"));
    two.ok("smrmgr start -n node-2 -j -p 10.77.0.1");
    one.node.file("exports.yaml", EXPORTS).unwrap();
    one.ok("smrctl apply exports.yaml");
    let directory = one.node.dir().parent().unwrap().display().to_string();
    one.node.file("media.yaml", &MEDIA.replace("DIRECTORY", &directory)).unwrap();
    one.ok("smrctl apply media.yaml --wait --timeout 30s");
    let ping = "ping -c1 -W3 cluster.demo-media-2.private";
    wait("one replica to reach the other", LIMIT, || {
        let ran = one.run(&format!("smrctl exec containers/demo/demo-media-1 -- {ping}"));
        if ran.code == 0 { Ok(()) } else { Err(format!("{ran:?}")) }
    })
    .unwrap();
    for machine in &machines {
        machine.ok("smrmgr stop --now");
    }
}

#[test]
fn the_older_instructions_with_names_and_a_peer_work_too() {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let machines = machines(&rig);
    let [one, two] = &machines[..] else { panic!("two machines") };
    one.ok("smrmgr start -n smr-node-1 -d node-1.simplecontainer.io");
    let exported = one.ok("smrctl context export --api node-1.simplecontainer.io:1443");
    let exported = exported.trim();
    two.ok(&format!("smr agent import {exported} --node smr-node-2 -y"));
    two.ok("smrmgr start -n smr-node-2 -d node-2.simplecontainer.io -j \
     -p https://node-1.simplecontainer.io:1443");
    two.ok("smr agent events --wait cluster_started --node smr-node-2");
    two.ok("smrctl context import $(smr agent export --node smr-node-2) -y");
    apply_busybox(one);
    let table = same_table(&machines, &["example-busybox-1", "example-busybox-2"]);
    assert!(table.contains("smr-node-1") && table.contains("smr-node-2"), "{table}");
    for machine in &machines {
        machine.ok("smrmgr stop --now");
    }
}

#[test]
fn ip_addresses_work_in_place_of_host_names() {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let machines = machines(&rig);
    let [one, two] = &machines[..] else { panic!("two machines") };
    // Both machines have the same host name, so the cluster names the second node.
    one.ok("smrmgr start -a 10.77.0.1");
    let exported = one.ok("smrctl context export --api 10.77.0.1:1443");
    two.ok(&format!("smr agent import {exported}"));
    two.ok("smrmgr start -a 10.77.0.2 -j");
    apply_busybox(one);
    same_table(&machines, &["example-busybox-1", "example-busybox-2"]);
    for machine in &machines {
        machine.ok("smrmgr stop --now");
    }
}
