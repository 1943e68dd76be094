//! Workers whose managers move, are recovered, or are restored from a backup.

use std::fs;

use anyhow::Result;
use smr_integration::{Client, Cluster, Node, Rig, smr_binary, wait};

use super::{LIMIT, NO_UPSTREAM, form, site, smr, started, wait_page};
use crate::backups::{operate, sh};

/// Starts `NAME/db` on a node, with the row `first` in its volume. It may move from there.
fn database(client: &Client, name: &str, node: u32) -> Result<()> {
    client.apply(&definition(name, &format!("node.name == n{node}")))?;
    client.apply(&definition(name, "node.name != none"))?;
    add_row(client, name, "first")
}

fn definition(name: &str, constraint: &str) -> String {
    format!(
        "kind: volume\nmeta: {{group: {name}, name: data}}\nspec: {{driver: local}}\n---\n\
         kind: containers\nmeta: {{group: {name}, name: db}}\nspec:\n  image: busybox\n  tag: latest\n  args: [sleep, '3600']\n  \
         stopSignal: SIGKILL\n  volumes: [{{type: volume, name: data, mountPoint: /data}}]\n  \
         placement: {{constraints: [{constraint}]}}\n"
    )
}

fn add_row(client: &Client, name: &str, row: &str) -> Result<()> {
    sh(client, &format!("{name}/{name}-db-1"), &format!("echo {row} >>/data/rows")).map(drop)
}

/// Returns the first answer of the replica, so that one on an old copy is noticed.
fn rows(client: &Client, name: &str) -> Result<String> {
    wait(name, LIMIT, || {
        sh(client, &format!("{name}/{name}-db-1"), "cat /data/rows").map_err(|it| it.to_string())
    })
}

#[test]
fn workers_keep_their_containers_and_newer_data_through_a_restore() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    cluster[1].apply(&site("a", 2, 8001))?;
    cluster[1].ok(&["node", "label", "n2", "disk=fast"])?;
    let before = started(&rig[2]);
    database(&cluster[1], "moved", 2)?;
    database(&cluster[1], "signed", 1)?;
    database(&cluster[1], "home", 2)?;
    database(&cluster[1], "idle", 2)?;
    smr(&cluster[1], &["backup", "create", "old", "--no-passphrase"])?;
    for (name, node) in [("moved", "n3"), ("signed", "n3"), ("home", "n1"), ("idle", "n1")] {
        operate(&cluster[1], "move", &format!("{name}/db"), &[node])?;
        add_row(&cluster[1], name, "second")?;
    }
    cluster[1].ok(&["volume", "discard", "signed-data", "n1", "--yes"])?;
    cluster[1].ok(&["scale", "idle/db", "0", "--wait"])?;
    database(&cluster[1], "later", 3)?;
    database(&cluster[1], "local", 1)?;

    // The worker that had this data cannot say where it went, and the manager has only its engine.
    cluster.node(2).kill()?;
    cluster.node(1).kill()?;
    fs::remove_file(cluster[1].data_dir().join("volumes.json"))?;
    assert!(smr(&cluster[1], &["backup", "restore", "old", "--force"])?.contains("again: n2, n3"));
    cluster.node(1).restart()?;
    for name in ["moved", "signed", "home", "idle"] {
        assert_eq!(rows(&cluster[1], name)?, "first\nsecond\n", "{name}");
    }
    assert_ne!(cluster[1].smrctl(&["volume", "place", "signed-data", "n1"])?.code, 0);
    assert!(rig[1].docker().call("GET", "/volumes/signed-data", None).is_err());

    for node in [1, 2, 3] {
        cluster.node(node).restart()?;
    }
    for name in ["later", "local"] {
        cluster[1].apply(&definition(name, "node.name != none"))?;
        assert_eq!(rows(&cluster[1], name)?, "first\n");
    }
    wait_page(&rig[3], &format!("http://{}:8001/secret", rig[1].address()), "secret-of-a")?;
    assert_eq!(started(&rig[2]), before);
    assert!(cluster[1].ok(&["node", "inspect", "n2"])?.contains("fast"));
    Ok(())
}

#[test]
fn a_worker_ignores_a_rehearsal_and_follows_a_restore_on_another_machine() -> Result<()> {
    let Some(rig) = Rig::require(4) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, NO_UPSTREAM)?;
    cluster.bootstrap()?;
    for worker in [2, 3] {
        fs::write(
            rig[worker].dir().join("token"),
            cluster[1].ok(&["token", "create", "--role", "worker", "--quiet"])?,
        )?;
        cluster.node(worker).restart()?;
    }
    cluster[1].apply(&site("a", 2, 8001))?;
    cluster[1].apply(&site("old", 1, 8009))?;
    let phrase = cluster[1].file("phrase", "correct horse battery\n")?;
    let backup = format!("{phrase}.backup");
    smr(&cluster[1], &["backup", "create", &backup, "--passphrase-file", &phrase])?;
    let before = started(&rig[2]);

    let config = format!(
        "[node]\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n[cluster]\nlisten = [\"0.0.0.0:9212\"]\n{NO_UPSTREAM}",
        rig[4].address()
    );
    let mut other = Node::prepare(&rig[4], &smr_binary()?, &config)?;
    let restore =
        ["backup", "restore", &backup, "--passphrase-file", &phrase, "--force", "--without", "n3"];
    smr(&other, &restore)?;
    other.spawn()?;
    wait("the worker to notice", LIMIT, || {
        let log = cluster[2].log();
        if log.contains("ignoring a restored manager") { Ok(()) } else { Err(log) }
    })?;
    cluster.node(1).kill()?;
    other.wait_ready()?;
    assert!(!cluster[2].log().contains("following a manager"));

    other.stop()?;
    smr(&other, &restore)?;
    other.restart()?;
    wait_page(&rig[2], &format!("http://{}:8001/secret", rig[4].address()), "secret-of-a")?;
    assert_eq!(started(&rig[2]), before);
    other.apply(&site("b", 2, 8002))?;
    assert!(!other.ok(&["node", "ls"])?.contains("n3"));

    // The former manager's containers have the id that the other machine has taken.
    fs::remove_dir_all(cluster[1].data_dir())?;
    let token = cluster[1]
        .file("token", &other.ok(&["token", "create", "--role", "worker", "--quiet"])?)?;
    cluster[1].reconfigure(|text| {
        text.replace("[cluster]", &format!("[cluster]\ntoken_file = \"{token}\""))
    })?;
    assert_eq!(started(&rig[1]).len(), 1);
    cluster.node(1).restart()?;
    cluster.wait_running("no leftover", "old-", LIMIT, |found| found.is_empty()).map(drop)
}

#[test]
fn a_worker_follows_a_survivor_and_then_its_new_address() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = form(&rig, 2, "")?;
    cluster[2].apply(&site("a", 3, 8001))?;
    let before = started(&rig[3]);
    cluster.node(1).kill()?;
    cluster.node(2).stop()?;
    smr(&cluster[2], &["recover", "--survivor", "--yes"])?;
    cluster.node(2).restart()?;
    cluster[2].apply(&site("b", 3, 8002))?;

    cluster[2].reconfigure(|text| text.replace("0.0.0.0:9212", "0.0.0.0:9213"))?;
    cluster.node(2).restart()?;
    cluster[2].apply(&site("c", 3, 8003))?;
    let after = started(&rig[3]);
    assert!(
        after.len() == 3 && before.iter().all(|(name, time)| after.get(name) == Some(time)),
        "{after:?}"
    );
    Ok(())
}
