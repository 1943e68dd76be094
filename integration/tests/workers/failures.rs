//! What a restricted worker does when its managers, its machine or its files fail.

use smr_integration::process;

use super::*;

/// A replica on node 2 without secrets or ports.
const PLAIN: &str = "
kind: containers
meta: {group: plain, name: client}
spec:
  image: busybox
  tag: latest
  args: [sleep, '3600']
  envs: [MARK=plain]
  spread: {spread: specific, agents: [2]}
  networks: [{group: internal, name: cluster}]
  stopSignal: SIGKILL
";

fn wait_running(host: &Lab, name: &str, other_than: u32) -> Result<u32> {
    wait(&format!("`{name}` to run"), LIMIT, || match host.container_pid(name) {
        Ok(pid) if pid != other_than => Ok(pid),
        other => Err(format!("{other:?}")),
    })
}

/// Cuts the power of a worker's machine, which empties its memory, and boots it again.
fn reboot(host: &Lab, node: &mut Node) -> Result<()> {
    node.kill()?;
    host.power_off()?;
    let secrets = node.dir().join("secrets");
    ensure!(
        host.command("find").arg(secrets).args(["-mindepth", "1", "-delete"]).status()?.success()
    );
    host.start_dockerd()?;
    node.spawn()
}

#[test]
fn without_managers_containers_restarts_names_and_ports_continue() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    cluster[1].apply(&format!("{}---{}---{PLAIN}", site("b", 2, 8002), site("c", 3, 8003)))?;
    let check = || -> Result<()> {
        for (name, port) in [("b", 8002), ("c", 8003)] {
            let secret = format!("secret-of-{name}");
            wait_page(&rig[3], &format!("http://{}:{port}/secret", rig[2].address()), &secret)?;
            let url = format!("http://cluster.{name}.web.private/secret");
            wait(&url, LIMIT, || {
                let got =
                    rig[2].docker().exec("plain-client-1", &["timeout", "3", "wget", "-qO-", &url]);
                let got = format!("{got:?}");
                if got.contains(&secret) { Ok(()) } else { Err(got) }
            })?;
        }
        Ok(())
    };
    check()?;
    cluster.node(1).kill()?;
    rig.cut(1)?;
    for restarts_smr in [false, true] {
        let before = started(&rig[2]);
        if restarts_smr {
            cluster.node(2).restart()?;
        }
        check().with_context(|| cluster[2].log())?;
        assert_eq!(started(&rig[2]), before);
        let pid = rig[2].container_pid("b-web-1")?;
        rig[2].docker().kill("b-web-1")?;
        wait_running(&rig[2], "b-web-1", pid).with_context(|| cluster[2].log())?;
        check().with_context(|| cluster[2].log())?;
    }

    // After a reboot, only what needs no secret starts.
    let id = rig[3].curl(&[&format!("http://{}:8002/data/id", rig[2].address())])?;
    reboot(&rig[2], cluster.node(2))?;
    wait_running(&rig[2], "plain-client-1", 0).with_context(|| cluster[2].log())?;
    assert!(rig[2].container_pid("b-web-1").is_err());
    rig.join(1)?;
    cluster.node(1).restart()?;
    check().with_context(|| cluster[2].log())?;
    wait_page(&rig[3], &format!("http://{}:8002/data/id", rig[2].address()), id.trim())
}

#[test]
fn with_keep_secrets_everything_starts_and_a_damaged_mirror_touches_nothing() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "keep_secrets = true\n")?;
    cluster[1].apply(&site("b", 2, 8002))?;
    let url = |path: &str| format!("http://{}:8002/{path}", rig[2].address());
    let id = rig[1].curl(&[&url("data/id")])?;
    cluster.node(1).stop()?;
    reboot(&rig[2], cluster.node(2))?;
    wait_page(&rig[1], &url("secret"), "secret-of-b").with_context(|| cluster[2].log())?;

    let before = started(&rig[2]);
    cluster.node(2).stop()?;
    let rows = cluster[2].data_dir().join("mirror/rows");
    let intact = fs::read(&rows)?;
    fs::write(&rows, &intact[..intact.len() - 3])?;
    cluster.node(2).spawn()?;
    wait("the worker to miss its managers", LIMIT, || {
        let log = cluster[2].log();
        let after = log.split_once("the mirror is damaged").map(|(_, after)| after);
        if after.is_some_and(|it| it.contains("no manager is available")) {
            Ok(())
        } else {
            Err(log)
        }
    })?;
    assert_eq!(started(&rig[2]), before);
    cluster.node(1).restart()?;
    cluster.wait_ready_of(&[1], &[1, 2])?;
    wait_page(&rig[1], &url("data/id"), id.trim())?;
    assert_eq!(started(&rig[2]), before);
    Ok(())
}

#[test]
fn a_lost_manager_marks_no_worker_down_and_a_lost_worker_is_noticed() -> Result<()> {
    let Some(rig) = Rig::require(4) else { return Ok(()) };
    let mut cluster = form(&rig, 3, "")?;
    cluster.wait_voters(3)?;
    cluster[1].apply(&site("d", 4, 8004))?;
    let health = |cluster: &Cluster, by: u32| -> Result<Value> {
        Ok(cluster.node_list(by)?[3]["health"].clone())
    };
    let before = (health(&cluster, 1)?, started(&rig[4]));
    // One of them has the worker's feed, and one leads.
    for lost in 1..=3 {
        let other = lost % 3 + 1;
        rig.cut(lost)?;
        cluster.wait_ready_of(&[other], &(1..=4).filter(|it| *it != lost).collect::<Vec<_>>())?;
        let object = site(&format!("e{lost}"), 4, 8010 + lost as u16);
        cluster[other].apply(&object).with_context(|| cluster[4].log())?;
        assert_eq!(health(&cluster, other)?, before.0, "without node {lost}");
        rig.join(lost)?;
        cluster.wait_ready_of(&[1, 2, 3], &[1, 2, 3, 4])?;
    }
    assert!(before.1.iter().all(|(name, at)| started(&rig[4]).get(name) == Some(at)));

    // A worker that was frozen does not keep what was removed in the meantime.
    process::signal(cluster[4].pid(), "STOP")?;
    cluster.wait_ready_of(&[1], &[1, 2, 3])?;
    cluster[1].ok(&["remove", "containers/e1/web"])?;
    process::signal(cluster[4].pid(), "CONT")?;
    cluster.wait_running("the stale replica to end", "e1-", LIMIT, <[_]>::is_empty)?;
    cluster.node(4).kill()?;
    cluster.wait_ready_of(&[1], &[1, 2, 3])
}

#[test]
fn a_worker_whose_certificate_expired_while_it_was_off_returns() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    cluster[1].apply(&site("b", 2, 8002))?;
    let before = started(&rig[2]);
    for number in [2, 1] {
        cluster.node(number).stop()?;
    }
    for number in [1, 2] {
        cluster.node(number).set_clock(400 * 86_400)?;
        cluster.node(number).restart()?;
    }
    let exec = ["exec", "b-web-1", "cat", "/www/secret"];
    wait("the worker to answer", LIMIT, || {
        cluster[1].docker_ok(&exec).map_err(|it| it.to_string())
    })
    .with_context(|| cluster[2].log())?;
    assert_eq!(started(&rig[2]), before);
    Ok(())
}

#[test]
fn a_worker_that_returns_keeps_its_pinned_replica_and_does_not_start_a_moved_one() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    let movable = PLAIN.replace("{spread: specific, agents: [2]}", "{spread: uniform}");
    cluster[1].ok(&["node", "cordon", "n1"])?;
    cluster[1].apply(&format!("{}---{movable}", site("b", 2, 8002)))?;
    let pid = rig[2].container_pid("b-web-1")?;
    rig.cut(2)?;
    cluster.wait_ready_of(&[1], &[1])?;
    rig.join(2)?;
    cluster.wait_ready_of(&[1], &[1, 2])?;
    cluster[1].apply(&site("b", 2, 8002))?;
    assert_eq!(rig[2].container_pid("b-web-1")?, pid);

    cluster[1].ok(&["node", "uncordon", "n1"])?;
    cluster.node(2).kill()?;
    rig[2].power_off()?;
    wait_running(&rig[1], "plain-client-1", 0)?;
    rig[2].start_dockerd()?;
    cluster.node(2).restart()?;
    wait_running(&rig[2], "b-web-1", pid)?;
    let now = jiff::Timestamp::now().as_second() + 1;
    let events = rig[2]
        .docker_cli()
        .args(["events", "--since", "1", "--until", &now.to_string()])
        .output()?;
    let starts = String::from_utf8(events.stdout)?;
    let starts: Vec<&str> = starts.lines().filter(|it| it.contains("container start")).collect();
    assert!(
        !starts.is_empty() && starts.iter().all(|it| !it.contains("plain-client-1")),
        "{starts:?}"
    );
    Ok(())
}

#[test]
fn a_worker_outlives_all_its_managers_and_a_ca_that_was_replaced_while_it_was_off() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    cluster[1].apply(&site("c", 3, 8003))?;
    let before = started(&rig[3]);
    cluster[1].ok(&["node", "promote", "n2"])?;
    wait_restricted(&cluster[2], false)?;
    cluster[1].ok(&["node", "demote", "n1"])?;
    wait_restricted(&cluster[1], true)?;
    for number in [1, 3] {
        cluster.node(number).restart()?;
    }
    cluster.wait_ready_of(&[2], &[1, 2, 3])?;

    cluster.node(3).stop()?;
    cluster.wait_ready_of(&[2], &[1, 2])?;
    cluster[2].ok(&["cert", "rotate-ca", "--force"])?;
    cluster.node(3).spawn()?;
    cluster.wait_ready_of(&[2], &[1, 2, 3]).with_context(|| cluster[3].log())?;
    let exec = ["exec", "c-web-1", "cat", "/www/secret"];
    wait("the worker to answer", LIMIT, || {
        cluster[2].docker_ok(&exec).map_err(|it| it.to_string())
    })
    .with_context(|| cluster[3].log())?;
    assert_eq!(started(&rig[3]), before);
    Ok(())
}
