//! What the API has gained since the version of the recorded cases, on new and old engines.

use std::fs;

use serde_json::Value;
use smr_integration::{Client, Cluster, Docker, DockerVersion, Rig};

/// Runs a line with client 28, and returns whether it succeeded and all that it printed.
fn docker(node: &Client, line: &str) -> (bool, String) {
    let mut command = node.docker_command();
    DockerVersion::V28.programs(&|_| {}).unwrap().put_on_path(&mut command);
    let output = command.env("DOCKER_BUILDKIT", "0").args(line.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

#[test]
fn newer_options_are_honoured_or_reported_whatever_the_engine() {
    let engines = [DockerVersion::V20, DockerVersion::V28];
    let Some(rig) = Rig::require_on(&engines) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let (old, new, context) = (&cluster[1], &cluster[2], rig.dir().join("context"));
    fs::create_dir(&context).unwrap();
    for (node, tag) in [(old, "classic"), (new, "modern")] {
        fs::write(context.join("Dockerfile"), format!("FROM busybox\nENV A={tag}\n")).unwrap();
        let (is_built, text) = docker(node, &format!("build -t {tag} {}", context.display()));
        assert!(is_built, "{text}");
    }

    // Compose compares this manifest, so a copy in the other image store must not change it.
    let manifest = |tag: &str| {
        let path = format!("/v1.49/images/{tag}/json?manifests=1");
        let image = Docker::new(&old.docker_socket()).call("GET", &path, None).unwrap();
        image["Manifests"][0]["ID"].clone()
    };
    let before = manifest("modern");
    assert!(before.is_string());
    let save = format!("save -o {}/a.tar --platform linux/s390x", context.display());
    for (line, succeeds, expected) in [
        ("image ls --tree modern", true, "linux/"),
        ("image ls --tree classic", true, "classic:latest"),
        (&format!("{save} modern"), false, "linux/s390x"),
        (&format!("{save} classic"), false, "engine of node `n1` has 1.41"),
        ("image inspect --platform linux/s390x classic", false, "requires API version 1.49"),
        ("history --platform linux/s390x classic", false, "requires API version 1.48"),
        ("create --mount type=image,src=modern,dst=/x busybox", false, "does not mount images"),
        ("network create n", true, ""),
        ("create --network name=n,gw-priority=1 busybox", true, "GwPriority has no effect"),
        (
            "create -e constraint:node==n1 --network name=n,driver-opt=com.docker.network.endpoint.ifname=lan0 busybox",
            false,
            "naming an interface requires Docker 28 or later (on n1)",
        ),
        ("run --rm -e constraint:node==n1 modern true", true, ""),
        ("run --rm -e constraint:node==n2 classic true", true, ""),
    ] {
        let (has_succeeded, text) = docker(old, line);
        assert!(has_succeeded == succeeds && text.contains(expected), "{line}: {text}");
    }
    assert_eq!((manifest("modern"), manifest("classic")), (before, Value::Null));
}
