//! Nodes in containers, on hosts that are a little unusual.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use smr_integration::{Cluster, Lab, Node, NodeForm, Rig, smr_binary, wait};

use crate::moves::docker;

const SITE: &str = "name: shop
services:
  web:
    image: busybox
    command: httpd -f -h /data
    stop_signal: SIGKILL
    ports: ['8080:80']
    volumes: ['./data:/data']
    deploy: {placement: {constraints: [node.hostname == n1]}}
";

fn eventually(what: &str, check: impl Fn() -> Result<bool>) -> Result<()> {
    wait(what, Duration::from_mins(2), || match check() {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

#[test]
fn a_copied_project_answers_behind_strict_and_legacy_filters() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    for (number, form, script) in [
        // Traffic between the nodes passes only if this one runs the host's `iptables-legacy`.
        (1, NodeForm::Image, "iptables-legacy -P FORWARD DROP"),
        (
            2,
            NodeForm::ConfinedImage,
            "iptables-legacy -nL; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter",
        ),
    ] {
        ensure!(rig[number].command("sh").args(["-ec", script]).status()?.success());
        cluster.node(number).form = form;
    }
    cluster.bootstrap()?;
    cluster.node(2).restart()?;
    cluster.wait_ready()?;
    for (number, is_confined) in [(1, false), (2, true)] {
        let health = cluster[number].smrctl(&["health"])?;
        assert_eq!((health.code, format!("{health:?}").contains("--pid host")), (0, is_confined));
    }
    let project = rig.dir().join("shop");
    fs::create_dir_all(project.join("data"))?;
    fs::write(project.join("data/index.html"), "mine")?;
    fs::write(project.join("compose.yaml"), SITE)?;
    let piped = rig[1]
        .docker_cli()
        .args(["exec", "-i", "smr", "/smr", "apply", "-"])
        .stdin(fs::File::open(project.join("compose.yaml"))?)
        .output()?;
    assert!(format!("{piped:?}").contains("has no directory"), "{piped:?}");
    docker(&rig[1], &["cp", &project.to_string_lossy(), "smr:/copied"])?;
    docker(&rig[1], &["exec", "smr", "/smr", "apply", "/copied", "--wait"])?;
    eventually("the page", || {
        Ok(rig[2].curl(&[&format!("http://{}:8080", rig[2].address())])? == "mine")
    })?;
    eventually("the sysctl", || {
        Ok(rig[2]
            .command("cat")
            .arg("/proc/sys/net/ipv4/conf/smr0/src_valid_mark")
            .output()?
            .stdout
            == b"1\n")
    })?;
    let status = cluster[2].smrctl(&["net", "status"])?;
    assert!(!format!("{status:?}").contains("legacy"), "{status:?}");
    Ok(())
}

#[test]
fn a_node_follows_the_new_socket_of_an_engine_with_live_restore() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    fs::write(lab.dir().join("daemon.json"), r#"{"live-restore": true}"#)?;
    let restart_engine = || lab.stop_dockerd().and_then(|()| lab.start_dockerd());
    restart_engine()?;
    let mut node = Node::prepare(&lab, &smr_binary()?, "")?;
    node.form = NodeForm::Image;
    node.restart()?;
    for (policy, warns) in [("always", false), ("unless-stopped", true)] {
        docker(&lab, &["update", "--restart", policy, "smr"])?;
        eventually("the warning to follow the policy", || {
            let health = node.ok(&["health", "--output", "json"])?;
            Ok(health.contains("docker update --restart always smr") == warns)
        })?;
    }
    restart_engine()?;
    eventually("the engine, through the node", || {
        Ok(node.docker(&["run", "--rm", "busybox", "true"])?.code == 0)
    })
}

#[test]
fn the_group_of_the_socket_is_one_of_the_host() -> Result<()> {
    use std::os::unix::fs::MetadataExt as _;

    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    cluster[1]
        .reconfigure(|text| text.replace("[docker_api]\n", "[docker_api]\ngroup = \"daemon\"\n"))?;
    cluster.node(1).form = NodeForm::Image;
    cluster.bootstrap()?;

    // Debian gives `daemon` this id, and the image has no groups.
    eventually("the socket's group", || Ok(fs::metadata(cluster[1].docker_socket())?.gid() == 1))
}
