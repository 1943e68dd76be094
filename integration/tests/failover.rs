//! Partitions, power cuts and crashed engines. The tests of `store` and `leader` cover the decisions;
//! these show that real processes notice silent links and dead engines, and converge.

use std::time::Duration;

use smr_integration::{Cluster, Rig, wait};

use crate::writer::under_load;

const LIMIT: Duration = Duration::from_mins(1);

const SIX: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: six, name: sleepers}
spec:
  image: busybox
  tag: latest
  replicas: 6
  spread: {spread: uniform}
  args: [sleep, '3600']
  stopSignal: SIGKILL
";

fn formed(rig: &Rig) -> Cluster<'_> {
    let cluster = Cluster::form(rig, "").unwrap();
    wait("three voters", LIMIT, || {
        let text = cluster[1].ok(&["cluster", "status", "--output", "json"]);
        let text = text.map_err(|error| format!("{error:#}"))?;
        let status: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let voters = status["voters"].as_array().map_or(0, Vec::len);
        if voters == 3 { Ok(()) } else { Err(text) }
    })
    .unwrap();
    cluster
}

fn with_six(rig: &Rig) -> Cluster<'_> {
    let cluster = formed(rig);
    cluster[1].apply(SIX).unwrap();
    let spread = |found: &[(String, u32)]| found.len() == 6;
    cluster.wait_running("six replicas", "six-", LIMIT, spread).unwrap();
    cluster
}

/// Returns a check for six replicas, none of them on `host`.
fn six_without(host: u32) -> impl Fn(&[(String, u32)]) -> bool {
    move |found| found.len() == 6 && found.iter().all(|(_, at)| *at != host)
}

/// Returns a check for six replicas, of which `host` has its third.
fn six_with(host: u32) -> impl Fn(&[(String, u32)]) -> bool {
    move |found| found.len() == 6 && found.iter().filter(|(_, at)| *at == host).count() == 2
}

fn others(host: u32) -> [u32; 2] {
    match host {
        1 => [2, 3],
        2 => [1, 3],
        _ => [1, 2],
    }
}

mod main_flow {
    use super::*;

    #[test]
    fn a_node_without_power_is_replaced_and_gets_its_share_when_it_returns() {
        let Some(rig) = Rig::require(3) else { return };
        let mut cluster = with_six(&rig);
        let victim = others(cluster.leader(1).unwrap())[1];
        let seen_by = others(victim);
        cluster.node(victim).kill().unwrap();
        rig[victim].power_off().unwrap();
        cluster.wait_running("six elsewhere", "six-", LIMIT, six_without(victim)).unwrap();
        cluster.wait_ready_of(&seen_by, &seen_by).unwrap();

        rig[victim].start_dockerd().unwrap();
        cluster.node(victim).restart().unwrap();
        cluster.wait_ready().unwrap();
        cluster.wait_running("six, each once", "six-", LIMIT, six_with(victim)).unwrap();
        cluster[victim].wait_running("six-", 2, LIMIT).unwrap();
    }
}

#[test]
fn a_rolling_restart_of_all_nodes_restarts_no_container() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = with_six(&rig);
    let ids = |cluster: &Cluster<'_>| {
        let containers = cluster.nodes().iter().map(|node| node.containers("six-").unwrap());
        containers.flatten().map(|it| (it.name, it.id)).collect::<Vec<_>>()
    };
    let before = ids(&cluster);
    under_load(&mut cluster, |cluster, writer| {
        for number in 1..=3 {
            cluster.node(number).stop().unwrap();
            cluster.node(number).restart().unwrap();
            cluster.wait_ready().unwrap();
            writer.wait_for(2);
        }
    });
    assert_eq!(ids(&cluster), before);
}

#[test]
fn all_nodes_lose_their_power_and_nothing_is_lost() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = formed(&rig);
    under_load(&mut cluster, |cluster, writer| {
        for number in 1..=3 {
            cluster.node(number).kill().unwrap();
        }
        for number in 1..=3 {
            cluster.node(number).spawn().unwrap();
        }
        for number in 1..=3 {
            cluster.node(number).wait_ready().unwrap();
        }
        writer.wait_for(3);
    });
}

#[test]
fn a_replica_goes_where_its_port_is_free() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = formed(&rig);
    let foreign = ["run", "-d", "--name", "theirs", "-p", "8080:80", "busybox", "sleep", "3600"];
    assert!(rig[1].docker_cli().args(foreign).status().unwrap().success());
    // The two replicas need a node each; the first would normally go to the first node.
    let ports = "  ports: [{container: '80', host: '8080'}]\n";
    let yaml = SIX.replace("replicas: 6", "replicas: 2") + ports;
    cluster[2].apply(&yaml).unwrap();
    let free = |found: &[(String, u32)]| found.len() == 2 && found.iter().all(|(_, at)| *at != 1);
    cluster.wait_running("both where the port is free", "six-", LIMIT, free).unwrap();
    let reported = cluster[1].ok(&["events", "--past", "--output", "wide"]).unwrap();
    assert!(reported.contains("8080"), "it was tried on the first node: {reported}");
}

#[test]
fn a_minority_keeps_its_containers_and_refuses_writes() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let cluster = with_six(&rig);
    let victim = others(cluster.leader(1).unwrap())[0];
    let kept = cluster[victim].containers("six-").unwrap();
    rig.cut(victim).unwrap();
    // The majority reschedules the replicas; the minority is unaware of that and keeps them
    // running.
    let elsewhere =
        |found: &[(String, u32)]| found.iter().filter(|(_, host)| *host != victim).count() == 6;
    cluster.wait_running("six in the majority", "six-", LIMIT, elsewhere).unwrap();
    assert_eq!(cluster[victim].containers("six-").unwrap(), kept, "the minority keeps its own");
    let path = cluster[victim].file("minority.yaml", SIX).unwrap();
    let refused = cluster[victim].smrctl(&["apply", &path]).unwrap();
    assert_ne!(refused.code, 0);
    assert!(refused.stderr.contains("has no leader"), "{refused:?}");
    let refused = cluster[victim].smrctl(&["ps"]).unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");
    assert!(refused.stderr.contains("--stale"), "{refused:?}");
    let stale = cluster[victim].smrctl(&["ps", "--stale"]).unwrap();
    assert_eq!(stale.code, 0, "{stale:?}");

    rig.join(victim).unwrap();
    cluster.wait_ready().unwrap();
    cluster.wait_running("six, each once", "six-", LIMIT, six_with(victim)).unwrap();
}

#[test]
fn a_killed_engine_is_waited_for_and_its_replicas_come_back() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = with_six(&rig);
    let victim = others(cluster.leader(1).unwrap())[0];
    let before = cluster.running("six-").unwrap();
    rig[victim].kill_dockerd().unwrap();
    rig[victim].start_dockerd().unwrap();
    let back = cluster.wait_running("six again", "six-", LIMIT, |found| found.len() == 6).unwrap();
    assert_eq!(back, before, "on the same nodes");
}

#[test]
fn one_way_and_flapping_links_disturb_no_leader() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let cluster = formed(&rig);
    let status = |by: u32| -> serde_json::Value {
        serde_json::from_str(&cluster[by].ok(&["cluster", "status", "--output", "json"]).unwrap())
            .unwrap()
    };
    let leader = cluster.leader(1).unwrap();
    let term = status(leader)["term"].clone();
    let victim = others(leader)[0];
    // The victim receives nothing, but its own packets still arrive.
    for other in others(victim) {
        rig.cut_one_way(other, victim).unwrap();
    }
    let seen_by = others(victim);
    cluster.wait_ready_of(&seen_by, &seen_by).unwrap();
    rig.heal().unwrap();
    cluster.wait_ready().unwrap();
    for _ in 0..5 {
        rig.cut(victim).unwrap();
        let path = cluster[leader].file("flap.yaml", SIX).unwrap();
        assert_eq!(cluster[leader].smrctl(&["apply", &path]).unwrap().code, 0);
        rig.join(victim).unwrap();
        assert_eq!(cluster[leader].smrctl(&["apply", &path]).unwrap().code, 0);
    }
    cluster.wait_ready().unwrap();
    assert_eq!(status(leader)["term"], term, "nobody was disturbed");
    assert_eq!(cluster.leader(leader).unwrap(), leader);
}

#[test]
fn replicas_of_a_node_without_engine_eventually_run_elsewhere() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = formed(&rig);
    // A stop-first replica waits for its previous node, but not indefinitely.
    cluster[1]
        .apply(&SIX.replace("replicas: 6", "replicas: 6\n  update: {order: stop-first}"))
        .unwrap();
    cluster.wait_running("six replicas", "six-", LIMIT, |found| found.len() == 6).unwrap();
    let victim = others(cluster.leader(1).unwrap())[0];
    rig[victim].kill_dockerd().unwrap();
    cluster.wait_running("six elsewhere", "six-", LIMIT, six_without(victim)).unwrap();
    let list = cluster.node_list(others(victim)[0]).unwrap();
    let health = list.iter().find(|node| node["name"] == format!("n{victim}")).unwrap();
    let message = health["health"]["message"].as_str().unwrap();
    assert!(message.starts_with("its container engine has not answered for"), "{message}");
    rig[victim].start_dockerd().unwrap();
    cluster.wait_ready().unwrap();
    wait("the old copies to go", LIMIT, || {
        let left = rig[victim].docker().containers(&serde_json::json!({})).unwrap();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .unwrap();
    cluster.wait_running("six, each once", "six-", LIMIT, six_without(victim)).unwrap();
}
