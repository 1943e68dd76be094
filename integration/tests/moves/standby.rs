//! Standbys, and the loss of the node with the data.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context as _, Result};
use smr_integration::{Client, Cluster, Rig, wait};

use super::{
    LIMIT, Postgres, copies, directory, files, hosts_of, operate, refusal, sh, wait_copies,
    wait_output,
};

/// Returns the name of the first volume that a node has set aside.
fn aside_volume(client: &Client, node: &str) -> Result<String> {
    let list: serde_json::Value =
        serde_json::from_str(&client.ok(&["volume", "ls", "-o", "json"])?)?;
    let mut all = list["copies"].as_array().into_iter().flatten();
    let aside = all.find(|it| it["state"] == "aside" && it["node"] == node).context("no copy")?;
    Ok(aside["sources"][0].as_str().context("no volume")?.to_owned())
}

#[test]
fn failovers_and_moves_leave_a_standby_and_the_lost_writes_can_be_mounted() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let fields = "standby: {every: 1h}\n  placement: {constraints: [node.role == worker]}";
    cluster[1].apply(&files("files", "data", fields))?;
    let mut home = hosts_of(&rig, "shop-files-1")[0];
    let inside = |client: &Client, script: &str| sh(client, "shop/shop-files-1", script);
    let await_standby = |client: &Client, host: u32| {
        wait("the standby", LIMIT, || match copies(client) {
            Ok(found) if found.contains(&format!("n{host} standby")) => Ok(()),
            other => Err(format!("{other:?}\n{:?}", client.smrctl(&["status"]))),
        })
    };

    for round in 1..=2 {
        await_standby(&cluster[1], 5 - home)?;
        inside(&cluster[1], &format!("echo kept {round} >>/data/file"))?;
        cluster[1].ok(&["job", "run", "shop/files/volume.standby", "--wait"])?;
        inside(&cluster[1], &format!("echo lost {round} >>/data/file; sync"))?;
        cluster.node(home).kill()?;
        rig[home].power_off()?;
        wait_output(&cluster[1], &["node", "ls"], "down", true)?;
        operate(&cluster[1], "failover", "shop/files", &["--yes"])?;
        rig[home].start_dockerd()?;
        cluster.node(home).restart()?;
        home = 5 - home;
    }
    for _ in 0..2 {
        home = 5 - home;
        await_standby(&cluster[1], home)?;
        operate(&cluster[1], "move", "shop/files", &[&format!("n{home}")])?;
    }
    await_standby(&cluster[1], 5 - home)?;
    assert_eq!(inside(&cluster[1], "cat /data/file")?, "kept 1\nkept 2\n");

    let aside = aside_volume(&cluster[1], &format!("n{home}"))?;
    let rescue = format!(
        "name: rescue\nvolumes: {{old: {{external: true, name: {aside}}}}}\nservices:\n  \
        shell: {{image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, volumes: ['old:/old']}}\n"
    );
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", &rescue)?, "--wait"])?;
    assert_eq!(sh(&cluster[1], "rescue/rescue-shell-1", "cat /old/file")?, "kept 1\nlost 1\n");
    Ok(())
}

#[test]
fn a_service_fails_over_although_the_first_standby_of_its_project_has_failed() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let apply = |client: &Client, top: &str, own: &str| {
        let project = format!(
            "name: shop\n{top}\nvolumes: {{db: , web: }}\n\
            x-idle: &idle {{image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, \
            deploy: {{placement: {{constraints: [node.role == worker]}}}}}}\n\
            services:\n  db: {{<<: *idle, volumes: ['db:/rows']}}\n  \
            web: {{<<: *idle, volumes: ['web:/data'], depends_on: [db], {own}}}\n"
        );
        client.ok(&["apply", &client.file("compose.yaml", &project)?, "--wait"])
    };
    apply(&cluster[1], "", "x-standby: {every: 1h}")?;
    let home = hosts_of(&rig, "shop-web-1")[0];
    let other = format!("n{}", 5 - home);
    wait_copies(&cluster[1], &[&format!("{other} standby")])?;
    sh(&cluster[1], "shop/shop-web-1", "echo copied >/data/file")?;
    cluster[1].ok(&["job", "run", "shop/web/volume.standby", "--wait"])?;
    sh(&cluster[1], "shop/shop-web-1", "echo later >/data/file")?;

    // The receiver refuses files that are not its own, so the project's copy is never complete.
    let foreign = [
        "run",
        "--rm",
        "--network=none",
        "-v",
        "shop_db:/d",
        "busybox:latest",
        "touch",
        "/d/foreign",
    ];
    super::docker(&rig[5 - home], &foreign)?;
    apply(&cluster[1], "x-standby: {every: 1h}", "")?;
    wait_copies(&cluster[1], &[&format!("{other} incoming"), &format!("{other} standby")])?;
    wait_output(&cluster[1], &["operation", "ls"], "failed", true)?;

    cluster.node(home).kill()?;
    rig[home].power_off()?;
    wait_output(&cluster[1], &["node", "ls"], "down", true)?;
    operate(&cluster[1], "failover", "shop/web", &["--yes"])?;
    assert_eq!(sh(&cluster[1], "shop/shop-web-1", "cat /data/file")?, "copied\n");
    Ok(())
}

#[test]
fn after_a_power_cut_the_standby_has_its_moment_and_the_old_data_is_kept() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let fields =
        "standby: {node: n3, every: 1h}\n  placement: {constraints: [node.role == worker]}";
    let database = Postgres::start(&rig, &cluster[1], fields)?;
    wait_copies(&cluster[1], &["n3 standby"])?;
    let copied = database.under_load(|| {
        let mut copied = 0;
        for _ in 0..2 {
            copied = database.acknowledged.load(Relaxed);
            cluster[1].ok(&["job", "run", "shop/db/volume.standby", "--wait"])?;
        }
        Ok(copied)
    })?;
    database.sql("insert into t values (1000000)")?;
    assert!(refusal(&cluster[1], "volume failover shop/db --yes")?.contains("n2 is up"));
    cluster.node(2).kill()?;
    rig[2].power_off()?;
    wait_output(&cluster[1], &["node", "ls"], "down", true)?;
    let question = refusal(&cluster[1], "volume failover shop/db")?;
    assert!(
        question.contains("may still run and accept writes")
            && question.contains("lose all writes after 20"),
        "{question}"
    );
    operate(&cluster[1], "failover", "shop/db", &["--yes"])?;
    assert!(copied > 0 && database.sql("select count(*) from t where n = 1000000")? == "0");
    database.assert_rows(copied)?;

    // The node returns while there is no manager to tell it about the failover.
    cluster.node(1).kill()?;
    rig[2].start_dockerd()?;
    cluster.node(2).spawn()?;
    let is_waiting = || cluster[2].log().contains("may have gone to another node");
    wait("the fence", LIMIT, || is_waiting().then_some(()).ok_or_else(|| cluster[2].log()))?;
    assert_eq!(hosts_of(&rig, "shop-db-1"), [3]);
    cluster.node(1).restart()?;
    cluster.wait_ready_of(&[1], &[1, 2, 3])?;
    wait_copies(&cluster[1], &["n2 standby", "n2 aside"])?;
    let aside = aside_volume(&cluster[1], "n2")?;
    assert!(directory(&rig[2], &aside)?.join("PG_VERSION").exists());
    cluster[1].ok(&["volume", "discard", &aside, "n2", "--yes", "--wait"])?;
    assert_eq!(copies(&cluster[1])?, ["n2 standby"]);
    operate(&cluster[1], "move", "shop/db", &["n2"])?;
    database.assert_rows(copied)?;
    wait_copies(&cluster[1], &["n3 standby"])
}

#[test]
fn a_partitioned_node_stops_before_its_standby_takes_over() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let definition = files(
        "files",
        "data",
        "standby: {node: n2, every: 10s, failoverAfter: 1m}\n  jobs: [{name: long, cron: '@yearly', command: [sleep, '600']}]",
    );
    let applied =
        cluster[1].smrctl(&["apply", &cluster[1].file("files.yaml", &definition)?, "--wait"])?;
    assert!(applied.code == 0 && applied.stderr.contains("without a quorum"), "{applied:?}");
    sh(&cluster[1], "shop/shop-files-1", "echo copied > /data/file")?;
    wait("an update", LIMIT, || {
        let copy = directory(&rig[2], "data").and_then(|it| Ok(std::fs::read(it.join("file"))?));
        copy.map(drop).map_err(|it| it.to_string())
    })?;
    wait_copies(&cluster[1], &["n2 standby"])?;
    let job = "shop-files-1.long.job-1";
    cluster[1].ok(&["job", "run", "shop/files/long"])?;
    wait("the job", LIMIT, || (hosts_of(&rig, job) == [1]).then_some(()).ok_or_else(String::new))?;
    rig.cut(1)?;
    wait("the failover", LIMIT, || match hosts_of(&rig, "shop-files-1") {
        hosts if hosts.contains(&2) => Ok(hosts),
        hosts => Err(format!("{hosts:?}")),
    })
    .map(|hosts| assert_eq!(hosts, [2]))?;
    assert!(hosts_of(&rig, job).is_empty(), "the job runs beside the successor");
    assert_eq!(
        sh(&cluster[2], "shop/shop-files-1", "cat /data/file; echo later > /data/file")?,
        "copied\n"
    );
    rig.join(1)?;
    cluster.wait_ready()?;
    assert_eq!(hosts_of(&rig, "shop-files-1"), [2]);
    wait_copies(&cluster[2], &["n1 diverged", "n3 standby"])?;

    // The old copy is the last resort when the new node is lost too.
    rig.cut(2)?;
    wait_output(&cluster[1], &["node", "ls"], "down", true)?;
    cluster[1].ok(&["volume", "place", "data", "n1"])?;
    wait("the old copy", LIMIT, || {
        sh(&cluster[1], "shop/shop-files-1", "grep copied /data/file").map_err(|it| it.to_string())
    })?;
    Ok(())
}

#[test]
fn a_project_has_one_standby_and_one_command_brings_it_back() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let project = "name: shop\nx-standby: {node: n3, every: 1h}\nvolumes: {db: , web: }\n\
        x-idle: &idle {image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, \
        deploy: {placement: {constraints: [node.hostname != n1]}}}\n\
        services: {db: {<<: *idle, volumes: ['db:/data']}, web: {<<: *idle, volumes: ['web:/data']}}\n";
    cluster[1].ok(&["node", "cordon", "n3"])?;
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", project)?, "--wait"])?;
    for name in ["db", "web"] {
        sh(&cluster[1], &format!("shop/shop-{name}-1"), &format!("echo {name} > /data/file"))?;
    }
    cluster[1].ok(&["node", "uncordon", "n3"])?;
    wait_copies(&cluster[1], &["n3 standby"])?;
    // Whichever service has started first updates the standby of both.
    for job in ["shop/db/volume.standby", "shop/web/volume.standby"] {
        cluster[1].ok(&["job", "run", job, "--wait"])?;
    }

    cluster.node(2).kill()?;
    rig[2].power_off()?;
    wait("the advice", LIMIT, || {
        let status = cluster[1].smrctl(&["status"]).map_err(|it| it.to_string())?.stdout;
        if status.contains("next: smrctl volume failover shop\n") { Ok(()) } else { Err(status) }
    })?;
    cluster[1].ok(&["volume", "failover", "shop", "--yes", "--wait"])?;
    for name in ["db", "web"] {
        let replica = format!("shop/shop-{name}-1");
        assert_eq!(sh(&cluster[1], &replica, "cat /data/file")?, format!("{name}\n"));
    }
    Ok(())
}

mod from_6f08f85 {
    use smr_integration::released_binary;

    use super::*;

    #[test]
    fn a_standby_of_the_release_takes_over_after_an_upgrade() -> Result<()> {
        let Some(rig) = Rig::require(3) else { return Ok(()) };
        let mut cluster = Cluster::prepare_binary(&rig, &released_binary("6f08f85")?, "")?;
        cluster.bootstrap()?;
        (2..=3).try_for_each(|host| cluster.node(host).restart())?;
        cluster.wait_voters(3)?;
        cluster[3].apply(&files("files", "data", "standby: {node: n2, every: 1h}"))?;
        wait_copies(&cluster[1], &["n2 standby"])?;
        sh(&cluster[1], "shop/shop-files-1", "echo released > /data/file")?;
        cluster[1].ok(&["job", "run", "shop/files/volume.standby", "--wait"])?;
        cluster.upgrade_at_once()?;
        cluster.node(3).kill()?;
        rig[3].power_off()?;
        wait_output(&cluster[1], &["node", "ls"], "down", true)?;
        operate(&cluster[1], "failover", "shop/files", &["--yes"])?;
        assert_eq!(hosts_of(&rig, "shop-files-1"), [2]);
        assert_eq!(sh(&cluster[1], "shop/shop-files-1", "cat /data/file")?, "released\n");
        Ok(())
    }
}

mod from_7f7816c {
    use std::time::Duration;

    use smr_integration::{pace, released_binary, smr_binary};

    use super::*;

    #[test]
    fn an_upgrade_in_the_middle_of_an_update_and_of_a_move_loses_no_row() -> Result<()> {
        let Some(rig) = Rig::require(3) else { return Ok(()) };
        let mut cluster = Cluster::prepare_binary(&rig, &released_binary("7f7816c")?, "")?;
        cluster.bootstrap()?;
        (2..=3).try_for_each(|host| cluster.node(host).restart())?;
        cluster.wait_voters(3)?;
        let database = Postgres::start(&rig, &cluster[1], "standby: {node: n3, every: 1h}")?;
        wait_copies(&cluster[1], &["n3 standby"])?;
        let update = ["job", "run", "shop/db/volume.standby"];
        let upgrade_when = |cluster: &mut Cluster<'_>, host: u32, container: &str, state: &str| {
            let has_state = (0..20_000).any(|_| {
                pace(Duration::from_millis(5));
                rig[host]
                    .docker()
                    .inspect(container)
                    .is_ok_and(|found| found["State"]["Status"] == state)
            });
            assert!(
                has_state,
                "{container} was never {state}: {:?}",
                cluster[1].ok(&["operation", "ls"])
            );
            cluster.node(host).stop()?;
            cluster.node(host).install_private_binary(&smr_binary()?)?;
            cluster.node(host).restart()?;
            cluster.wait_ready()?;
            wait_output(&cluster[1], &["operation", "ls"], "running", false)?;
            database.assert_all_rows()
        };
        database.under_load(|| {
            cluster[1].ok(&update)?;
            upgrade_when(&mut cluster, 1, "shop-db-1", "paused")?;
            operate(&cluster[1], "move", "shop/db", &["n2"])?;
            cluster[1].ok(&["volume", "move", "shop/db", "n1"])?;
            upgrade_when(&mut cluster, 2, "shop-db-1", "exited")?;
            cluster[1].ok(&update)?;
            upgrade_when(&mut cluster, 3, "shop-db-1.receiver", "running")
        })?;
        cluster[1].ok(&[&update[..], &["--wait"]].concat())?;
        let host = hosts_of(&rig, "shop-db-1")[0];
        cluster.node(host).kill()?;
        rig[host].power_off()?;
        wait_output(&cluster[3], &["node", "ls"], "down", true)?;
        operate(&cluster[3], "failover", "shop/db", &["--yes"])?;
        database.assert_all_rows()
    }
}
