//! A cluster of two x86-64 nodes and an emulated ARM64 machine with systemd and Docker.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use smr_integration::{
    Cluster, Rig, images, next_binary, smr_binary,
    vm::{Guest, Shell as _, Vm, stripped},
    wait,
};

use crate::platform::vm_support::{LIMIT, enabled};

/// The ARM machine's number on the switch. Its node is `n3`.
const GUEST: u32 = 63;

/// Builds the image `arm:1` from the ARM machine's busybox, serves it on port 8000, and removes it
/// from the engine.
const MAKE_IMAGE: &str = "mkdir -p /tmp/image/bin /tmp/www && cp /bin/busybox /tmp/image/bin/ && \
    chroot /tmp/image /bin/busybox --install -s /bin && \
    busybox tar -c -C /tmp/image . | docker import - arm:1 && \
    docker save -o /tmp/www/arm.tar arm:1 && docker rmi arm:1 && busybox httpd -p 8000 -h /tmp/www";

/// Returns web servers that serve the name of their architecture.
fn web(name: &str, replicas: u32, more: &str) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: mixed, name: {name}}}\nspec:\n  \
         image: {name}\n  tag: \"1\"\n  replicas: {replicas}\n  \
         networks: [{{group: internal, name: cluster}}]\n  entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && uname -m >/www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n  {more}\n"
    )
}

fn arm_binary() -> PathBuf {
    env::var_os("SMR_BIN_ARM").expect("no `SMR_BIN_ARM`: run `cargo xtask vm-test`").into()
}

fn sha256(file: &Path) -> String {
    succeed(Command::new("sha256sum").arg(file))[..64].to_owned()
}

/// Runs a command that must succeed, and returns its stdout.
fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Forms the x86-64 part of the cluster. Each node has a binary of its own, to be upgraded.
fn form(rig: &Rig) -> Cluster<'_> {
    let mut cluster = Cluster::prepare(rig, "").unwrap();
    for number in [1, 2] {
        cluster.node(number).install_private_binary(&smr_binary().unwrap()).unwrap();
    }
    cluster.bootstrap().unwrap();
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster
}

/// Boots the ARM machine and waits until its node is a ready member.
fn join(rig: &Rig, cluster: &Cluster<'_>, guest: &Guest) -> Vm {
    let settings = format!(
        "[node]\nname = \"n3\"\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n[cluster]\n\
         listen = [\"0.0.0.0:9212\"]\njoin = [\"https://{}:1443\"]\ntoken_file = \"/etc/smr/token\"\n",
        rig.address_of(GUEST),
        rig[1].address()
    );
    let mut contents = enabled(rig.dir(), &settings);
    contents.programs[0].0 = arm_binary();
    // An emulated voter can be too slow for the others.
    let token = cluster[1].ok(&["token", "create", "--role", "worker", "--quiet"]).unwrap();
    contents.files.push(("etc/smr/token".to_owned(), token));
    let mut machine = guest.boot(&contents).unwrap();
    // A busy host can make the first start exceed systemd's timeout, and the unit then restarts.
    machine.until("systemctl start smr && echo started", "started", LIMIT).unwrap();
    cluster.wait_ready_of(&[1], &[1, 2, 3]).unwrap();
    // The emulated node can be silent for long. This is not set from the start, because a new
    // leader waits almost as long before it calls any node ready.
    cluster[1].ok(&["cluster", "settings", "down_after=5m"]).unwrap();
    machine
}

/// Pushes one image per architecture through an x86-64 node, and checks where their replicas run.
fn run_pushed_images(rig: &Rig, cluster: &Cluster<'_>, machine: &mut Vm) {
    machine.sh(MAKE_IMAGE).unwrap();
    let archive = rig.dir().join("arm.tar").to_string_lossy().into_owned();
    let url = format!("http://{}:8000/arm.tar", rig.address_of(GUEST));
    succeed(rig[2].command("curl").args(["--fail", "--noproxy", "*", "--output", &archive, &url]));
    succeed(rig[2].docker_cli().args(["load", "--input", &archive]));
    images::install_as(rig[2].docker(), "busybox", "amd:1", &|_| {}).unwrap();
    for image in ["amd:1", "arm:1"] {
        let mut push = cluster[1].program("smrctl");
        push.env("DOCKER_HOST", format!("unix://{}", rig[2].docker().socket().display()));
        succeed(push.args(["image", "push", image]));
    }

    // Without regard to the architecture, each of them would get a replica on every node.
    let both = ["amd", "arm"].map(|name| web(name, 3, "spread: {spread: uniform}"));
    let path = cluster[1].file("web.yaml", &both.join("---\n")).unwrap();
    cluster[1].ok(&["apply", &path, "--wait", "--timeout", "5m"]).unwrap();
    let on_x86: Vec<_> = cluster.running("mixed-").unwrap().into_iter().map(|it| it.0).collect();
    assert_eq!(on_x86, ["mixed-amd-1", "mixed-amd-2", "mixed-amd-3"]);
    let on_arm = machine.sh("docker ps --all --format '{{.Names}}' | sort").unwrap();
    assert_eq!(on_arm, "mixed-arm-1\nmixed-arm-2\nmixed-arm-3\n");
    assert_only_arm_images(machine);
}

fn assert_only_arm_images(machine: &mut Vm) {
    let line = "docker image inspect -f '{{.Architecture}}' $(docker images -aq) | sort -u";
    assert_eq!(machine.sh(line).unwrap(), "arm64\n");
}

/// Checks that a container on ARM reaches one on x86-64 by name, and itself.
fn assert_connected(machine: &mut Vm) {
    let line = "docker exec mixed-arm-1 sh -c 'for name in amd arm; do \
                wget -q -O - http://cluster.mixed-$name-1.private; done'";
    machine.until(line, "x86_64\naarch64\n", LIMIT).unwrap();
}

/// Upgrades all nodes from a directory, which is refused until it has both binaries.
fn upgrade(rig: &Rig, cluster: &Cluster<'_>, machine: &mut Vm) {
    let release = rig.dir().join("release");
    fs::create_dir(&release).unwrap();
    let (amd, arm) = (release.join("smr-amd64"), release.join("smr-arm64"));
    let command = ["upgrade", release.to_str().unwrap(), "--timeout", "5m"];
    let installed = |machine: &mut Vm| {
        let [first, second] = [1, 2].map(|node| sha256(&cluster[node].dir().join("bin/smr")));
        let running = "sha256sum /proc/$(systemctl show --value -p MainPID smr)/exe";
        [first, second, machine.sh(running).unwrap()[..64].to_owned()]
    };
    let containers = |machine: &mut Vm| {
        let on_x86 =
            [1, 2].into_iter().flat_map(|node| cluster[node].containers("mixed-").unwrap());
        let mut ids: Vec<_> = on_x86.map(|it| it.id).collect();
        ids.sort();
        let line = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -q) | sort";
        (ids, machine.sh(line).unwrap())
    };
    let (old, running) = (installed(machine), containers(machine));

    stripped(&next_binary().unwrap(), &amd).unwrap();
    let refused = cluster[1].smrctl(&command).unwrap();
    assert!(refused.code == 1 && refused.stderr.contains("no binary for aarch64"), "{refused:?}");
    assert_eq!(installed(machine), old);

    // Upgrades tell binaries apart by their digests, so trailing bytes save a second cross build.
    fs::write(&arm, [fs::read(arm_binary()).unwrap(), b"next".to_vec()].concat()).unwrap();
    let new = [&amd, &amd, &arm].map(|file| sha256(file));
    assert!(new.iter().all(|sum| !old.contains(sum)), "the next binaries are the current ones");
    cluster[1].ok(&command).unwrap();
    assert_eq!(installed(machine), new);
    cluster.wait_ready_of(&[1], &[1, 2, 3]).unwrap();
    assert_eq!(containers(machine), running);
}

/// Ties a replica to the ARM node whose image only an x86-64 engine has. The node must not copy it.
fn refuse_foreign_copy(rig: &Rig, cluster: &Cluster<'_>, machine: &mut Vm) {
    images::install_as(rig[1].docker(), "busybox", "local:1", &|_| {}).unwrap();
    let tied = web("local", 1, "spread: {spread: specific, agents: [3]}\n  pullPolicy: Never");
    cluster[1].ok(&["apply", &cluster[1].file("local.yaml", &tied).unwrap()]).unwrap();
    wait("the replica to report the architecture of its image", LIMIT, || {
        let listed = cluster[1].ok(&["ps", "--output", "json"]).map_err(|it| format!("{it:#}"))?;
        if listed.contains("WrongPlatform") { Ok(()) } else { Err(listed) }
    })
    .unwrap();
    assert_only_arm_images(machine);
}

/// `xtask/src/vm_test.rs` knows this name, and builds the ARM binary only if the test is to run.
#[test]
#[ignore = "minutes of emulation: cargo xtask vm-test"]
fn an_arm_machine_joins_gets_only_its_images_and_is_upgraded_with_the_others() {
    if !Guest::possible_on_arm() {
        return;
    }
    let Some(rig) = Rig::require(2) else { return };
    let begun = Instant::now();
    let tell = |what: &str| eprintln!("{:5.1} s: {what}", begun.elapsed().as_secs_f64());
    let cluster = form(&rig);
    let guest = Guest::new_on_arm(&rig, GUEST).unwrap();
    let mut machine = join(&rig, &cluster, &guest);
    tell("the ARM node is ready");
    run_pushed_images(&rig, &cluster, &mut machine);
    assert_connected(&mut machine);
    tell("each image runs on its architecture");
    upgrade(&rig, &cluster, &mut machine);
    assert_connected(&mut machine);
    tell("all nodes are upgraded");
    refuse_foreign_copy(&rig, &cluster, &mut machine);
    tell("the ARM node takes no image for x86-64");
}
