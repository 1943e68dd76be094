//! Whatever befalls a take-over, afterwards either the old or the new containers run.

use std::process::{Child, Stdio};

use anyhow::Result;
use smr_integration::{Cluster, Lab, Node, Rig};

use super::{Shell, WEB, containers};
use crate::workers;

const OLD: &str = "shop-db-1 running shop-web-1 running";
const NEW: &str = "shop-db-1 running smr shop-web-1 running smr";
const ROW: &str = "docker exec shop-web-1 wget -qO- db/row";

/// Scripts, and what they print in a phase.
const IS_PARKING: (&str, &str) = (
    "docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' shop-db-1 shop-db-1.before-smr 2>/dev/null | head -1",
    "no",
);
const IS_STARTING: (&str, &str) =
    ("docker ps -q --filter label=managed=smr --filter name=shop-db-1 | wc -l", "1");

fn start(shell: &Shell) -> Result<()> {
    start_with_grace(shell, "3s")
}

/// The database is ready once it has the file `$AWAITED`, and takes its whole grace period to stop.
fn start_with_grace(shell: &Shell, grace: &str) -> Result<()> {
    let file = format!(
        "services:\n  db: {{image: 'busybox:latest', restart: always, command: '${{COMMAND:-httpd -f -h /data}}', stop_grace_period: {grace},\n    \
         volumes: [/data], healthcheck: {{test: 'test -e /data/${{AWAITED:-.}}', interval: 1s, start_period: 5m}}}}\n  \
         web: {{{WEB}, volumes: ['./pages:/data'], ports: ['8080:80'], depends_on: {{db: {{condition: service_healthy}}}}}}\n"
    );
    shell.write("shop", &file)?;
    shell.run("shop", "docker compose up -d; docker exec shop-db-1 sh -c 'echo kept >/data/row; sync /data/row'").map(drop)
}

/// Begins a take-over whose database waits for the file `go`.
fn begin(shell: &Shell) -> Result<Child> {
    begin_with(shell, "smrctl")
}

fn begin_with(shell: &Shell, smrctl: &str) -> Result<Child> {
    let mut command =
        shell.command("shop", &format!("exec {smrctl} apply . --take-over --set AWAITED=go"));
    Ok(command.stdout(Stdio::null()).spawn()?)
}

fn assert_old_runs(shell: &Shell) -> Result<()> {
    assert_old_runs_with(shell, "smrctl")
}

fn assert_old_runs_with(shell: &Shell, smrctl: &str) -> Result<()> {
    shell.until(&containers("shop"), OLD)?;
    shell.until(ROW, "kept")?;
    shell.until(
        "docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' shop-db-1 shop-web-1 | xargs",
        "always always",
    )?;

    // The take-over has ended, and the cluster has forgotten its services.
    shell.until(&format!("cd shop; {smrctl} apply . --take-over --dry-run >/dev/null 2>&1 && echo free; smrctl ps -o name"), "free")
}

#[test]
fn a_service_that_fails_or_never_becomes_ready_brings_the_old_containers_back() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    start(&shell)?;

    for (flags, cause) in [
        ("--set COMMAND=false", "shop/db"),
        ("--set AWAITED=never --timeout 5s", "not ready after 5 s"),
    ] {
        let printed = shell.refused("shop", &format!("smrctl apply . --take-over {flags}"))?;
        assert!(
            printed.contains("the take-over was undone") && printed.contains(cause),
            "{printed}"
        );
        assert_old_runs(&shell)?;
    }

    // Nothing stops for an image that does not exist.
    let started = "docker inspect -f '{{.State.StartedAt}}' shop-db-1";
    let before = shell.run(".", started)?;
    let printed = shell.refused("shop", "sed 's/busybox:latest/localhost:1\\/none:1/' compose.yaml >new.yaml; smrctl apply new.yaml --take-over")?;
    assert!(printed.contains("cannot pull"), "{printed}");
    assert_eq!(shell.run(".", started)?, before);

    shell.run("shop", "docker compose down; docker compose up -d").map(drop)
}

#[test]
fn a_killed_node_and_a_power_cut_bring_the_old_containers_back_and_a_lost_client_changes_nothing()
-> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    start(&shell)?;

    for (moment, cuts_power) in
        [(IS_PARKING, false), (IS_STARTING, false), (IS_PARKING, true), (IS_STARTING, true)]
    {
        let mut client = begin(&shell)?;
        shell.until(moment.0, moment.1)?;

        node.kill()?;
        client.kill()?;
        client.wait()?;
        if cuts_power {
            lab.power_off()?;
            lab.start_dockerd()?;
        }
        node.restart()?;
        assert_old_runs(&shell)?;
    }

    let mut client = begin(&shell)?;
    shell.until(IS_STARTING.0, IS_STARTING.1)?;
    client.kill()?;
    client.wait()?;
    assert!(shell.refused("shop", "smrctl apply .")?.contains("is in progress"));

    shell.run(".", "docker exec shop-db-1 touch /data/go")?;
    shell.until(&containers("shop"), NEW)?;
    shell.until(ROW, "kept")
}

#[test]
fn a_server_that_loses_its_quorum_brings_the_old_containers_back_alone() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_ready()?;
    // Of two nodes one votes, and the other has no quorum without it.
    let shell = Shell::new(&rig[2], &cluster[2])?;
    start(&shell)?;

    for (moment, restarts) in [(IS_PARKING, false), (IS_STARTING, false), (IS_STARTING, true)] {
        let mut client = begin(&shell)?;
        shell.until(moment.0, moment.1)?;
        rig.cut(2)?;
        client.kill()?;
        client.wait()?;
        if restarts {
            cluster.node(2).kill()?;
            cluster.node(2).restart()?;
        }

        shell.until("docker ps -aq --filter name=before-smr | wc -l", "2")?;
        shell.until(&containers("shop"), OLD)?;
        shell.until(ROW, "kept")?;
        shell.until("docker port shop-web-1 80 | head -1", "0.0.0.0:8080")?;
        let started = "docker inspect -f '{{.State.StartedAt}}' shop-db-1 shop-web-1";
        let before = shell.run(".", started)?;

        // The node still has the objects, and must not act on them when it starts.
        if restarts {
            cluster.node(2).kill()?;
            cluster.node(2).restart()?;
        }
        rig.join(2)?;
        assert_old_runs(&shell)?;
        assert_eq!(shell.run(".", started)?, before);
    }

    shell.run("shop", "smrctl apply . --take-over")?;
    shell.until(&containers("shop"), NEW)?;
    shell.until(ROW, "kept")
}

#[test]
fn a_database_that_is_still_stopping_when_its_node_restarts_is_started_again() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    start_with_grace(&shell, "15s")?;
    let started = "docker inspect -f '{{.State.StartedAt}}' shop-db-1";
    let before = shell.run(".", started)?;

    let mut client = begin(&shell)?;
    let signals =
        "docker events --since 1 --until 0s -f container=shop-db-1 -f event=kill | head -1 | wc -l";
    shell.until(signals, "1")?;
    node.kill()?;
    client.kill()?;
    client.wait()?;
    node.restart()?;

    assert_old_runs(&shell)?;
    assert_ne!(shell.run(".", started)?, before, "the engine has yet to kill the database");
    Ok(())
}

#[test]
fn a_restricted_worker_that_loses_its_manager_brings_the_old_containers_back_alone() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    workers::join(&mut cluster, 1)?;
    // The commands go to the manager, and `docker` to the worker's engine.
    let shell = Shell::new(&rig[2], &cluster[1])?;
    start(&shell)?;
    assert!(
        shell.refused("shop", "smrctl apply . --take-over")?.contains("a computer that is no node")
    );
    let laptop = "smrctl --home ../laptop";
    shell.run(
        "shop",
        &format!(
            "smrctl context export --api {}:1443 | {laptop} context import -y",
            rig[1].address()
        ),
    )?;

    for (moment, kills_manager) in [(IS_PARKING, false), (IS_STARTING, false), (IS_STARTING, true)]
    {
        let mut client = begin_with(&shell, laptop)?;
        shell.until(moment.0, moment.1)?;
        if kills_manager {
            // The lease outlasts a restart of the worker.
            cluster.node(1).kill()?;
            cluster.node(2).kill()?;
            cluster.node(2).restart()?;
        } else {
            rig.cut(2)?;
        }
        client.kill()?;
        client.wait()?;

        shell.until(&format!("{} | grep -cFx '{OLD}'", containers("shop")), "0")?;
        shell.until(&containers("shop"), OLD)?;
        shell.until(ROW, "kept")?;
        let started = "docker inspect -f '{{.State.StartedAt}}' shop-db-1 shop-web-1";
        let before = shell.run(".", started)?;

        if kills_manager {
            cluster.node(1).restart()?
        } else {
            rig.join(2)?
        }
        assert_old_runs_with(&shell, laptop)?;
        assert_eq!(shell.run(".", started)?, before);
    }

    shell.run("shop", &format!("{laptop} apply . --take-over"))?;
    shell.until(&containers("shop"), NEW)?;
    shell.until(ROW, "kept")
}
