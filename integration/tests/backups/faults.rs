//! Backups and restores that are interrupted.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use smr_integration::{BackupServer, Cluster, Lab, Node, Rig, wait};

use super::{LIMIT, files, operate, sh, snapshots, start, wait_output};
use crate::workers::smr;

const REPLICA: &str = "shop/shop-files-1";
/// Holds the backup just before its last pass, until the test lets it go on.
const GATE: &str = "before: 'touch /data/asked; until test -e /data/go; do sleep 0.1; done; rm /data/go /data/asked'";

fn wait_state(lab: &Lab, expected: &str) -> Result<()> {
    wait(expected, LIMIT, || {
        let state =
            lab.docker().inspect("shop-files-1").map_err(|it| it.to_string())?["State"]["Status"]
                .take();
        if state == expected { Ok(()) } else { Err(state.to_string()) }
    })
}

fn volume(lab: &Lab) -> Result<PathBuf> {
    Ok(lab.docker().inspect("shop-files-1")?["Mounts"][0]["Source"].as_str().unwrap().into())
}

/// Starts a backup whose target stops answering when the service is paused or stopped. Returns its id.
fn hang(lab: &Lab, node: &Node, server: &BackupServer, state: &str) -> Result<String> {
    let (data, id) = (volume(lab)?, node.ok(&["volume", "backup", "shop/files"])?);
    wait("`before`", LIMIT, || fs::metadata(data.join("asked")).map_err(|it| it.to_string()))?;
    server.set_frozen(true)?;
    fs::write(data.join("go"), "")?;
    wait_state(lab, state)?;
    Ok(id.trim().to_owned())
}

/// Checks that the service runs again and the backup has failed for this reason.
fn assert_recovers(
    lab: &Lab,
    node: &Node,
    server: &BackupServer,
    id: &str,
    reason: &str,
) -> Result<()> {
    let context = || format!("{id}, {reason}: {:?}\n{}", node.containers("shop-"), node.log());
    wait_state(lab, "running").with_context(context)?;
    server.set_frozen(false)?;
    let waited = node.smrctl(&["operation", "wait", id])?;
    assert!(waited.code != 0 && waited.stderr.contains(reason), "{waited:?}");
    wait("the helpers to go", LIMIT, || {
        let left = node.containers("shop-").map_err(|it| it.to_string())?.len();
        if left == 1 { Ok(()) } else { Err(format!("{left} containers")) }
    })
    .with_context(context)
}

#[test]
fn a_restart_of_the_node_is_not_blamed_on_the_target() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, server) = start(&lab)?;
    server.set_frozen(true)?;
    node.apply(&files(""))?;
    // The second container tries the new target.
    node.wait_running("shop-", 2, LIMIT)?;
    node.kill()?;
    node.restart()?;
    server.set_frozen(false)?;
    node.ok(&["operation", "wait", "shop/files/snapshots/1"])?;
    wait_output(&node, &["status"], "No problems", true)
}

#[test]
fn no_fault_leaves_the_service_paused_or_stopped() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, server) = start(&lab)?;
    node.apply(&files("keep: {last: 1}"))?;
    sh(&node, REPLICA, "echo good > /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    let good = snapshots(&node, "shop/files")?;
    let definition =
        |mode, limit| files(&format!("mode: {mode}, keep: {{last: 1}}, maxPause: {limit}, {GATE}"));

    node.apply(&definition("stop", "3s"))?;
    let id = hang(&lab, &node, &server, "exited")?;
    assert_recovers(&lab, &node, &server, &id, "maxPause")?;
    wait_output(&node, &["alerts", "-o", "json"], "maxPause", true)?;

    node.apply(&definition("pause", "10m"))?;
    let id = hang(&lab, &node, &server, "paused")?;
    node.ok(&["operation", "cancel", &id])?;
    assert_recovers(&lab, &node, &server, &id, "cancelled")?;

    let id = hang(&lab, &node, &server, "paused")?;
    node.kill()?;
    wait_state(&lab, "running")?;
    node.restart()?;
    assert_recovers(&lab, &node, &server, &id, "smr restarted")?;

    let id = hang(&lab, &node, &server, "paused")?;
    lab.kill_dockerd()?;
    lab.start_dockerd()?;
    assert_recovers(&lab, &node, &server, &id, "has failed")?;

    let id = hang(&lab, &node, &server, "paused")?;
    node.stop()?;
    wait_state(&lab, "running")?;
    node.restart()?;
    assert_recovers(&lab, &node, &server, &id, "smr restarted")?;

    assert_eq!(snapshots(&node, "shop/files")?, good);
    // No lock of a killed restic is in the way.
    node.apply(&files("mode: stop, keep: {last: 1}"))?;
    operate(&node, "backup", "shop/files", &[])?;
    wait_output(&node, &["alerts", "-o", "json"], "volume.backup", false)
}

/// The simulator crashes a restore after each of its commands. This is the worst of those moments.
#[test]
fn a_restore_that_is_killed_halfway_starts_nothing_until_it_is_repeated() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, server) = start(&lab)?;
    node.apply(&files(""))?;
    sh(&node, REPLICA, "echo saved > /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    smr(&node, &["backup", "create", "state", "--no-passphrase"])?;
    // Lost files come straight from the target, so the test can hold the switch.
    sh(&node, REPLICA, "rm /data/file")?;
    node.ok(&["volume", "restore", "shop/files", "--yes"])?;
    let fence = node.data_dir().join("fences/shop.files.1");
    wait("the fence", LIMIT, || fence.metadata().map_err(|error| error.to_string()))?;
    server.set_frozen(true)?;
    wait_output(&node, &["ps", "-o", "json"], "is not complete", true)?;
    node.kill()?;
    server.set_frozen(false)?;
    node.restart()?;
    wait_output(&node, &["alerts", "-o", "json"], "smr restarted", true)?;
    smr(&node, &["backup", "create", "halfway", "--no-passphrase"])?;
    let markers = || crate::moves::docker(&lab, &["volume", "ls", "-qf", "name=smr-marker"]);
    crate::moves::docker(
        &lab,
        &["volume", "prune", "-af", "--filter", "label=io.smr.data-report"],
    )?;
    wait("the marker", LIMIT, || {
        markers().ok().filter(|it| !it.is_empty()).ok_or_else(String::new)
    })?;
    // Only the engine still knows about the restore after this.
    let restore_cluster = |node: &mut Node, backup| {
        node.stop()?;
        fs::remove_file(node.data_dir().join("volumes.json"))?;
        let _ = fs::remove_file(&fence);
        smr(node, &["backup", "restore", backup, "--force"])?;
        node.restart()
    };
    restore_cluster(&mut node, "state")?;
    wait_output(&node, &["ps", "-o", "json"], "is not complete", true)?;
    for command in ["run containers/shop/files -- true", "volume backup shop/files --wait"] {
        let refused = node.smrctl(&command.split(' ').collect::<Vec<_>>())?;
        assert!(refused.code != 0 && refused.stderr.contains("is not complete"), "{refused:?}");
    }
    assert!(lab.container_pid("shop-files-1").is_err());
    operate(&node, "restore", "shop/files", &["--yes"])?;
    restore_cluster(&mut node, "halfway")?;
    node.apply(&files(""))?;
    assert_eq!(sh(&node, REPLICA, "cat /data/file")?, "saved\n");
    Ok(())
}

#[test]
fn the_switch_of_a_restore_does_not_need_the_target() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, server) = start(&lab)?;
    node.apply(&files("mode: live"))?;
    sh(&node, REPLICA, "echo saved > /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    let file = volume(&lab)?.join("file");
    fs::write(&file, "later")?;
    let id = node.ok(&["volume", "restore", "shop/files", "--yes", "--no-save"])?;
    wait_state(&lab, "exited")?;
    drop(server);
    node.ok(&["operation", "wait", id.trim()])?;
    assert_eq!(fs::read_to_string(file)?, "saved\n");
    Ok(())
}

#[test]
fn a_full_target_fails_the_backup_and_keeps_the_last_one() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    // A tmpfs loses its files when nothing mounts it, as between the restore and the replica's start.
    let docker = |arguments: &str| lab.docker_cli().args(arguments.split(' ')).output();
    docker("volume create -o type=tmpfs -o device=tmpfs -o o=size=8m small")?;
    docker("run -d -v small:/small busybox sleep 3600")?;
    let disk = String::from_utf8(docker("volume inspect -f {{.Mountpoint}} small")?.stdout)?;
    let spec = format!("{{url: {}, password: secret-words}}", disk.trim());
    node.apply(&format!(
        "kind: backuptarget\nmeta: {{group: ops, name: offsite}}\nspec: {spec}\n"
    ))?;
    node.apply(&files("keep: {last: 1}"))?;
    sh(&node, REPLICA, "echo good > /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "head -c 20000000 /dev/urandom > /data/file")?;
    let failed = node.smrctl(&["volume", "backup", "shop/files", "--wait"])?;
    assert!(failed.code != 0 && failed.stderr.contains("no space"), "{failed:?}");
    wait_output(&node, &["alerts", "-o", "json"], "no space", true)?;
    wait_state(&lab, "running")?;
    assert_eq!(snapshots(&node, "shop/files")?.len(), 1);
    Ok(())
}

#[test]
fn a_backup_goes_on_when_the_leader_dies_during_its_pause() -> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let leader = cluster.leader(1)?;
    let own = leader % 3 + 1;
    BackupServer::install_restic(&rig[own])?;
    cluster[own].apply(&format!(
        "{}---\n{}",
        server.target(""),
        files(&format!("maxPause: 5m, {GATE}"))
    ))?;
    let id = hang(&rig[own], &cluster[own], &server, "paused")?;
    cluster.node(leader).kill()?;
    server.set_frozen(false)?;
    cluster[own].ok(&["operation", "wait", &id])?;
    assert_eq!(snapshots(&cluster[own], "shop/files")?.len(), 1);
    wait_state(&rig[own], "running")
}

#[test]
fn an_empty_or_cut_off_backup_does_not_count() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    node.apply(&files("mode: live"))?;
    sh(&node, REPLICA, "echo good > /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "rm /data/file")?;
    for (options, expected) in [
        ("mode: live", "the data is empty"),
        ("mode: dump, load: cat, dump: 'echo half; exit 4'", "exited with code 4"),
        ("mode: dump, load: cat, dump: 'true'", "has failed"),
        ("before: 'exit 5'", "`before` exited with code 5"),
    ] {
        node.apply(&files(options))?;
        let failed = node.smrctl(&["volume", "backup", "shop/files", "--wait"])?;
        assert!(failed.code != 0 && failed.stderr.contains(expected), "{failed:?}");
    }
    assert_eq!(snapshots(&node, "shop/files")?.len(), 1);
    Ok(())
}

#[test]
fn a_restore_onto_a_full_disk_starts_nothing_until_it_is_repeated() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, _server) = start(&lab)?;
    // The engine mounts this small disk, and keeps it mounted for the other container.
    let docker = |arguments: &str| lab.docker_cli().args(arguments.split(' ')).output();
    docker("volume create -o type=tmpfs -o device=tmpfs -o o=size=8m data")?;
    docker("run -d --name holder -v data:/data:ro busybox sleep 3600")?;
    // By its path, because nothing starts or is restored beside another writer of the volume.
    let path = crate::moves::directory(&lab, "data")?;
    let filler =
        docker(&format!("run -d --name filler -v {}:/data busybox sleep 3600", path.display()))?;
    assert!(filler.status.success(), "{filler:?}");
    node.apply(&files(""))?;
    let sum = sh(&node, REPLICA, "head -c 5000000 /dev/urandom > /data/file; md5sum /data/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    // An open file keeps its space although it is deleted.
    docker("exec filler rm /data/file")?;
    let hog = "exec 3> /data/hog; head -c 6000000 /dev/urandom >&3; rm /data/hog; touch /full; exec sleep 3599";
    lab.docker_cli().args(["exec", "-d", "filler", "sh", "-c", hog]).output()?;
    wait("the full disk", LIMIT, || {
        docker("exec filler ls /full")
            .unwrap()
            .status
            .success()
            .then_some(())
            .ok_or_else(String::new)
    })?;

    sh(&node, REPLICA, "echo later > /data/other")?;
    let refused = node.smrctl(&["volume", "restore", "shop/files", "--yes", "--wait"])?;
    assert!(refused.code != 0 && refused.stderr.contains("nothing was changed"), "{refused:?}");
    assert_eq!(sh(&node, REPLICA, "cat /data/other")?, "later\n");
    let failed = node.smrctl(&["volume", "restore", "shop/files", "--yes", "--wait", "--fresh"])?;
    assert!(failed.code != 0 && failed.stderr.contains("no space"), "{failed:?}");
    node.kill()?;
    node.restart()?;
    node.ok(&["remove", "containers/shop/files", "--wait"])?;
    node.ok(&["apply", &node.file("again.yaml", &files(""))?])?;
    wait_output(&node, &["ps", "-o", "json"], "is not complete", true)?;
    assert!(lab.container_pid("shop-files-1").is_err());

    docker("rm -f filler")?;
    operate(&node, "restore", "shop/files", &["--yes"])?;
    assert_eq!(sh(&node, REPLICA, "md5sum /data/file")?, sum);
    Ok(())
}
