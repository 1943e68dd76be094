//! Backups in each way of deploying, and what a restricted worker gets of a target.

use anyhow::Result;
use smr_integration::{BackupServer, Cluster, Lab, Rig};

use super::{files, operate, sh, snapshots, start, wait_output};

#[test]
fn compose_files_services_and_docker_run_have_backups() -> Result<()> {
    const PROJECT: &str = "name: shop\nservices:\n  web:\n    image: busybox:latest\n    command: [sleep, '3600']\n    \
        stop_signal: SIGKILL\n    volumes: ['data:/data']\n    x-backup: {to: ops/offsite, mode: live}\n  \
        reader:\n    image: busybox:latest\n    command: [sleep, '3600']\n    stop_signal: SIGKILL\n    \
        volumes: ['data:/data']\nvolumes: {data: {}}\n";
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    node.ok(&["apply", &node.file("compose.yaml", PROJECT)?, "--wait"])?;
    let common =
        "-l io.smr.backup.to=ops/offsite -l io.smr.backup.keep.last=2 --stop-signal SIGKILL";
    for line in [
        format!(
            "run -d --name tool {common} -l io.smr.backup.mode=stop -v {}/tool:/data -v more:/more busybox sleep 3600",
            lab.dir().display()
        ),
        // A pause makes the engine call it unhealthy until the next check, and Swarm replaces such a task.
        format!(
            "service create -q --name api --update-monitor 1ms {common} --health-cmd true --health-interval 12s \
            --mount src=api,dst=/data busybox sleep 3600"
        ),
    ] {
        node.docker_ok(&line.split_whitespace().collect::<Vec<_>>())?;
    }
    let wrong = node.docker(&["run", "-l", "io.smr.backup.too=ops/offsite", "busybox"])?;
    assert!(wrong.stderr.contains("io.smr.backup.to"), "{wrong:?}");
    let jobs = node.ok(&["job", "ls", "-o", "name"])?;
    let objects: Vec<&str> =
        jobs.lines().filter_map(|it| it.strip_suffix("/volume.backup")).collect();
    assert_eq!(objects.len(), 3, "{jobs}");
    let reader = lab.container_pid("shop-reader-1")?;
    for object in objects {
        let replica =
            format!("{}/{}-1", object.split('/').next().unwrap(), object.replace('/', "-"));
        sh(&node, &replica, "echo good > /data/file; touch /own")?;
        operate(&node, "backup", object, &[])?;
        snapshots(&node, object)?;
        sh(&node, &replica, "rm /own && echo bad > /data/file")?;
        operate(&node, "restore", object, &["--yes"])?;
        assert_eq!(sh(&node, &replica, "cat /data/file")?, "good\n");
    }
    // It shares the volume, so it was stopped too.
    wait_output(
        &node,
        &["exec", "containers/shop/shop-reader-1", "--", "cat", "/data/file"],
        "good",
        true,
    )?;
    assert_ne!(lab.container_pid("shop-reader-1")?, reader);
    Ok(())
}

#[test]
fn sftp_and_rest_servers_are_targets_that_plain_restic_can_read() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, server) = start(&lab)?;
    let (dir, address) = (lab.dir().join("other"), server.url.split(['/', ':']).nth(4).unwrap());
    std::fs::create_dir_all(&dir)?;
    let key = |name: &str| {
        let path = lab.dir().join(name);
        std::process::Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(&path)
            .status()?;
        anyhow::Ok((
            std::fs::read_to_string(&path)?,
            std::fs::read_to_string(path.with_extension("pub"))?,
        ))
    };
    let ((private, _), (_, host)) = (key("client")?, key("host")?);
    let serve = |line: String| {
        lab.command("rclone").current_dir(lab.dir()).args(line.split(' ')).arg(&dir).spawn()
    };
    let servers = [
        serve(format!("serve sftp --addr {address}:2222 --key host --authorized-keys client.pub"))?,
        serve(format!("serve restic --addr {address}:8000 --user me --pass login-5c1e"))?,
    ];
    let rest = format!("rest:http://me:login-5c1e@{address}:8000");
    let known = format!("[{address}]:2222 {host}");
    node.apply(&files("mode: live"))?;
    for (name, fields) in [
        (
            "sftp",
            format!(
                "url: 'sftp://me@{address}:2222/first', sshKey: {private:?}, knownHosts: {known:?}"
            ),
        ),
        ("rest", format!("url: '{rest}'")),
    ] {
        node.apply(&format!("kind: backuptarget\nmeta: {{group: ops, name: offsite}}\nspec: {{password: plain-7d21, {fields}}}\n"))?;
        sh(&node, "shop/shop-files-1", &format!("echo {name} > /data/file"))?;
        operate(&node, "backup", "shop/files", &[])?;
        assert_eq!(snapshots(&node, "shop/files")?.len(), 1);
    }
    let line = format!(
        "run --rm -e RESTIC_PASSWORD=plain-7d21 restic/restic:0.18.0 -r {rest}/shop/files dump --tag complete latest /data/data/file"
    );
    assert_eq!(lab.docker_cli().args(line.split(' ')).output()?.stdout, b"rest\n");

    for mut server in servers {
        server.kill()?;
        server.wait()?;
    }
    let refused = node.smrctl(&["volume", "snapshots", "shop/files"])?;
    assert!(
        refused.stderr.contains("refused") && !refused.stderr.contains("login-5c1e"),
        "{refused:?}"
    );
    Ok(())
}

#[test]
fn a_service_with_a_backup_starts_only_on_a_worker_that_gets_its_target() -> Result<()> {
    let Some(mut rig) = Rig::require(2) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    BackupServer::install_restic(&rig[2])?;
    let mut cluster = Cluster::prepare(&rig, "[alerts]\nafter = \"1s\"\n")?;
    crate::workers::join(&mut cluster, 1)?;
    let manager = &cluster[1];
    manager.apply(&server.target(""))?;
    let service = files("schedule: '* * * * *', mode: live")
        + "  placement: {constraints: [node.role == worker]}\n";
    manager.ok(&["apply", &manager.file("files.yaml", &service)?])?;
    wait_output(manager, &["inspect", "containers/shop/shop-files-1"], "allowWorkers", true)?;
    assert!(cluster.running("shop-")?.is_empty());

    manager.apply(&server.target("allowWorkers: true"))?;
    wait_output(manager, &["operation", "ls", "-o", "json"], "is complete", true)?;
    manager.apply(&server.target(""))?;
    wait_output(manager, &["alerts", "-o", "json"], "allowWorkers", true)?;

    manager.ok(&["node", "label", "n2", "io.smr.backup-targets=ops/offsite"])?;
    wait_output(manager, &["alerts", "-o", "json"], "allowWorkers", false)
}

#[test]
fn a_restore_onto_another_node_stops_the_running_replica() -> Result<()> {
    let Some(mut rig) = Rig::require(2) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    for host in rig.hosts() {
        BackupServer::install_restic(host)?;
    }
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let (manager, replica) = (&cluster[1], "shop/shop-files-1");
    manager.apply(&server.target("allowWorkers: true"))?;
    manager.apply(&files(""))?;
    sh(manager, replica, "echo saved > /data/file")?;
    operate(manager, "backup", "shop/files", &[])?;
    sh(manager, replica, "echo later > /data/file")?;

    let (from, to) = if rig[1].container_pid("shop-files-1").is_ok() { (1, 2) } else { (2, 1) };
    operate(manager, "restore", "shop/files", &["--yes", "--node", &format!("n{to}")])?;
    assert_eq!(sh(manager, replica, "cat /data/file")?, "saved\n");
    assert!(rig[from].container_pid("shop-files-1").is_err());
    Ok(())
}
