//! Commands for the local node, tested without a running node.

use std::{fs, os::unix::fs::PermissionsExt as _};

use crate::run::Sandbox;

#[test]
fn a_configuration_is_written_once_and_is_valid() {
    let place = Sandbox::new();
    insta::assert_snapshot!(place.transcript(&[
        &["smr", "config", "init", "etc/smr.toml"],
        &["smr", "config", "check", "etc/smr.toml"],
        &["smr", "config", "check", "--config", "etc/smr.toml"],
        &["smr", "config", "init", "etc/smr.toml"],
        &["smr", "config", "check", "missing.toml"],
    ]));
}

#[test]
fn all_configuration_errors_are_reported_at_once() {
    let place = Sandbox::new();
    place.file("smr.toml", "[api]\nlisten = [\"localhost\"]\n[nodes]\nname = 1\n[data]\ndir = 5\n");
    insta::assert_snapshot!(place.transcript(&[
        &["smr", "config", "check", "smr.toml"],
        &["smr", "start", "--config", "smr.toml"],
        &["smr", "start", "--config", "missing.toml"],
        &["smr", "start", "--data-dir", "data", "--listen", "here", "--option", "api.nothing=1"],
    ]));
}

#[test]
fn the_node_gets_the_configuration_with_flags_on_top() {
    let place = Sandbox::new();
    let data = place.work().join("data").display().to_string();
    let ran = place.run(&["smr", "start", "--name", "n-7", "--data-dir", &data]);
    assert_eq!(ran.stderr, "error: the node did not start\n  caused by: no node for `n-7`\n");
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""));
}

#[test]
fn flags_can_supply_what_a_key_of_the_file_requires() {
    let place = Sandbox::new();
    place.file("smr.toml", "[cluster]\nrole = \"worker\"\n");
    place.file("token", "x");
    let [data, token] = ["data", "token"].map(|it| place.work().join(it).display().to_string());
    let start = ["smr", "start", "--config", "smr.toml", "--name", "n-7", "--data-dir", &data];
    let alone = place.run(&start);
    assert!(alone.stderr.contains("set cluster.join or cluster.token_file"), "{}", alone.stderr);
    let ran = place.run(&[&start[..], &["--token-file", &token]].concat());
    assert_eq!(ran.stderr, "error: the node did not start\n  caused by: no node for `n-7`\n");
}

#[test]
fn a_join_token_is_passed_by_file_and_removed_from_the_environment() {
    let place = Sandbox::new();
    let data = place.work().join("data");
    let file = data.join(".node.json.join-token");
    let start = ["smr", "start", "--role", "worker", "--data-dir", data.to_str().unwrap()];
    let started = |stderr: &str| stderr.contains("caused by: no node for `");
    let ran = place.run_with(&[&start[..], &["--token-file", "-"]].concat(), "token-1\n");
    assert!(started(&ran.stderr), "{ran:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "token-1\n");
    let output = place.command(&start).env("SMR_JOIN_TOKEN", "token-2").output().unwrap();
    assert!(started(&String::from_utf8_lossy(&output.stderr)), "{output:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "token-2\n");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    // An explicit token file takes precedence, and a worker needs a cluster to join.
    let named = [&start[..], &["--token-file", "token-3"]].concat();
    let output = place.command(&named).env("SMR_JOIN_TOKEN", "x").output().unwrap();
    assert!(started(&String::from_utf8_lossy(&output.stderr)), "{output:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "token-2\n");
    let ran = place.run(&start);
    assert!(ran.stderr.contains("is only for nodes that join a cluster"), "{ran:?}");
    assert_eq!(place.run_with(&[&start[..], &["--token-file", "-"]].concat(), "").code, 2);
}

#[test]
fn stopping_a_node_that_is_not_running_fails() {
    let place = Sandbox::new();
    let data = place.work().join("data").display().to_string();
    let not_running = "error: no node is running in `PLACE/work/data`\n\
        hint: start it with `smr start`; if its data is elsewhere, specify `--data-dir` or \
        `--config`\n";
    let ran = place.run(&["smr", "stop", "--data-dir", &data]);
    assert_eq!((ran.code, ran.stderr.as_str()), (1, not_running));
    // The pid belongs to another process. The lock is not held, so no signal is sent.
    fs::create_dir(&data).unwrap();
    fs::write(format!("{data}/smr.lock"), format!("{}\n", std::process::id())).unwrap();
    let ran = place.run(&["smr", "stop", "--data-dir", &data]);
    assert_eq!((ran.code, ran.stderr.as_str()), (1, not_running));
    let ran = place.run(&["smr", "status", "--data-dir", &data]);
    assert_eq!((ran.code, ran.stdout.as_str()), (3, "not running (PLACE/work/data)\n"));
}

#[test]
fn backups_never_overwrite_each_other() {
    let place = Sandbox::new();
    place.file("a.backup", "");
    let ran = place.run(&["smr", "backup", "create", "a.backup"]);
    assert_eq!(
        ran.stderr,
        "error: `a.backup` exists\nhint: use another name, or replace it with `--force`\n"
    );
    assert_eq!(ran.code, 1);
}

#[test]
fn a_backup_without_its_key_has_to_be_asked_for() {
    let ran = Sandbox::new().run(&["smr", "backup", "create", "a.backup"]);
    assert!(ran.stderr.contains("add `--no-passphrase`"), "{}", ran.stderr);
    assert_eq!(ran.code, 2);
}

#[test]
fn empty_variables_count_as_unset() {
    let place = Sandbox::new();
    let mut command = place.command(&["smr", "config", "show"]);
    let output = command.env("SMR_CONFIG", "").env("SMR_CONTEXT", "").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(0));
    let output = command.env("SMR_CONFIG", "missing.toml").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_later_name_is_not_written_to_the_configuration() {
    let place = Sandbox::new();
    let (data, file) = (place.work().join("data"), place.work().join("smr.toml"));
    fs::create_dir(&data).unwrap();
    fs::write(data.join("node.json"), r#"{"name": "first"}"#).unwrap();
    fs::write(&file, format!("[data]\ndir = \"{}\"\n", data.display())).unwrap();
    let start = ["smrmgr", "start", "-s", "--config", file.to_str().unwrap(), "-n"];
    let ran = place.run(&[&start[..], &["second"]].concat());
    assert!(ran.stderr.contains("ignoring the name `second`; the node keeps `first`"), "{ran:?}");
    assert!(!fs::read_to_string(&file).unwrap().contains("second"));
    let ran = place.run(&[&start[..], &["first"]].concat());
    assert!(ran.code == 0 && !ran.stderr.contains("ignoring"), "{ran:?}");
}
