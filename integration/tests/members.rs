//! Real Redis servers as members: their nodes and names, the way to their primary, and their turns.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use smr_integration::{Client, Cluster, Developer, Rig, process, smr_binary, wait};

use crate::backups::sh;

const LIMIT: Duration = Duration::from_mins(2);
const APPLY: &str = "smrctl apply . --wait";
const CLIENT: &str = "shop/shop-client-1";

/// The first server starts as the primary, and the others as followers of the service's name.
fn project(version: u32) -> String {
    format!(
        "name: shop
volumes: {{data: }}
services:
  client: {{image: 'smr-examples/redis:1', command: sleep 3600, stop_signal: SIGKILL}}
  db:
    image: 'smr-examples/redis:1'
    command:
      - sh
      - -c
      - |
        [ $$SLOT = 1 ] || set -- --replicaof db 6379
        exec redis-server --dir /data --protected-mode no --repl-diskless-sync-delay 0 $$@
    environment: {{VERSION: '{version}', SLOT: '{{{{.Task.Slot}}}}'}}
    healthcheck: {{test: [CMD, redis-cli, ping], interval: 2s}}
    volumes: ['data:/data']
    deploy: {{replicas: 3}}
    x-members: {{primary: 'redis-cli role | grep -qx master'}}
"
    )
}

fn members(node: &Client) -> Result<Vec<Value>> {
    let list: Value = serde_json::from_str(&node.ok(&["ps", "shop", "-o", "json"])?)?;
    let all = list.get("items").unwrap_or(&list).as_array().cloned().unwrap_or_default();
    Ok(all.into_iter().filter(|it| it["memberSet"] == "db").collect())
}

fn eventually(what: &str, check: impl Fn() -> Result<String>, expected: &str) -> Result<()> {
    wait(what, LIMIT, || match check() {
        Ok(text) if text.contains(expected) => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

fn elect(node: &Client, index: u32) -> Result<()> {
    sh(node, CLIENT, &format!("redis-cli -h shop-db-{index} replicaof no one"))?;
    let identity =
        sh(node, CLIENT, &format!("redis-cli -h shop-db-{index} info server | grep run_id"))?;
    let ask = || sh(node, CLIENT, "timeout 3 redis-cli -h db info server");
    eventually("the name to lead to the primary", ask, identity.trim())
}

#[test]
fn clients_follow_the_primary_and_members_stop_in_turn() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    rig.hosts().iter().try_for_each(|host| host.image("redis"))?;
    let cluster = Cluster::form(&rig, "")?;
    let node = &cluster[1];
    let laptop = Developer::new(&rig[1], &smr_binary()?, node)?;

    laptop.write("compose.yaml", &project(1))?;
    laptop.ok(APPLY)?;
    let mut hosts: Vec<u32> = cluster.running("shop-db-")?.into_iter().map(|it| it.1).collect();
    let [first, second, _] = hosts[..] else { panic!("{hosts:?}") };
    hosts.sort_unstable();
    assert_eq!(hosts, [1, 2, 3]);

    // A client that only waits must learn that its server is no longer the primary.
    sh(node, CLIENT, "(redis-cli -h db subscribe news; echo ended) >/tmp/idle 2>&1 &")?;
    eventually("the subscriber", || sh(node, CLIENT, "redis-cli -h db pubsub channels"), "news")?;
    sh(node, CLIENT, "redis-cli -h shop-db-1 replicaof shop-db-2 6379")?;
    eventually("the reset", || sh(node, CLIENT, "cat /tmp/idle"), "ended")?;
    assert!(node.ok(&["events", "shop", "--no-follow"])?.contains("exited with code 1"));
    assert!(sh(node, CLIENT, "timeout 2 redis-cli -h db ping").is_err(), "a follower has answered");

    elect(node, 2)?;
    assert_eq!(node.ok(&["ps", "shop"])?.matches("primary").count(), 1);

    // The first server returns as a primary, and would discard what it accepts.
    let identity = || sh(node, CLIENT, "redis-cli -h db info server | grep run_id");
    let elected = identity()?;
    laptop.ok("smrctl restart shop/shop-db-1 --wait")?;
    let primaries = || Ok(node.ok(&["ps", "shop"])?.matches("primary").count().to_string());
    eventually("two primaries", primaries, "2")?;
    assert_eq!(identity()?, elected);
    sh(node, CLIENT, "redis-cli -h shop-db-1 replicaof shop-db-2 6379")?;
    eventually("one primary", primaries, "1")?;

    laptop.write("compose.yaml", &project(2))?;
    laptop.ok(APPLY)?;
    let mut replaced = members(node)?;
    replaced.sort_by_key(|it| it["startedAt"].as_str().map(str::to_owned));
    let order: Vec<_> = replaced.iter().map(|it| it["key"]["index"].as_u64()).collect();
    assert_eq!(order, [1, 3, 2].map(Some), "the primary is last");

    // A changed check restarts nothing, so the roles are at first those of the previous one.
    let misspelt =
        laptop.run(&format!("sed -i 's/-qx master/-qx mastr/' compose.yaml; {APPLY}"))?;
    assert!(misspelt.code != 0 && misspelt.stderr.contains("`primary` check, so"), "{misspelt:?}");
    laptop.write("compose.yaml", &project(2))?;
    laptop.ok(APPLY)?;

    // While the first member is away, nothing takes the second without `--force`.
    let resolve = || sh(node, "shop/shop-db-3", "ping -c1 -W1 shop-db-1 | grep ^PING");
    let address = resolve()?;
    node.ok(&["node", "drain", &format!("n{first}"), "--stop", "--wait"])?;
    cluster.wait_running("the first member to stop", "shop-db-", LIMIT, |it| it.len() == 2)?;
    assert_eq!(resolve()?, address);

    let drain = format!("smrctl node drain n{second} --stop --wait");
    for command in [&format!("{drain} --timeout 10s"), "smrctl restart shop/shop-db-2"] {
        let refused = laptop.run(command)?;
        assert!(
            refused.stderr.contains("shop-db-1") && refused.stderr.contains("--force"),
            "{refused:?}"
        );
    }
    assert_eq!(cluster.running("shop-db-")?.len(), 2);

    laptop.ok(&format!("{drain} --force"))?;
    cluster.wait_running("the second member to stop", "shop-db-", LIMIT, |it| it.len() == 1)?;
    Ok(())
}

#[test]
fn a_primary_accepts_no_write_that_an_election_in_the_absence_of_its_node_would_lose() -> Result<()>
{
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    rig.hosts().iter().try_for_each(|host| host.image("redis"))?;
    let mut cluster = Cluster::form(&rig, "")?;
    let laptop = Developer::new(&rig[1], &smr_binary()?, &cluster[1])?;
    let everywhere =
        project(1).replace("stop_signal: SIGKILL", "stop_signal: SIGKILL, deploy: {mode: global}");
    laptop.write("compose.yaml", &everywhere)?;
    laptop.ok(APPLY)?;

    let [(_, first), (_, second), (_, third)] = cluster.running("shop-db-")?[..] else {
        panic!("not three members")
    };
    let clients = cluster.running("shop-client-")?;
    let on = |host: u32, script: &str| -> Result<String> {
        let (client, _) = clients.iter().find(|it| it.1 == host).expect("each node has a client");
        let output = rig[host].docker_cli().args(["exec", client, "sh", "-c", script]).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let acknowledged =
        |host| Ok::<u32, anyhow::Error>(on(host, "grep -c '^[0-9]' /tmp/writes")?.parse()?);
    let grows = |host, what: &str| {
        let before = acknowledged(host)?;
        eventually(what, || Ok((acknowledged(host)? > before).to_string()), "true")
    };
    let start_writes = |host| {
        // One connection, which the client does not open again.
        let writes = "redis-cli -h db -r -1 -i 0.05 incr orders; echo ended";
        on(host, &format!("touch /tmp/writes; ({writes}) >/tmp/writes 2>&1 &"))?;
        grows(host, "the first writes")
    };
    let promote = |host, member: &str| {
        on(host, &format!("redis-cli -h {member} replicaof no one"))?;
        let role = || on(host, "timeout 3 redis-cli -h db role");
        eventually("the name to lead to the new primary", role, "master")
    };
    let reset = |host| eventually("the reset", || on(host, "tail -1 /tmp/writes"), "ended");

    start_writes(first)?;
    cluster.node(first).restart()?;
    grows(first, "the connection to outlast a restart")?;

    cluster.node(first).kill()?;
    promote(second, "shop-db-2")?;
    let before = acknowledged(first)?;
    cluster.node(first).spawn()?;
    reset(first)?;
    assert_eq!(acknowledged(first)?, before, "after a crash");

    start_writes(second)?;
    let address = on(second, "ping -c1 -W1 shop-db-2 | sed -n 's/^PING.*(\\(.*\\)).*/\\1/p'")?;
    let ping = || on(second, &format!("timeout 2 redis-cli -h {address} ping || echo held"));
    eventually("the primary's own address to answer", ping, "PONG")?;

    process::signal(cluster[second].pid(), "STOP")?;
    eventually("the node to hold its clients", ping, "held")?;
    promote(third, "shop-db-3")?;
    let before = acknowledged(second)?;
    process::signal(cluster[second].pid(), "CONT")?;
    reset(second)?;
    assert_eq!(acknowledged(second)?, before, "after a hang");
    Ok(())
}

#[test]
fn members_share_a_single_node_with_a_volume_each() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    rig[1].image("redis")?;
    let cluster = Cluster::form(&rig, "")?;
    let node = &cluster[1];
    let laptop = Developer::new(&rig[1], &smr_binary()?, node)?;

    laptop.write("compose.yaml", &project(1))?;
    let applied = laptop.ok(APPLY)?;
    assert!(applied.stderr.contains("some share a node"), "{applied:?}");
    sh(node, "shop/shop-db-1", "touch /data/own")?;
    assert!(sh(node, "shop/shop-db-2", "ls /data/own").is_err());

    // Without the field, the file would describe three servers on one volume.
    let refused = laptop.run(&format!("sed -i /x-members/d compose.yaml; {APPLY}"))?;
    assert!(refused.stderr.contains("overwrite each other's data"), "{refused:?}");
    sh(node, "shop/shop-db-1", "ls /data/own")?;

    laptop.write("compose.yaml", &project(1))?;
    laptop.ok("smrctl remove . --volumes --wait")?;
    let volumes = rig[1].docker_cli().args(["volume", "ls", "-q"]).output()?;
    assert_eq!(String::from_utf8_lossy(&volumes.stdout).trim(), "");
    Ok(())
}
