//! Secrets and configs, and secrets as files in memory.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use smr_integration::{Lab, Node, smr_binary, wait};

const LIMIT: Duration = Duration::from_secs(60);
/// The start of every secret value, so that any match is a leak.
const MARK: &str = "zq-secret-7193";

/// Mounts the secrets `pw` and `key` and the config `conf` in every way. It logs each `SIGHUP`.
const BOX: &str = r#"
kind: containers
meta: {group: safe, name: box}
spec:
  image: busybox
  tag: latest
  args: [sh, -c, "trap 'echo got $(cat /etc/app/pw)' HUP; echo ready; while :; do sleep 3600 & wait; done"]
  user: "1000"
  readOnly: true
  stopSignal: SIGKILL
  secrets:
    - {group: docker, name: key, key: data}
    - group: docker
      name: pw
      key: data
      mountPoint: /etc/app/pw
      permissions: {owner: 1000, group: 5, permissions: 0400}
      onChange: rewrite
      signal: SIGHUP
  resources: [{group: docker, name: conf, key: data, mountPoint: /conf, raw: true}]
initContainer:
  image: busybox
  tag: latest
  args: [test, -s, /run/secrets/data]
  secrets: [{group: docker, name: key, key: data}]
"#;

/// A secret and a kept container that mounts it.
const KEPT: &str = "
kind: secret
meta: {group: safe, name: pw}
spec: {data: {pw: zq-secret-7193}}
---
kind: containers
meta: {group: safe, name: kept}
spec:
  image: busybox
  tag: latest
  args: [sleep, '3600']
  stopSignal: SIGKILL
  keepContainer: true
  secrets: [{group: safe, name: pw, key: pw}]
";

fn create(node: &Node<'_>, kind: &str, name: &str, content: &[u8]) -> String {
    let file = node.dir().join("content");
    fs::write(&file, content).unwrap();
    node.docker_ok(&[kind, "create", "--label", "a=b", name, file.to_str().unwrap()]).unwrap()
}

/// Sends new content, as `docker stack deploy` does. Returns the status and the response.
fn update(lab: &Lab, node: &Node<'_>, name: &str, base64: &str, version: &str) -> String {
    let socket = node.docker_socket().display().to_string();
    let body = format!(r#"{{"Name":"{name}","Labels":{{"a":"b"}},"Data":"{base64}"}}"#);
    let url = format!("http://docker/secrets/{name}/update?version={version}");
    let mut curl = lab.command("curl");
    curl.args(["-s", "-w", "%{http_code}", "--unix-socket", &socket, "--data", &body, &url]);
    String::from_utf8(curl.output().unwrap().stdout).unwrap()
}

fn version(node: &Node<'_>, name: &str) -> String {
    node.docker_ok(&["secret", "inspect", "--format", "{{.Version.Index}}", name]).unwrap()
}

fn shell(lab: &Lab, container: &str, script: &str) -> Result<String, String> {
    let done = lab.docker().exec(container, &["sh", "-c", script]).map_err(|it| it.to_string())?;
    Ok(done.output.trim().to_owned())
}

fn wait_for(what: &str, expected: &str, mut look: impl FnMut() -> Result<String, String>) {
    wait(what, LIMIT, || {
        look().and_then(|it| if it.contains(expected) { Ok(()) } else { Err(it) })
    })
    .unwrap();
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[test]
fn secrets_are_files_in_memory_that_follow_their_objects() {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, "[telemetry]\nlog_level = \"debug\"\n").unwrap();
    let id = create(&node, "secret", "pw", format!("{MARK}-first").as_bytes());
    create(&node, "secret", "key", b"\xff\0\n");
    create(&node, "config", "conf", b"(( text ))");
    let list = |filter| node.docker_ok(&["secret", "ls", "--quiet", "--filter", filter]).unwrap();
    assert_eq!((list("name=p"), list("label=a=c")), (id.clone(), String::new()));
    let mut shown = node.docker_ok(&["secret", "inspect", &id[..12]]).unwrap();
    assert!(shown.contains("\"a\": \"b\"") && !shown.contains("Data"), "{shown}");
    let config = node.docker_ok(&["config", "inspect", "--pretty", "conf"]).unwrap();
    assert!(config.ends_with("(( text ))"), "{config}");
    let refusal = |arguments: &[&str]| node.docker(arguments).unwrap().stderr;
    let content = node.file("content", "x").unwrap();
    assert!(refusal(&["secret", "create", "PW", &content]).contains("secret PW already exists"));

    node.apply(BOX).unwrap();
    let inside = |script: &str| shell(&lab, "safe-box-1", script);
    let found = inside(
        "cat /etc/app/pw /conf; od -An -tx1 /run/secrets/data; stat -c '%u:%g %a' /etc/app/pw /run/secrets/data
         grep -cE ' /(etc/app/pw|run/secrets/data) tmpfs ro' /proc/mounts",
    );
    assert_eq!(found.unwrap(), format!("{MARK}-first(( text )) ff 00 0a\n1000:5 400\n0:0 444\n2"));
    let dir = node.dir().join("secrets");
    let of_node = fs::read_dir(&dir).unwrap().next().unwrap().unwrap();
    assert_eq!(of_node.metadata().unwrap().permissions().mode() & 0o7777, 0o700);
    let one_off = node.ok(&["run", "safe/box", "--", "cat", "/etc/app/pw"]).unwrap();
    assert_eq!(one_off, format!("{MARK}-first"));
    for (kind, name) in [("secret", "pw"), ("config", "conf")] {
        let message = refusal(&[kind, "rm", name]);
        assert!(message.contains("in use by the following service: safe_box"), "{message}");
    }

    // The same content changes nothing, and new content reaches the running process.
    let container = || lab.docker().inspect("safe-box-1").map(|it| it["Id"].clone()).ok();
    let (first, before) = (container(), version(&node, "pw"));
    let log = || {
        let output = lab.docker_cli().args(["logs", "safe-box-1"]).output().unwrap();
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    wait_for("the signal handler", "ready", log);
    assert_eq!(update(&lab, &node, "pw", "enEtc2VjcmV0LTcxOTMtZmlyc3Q=", &before), "200");
    assert_eq!(version(&node, "pw"), before);
    assert_eq!(update(&lab, &node, "pw", "enEtc2VjcmV0LTcxOTMtMg==", &before), "200");
    assert!(update(&lab, &node, "pw", "eA==", &before).contains("update out of sequence"));
    wait_for("the signal", &format!("got {MARK}-2\n"), log);

    // A file that differs from its object is how a node finds a change that it has missed.
    node.stop().unwrap();
    let is_mounted = |file: &PathBuf| fs::read(file).unwrap() == format!("{MARK}-2").as_bytes();
    let file = files_below(&dir).into_iter().find(is_mounted).unwrap();
    fs::write(&file, "stale").unwrap();
    let leftover = file.parent().unwrap().with_file_name("smr-secrets-leftover");
    fs::create_dir(&leftover).unwrap();
    node.restart().unwrap();
    let twice = format!("ready\ngot {MARK}-2\ngot {MARK}-2\n");
    wait_for("the signal after a restart", &twice, log);
    assert_eq!((log().unwrap(), container(), leftover.exists()), (twice, first.clone(), false));

    assert_eq!(update(&lab, &node, "key", "bmV3", &version(&node, "key")), "200");
    wait_for("a new container", "new", || inside("cat /run/secrets/data"));
    assert_ne!(container(), first);

    for arguments in [&["events", "--past"][..], &["inspect", "containers/safe/safe-box-1"]] {
        shown += &node.ok(arguments).unwrap();
    }
    shown += &lab.docker().inspect("safe-box-1").unwrap().to_string();
    node.ok(&["remove", "containers/safe/box", "--wait"]).unwrap();
    assert_eq!(files_below(&dir), Vec::<PathBuf>::new());
    node.docker_ok(&["secret", "rm", "pw", "key"]).unwrap();
    assert_eq!(node.docker_ok(&["secret", "ls", "--quiet"]).unwrap(), "");
    node.stop().unwrap();
    shown += &node.log();
    for file in files_below(&node.data_dir()).into_iter().filter(|it| it.is_file()) {
        shown += &String::from_utf8_lossy(&fs::read(file).unwrap());
    }
    assert!(!shown.contains(MARK) && !shown.contains("enEtc2VjcmV0"));
}

#[test]
fn secrets_are_back_after_a_reboot_and_never_come_from_a_disk() {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, "").unwrap();
    node.apply(KEPT).unwrap();
    let state = || lab.docker().inspect("safe-kept-1").unwrap();
    let id = state()["Id"].clone();
    let dir = node.dir().join("secrets");
    let run = |program, arguments: &[&str]| {
        assert!(lab.command(program).args(arguments).arg(&dir).status().unwrap().success());
    };

    node.stop().unwrap();
    lab.docker().kill("safe-kept-1").unwrap();
    run("umount", &["--lazy"]);
    let start = lab.docker_cli().args(["start", "safe-kept-1"]).output().unwrap();
    assert!(!start.status.success(), "the container has started without its secret");
    node.restart().unwrap();
    let replica =
        || node.ok(&["inspect", "containers/safe/safe-kept-1"]).map_err(|it| it.to_string());
    wait_for("the refusal", &format!("tmpfs {} tmpfs", dir.display()), replica);
    assert_eq!((files_below(&dir), &state()["State"]["Running"]), (Vec::new(), &false.into()));

    run("mount", &["-t", "tmpfs", "smr-secrets"]);
    // A container does not see later mounts.
    if node.form != smr_integration::NodeForm::Native {
        node.restart().unwrap();
    }
    wait_for("the secret", MARK, || shell(&lab, "safe-kept-1", "cat /run/secrets/pw"));
    assert_eq!(state()["Id"], id);
}

#[test]
fn a_node_in_a_container_needs_its_directory_for_secrets_from_the_host() {
    if !Lab::is_supported(&[]) {
        return;
    }
    let lab = Lab::with_private_mounts(&["/run"]).unwrap();
    let host = |script: &str| {
        let mut command = lab.command("sh");
        let output = command.env_remove("DOCKER_HOST").args(["-ec", script]).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    };
    host("mkdir /run/smr; mount -t tmpfs run /run/smr").unwrap();
    let (binary, socket, file) =
        (smr_binary().unwrap(), lab.docker().socket(), lab.dir().join("kept.yaml"));
    let (binary, socket) = (binary.display(), socket.display());
    let docker = format!("docker --host unix://{socket}");
    fs::write(&file, KEPT).unwrap();
    let start = |option: &str| {
        // The binary may be linked to the host's libraries.
        let script = format!(
            "{docker} rm --force smr || true
             libraries=$(for dir in /lib /lib64 /usr/lib; do [ ! -e $dir ] || echo --volume $dir:$dir:ro; done)
             {docker} run --detach --name smr $libraries --volume {binary}:/smr:ro --volume {binary}:/smrctl:ro \
               --volume {socket}:/var/run/docker.sock --volume smr:/var/lib/smr --volume home:/root {option} \
               busybox /smr start --name n1
             {docker} exec smr /smr agent events --wait cluster_started --timeout 1m
             {docker} exec --interactive smr /smrctl apply - < {}",
            file.display()
        );
        host(&script).unwrap();
    };
    let replica =
        || host(&format!("{docker} exec smr /smrctl inspect containers/safe/safe-kept-1"));
    for (option, cause) in [("", "is not in memory"), ("--tmpfs /run/smr", "does not see")] {
        start(option);
        wait_for("the refusal", cause, replica);
        assert!(replica().unwrap().contains("--volume /run/smr:/run/smr"));
        assert!(lab.docker().inspect("safe-kept-1").is_err());
    }
    start("--volume /run/smr:/run/smr");
    wait_for("the secret", MARK, || shell(&lab, "safe-kept-1", "cat /run/secrets/pw"));
}
