//! A node whose engine has a small disk.

use std::{fs, time::Duration};

use smr_integration::{Lab, Node, Registry, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Restarts the engine on an empty tmpfs with these mount options.
fn replace_disk(lab: &Lab, options: &str) {
    lab.stop_dockerd().unwrap();
    let mut mount = lab.command("mount");
    mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(lab.dir().join("data"));
    assert!(mount.status().unwrap().success());
    lab.start_dockerd().unwrap();
}

fn definition(node: &Node<'_>, image: &str) -> String {
    let (repository, tag) = image.rsplit_once(':').unwrap();
    let text = format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: disk, name: web}}\nspec:\n  image: {repository}\n  tag: '{tag}'\n  \
         args: [sleep, '3600']\n  stopSignal: SIGKILL\n"
    );
    node.file("web.yaml", &text).unwrap()
}

fn wait_for_output(node: &Node<'_>, command: &[&str], words: &str) {
    wait(words, LIMIT, || match node.ok(command) {
        Ok(printed) if printed.contains(words) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
}

#[test]
fn a_disk_without_inodes_is_reported_and_gets_replicas_only_once_it_has_room() {
    let Some(lab) = Lab::require() else { return };
    replace_disk(&lab, "size=200m,nr_inodes=5000");
    lab.image("busybox").unwrap();
    let node = Node::start(&lab, "").unwrap();
    wait_for_output(&node, &["health"], "of 200 MiB free");

    let filler = lab.dir().join("data/filler");
    fs::create_dir(&filler).unwrap();
    (0..5000).try_for_each(|it| fs::write(filler.join(it.to_string()), "")).unwrap_err();
    wait_for_output(&node, &["node", "ls"], "disk full");
    assert!(node.ok(&["health"]).is_err());
    node.ok(&["apply", &definition(&node, "smr-examples/busybox:1")]).unwrap();
    wait_for_output(&node, &["ps", "--output", "json"], "has a full disk");

    fs::remove_dir_all(filler).unwrap();
    wait_for_output(&node, &["ps"], "running");
    node.ok(&["health"]).unwrap();
}

fn docker(lab: &Lab, arguments: &[&str]) -> String {
    let output = lab.docker_cli().args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Pushes an image with a large layer that no other release shares.
fn push(lab: &Lab, release: u32) -> String {
    let image = format!("localhost:5000/disk/web:{release}");
    let megabytes = smr_testkit::size(10, 50);
    let script = format!("echo {release} >/version; head -c {megabytes}000000 /dev/zero >/data");
    docker(lab, &["run", "--name=maker", "--net=none", "busybox", "sh", "-c", &script]);
    docker(lab, &["commit", "maker", &image]);
    docker(lab, &["push", "--quiet", &image]);
    docker(lab, &["rm", "maker"]);
    docker(lab, &["rmi", &image]);
    image
}

#[test]
fn many_releases_never_fill_a_small_disk_and_a_rollback_needs_no_pull() {
    let Some(lab) = Lab::require() else { return };
    let Some(mut registry) = Registry::require(&lab, None) else { return };
    let by_hand = push(&lab, 0);
    let count = smr_testkit::size(20, 50);
    let images: Vec<String> = (1..=count).map(|release| push(&lab, release)).collect();
    replace_disk(&lab, smr_testkit::size("size=180m", "size=900m"));
    registry.pull(&by_hand).unwrap();
    let node = Node::start(&lab, "").unwrap();

    // Each rollout begins while the previous one is monitored, so the history keeps all
    // generations, and the first is the one that a failure would return to.
    for image in &images {
        node.ok(&["apply", "--wait", "--monitor=0s", &definition(&node, image)]).unwrap();
        node.ok(&["health"]).unwrap();
    }
    let engine_log = fs::read_to_string(lab.dir().join("dockerd.log")).unwrap();
    assert!(!engine_log.contains("no space left"), "{engine_log}");
    assert!(!node.log().contains("disk is full"), "{}", node.log());
    let left = docker(&lab, &["images", "--format", "{{.Repository}}:{{.Tag}}"]);
    let has = |image: &str| left.lines().any(|it| it == image);
    assert!(has(&by_hand) && !has(&images[1]), "{left}");

    // The oldest kept release, without a registry to pull it from.
    registry.stop().unwrap();
    let oldest = (count - 9).to_string();
    node.ok(&["rollout", "undo", "containers/disk/web", "--to", &oldest, "--wait"]).unwrap();
    let version = lab.docker().exec("disk-web-1", &["cat", "/version"]).unwrap();
    assert_eq!(version.output.trim(), oldest);
}
