//! Backups and restores of volumes, with the real restic on real hosts.

mod coverage;
mod databases;
mod faults;
mod identity;
mod recipes;
mod reports;
mod restores;
mod ways;
mod wordpress;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{BackupServer, Client, Lab, Node, smr_binary, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// Starts a node with the target `ops/offsite`, whose server is on the same host.
pub(crate) fn start(lab: &Lab) -> Result<(Node<'_>, BackupServer)> {
    start_binary(lab, &smr_binary()?, false)
}

fn start_binary<'lab>(
    lab: &'lab Lab,
    binary: &Path,
    is_append_only: bool,
) -> Result<(Node<'lab>, BackupServer)> {
    BackupServer::install_restic(lab)?;
    let bridge = lab.docker().call("GET", "/networks/bridge", None)?;
    let subnet = bridge["IPAM"]["Config"][0]["Subnet"].as_str().context("the bridge's subnet")?;
    let server = BackupServer::start_with(
        lab.namespace(),
        &subnet.replace("0/16", "1"),
        lab.dir(),
        is_append_only,
    )?;
    let node = Node::start_binary(lab, binary, "[alerts]\nafter = \"1s\"\n")?;
    node.apply(&server.target(""))?;
    Ok((node, server))
}

/// Returns `shop/files`, which has a volume at `/data` and these fields in its `backup`.
fn files(backup: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: files}}\nspec:\n  image: busybox\n  tag: latest\n  \
        args: [sleep, '3600']\n  stopSignal: SIGKILL\n  volumes: [{{type: volume, name: data, mountPoint: /data}}]\n  \
        backup: {{to: ops/offsite, {backup}}}\n"
    )
}

pub(crate) fn sh(client: &Client, replica: &str, script: &str) -> Result<String> {
    client.ok(&["exec", &format!("containers/{replica}"), "--", "sh", "-c", script])
}

/// Runs `smrctl volume VERB OBJECT --wait`.
pub(crate) fn operate(client: &Client, verb: &str, object: &str, more: &[&str]) -> Result<String> {
    let done = client.ok(&[&["volume", verb, object, "--wait"], more].concat());
    done.with_context(|| {
        let ids = client.ok(&["operation", "ls", "-o", "name"]).unwrap_or_default();
        format!("{:?}", client.smrctl(&["operation", "logs", ids.lines().last().unwrap_or("-")]))
    })
}

pub(crate) fn snapshots(client: &Client, object: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_str(&client.ok(&["volume", "snapshots", object, "-o", "json"])?)?)
}

/// Waits until the output of a command has a text, or no longer has it.
pub(crate) fn wait_output(
    client: &Client,
    command: &[&str],
    text: &str,
    is_there: bool,
) -> Result<()> {
    wait(&format!("`{text}` in {command:?}"), LIMIT, || {
        let output = client.ok(command).map_err(|it| it.to_string())?;
        if output.contains(text) == is_there { Ok(()) } else { Err(output) }
    })
}

mod main_flow {
    use super::*;

    #[test]
    fn a_volume_is_backed_up_checked_and_restored_exactly() -> Result<()> {
        const FILL: &str = "cd /data; echo one > a; ln a hard; ln -s a soft; mkdir d; echo x > 'd/odd $*['; \
        echo junk > d/x.tmp; chown 70:71 . a; chmod 700 .; chmod 4750 a";
        const LIST: &str = "cd /data; find . ! -name x.tmp | sort | while read -r f; do stat -c '%n %u:%g %a %h' \"$f\"; done; cat a";
        let Some(lab) = Lab::require() else { return Ok(()) };
        let (node, _server) = start(&lab)?;
        let options = "keep: {last: 1}, exclude: [/data/d/*.tmp], check: {command: 'grep one /data/a'}, \
        before: 'touch /before', after: 'mv /before /after'";
        node.apply(&files(options))?;
        let replica = "shop/shop-files-1";
        let (before, pid) =
            (sh(&node, replica, &format!("{FILL}; {LIST}"))?, lab.container_pid("shop-files-1")?);
        assert!(node.ok(&["volume", "ls"])?.contains("never"));
        for _ in 0..2 {
            operate(&node, "backup", "shop/files", &[])?;
        }
        operate(&node, "check", "shop/files", &[])?;
        assert!(!node.ok(&["volume", "ls"])?.contains("never"));
        assert_eq!(lab.container_pid("shop-files-1")?, pid);

        sh(
            &node,
            replica,
            "rm /after && cd /data && echo two > a && rm -r d && touch new && chmod 755 .",
        )?;
        assert!(node.smrctl(&["volume", "restore", "shop/files"])?.stderr.contains("--yes"));
        operate(&node, "restore", "shop/files", &["--yes"])?;
        assert_eq!(sh(&node, replica, &format!("test ! -e /data/d/x.tmp && {LIST}"))?, before);

        // The older backup is gone, and what the restore replaced can be had back.
        let all = snapshots(&node, "shop/files")?;
        assert!(all.len() == 2 && all[1]["beforeRestore"] == true, "{all:?}");
        operate(
            &node,
            "restore",
            "shop/files",
            &["--snapshot", all[1]["id"].as_str().unwrap(), "--into", "undone"],
        )?;
        let read = lab
            .docker_cli()
            .args(["run", "--rm", "-v", "undone:/v", "busybox", "cat", "/v/a"])
            .output()?;
        assert_eq!(read.stdout, b"two\n");

        assert_eq!(node.containers("shop-")?.len(), 1);
        assert_eq!(
            lab.docker().call("GET", "/volumes", None)?["Volumes"].as_array().map(Vec::len),
            Some(2)
        );
        assert!(
            node.smrctl(&["remove", "backuptarget/ops/offsite"])?.stderr.contains("shop/files")
        );
        let seen = [
            node.log(),
            node.ok(&["events", "--past"])?,
            node.ok(&["get", "backuptarget/ops/offsite"])?,
        ]
        .concat();
        assert!(!seen.contains(BackupServer::PASSWORD) && !seen.contains(BackupServer::SECRET));
        Ok(())
    }
}

#[test]
fn a_mistake_is_refused_at_the_apply_or_reported_at_once() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, server) = start(&lab)?;
    for (wrong, expected) in [
        (files("schedule: '0 25 * * *'"), "spec.backup.schedule"),
        (files("timeZone: Mars"), "unknown time zone"),
        (files("mode: dump"), "spec.backup.dump"),
        (server.target("").replace(&server.url, "https://example.com"), "restic's notation"),
    ] {
        let refused = node.apply(&wrong).unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
    node.apply(&files("check: off"))?;
    wait_output(&node, &["operation", "ls", "-o", "json"], "the target works", true)?;
    assert_eq!(node.ok(&["job", "ls", "-o", "name"])?, "shop/files/volume.backup\n");
    node.apply(&server.target("").replace(BackupServer::PASSWORD, "another"))?;
    wait_output(&node, &["alerts", "-o", "json"], "password does not open", true)?;
    node.apply(&server.target(""))?;
    wait_output(&node, &["alerts"], "volume.snapshots", false)
}

mod from_6f08f85 {
    use super::*;

    #[test]
    fn a_backup_of_the_release_is_restored_after_an_upgrade() -> Result<()> {
        let Some(lab) = Lab::require() else { return Ok(()) };
        let (mut node, server) =
            start_binary(&lab, &smr_integration::released_binary("6f08f85")?, false)?;
        node.apply(&files("exclude: [cache]"))?;
        let replica = "shop/shop-files-1";
        sh(&node, replica, "cd /data; mkdir cache; echo kept > cache/file; echo released > file")?;
        operate(&node, "backup", "shop/files", &[])?;
        node.stop()?;
        node.install_current_programs()?;
        node.restart()?;
        operate(&node, "check", "shop/files", &[])?;
        operate(&node, "backup", "shop/files", &[])?;
        let all = snapshots(&node, "shop/files")?;
        assert_eq!(all[0]["origin"], all[1]["origin"], "the series continues");
        sh(&node, replica, "rm /data/file")?;
        let released = all[0]["id"].as_str().unwrap();
        operate(&node, "restore", "shop/files", &["--yes", "--snapshot", released])?;
        assert_eq!(sh(&node, replica, "cat /data/file /data/cache/file")?, "released\nkept\n");
        let plain = format!(
            "run --rm -e RESTIC_PASSWORD={} -e AWS_ACCESS_KEY_ID=key -e AWS_SECRET_ACCESS_KEY={} restic/restic:0.18.1 \
             -r {}/shop/files dump {released} /data/data/file",
            BackupServer::PASSWORD,
            BackupServer::SECRET,
            server.url
        );
        assert_eq!(crate::moves::docker(&lab, &plain.split(' ').collect::<Vec<_>>())?, "released");
        Ok(())
    }
}
