//! Backups belong to the data, and maintenance on a host is no loss.

use std::{fs, process::Command, time::SystemTime};

use anyhow::Result;
use smr_integration::{Client, Lab};

use super::{files, operate, sh, snapshots, start, wait_output};
use crate::moves::directory;

const REPLICA: &str = "shop/shop-files-1";

fn while_stopped(client: &Client, work: impl FnOnce() -> Result<()>) -> Result<()> {
    client.ok(&["stop", "containers/shop/files"])?;
    wait_output(client, &["ps"], "stopped", true)?;
    work()?;
    client.ok(&["start", "containers/shop/files"]).map(drop)
}

fn wait_running(client: &Client) -> Result<()> {
    wait_output(client, &["ps", "-o", "json"], "\"ready\": true", true)
}

#[test]
fn a_new_database_expires_no_backup_of_the_old_one() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let definition = files("mode: live, keep: {last: 1}");
    let back_up = |content: &str| {
        sh(&node, REPLICA, &format!("echo {content} > /data/file"))?;
        operate(&node, "backup", "shop/files", &[])?;
        snapshots(&node, "shop/files").map(|all| all.len())
    };
    node.apply(&definition)?;
    back_up("first")?;
    node.ok(&["remove", "containers/shop/files", "--wait"])?;
    node.apply(&definition)?;
    assert_eq!(back_up("good")?, 1, "the same data continues its series");

    while_stopped(&node, || Ok(fs::remove_file(directory(&lab, "data")?.join("file"))?))?;
    wait_running(&node)?;
    assert_eq!(back_up("initialized")?, 2);
    for command in ["ps", "alerts"] {
        wait_output(
            &node,
            &[command, "-o", "json"],
            "`smrctl volume restore shop/shop-files-1 --snapshot ",
            true,
        )?;
    }
    operate(&node, "restore", "shop/files", &["--yes"])?;
    assert_eq!(sh(&node, REPLICA, "cat /data/file")?, "good\n");
    assert!(!node.ok(&["volume", "ls", "-o", "json"])?.contains("problem"));

    node.ok(&["volume", "forget", "containers/shop/files"])?;
    wait_output(&node, &["volume", "ls"], "never", true)?;
    assert_eq!(back_up("new")?, 4, "also what the restore has saved");
    Ok(())
}

#[test]
fn ordinary_maintenance_needs_no_command() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let disk = lab.dir().join("disk");
    let away = lab.dir().join("away");
    let mounts =
        format!("/data}}, {{type: bind, hostPath: {}, mountPoint: /disk}}", disk.display());
    node.apply(&files("mode: live").replace("/data}", &mounts))?;
    sh(&node, REPLICA, "echo row | tee /data/file /disk/file")?;
    let shell = |script: &str| {
        let status = Command::new("sh")
            .args(["-ec", script])
            .current_dir(directory(&lab, "data")?)
            .status()?;
        anyhow::ensure!(status.success(), "{script}");
        Ok(())
    };

    // Without copies or backups, it may be a cache.
    while_stopped(&node, || shell(&format!("rm file {}/file", disk.display())))?;
    wait_running(&node)?;
    sh(&node, REPLICA, "echo row | tee /data/file /disk/file")?;
    operate(&node, "backup", "shop/files", &[])?;

    while_stopped(&node, || {
        shell("tar cf ../files.tar . && rm file")?;
        operate(&node, "backup", "shop/files", &[])?;
        shell("tar xf ../files.tar && rm ../files.tar")
    })?;
    wait_running(&node)?;

    // The engine's volumes are copied, as to a new data-root, and the disk is late.
    while_stopped(&node, || {
        shell("cd ../.. && rsync -a data/ copy && rm -r data && mv copy data")?;
        fs::rename(&disk, &away)?;
        fs::create_dir(&disk)?;
        Ok(fs::File::open(&disk)?.set_modified(SystemTime::UNIX_EPOCH)?)
    })?;
    wait_output(&node, &["ps", "-o", "json"], "looks like an empty mount point", true)?;
    fs::rename(&away, &disk)?;
    wait_running(&node)?;
    assert_eq!(sh(&node, REPLICA, "cat /data/file /disk/file")?, "row\nrow\n");
    assert!(!node.ok(&["volume", "ls", "-o", "json"])?.contains("problem"));
    Ok(())
}

#[test]
fn a_restore_neither_hides_the_loss_of_an_excluded_volume_nor_is_advised_for_it() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let disk = lab.dir().join("disk");
    let mounts =
        format!("/data}}, {{type: bind, hostPath: {}, mountPoint: /disk}}", disk.display());
    node.apply(&files("mode: live, exclude: [/disk]").replace("/data}", &mounts))?;
    sh(&node, REPLICA, "echo row | tee /data/file /disk/file")?;
    operate(&node, "backup", "shop/files", &[])?;
    while_stopped(&node, || Ok(fs::remove_dir_all(&disk)?))?;
    wait_output(&node, &["ps", "-o", "json"], "No copy or backup of it is known", true)?;
    assert!(node.smrctl(&["ps"])?.stderr.contains("was deleted"), "also without a terminal");

    let operation = node.ok(&["volume", "restore", "shop/files", "--yes"])?;
    node.ok(&["operation", "wait", operation.trim()])?;
    assert!(!disk.join("file").exists());
    wait_output(&node, &["volume", "ls", "-o", "json"], "DirectoryDeleted", true)
}
