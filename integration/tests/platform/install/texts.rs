//! Runs simplecontainer's published instructions verbatim, with the node in a container, as root
//! and as a member of the `docker` group.

use std::time::Duration;

use smr_integration::wait;

use super::machine::Machine;

/// Runs "All interfaces" and "localhost only" from the introduction.
fn introduction(machine: &Machine) {
    machine.ok("smrmgr start -a smr-agent-1 -d smr.example.com");
    let containers = machine.ok("docker ps --format '{{.Names}}'");
    assert_eq!(containers, "smr\n");
    let exported = machine.ok("smr context export <<< https://smr.example.com:1443");
    let key = machine.ok("cat $HOME/smr/smr/contexts/$(smr context).key");
    let (context, printed) = exported.trim().split_once(' ').unwrap();
    assert_eq!(printed, key.trim());
    // Simulate the external machine with a different home directory.
    let imported = machine.ok(&format!(
        "export HOME=$PWD/other; mkdir $HOME; smr context import {context} --offline <<< {key}smr context list"
    ));
    assert!(imported.contains("https://smr.example.com:1443"), "{imported}");
    // The instructions export a host name that the node was not started with.
    let other = machine.run("smrmgr export https://node1.example.com:1443");
    assert!(other.stderr.contains("is not valid for `node1.example.com`"), "{other:?}");
    machine.ok("smrmgr stop --now");

    machine.ok("smrmgr start -a smr-agent-1 -e localhost:1443");
    let table = machine.ok("smr ps");
    assert!(table.starts_with("NODE "), "{table}");
    machine.ok("smrmgr stop --now");
}

fn image(machine: &Machine) {
    machine.release();
    machine.ok("docker load --quiet --input smr-*-linux-amd64-image.tar
         tar -xzf smr-*-linux-amd64.tar.gz");
}

const HOSTS: &str = "10.77.9.1 node-1.simplecontainer.io\n10.77.9.2 node-2.simplecontainer.io\n";

const WEB: &str = "kind: containers
meta: {group: example, name: web}
spec:
  image: busybox
  tag: latest
  replicas: 2
  spread: {spread: specific, agents: [1, 2]}
  args: [sleep, '3600']
  stopSignal: SIGKILL
  networks: [{group: internal, name: cluster}]
";

/// Runs "Running cluster mode".
fn cluster_mode(one: &Machine, two: &Machine) {
    one.ok("smrmgr start -n smr-node-1 -d node-1.simplecontainer.io");
    one.ok("smrctl context import $(smr agent export --node smr-node-1) -y");
    let exported = one.ok("smrctl context export --api node-1.simplecontainer.io:1443");
    two.ok(&format!("smr agent import {}", exported.trim()));
    two.ok("smrmgr start -n smr-node-2 -d node-2.simplecontainer.io -j \
            -p https://node-1.simplecontainer.io:1443");
    for machine in [one, two] {
        assert_eq!(machine.ok("docker ps --format '{{.Names}}'"), "smr\n");
    }
    two.ok(&format!("smrctl apply - --wait <<'END'\n{WEB}END"));
    let table = two.ok("smrctl ps");
    assert!(table.contains("smr-node-1") && table.contains("smr-node-2"), "{table}");
    assert_eq!(table.lines().count(), one.ok("smrctl ps").lines().count());
    // This must work even on engines that give a container on two networks no route to other nodes.
    one.ok("smrctl exec containers/example/example-web-1 -- ping -c 3 -W 3 cluster.example-web-2.private");
}

#[test]
fn the_introduction_works_for_root() {
    let Some(machine) = Machine::require() else { return };
    image(&machine);
    machine.ok(
        "cp smr-*-linux-amd64/smr smrmgr; chmod +x smrmgr; sudo mv smrmgr /usr/local/bin; sudo smrmgr install",
    );
    introduction(&machine);
}

#[test]
fn the_cluster_mode_guide_works_for_root_and_for_the_docker_group() {
    let (Some(one), Some(two)) = (Machine::require(), Machine::require()) else { return };
    Machine::connect([&one, &two], HOSTS);
    for machine in [&one, &two] {
        image(machine);
        machine.ok("./smr-*-linux-amd64/smrmgr install");
    }
    let before = two.state();
    let one = one.for_user();
    cluster_mode(&one, &two);

    // A member must leave the cluster before uninstalling, and the refusal changes nothing.
    let refused = two.run("smrmgr uninstall");
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("is still in a cluster with 1 other node"), "{refused:?}");
    two.ok("smr status");
    two.ok("smrmgr stop");
    wait("the node to be known as stopped", Duration::from_secs(30), || {
        let removed = one.run("smrctl node rm smr-node-2");
        if removed.code == 0 { Ok(()) } else { Err(removed.stderr) }
    })
    .unwrap();
    // Uninstalling keeps contexts that the user imported.
    two.ok("smrctl context rm node-1.simplecontainer.io; smrmgr uninstall --force");
    assert_eq!(two.state(), before.replace("smr\nsmrctl\nsmrmgr\n", ""));
}

#[test]
fn the_introduction_works_for_a_user_in_the_docker_group() {
    let Some(machine) = Machine::require() else { return };
    image(&machine);
    machine.ok("./smr-*-linux-amd64/smrmgr install");
    let machine = machine.for_user();
    introduction(&machine);
    assert!(machine.lab().dir().join("work/.smrctl/smr.toml").exists());
}
