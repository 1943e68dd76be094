//! Runs each documented installation method, from a clean machine to a working service and back.

mod image_guide;
pub(crate) mod machine;
pub(crate) mod page;
mod texts;

use machine::Machine;

/// The example pack that every method must also run.
const EXAMPLE: &str = "../examples/pack/definitions/hello.yaml";

/// The `smrctl` command for a machine that has only Docker.
const IN_CONTAINER: &str = "docker exec --interactive smr /smrctl";

/// A form that the manuals of earlier releases show. Such a node has no networks for Compose projects.
const WITH_PUBLISHED_PORTS: &str = r#"cat > hello.yaml <<'END'
kind: containers
meta: {group: hello, name: web}
spec:
  image: busybox
  args: [sh, -c, 'echo hello > /index.html; exec httpd -f -p 80 -h /']
  stopSignal: SIGKILL
  ports: [{container: "80", host: "8080"}]
  readiness: [{name: answers, url: "http://localhost:80/"}]
END
docker load --quiet --input smr-*-linux-amd64-image.tar
docker run --detach --name smr --restart unless-stopped \
  --publish 1443:1443 --publish 9212:9212 --publish 127.0.0.1:2379:2379 \
  --volume /var/run/docker.sock:/var/run/docker.sock --volume smr:/var/lib/smr --volume /run/smr:/run/smr \
  smr:dev start --name node-1 --listen 0.0.0.0:1443 --cluster-listen 0.0.0.0:9212
docker exec smr /smr agent events --wait cluster_started --timeout 1m
docker exec --interactive smr /smrctl apply - --wait < hello.yaml
curl --silent http://127.0.0.1:8080
"#;

/// Runs the commands of a section, then the example, using that section's way to call `smrctl`.
fn answers(machine: &Machine, commands: &str, smrctl: &str) {
    machine.release();
    machine.ok(&page::commands("Say hello"));
    let output = machine.ok(commands);
    assert!(output.ends_with("hello\n"), "{output}");
    // The host reaches Docker's API, also if the node is a container.
    let names = machine.ok("docker --host unix:///run/smr/docker.sock ps --format '{{.Names}}'");
    assert_eq!(names, "hello-web-1\n");
    // The example uses the same port.
    machine.ok(&format!("{smrctl} remove containers/hello/web --wait"));
    let example = std::fs::canonicalize(EXAMPLE).unwrap();
    let output = machine.ok(&format!(
        "{smrctl} apply - --wait < {}; curl --silent http://127.0.0.1:8080",
        example.display()
    ));
    assert!(output.contains("Hello from hello-web-1 on node "), "{output}");
}

#[test]
fn every_section_of_the_page_is_run_by_a_test() {
    let known = [
        "Say hello",
        // These two need systemd, and `cargo` takes minutes; see `vm_install.rs`.
        "Debian package",
        "By hand",
        "With smrmgr",
        "In a container",
        "With cargo",
    ];
    assert_eq!(page::sections(), known);
}

#[test]
fn smrmgr_installs_starts_and_leaves_nothing() {
    let Some(machine) = Machine::require() else { return };
    let before = machine.state();
    let (install, uninstall) = page::with_removal("With smrmgr", "sudo smrmgr uninstall");
    answers(&machine, &install, "smrctl");
    let output = machine.ok(&uninstall);
    assert!(output.contains("was completely removed"), "{output}");
    assert_eq!(machine.state(), before);
}

#[test]
fn a_container_is_a_whole_node() {
    let Some(machine) = Machine::require() else { return };
    let before = machine.state();
    let (install, uninstall) = page::with_removal("In a container", "docker stop smr");
    answers(&machine, &install, IN_CONTAINER);
    let output = machine.ok("docker exec smr /smrctl net status");
    assert!(output.contains("subnet:    10."), "{output}");
    machine.ok(&uninstall);
    assert_eq!(machine.state(), before);
}

#[test]
fn a_container_with_published_ports_is_reachable_on_them() {
    let Some(machine) = Machine::require() else { return };
    answers(&machine, WITH_PUBLISHED_PORTS, IN_CONTAINER);
    let output = machine.run("docker exec smr /smrctl net status");
    assert!(output.stderr.contains("without host networking"), "{output:?}");
    let output = machine
        .ok("ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:2379 endpoint status --write-out fields");
    assert!(output.contains("\"Version\""), "{output}");
    // Orphaned processes are reaped, and a signal stops the node gracefully.
    machine.ok("docker cp $(command -v busybox) smr:/busybox
                docker exec smr /busybox sh -c '/busybox sleep 0.1 & /busybox true'");
    smr_integration::wait("no zombies", std::time::Duration::from_secs(10), || {
        let processes = machine.ok("docker exec smr /busybox ps -o stat,comm");
        let is_left = processes.lines().any(|line| line.starts_with('Z') || line.contains("sleep"));
        if is_left { Err(processes) } else { Ok(()) }
    })
    .unwrap();
    let code =
        machine.ok("docker stop smr >/dev/null; docker inspect --format '{{.State.ExitCode}}' smr");
    assert_eq!(code, "0\n");
    // The restarted container is the same node.
    machine.ok(
        "docker start smr && docker exec smr /smr agent events --wait cluster_started --timeout 1m",
    );
    let output = machine.ok("docker exec smr /smrctl ps");
    assert!(output.contains("node-1") && output.contains("running"), "{output}");
}

#[test]
fn a_container_used_as_a_machine_is_not_stopped_with_the_node_in_it() {
    let Some(machine) = Machine::require() else { return };
    machine.release();
    // Run the binary without its image's labels and under a different main process.
    machine.ok(
        "docker load --quiet --input smr-*-linux-amd64-image.tar
         docker create --name made smr:dev; docker cp $(command -v busybox) made:/busybox
         docker export made | docker import - plain; docker rm made
         docker run --detach --name work --volume /var/run/docker.sock:/var/run/docker.sock plain /busybox sleep 600
         docker exec --detach work /smr start --name n1
         docker exec work /smr agent events --wait cluster_started --timeout 1m
         docker exec work /smr stop",
    );
    assert_eq!(machine.ok("docker inspect --format '{{.State.Running}}' work"), "true\n");
    assert_ne!(machine.run("docker exec work /smr status").code, 0, "the node has ended");
}
