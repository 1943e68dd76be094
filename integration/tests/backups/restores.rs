//! What a restore leaves when it fails, and the replicas and targets that it works with.

use std::fs;

use anyhow::Result;
use smr_integration::{BackupServer, Lab, Node, smr_binary, wait};

use super::{LIMIT, files, operate, sh, start, start_binary, wait_output};
use crate::{
    moves::{directory, docker},
    workers::smr,
};

const REPLICA: &str = "shop/shop-files-1";

/// Returns a service whose dump is `/data/row`, with another mount at `/uploads`. Its load damages the
/// row, and then runs `/data/script`.
fn database(uploads: &str) -> String {
    let load = "echo half >/data/row; test ! -e /data/script || . /data/script; cat >/data/row";
    files(&format!("mode: dump, dump: cat /data/row, load: '{load}', exclude: [/uploads]"))
        .replace("/data}]", &format!("/data}}, {{type: volume, name: {uploads}, mountPoint: /uploads}}]"))
        .replace("[sleep, '3600']", "[sh, -c, 'touch /uploads/index /up; exec sleep 3600']\n  readiness: [{command: [ls, /up]}]")
}

fn failed_restore(node: &Node, options: &[&str]) -> Result<String> {
    let failed =
        node.smrctl(&[&["volume", "restore", "shop/files", "--yes", "--wait"], options].concat())?;
    assert_ne!(failed.code, 0, "{failed:?}");
    Ok(failed.stderr)
}

fn read_when_running(node: &Node, paths: &str) -> Result<String> {
    wait("the replica", LIMIT, || {
        sh(node, REPLICA, &format!("cat {paths}")).map_err(|it| it.to_string())
    })
}

#[test]
fn a_load_that_fails_or_is_cancelled_leaves_the_data_as_it_was() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, _server) = start(&lab)?;
    node.apply(&database("uploads"))?;
    sh(&node, REPLICA, "echo saved >/data/row; echo photo >/uploads/photo")?;
    operate(&node, "backup", "shop/files", &[])?;

    sh(&node, REPLICA, "echo newest >/data/row; echo exit 7 >/data/script")?;
    let error = failed_restore(&node, &["--no-save"])?;
    assert!(error.contains("no file was changed") && error.contains("code 7"), "{error}");
    assert_eq!(read_when_running(&node, "/data/row")?, "newest\n");

    sh(&node, REPLICA, "echo half >/data/row; echo exec wc >/data/script")?;
    let error = failed_restore(&node, &["--no-save"])?;
    assert!(error.contains("`dump` shows no change"), "{error}");
    read_when_running(&node, "/data/row")?;

    sh(&node, REPLICA, "echo newest >/data/row; echo sleep 600 >/data/script")?;
    let id = node.ok(&["volume", "restore", "shop/files", "--yes", "--no-save"])?;
    wait_output(&node, &["operation", "inspect", id.trim()], "loading the dump", true)?;
    node.ok(&["operation", "cancel", id.trim()])?;
    assert_ne!(node.smrctl(&["operation", "wait", id.trim()])?.code, 0);
    assert_eq!(read_when_running(&node, "/data/row")?, "newest\n");

    operate(&node, "restore", "shop/files", &["--yes", "--fresh"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/* /uploads/photo")?, "saved\nphoto\n");
    assert_eq!(docker(&lab, &["volume", "ls", "-q"])?, "data\nuploads");

    let process = lab.container_pid("shop-files-1")?;
    sh(&node, REPLICA, "echo later >/data/row")?;
    operate(&node, "restore", "shop/files", &["--yes", "--online"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/row")?, "saved\n");
    assert_eq!(lab.container_pid("shop-files-1")?, process);

    sh(&node, REPLICA, "echo later >/data/row")?;
    node.stop()?;
    docker(&lab, &["rm", "-f", "shop-files-1"])?;
    docker(&lab, &["volume", "rm", "uploads"])?;
    node.restart()?;
    for option in ["--online", "--no-save"] {
        let error = failed_restore(&node, &[option])?;
        assert!(error.contains("`uploads` is lost"), "{error}");
    }
    wait_output(&node, &["ps", "-o", "json"], "VolumeMissing", true)?;
    node.ok(&["volume", "forget", REPLICA, "--volume", "uploads"])?;
    assert_eq!(read_when_running(&node, "/data/row")?, "later\n");
    Ok(())
}

#[test]
fn a_load_without_effect_fails_even_if_the_data_has_the_size_of_the_dump() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let inert = files("mode: dump, dump: 'cat /data/row; echo', load: cat >/data/ignored");
    node.apply(&(inert + "  readiness: [{command: [ls]}]\n"))?;
    sh(&node, REPLICA, "echo saved >/data/row")?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "echo later >/data/row")?;
    for options in [&["--no-save"][..], &["--no-save", "--online"]] {
        let error = failed_restore(&node, options)?;
        assert!(error.contains("`dump` shows no change"), "{error}");
    }
    Ok(())
}

/// Mounts that overlap are loaded in place, as on a disk without room for a copy.
#[test]
fn a_load_in_place_that_fails_starts_nothing_and_names_the_way_back() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, _server) = start(&lab)?;
    let root = lab.dir().join("site").display().to_string();
    let nested = database("uploads")
        .replace("type: volume, name: data", &format!("hostPath: {root}/data"))
        .replace("type: volume, name: uploads", &format!("hostPath: {root}"));
    node.apply(&nested)?;
    sh(&node, REPLICA, "echo saved >/data/row")?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "echo later >/data/row; echo exit 7 >/data/script")?;
    smr(&node, &["backup", "create", "old", "--no-passphrase"])?;
    let error = failed_restore(&node, &[])?;
    wait_output(&node, &["ps", "-o", "json"], "restore shop/shop-files-1 --snapshot ", true)?;
    // The cluster's backup is older than the failure.
    node.kill()?;
    smr(&node, &["backup", "restore", "old", "--force"])?;
    node.restart()?;
    wait_output(&node, &["ps", "-o", "json"], "is not complete", true)?;
    let (_, previous) = error.split_once("`--snapshot ").expect(&error);
    operate(&node, "restore", "shop/files", &["--yes", "--no-save", "--snapshot", &previous[..8]])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/row; rm /data/script")?, "later\n");
    operate(&node, "restore", "shop/files", &["--yes", "--no-save"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/row")?, "saved\n");
    Ok(())
}

#[test]
fn a_replica_that_has_failed_is_scaled_away_or_has_never_run_gets_its_files() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let fragile =
        "[sh, -c, 'until test -e /data/poison; do sleep 1; done; exit 1']\n  restart: never";
    node.apply(&files("mode: live").replace("[sleep, '3600']", fragile))?;
    let data = directory(&lab, "data")?;
    fs::write(data.join("row"), "saved")?;
    operate(&node, "backup", "shop/files", &[])?;
    fs::write(data.join("poison"), "")?;
    wait_output(&node, &["ps"], "failed", true)?;
    operate(&node, "restore", "shop/files", &["--yes", "--no-save"])?;
    assert_eq!(sh(&node, REPLICA, "ls /data")?, "row\n");

    node.apply(&(files("") + "  replicas: 0\n"))?;
    wait_output(&node, &["ps"], "shop-files-1", false)?;
    fs::write(data.join("row"), "later")?;
    operate(&node, "restore", "shop/files", &["--yes", "--no-save"])?;
    assert_eq!(fs::read_to_string(data.join("row"))?, "saved");

    let job =
        files("").replace("name: files", "name: report").replace("name: data", "name: reports");
    node.apply(&(job + "  schedule: '@yearly'\n"))?;
    operate(&node, "restore", "shop/report", &["--yes", "--from", "shop/files"])?;
    assert_eq!(fs::read_to_string(directory(&lab, "reports")?.join("row"))?, "saved");
    // What it replaces belongs to its own backups.
    operate(&node, "restore", "shop/report", &["--yes", "--from", "shop/files"])?;
    assert_eq!(super::snapshots(&node, "shop/report")?[0]["beforeRestore"], true);
    Ok(())
}

#[test]
fn a_live_backup_passes_over_files_that_vanish_and_a_check_need_not_start_the_image() -> Result<()>
{
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    // Without a network it exits, like an application without its database.
    let busy = "[sh, -ec, 'ls /sys/class/net/eth0; cd /data; echo row >row; \
        until test -e /done; do touch $(seq 500); rm $(seq 500); done; sleep 3600']";
    node.apply(&files("mode: live, check: {start: false}").replace("[sleep, '3600']", busy))?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "touch /done")?;
    operate(&node, "check", "shop/files", &[]).map(drop)
}

#[test]
fn an_append_only_target_works_also_while_another_host_has_a_lock() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, server) = start_binary(&lab, &smr_binary()?, true)?;
    // A file that keeps changing makes the backup rewrite its first pass.
    let writer = "[sh, -c, 'while sleep 0.2; do date >/data/clock; done']";
    node.apply(&files("keep: {}, maxPause: 2m").replace("[sleep, '3600']", writer))?;
    sh(&node, REPLICA, "echo saved >/data/row")?;
    operate(&node, "backup", "shop/files", &[])?;

    let other_host = format!(
        "run -di -e RESTIC_PASSWORD={} restic/restic:0.18.1 -r {}/shop/files backup --stdin",
        BackupServer::PASSWORD,
        server.url
    );
    docker(&lab, &other_host.split(' ').collect::<Vec<_>>())?;
    let locks = lab.dir().join("backups/bucket/shop/files/locks");
    wait("the lock", LIMIT, || {
        fs::read_dir(&locks).ok().and_then(|mut it| it.next()).ok_or_else(String::new)
    })??;
    sh(&node, REPLICA, "echo later >/data/row")?;
    operate(&node, "restore", "shop/files", &["--yes"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/row")?, "saved\n");
    Ok(())
}

#[test]
fn a_volume_that_is_mounted_twice_is_restored() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    node.apply(
        &files("").replace("/data}]", "/data}, {type: volume, name: data, mountPoint: /other}]"),
    )?;
    sh(&node, REPLICA, "echo saved >/data/row")?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, REPLICA, "echo later >/other/row")?;
    operate(&node, "restore", "shop/files", &["--yes"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/row /other/row")?, "saved\nsaved\n");
    Ok(())
}

#[test]
fn a_restore_fails_its_wait_if_the_service_exits_on_the_restored_files() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let picky = "[sh, -c, 'sleep 1; test ! -e /data/old-format && exec sleep 3600']";
    node.apply(&files("mode: live").replace("[sleep, '3600']", picky))?;

    let replica = "shop/shop-files-1";
    sh(
        &node,
        replica,
        "until grep -q '^sleep' /proc/1/cmdline; do sleep 0.1; done; touch /data/old-format",
    )?;
    operate(&node, "backup", "shop/files", &[])?;
    sh(&node, replica, "mv /data/old-format /data/new-format")?;

    let restore = node.smrctl(&["volume", "restore", "shop/files", "--yes", "--wait"])?;
    assert!(restore.code != 0 && restore.stderr.contains("--snapshot"), "{}", restore.stderr);
    Ok(())
}
