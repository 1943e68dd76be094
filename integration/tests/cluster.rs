//! Real nodes form a cluster, place replicas and forward requests to each other.

use std::time::Duration;

use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Returns the busybox definition of the published placement examples (`minimal-cluster-*`).
fn busybox(replicas: u32, spread: &str) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\n\
         meta: {{group: example, name: busybox}}\n\
         spec:\n  image: busybox\n  tag: latest\n  replicas: {replicas}\n  {spread}\n  \
         args: [sleep, '3600']\n  stopSignal: SIGKILL\n"
    )
}

/// Replicas, `spread`, and the host of each index.
type Case = (u32, &'static str, &'static [(u32, u32)]);

fn placed(expected: &[(u32, u32)]) -> Vec<(String, u32)> {
    expected.iter().map(|(index, host)| (format!("example-busybox-{index}"), *host)).collect()
}

mod main_flow {
    use super::*;

    #[test]
    fn a_drained_node_is_evacuated_and_a_removed_one_is_refused() {
        let Some(rig) = Rig::require(3) else { return };
        let mut cluster = Cluster::form(&rig, "").unwrap();
        cluster[1].apply(&busybox(6, "spread: {spread: uniform}")).unwrap();
        cluster.wait_running("six", "example-", LIMIT, |found| found.len() == 6).unwrap();

        cluster[1].ok(&["node", "drain", "n3", "--wait"]).unwrap();
        let left = cluster[3].containers("example-").unwrap();
        assert!(left.is_empty(), "drained: {left:?}");
        let six =
            |found: &[(String, u32)]| found.len() == 6 && found.iter().all(|(_, host)| *host != 3);
        cluster.wait_running("six on hosts 1 and 2", "example-", LIMIT, six).unwrap();

        // The administrator uses a certificate that was created on the machine to be removed.
        let exported = cluster[3].ok(&["context", "export", "--api", "localhost:1443"]).unwrap();
        let words: Vec<&str> = exported.split_whitespace().collect();
        for name in ["own", "copy"] {
            cluster[1].ok(&["context", "import", "--name", name, words[0], words[1]]).unwrap();
        }
        cluster.node(3).stop().unwrap();
        let removed =
            cluster[1].smrctl(&["--context", "own", "node", "rm", "n3", "--force"]).unwrap();
        assert!(removed.code == 0 && removed.stderr.contains("also revoked"), "{removed:?}");
        wait("the copy of the old certificate to be refused", LIMIT, || {
            let ran = cluster[1].smrctl(&["--context", "copy", "ps"]).unwrap();
            let is_refused = ran.code != 0 && ran.stderr.to_lowercase().contains("revoked");
            if is_refused { Ok(()) } else { Err(format!("{ran:?}")) }
        })
        .unwrap();
        cluster[1].ok(&["--context", "own", "ps"]).unwrap();

        let outcome = cluster.node(3).restart();
        let output = format!("{:#}", outcome.unwrap_err());
        assert!(output.contains("removed from the cluster"), "{output}");
    }
}

#[test]
fn replicas_go_where_the_published_examples_put_them() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let cases: [Case; 5] = [
        (2, "spread: {spread: specific, agents: [1, 2]}", &[(1, 1), (2, 2)]),
        (2, "spread: {spread: specific, agents: [1]}", &[(1, 1), (2, 1)]),
        (2, "spread: {spread: specific, agents: [2]}", &[(1, 2), (2, 2)]),
        (3, "spread: {spread: uniform}", &[(1, 1), (2, 1), (3, 2)]),
        (5, "spread: {spread: uniform}", &[(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)]),
    ];
    for (replicas, spread, expected) in cases {
        cluster[1].apply(&busybox(replicas, spread)).unwrap();
        let what = format!("{replicas} replicas with {spread} at {expected:?}");
        let expected = placed(expected);
        cluster.wait_running(&what, "example-", LIMIT, |found| found == expected).unwrap();
    }
    // Every node returns the same table.
    let states = |number: u32| {
        let text = cluster[number].ok(&["ps", "--output", "json"]).unwrap();
        let list: serde_json::Value = serde_json::from_str(&text).unwrap();
        let rows = list["items"].as_array().or_else(|| list.as_array()).unwrap().clone();
        rows.iter().map(|row| (row["key"].clone(), row["node"].clone())).collect::<Vec<_>>()
    };
    assert_eq!(states(1), states(2));
    // Logs and exec reach replicas on any node.
    let output = cluster[1]
        .ok(&["exec", "containers/example/example-busybox-5", "-c", "echo from afar"])
        .unwrap();
    assert_eq!(output.trim(), "from afar");
    // Without `spread`, replicas run on the node that received the apply.
    cluster[2].ok(&["remove", "containers/example/busybox", "--wait"]).unwrap();
    cluster[2].apply(&busybox(2, "")).unwrap();
    let expected = placed(&[(1, 2), (2, 2)]);
    cluster.wait_running("both at host 2", "example-", LIMIT, |found| found == expected).unwrap();
}

#[test]
fn a_node_that_was_removed_while_it_was_off_drops_its_state() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(&busybox(6, "spread: {spread: uniform}")).unwrap();
    cluster.wait_running("six", "example-", LIMIT, |found| found.len() == 6).unwrap();
    cluster.node(3).kill().unwrap();
    assert_eq!(cluster[3].containers("example-").unwrap().len(), 2);
    cluster[1].ok(&["node", "rm", "n3", "--force"]).unwrap();
    let elsewhere = |found: &[(String, u32)]| found.iter().filter(|(_, at)| *at != 3).count() == 6;
    cluster.wait_running("six on hosts 1 and 2", "example-", LIMIT, elsewhere).unwrap();
    assert_eq!(cluster[3].containers("example-").unwrap().len(), 2, "nobody could tell it");

    let outcome = cluster.node(3).restart();
    let output = format!("{:#}", outcome.unwrap_err());
    assert!(output.contains("removed from the cluster"), "{output}");
    let log = cluster[3].log();
    assert!(log.contains("its containers were removed and its volumes kept"), "{log}");
    assert_eq!(cluster[3].containers("example-").unwrap(), []);
    cluster.wait_running("six, each once", "example-", LIMIT, |found| found.len() == 6).unwrap();
}

#[test]
fn a_drain_leaves_a_database_running_where_its_data_are() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster[1].apply(&busybox(3, "spread: {spread: uniform}")).unwrap();
    let database = busybox(1, "volumes: [{type: volume, name: data, mountPoint: /data}]");
    cluster[3].apply(&database.replace("name: busybox}", "name: db}")).unwrap();
    let there = |host: u32| {
        move |found: &[(String, u32)]| {
            let db = found.iter().find(|(name, _)| name == "example-db-1");
            found.len() == 4 && db.is_some_and(|(_, at)| *at == host)
        }
    };
    cluster.wait_running("a database on host 3", "example-", LIMIT, there(3)).unwrap();

    let output = cluster[1].smrctl(&["node", "drain", "n3", "--wait"]).unwrap();
    assert_eq!(output.code, 0, "{}", output.stderr);
    let names =
        output.stderr.contains("example-db-1") && output.stderr.contains("no other node fits");
    assert!(names, "{}", output.stderr);
    let left = cluster[3].containers("example-").unwrap();
    assert_eq!(left.len(), 1, "only the database is left: {left:?}");
    cluster.wait_running("the database as before", "example-", LIMIT, there(3)).unwrap();
    cluster[1].ok(&["events", "--wait", "drain_success", "--node", "n3"]).unwrap();

    // `--stop`, used before a power-off, also stops the database. It starts again once the node is
    // uncordoned.
    cluster[1].ok(&["node", "drain", "n3", "--stop", "--wait"]).unwrap();
    assert_eq!(cluster[3].containers("example-").unwrap(), []);
    cluster[1].ok(&["node", "uncordon", "n3"]).unwrap();
    cluster.wait_running("the database again", "example-", LIMIT, there(3)).unwrap();
}

#[test]
fn five_nodes_join_at_once_and_agree() {
    let Some(rig) = Rig::require_in_memory(5) else { return };
    let cluster = Cluster::form_at_once(&rig, "").unwrap();
    let mut tables: Vec<String> = Vec::new();
    for node in cluster.nodes() {
        tables.push(node.ok(&["cluster", "status", "--output", "json"]).unwrap());
    }
    for table in tables {
        let status: serde_json::Value = serde_json::from_str(&table).unwrap();
        assert_eq!(status["members"].as_array().unwrap().len(), 5, "{table}");
    }
    wait("five voters", LIMIT, || {
        let text = cluster[2].ok(&["cluster", "status", "--output", "json"]);
        let text = text.map_err(|error| format!("{error:#}"))?;
        let status: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let voters = status["voters"].as_array().map_or(0, Vec::len);
        if voters == 5 { Ok(()) } else { Err(text) }
    })
    .unwrap();
}

#[test]
fn replicas_are_rebalanced_continuously_if_enabled() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let settings = ["cluster", "settings", "rebalance=continuous", "moves_per_minute=600"];
    cluster[1].ok(&settings).unwrap();
    cluster[1].ok(&["node", "pause", "n3"]).unwrap();
    cluster[1].apply(&busybox(6, "placement: {strategy: spread}")).unwrap();
    let six = |found: &[(String, u32)]| found.len() == 6 && found.iter().all(|(_, at)| *at != 3);
    let before = cluster.wait_running("six on hosts 1 and 2", "example-", LIMIT, six).unwrap();
    cluster[1].ok(&["node", "activate", "n3"]).unwrap();
    let even = |found: &[(String, u32)]| {
        let on = |host: u32| found.iter().filter(|(_, at)| *at == host).count();
        found.len() == 6 && (1..=3).all(|host| on(host) == 2)
    };
    let after = cluster.wait_running("two on each host", "example-", LIMIT, even).unwrap();
    let moved = before.iter().filter(|it| !after.contains(it)).count();
    assert_eq!(moved, 2, "no more than had to: {before:?}, {after:?}");
}
