//! A standby belongs to the data, whatever happens to the volume or to the name of its service.

use anyhow::Result;
use smr_integration::{Client, Cluster, Rig, wait};

use super::{
    LIMIT, copies, directory, docker, files, hosts_of, operate, refusal, sh, wait_copies,
    wait_output,
};

const STANDBY: &str = "standby: {every: 1h}";

pub(super) fn update_standby(client: &Client, name: &str) -> Result<()> {
    let job = format!("shop/{name}/volume.standby");
    // An update that a release has requested may be running.
    wait("an update", LIMIT, || {
        client.ok(&["job", "run", &job, "--wait"]).map(drop).map_err(|it| it.to_string())
    })
}

#[test]
fn a_standby_outlasts_a_dropped_mount_a_prune_and_a_rename() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let client = &cluster[1];
    client.apply(&files("old", "data", STANDBY))?;
    sh(client, "shop/shop-old-1", "echo row > /data/file")?;
    update_standby(client, "old")?;
    client
        .apply(&files("old", "data", STANDBY).replace("type: volume, name: data", "type: tmpfs"))?;
    update_standby(client, "old")?;
    assert_eq!(copies(client)?, ["n2 standby"]);

    client.ok(&["remove", "containers/shop/old", "--wait"])?;
    docker(&rig[1], &["volume", "rm", "data"])?;
    client.ok(&["apply", &client.file("new.yaml", &files("new", "data", STANDBY))?])?;
    wait_output(client, &["ps", "-o", "json"], "`smrctl volume failover shop/shop-new-1`", true)?;
    assert!(refusal(client, "volume discard data n2 --yes")?.contains("the last copy"));
    operate(client, "failover", "shop/shop-new-1", &["--yes"])?;
    assert_eq!(sh(client, "shop/shop-new-1", "cat /data/file")?, "row\n");

    // Now the worker has the data. It is wiped, and its standby is damaged.
    client.ok(&["volume", "discard", "data", "n1", "--yes", "--wait"])?;
    wait_copies(client, &["n1 standby"])?;
    sh(client, "shop/shop-new-1", "rm /data/file")?;
    refusal(client, "job run shop/new/volume.standby --wait")?;
    wait_output(client, &["ps", "-o", "json"], "DataDoubted", true)?;
    std::fs::remove_file(directory(&rig[1], "data")?.join("file"))?;
    assert!(refusal(client, "volume failover shop/new --yes")?.contains("nothing has changed"));
    assert_eq!(hosts_of(&rig, "shop-new-1"), [2]);
    client.ok(&["volume", "place", "data", "n2", "--may-be-empty"])?;
    update_standby(client, "new")
}

#[test]
fn a_reader_moves_with_its_volume() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let client = &cluster[1];
    // Compose ties the services of a volume to the first of them, which here is the reader.
    let writer = files("files", "data", "placement: {affinity: [containers/shop/web]}");
    client.apply(&(files("web", "data, readOnly: true", "") + &writer))?;
    operate(client, "move", "shop/files", &["n2"])?;
    sh(client, "shop/shop-files-1", "echo moved > /data/file")?;
    wait("the reader", LIMIT, || {
        sh(client, "shop/shop-web-1", "grep moved /data/file")
            .map(drop)
            .map_err(|it| it.to_string())
    })
}

#[test]
fn a_standby_stays_usable_while_volumes_are_added_and_no_placeholder_replaces_it() -> Result<()> {
    const REPLICA: &str = "shop/shop-files-1";
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let client = &cluster[1];
    let with_volumes = |names: &[&str]| {
        let mounts = names
            .iter()
            .map(|name| format!(", {{type: volume, name: {name}, mountPoint: /{name}}}"));
        let mounts = mounts.collect::<Vec<_>>().concat();
        client.apply(
            &files("files", "data", STANDBY).replace("/data}]", &format!("/data}}{mounts}]")),
        )
    };
    with_volumes(&[])?;
    wait_copies(client, &["n2 standby"])?;
    with_volumes(&["added"])?;
    let data = directory(&rig[1], "data")?;
    std::fs::write(data.join("file"), "row\n")?;
    std::fs::write(directory(&rig[1], "added")?.join("file"), "photo\n")?;
    update_standby(client, "files")?;

    // The updates fail from here on, because the next volume is in use on the standby's node.
    docker(&rig[2], &["run", "-d", "-v", "blocked:/blocked", "busybox", "sleep", "3600"])?;
    with_volumes(&["added", "blocked"])?;
    wait_output(client, &["operation", "ls", "-o", "json"], "also uses", true)?;
    assert_eq!(copies(client)?, ["n2 standby"]);

    // A new file would look like the next one of a queue.
    std::fs::File::open(data.join("file"))?
        .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_hours(24))?;
    std::fs::rename(data.join("file"), data.join("README"))?;
    refusal(client, "job run shop/files/volume.standby --wait")?;
    wait_output(client, &["ps", "-o", "json"], "DataDoubted", true)?;
    assert!(refusal(client, "volume failover shop/files --yes")?.contains("--volume blocked"));
    with_volumes(&["added"])?;
    operate(client, "failover", REPLICA, &["--yes"])?;
    assert_eq!(sh(client, REPLICA, "cat /data/file /added/file")?, "row\nphoto\n");
    Ok(())
}
