//! Files and directories of a Compose project: the originals are mounted on the node it is applied
//! at, and copies elsewhere.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// A project with one replica per node that mounts a read-only directory and a public file, and a
/// proxy with a writable file.
const PROJECT: &str = "name: files
services:
  web:
    image: busybox:latest
    command: sleep 3600
    stop_signal: SIGKILL
    volumes: ['./music:/music:ro', './later:/later:ro', './site.conf:/etc/site.conf']
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
  proxy:
    image: busybox:latest
    command: sleep 3600
    stop_signal: SIGKILL
    volumes: ['./acme.json:/acme.json']
";

fn project(dir: &Path) {
    fs::create_dir_all(dir.join("music/.keys")).unwrap();
    fs::set_permissions(dir.join("music/.keys"), fs::Permissions::from_mode(0o700)).unwrap();
    for (name, text) in [
        ("compose.yaml", PROJECT),
        ("music/one", "first"),
        ("music/.licence", "private"),
        ("music/.keys/id", "in a private directory"),
        ("site.conf", "public"),
        ("acme.json", "account"),
    ] {
        fs::write(dir.join(name), text).unwrap();
    }
    for name in ["acme.json", "music/.licence"] {
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    }
}

mod main_flow {
    use super::*;

    #[test]
    fn a_project_has_its_own_files_on_its_node_and_copies_elsewhere() {
        let Some(rig) = Rig::require(2) else { return };
        let cluster = Cluster::form(&rig, "").unwrap();
        let dir = tempfile::tempdir().unwrap();
        project(dir.path());
        let apply = || {
            let path = dir.path().display().to_string();
            cluster[1].ok(&["apply", &path, "--wait", "--timeout", "60s"]).unwrap();
        };
        apply();
        let running = |prefix: &str, count: usize| {
            cluster.wait_running(prefix, prefix, LIMIT, |found| found.len() == count).unwrap()
        };
        let replicas = running("files-web-", 2);
        let on = |host: u32| replicas.iter().find(|(_, at)| *at == host).unwrap().0.clone();
        let run = |replica: &str, line: &str| {
            let replica = format!("containers/files/{replica}");
            cluster[1].ok(&["exec", &replica, "--", "sh", "-c", line]).unwrap()
        };
        let (here, elsewhere) = (on(1), on(2));

        assert_eq!(run(&elsewhere, "cat /music/.licence"), "private");
        assert_eq!(run(&elsewhere, "stat -c %a /music/.keys/id").trim(), "600");

        // A new file is visible at once on the local node, and on the other node after the next apply.
        fs::write(dir.path().join("music/two"), "second").unwrap();
        assert_eq!(run(&here, "cat /music/two; ls /later").trim(), "second");
        assert_eq!(run(&elsewhere, "ls /music; ls /later").trim(), "one");
        apply();
        wait("the copy to be renewed", LIMIT, || {
            let replica = format!("containers/files/{elsewhere}");
            let seen = cluster[1].ok(&["exec", &replica, "--", "cat", "/music/two"]);
            if seen.as_ref().is_ok_and(|it| it.trim() == "second") {
                Ok(())
            } else {
                Err(format!("{seen:?}"))
            }
        })
        .unwrap();

        // A writable file is the project's original and keeps its mode, even after a restart.
        let proxy = running("files-proxy-", 1);
        assert_eq!(proxy[0].1, 1, "it is tied to the node that has its file");
        run("files-proxy-1", "stat -c %a /acme.json >> /acme.json");
        let written = fs::read_to_string(dir.path().join("acme.json")).unwrap();
        assert_eq!(written, "account600\n");
        apply();
        assert_eq!(run("files-proxy-1", "cat /acme.json"), written);
    }
}

#[test]
fn a_project_under_a_new_name_is_refused_until_the_writer_of_its_directory_is_removed()
-> anyhow::Result<()> {
    let Some(lab) = smr_integration::Lab::require() else { return Ok(()) };
    let node = smr_integration::Node::start(&lab, "")?;
    let apply = |name: &str| {
        let service = "{image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, volumes: ['./rows:/data']}";
        node.smrctl(&[
            "apply",
            &node.file("compose.yaml", &format!("name: {name}\nservices: {{db: {service}}}\n"))?,
        ])
    };
    apply("old")?;
    node.wait_running("old-", 1, LIMIT)?;
    let renamed = apply("new")?;
    assert!(renamed.code != 0 && renamed.stderr.contains("smrctl remove old"), "{renamed:?}");
    node.ok(&["remove", "old"])?;
    apply("new")?;
    node.wait_running("new-", 1, LIMIT).map(drop)
}
