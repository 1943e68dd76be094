//! `smrctl run` from a project's files, and the options that it shares with `exec`.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::Stdio,
    time::Duration,
};

use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

const PROJECT: &str = "name: shop
x-base: &base {image: 'busybox:latest', stop_signal: SIGKILL}
services:
  db:
    <<: *base
    command: [sh, -c, 'cat /data/config && exec sleep 3600']
    env_file: db.env
    secrets: [password]
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.hostname==n2]}}
  web: {<<: *base, command: sleep 3600, deploy: {replicas: 2}}
  report: {<<: *base, command: echo reported, profiles: [tools]}
volumes: {data: {}}
secrets: {password: {file: password.txt}}
";

#[test]
fn commands_run_from_the_files_and_leave_only_their_data() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let dir = rig.dir().join("shop");
    fs::create_dir_all(dir.join("src")).unwrap();
    fs::write(dir.join("compose.yaml"), PROJECT).unwrap();
    let write = |version: &str| {
        fs::write(dir.join("db.env"), format!("V={version}\n")).unwrap();
        fs::write(dir.join("password.txt"), version).unwrap();
    };

    let smrctl = |arguments: &[&str]| {
        let mut command = cluster[1].program("smrctl");
        command.args(arguments).current_dir(dir.join("src")).env("PASSED", "hunter2");
        command
    };
    let ok = |arguments: &[&str]| {
        let output = smrctl(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}\n{}", cluster[1].log());
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let await_cleanup = || {
        wait("the temporary objects and containers to go", LIMIT, || {
            let (objects, _) = ok(&["list", "-o", "name"]);
            let containers =
                [1, 2].map(|host| cluster[host].containers("shop-db-run-").unwrap().len());
            let is_clean = !objects.contains("-run-") && containers == [0, 0];
            if is_clean { Ok(()) } else { Err(format!("{objects}{containers:?}")) }
        })
        .unwrap();
    };

    // The first release finds what a command has written before it.
    write("old");
    ok(&["run", "--rm", "-e", "PASSED", "-w", "/data", "db", "sh", "-c", "echo $PASSED >config"]);
    ok(&["apply", "..", "--wait", "--timeout", "60s"]);
    assert_eq!(ok(&["exec", "-w", "/data", "shop/db", "cat", "config"]).0, "hunter2\n");
    assert_eq!(ok(&["exec", "-e", "A=b=c", "shop/web", "sh", "-c", "echo $A"]).0, "b=c\n");
    assert_eq!(ok(&["run", "report"]).0, "reported\n");

    // New values reach only a command from the files.
    write("new");
    let container = || cluster[2].containers("shop-db-1").unwrap().remove(0).id;
    let before = container();
    let show = "echo $V $(cat /run/secrets/password /data/config)";
    assert_eq!(ok(&["run", "db", "sh", "-c", show]).0, "new newhunter2\n");
    let (copied, notes) = ok(&["run", "shop/db", "sh", "-c", show]);
    assert_eq!(copied, "old oldhunter2\n");
    assert!(notes.contains("differs from the files"), "{notes}");
    assert_eq!(ok(&["exec", "shop/db", "sh", "-c", show]).0, copied);
    await_cleanup();
    assert_eq!(container(), before);

    // Even a client that is killed leaves nothing.
    let mut command = smrctl(&["run", "db", "sh", "-c", "echo started; exec sleep 3600"]);
    let mut client = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(client.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "started\n");
    assert!(ok(&["list", "-o", "name"]).0.contains("db-run-"));
    client.kill().unwrap();
    client.wait().unwrap();
    await_cleanup();

    for record in [ok(&["audit"]).0, cluster[1].log(), cluster[2].log()] {
        assert!(!record.contains("hunter2"), "{record}");
    }
}
