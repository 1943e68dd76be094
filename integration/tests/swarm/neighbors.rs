//! Where a stack meets what else is there: its own earlier data, projects, and `docker run`.

use std::fs;

use smr_integration::{Client, Rig};

use super::services::{expect, form, ok};

/// Like a database, it writes for a while after the stop signal.
const SLOW_TO_STOP: &str = r#"
services:
  db:
    image: busybox
    command: [sh, -c, 'trap "sleep 2; echo stop >>/data/log; exit" TERM; echo start >>/data/log; while :; do sleep 0.1; done']
    volumes: ["data:/data"]
volumes: {data: {}}
"#;

/// Returns the exit code and what the command printed.
fn run(client: &Client, line: &str) -> (i32, String) {
    let output = client.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
    (output.code, output.stdout + &output.stderr)
}

#[test]
fn a_stack_has_tasks_until_they_stopped_and_its_volume_until_that_is_removed() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = form(&rig);
    let (node, file) = (&cluster[1], rig.dir().join("stack.yml"));
    fs::write(&file, format!("version: '3.9'{SLOW_TO_STOP}")).unwrap();
    let deploy = format!("stack deploy --resolve-image never -c {} shop", file.display());
    ok(node, "swarm init");
    ok(node, &deploy);
    expect(node, "exec shop_db.1 cat /data/log", "start");

    // `stack rm --detach=false` polls this list. Older clients lack the flag.
    ok(node, "stack rm shop");
    let filter = r#"filters={"label":["com.docker.stack.namespace=shop"]}"#;
    let socket = node.docker_socket();
    smr_integration::wait("the tasks to end", std::time::Duration::from_mins(1), || {
        let socket = socket.to_str().unwrap();
        let request =
            ["-G", "--unix-socket", socket, "--data-urlencode", filter, "http://docker/tasks"];
        let list = rig[1].curl(&request).unwrap();
        if list.trim() == "[]" { Ok(()) } else { Err(list) }
    })
    .unwrap();
    let inspect = ["volume", "inspect", "-f", "{{.Mountpoint}}", "shop_data"];
    let folder = rig[1].docker_cli().args(inspect).output().unwrap().stdout;
    let log = format!("{}/log", String::from_utf8(folder).unwrap().trim());
    assert_eq!(rig[1].command("cat").arg(&log).output().unwrap().stdout, b"start\nstop\n");

    expect(node, "volume rm shop_data", "shop_data");
    ok(node, &deploy);
    expect(node, "exec shop_db.1 cat /data/log", "start");
}

#[test]
fn a_client_hears_about_names_ports_and_paths_that_are_not_its_own() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = form(&rig);
    let (node, file) = (&cluster[1], rig.dir().join("compose.yaml"));
    // With a default network in both, the client would already stop at that.
    let web = "version: '3.9'\nservices:\n  web:\n    image: busybox\n    command: 'true'\n";
    fs::write(&file, format!("{web}    network_mode: none\n")).unwrap();
    node.ok(&["apply", file.to_str().unwrap(), "-p", "shop"]).unwrap();
    fs::write(&file, web).unwrap();
    let (code, text) =
        run(node, &format!("stack deploy --resolve-image never -c {} shop", file.display()));
    assert!(code != 0 && text.contains("`shop` was deployed with `smrctl apply`"), "{text}");

    let container = "run -d --stop-signal KILL";
    let service = "service create -d --no-resolve-image --stop-signal KILL";
    for (port, first, second) in [(8001, container, service), (8002, service, container)] {
        ok(node, &format!("{first} -p {port}:80 busybox sleep 600"));
        let (_, text) = run(node, &format!("{second} -p {port}:80 busybox sleep 600"));
        assert!(text.contains(&format!("port `{port}/tcp` is published by")), "{text}");
    }
    fs::write(&file, format!("{web}    ports: ['8002:80']\n")).unwrap();
    let taken = node.smrctl(&["apply", file.to_str().unwrap(), "-p", "blog"]).unwrap();
    assert!(taken.code != 0 && taken.stderr.contains("would lose clients"), "{taken:?}");

    ok(node, &format!("{container} --name db -e constraint:node==n2 -v /data busybox sleep 600"));
    let backup = format!("-v {}:/backup", rig.dir().display());
    let (code, text) = run(node, &format!("run --rm --volumes-from db {backup} busybox true"));
    assert!(code == 0 && text.contains("is a path on n2"), "{text}");
}
