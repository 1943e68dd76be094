//! The data and the files of a Compose project that is applied from a laptop.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
};

use anyhow::Result;
use smr_integration::{BackupServer, Client, Cluster, Developer, Node, Rig, smr_binary};

use crate::backups::{sh, snapshots};

const IDLE: &str = "image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL";
const APPLY: &str = "smrctl apply . --wait";

#[test]
fn one_command_restores_all_services_and_edits_still_reach_them() -> Result<()> {
    let Some(mut rig) = Rig::require(2) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    BackupServer::install_restic(&rig[1])?;
    let cluster = Cluster::prepare(&rig, "")?.without_last().start()?;
    let node = &cluster[1];
    node.apply(&server.target(""))?;
    let laptop = Developer::new(&rig[2], &smr_binary()?, node)?;

    let (db, web) = ("shop/shop-db-1", "shop/shop-web-1");
    let write = |text: &str| {
        sh(node, db, &format!("echo {text} >/rows/last"))?;
        sh(node, web, &format!("echo {text} | tee /uploads/last /state.ini"))
    };
    let read = || {
        let row = sh(node, db, "cat /rows/last")?;
        anyhow::Ok([row, sh(node, web, "cat /uploads/last /state.ini /conf/site.conf")?].concat())
    };

    laptop.write(
        "compose.yaml",
        &format!(
            "name: shop
x-backup: {{to: ops/offsite, schedule: '@yearly', maxPause: 2m}}
volumes: {{rows: , uploads: }}
services:
  db: {{{IDLE}, volumes: ['rows:/rows']}}
  web: {{{IDLE}, volumes: ['uploads:/uploads', './conf:/conf', './state.ini:/state.ini']}}
"
        ),
    )?;
    // A project that does not run yet has nothing to save.
    laptop.ok(&format!(
        "umask 022; mkdir conf; echo one | tee conf/site.conf state.ini; {APPLY} --backup"
    ))?;
    write("first")?;
    laptop.ok("smrctl volume backup shop --wait")?;
    write("second")?;
    let release = laptop.ok(&format!("echo two >conf/site.conf; {APPLY} --backup"))?;

    let backups = snapshots(node, "shop")?;
    assert_eq!(backups.len(), 2, "{backups:?}");
    for backup in &backups {
        assert_eq!(backup["consistency"], "oneMoment", "{backup}");
        assert_eq!(backup["parts"].as_array().map(Vec::len), Some(2), "{backup}");
    }
    assert!(release.stderr.contains(backups[1]["name"].as_str().unwrap()), "{release:?}");

    // The backup has the first version of the file, which must not come back.
    write("third")?;
    laptop.ok("smrctl volume restore shop --yes --wait")?;
    assert_eq!(read()?, "second\nsecond\nsecond\ntwo\n");
    laptop.ok(&format!("echo three >conf/site.conf; {APPLY}"))?;
    assert_eq!(read()?, "second\nsecond\nsecond\nthree\n");
    Ok(())
}

#[test]
fn written_files_return_without_a_volume_and_beside_a_dump_also_in_a_new_cluster() -> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    let project = format!(
        "name: shop
x-backup: {{to: ops/offsite, schedule: '@yearly', maxPause: 2m, keep: {{last: 1}}}}
volumes: {{rows: }}
services:
  admin: {{{IDLE}, volumes: ['./admin.ini:/state.ini']}}
  db:
    {{{IDLE}, volumes: ['rows:/rows', './db.ini:/state.ini'], healthcheck: {{test: 'true', interval: 1s}},
     x-backup: {{mode: dump, dump: cat /rows/all, load: cat >/rows/all}}}}
"
    );
    let (admin, db) = ("shop/shop-admin-1", "shop/shop-db-1");
    let write = |node: &Client, text: &str| {
        sh(node, admin, &format!("echo {text} >/state.ini"))?;
        sh(node, db, &format!("echo {text} | tee /rows/all /state.ini"))
    };
    let read = |node: &Client| {
        anyhow::Ok(sh(node, admin, "cat /state.ini")? + &sh(node, db, "cat /rows/all /state.ini")?)
    };
    let start = |host: u32| {
        BackupServer::install_restic(&rig[host])?;
        let node = Node::start_binary(&rig[host], &smr_binary()?, "")?;
        node.apply(&server.target(""))?;
        anyhow::Ok(node)
    };
    let deploy_there = |node: &Node<'_>| {
        for name in ["admin.ini", "db.ini"] {
            fs::set_permissions(node.file(name, "shipped\n")?, Permissions::from_mode(0o644))?;
        }
        node.ok(&["apply", &node.file("compose.yaml", &project)?, "--wait"])
    };

    // From a laptop, the containers get copies.
    BackupServer::install_restic(&rig[1])?;
    let mut cluster = Cluster::prepare(&rig, "")?;
    cluster.bootstrap()?;
    let node = &cluster[1];
    node.apply(&server.target(""))?;
    let laptop = Developer::new(&rig[3], &smr_binary()?, node)?;
    laptop.write("compose.yaml", &project)?;
    laptop.ok(&format!("umask 022; echo shipped | tee admin.ini db.ini; {APPLY}"))?;
    write(node, "saved")?;
    laptop.ok("smrctl volume backup shop --wait && smrctl volume check shop --wait")?;
    for restore in [
        "smrctl volume restore shop --yes --wait",
        "smrctl volume restore shop/admin --yes --wait && smrctl volume restore shop/db --online --yes --wait",
    ] {
        write(node, "written later")?;
        laptop.ok(restore)?;
        assert_eq!(read(node)?, "saved\nsaved\nsaved\n", "{restore}");
    }

    // On the machine with the project, they write to its own files.
    let new = start(2)?;
    deploy_there(&new)?;
    new.ok(&["volume", "restore", "shop", "--yes", "--wait"])?;
    assert_eq!(read(&new)?, "saved\nsaved\nsaved\n");
    write(&new, "second cluster")?;
    new.ok(&["volume", "backup", "shop", "--wait"])?;
    write(&new, "later")?;
    let name = snapshots(&new, "shop")?.pop().unwrap()["name"].as_str().unwrap().to_owned();
    new.ok(&["volume", "restore", "shop", "--snapshot", &name, "--yes", "--wait"])?;
    assert_eq!(read(&new)?, "second cluster\n".repeat(3));
    Ok(())
}

#[test]
fn files_keep_their_modes_and_what_a_service_wrote_until_a_conflict_is_resolved() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::prepare(&rig, "")?.without_last().start()?;
    let laptop = Developer::new(&rig[2], &smr_binary()?, &cluster[1])?;
    let inside = |script: &str| sh(&cluster[1], "shop/shop-app-1", script);
    let project = |version: u32| {
        format!(
            "name: shop\nservices:\n  app: {{{IDLE}, environment: [VERSION={version}], \
             volumes: ['./conf:/conf', './settings.ini:/settings.ini']}}\n"
        )
    };

    laptop.write("compose.yaml", &project(1))?;
    laptop
        .ok("umask 022; mkdir conf; echo shipped | tee settings.ini conf/site.conf conf/passwd
        printf '#!/bin/sh\\necho ran\\n' >conf/hook; chmod 755 conf/hook; chmod 600 conf/passwd")?;
    laptop.ok(APPLY)?;
    let modes = "cd /conf; stat -c %a passwd hook site.conf";
    assert_eq!(inside(&format!("{modes}; ./hook; cat passwd"))?, "600\n755\n644\nran\nshipped\n");

    inside("echo written | tee /settings.ini /conf/site.conf /conf/passwd")?;
    laptop.write("compose.yaml", &project(2))?;
    laptop.ok(APPLY)?;
    assert_eq!(inside("echo $VERSION; cat /settings.ini")?, "2\nwritten\n");

    let both = "cat /conf/passwd /conf/site.conf";
    let conflict = laptop.run(&format!("echo edited | tee conf/passwd conf/site.conf; {APPLY}"))?;
    assert_ne!(conflict.code, 0, "{conflict:?}");
    assert!(conflict.stderr.contains("smrctl volume resolve shop/app "), "{conflict:?}");
    assert_eq!(inside(both)?, "written\nwritten\n");

    laptop.ok("smrctl volume resolve shop/app passwd --use project")?;
    laptop.ok("smrctl volume resolve shop/app site.conf --use service")?;
    laptop.ok(APPLY)?;
    assert_eq!(inside(&format!("{both}; {modes}"))?, "edited\nwritten\n600\n755\n644\n");
    Ok(())
}
