//! Images without a registry, copied between nodes or pushed by users, and cluster-wide credentials
//! for private registries.

use std::{
    io::Write as _,
    process::{Output, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Docker, Lab, Node, Registry, Rig, wait};

const LIMIT: Duration = Duration::from_mins(3);

/// Builds an image with `version` in the file `/version`.
fn make(docker: &Docker, name: &str, version: &str) {
    let script = format!("echo {version} >/version");
    let maker = docker.run("maker", "busybox:latest", &["sh", "-c", &script]).unwrap();
    docker.call("POST", &format!("/containers/{maker}/wait"), None).unwrap();
    let (repository, tag) = name.rsplit_once(':').unwrap();
    let path = format!("/commit?container={maker}&repo={repository}&tag={tag}");
    docker.call("POST", &path, Some(&json!({}))).unwrap();
    docker.remove(&maker).unwrap();
}

/// Returns a definition with one replica of an image on each of these nodes.
fn definition(name: &str, image: &str, nodes: &str, more: &str) -> String {
    let (repository, tag) = image.rsplit_once(':').unwrap();
    let replicas = nodes.split(',').count();
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: copy, name: {name}}}\nspec:\n  \
         image: {repository}\n  tag: {tag}\n  replicas: {replicas}\n  \
         spread: {{spread: specific, agents: [{nodes}]}}\n  args: [sleep, '3600']\n  \
         stopSignal: SIGKILL\n{more}"
    )
}

/// Returns the `/version` of a container's image.
fn version(docker: &Docker, container: &str) -> String {
    let printed = docker.exec(container, &["cat", "/version"]);
    printed.map(|printed| printed.output.trim().to_owned()).unwrap_or_default()
}

fn has_containerd_store(docker: &Docker) -> bool {
    docker.call("GET", "/info", None).unwrap()["DriverStatus"].to_string().contains("containerd")
}

/// Runs `smrctl` with a line of input.
fn with_input(client: &Client, arguments: &[&str], input: &str) -> Output {
    let mut command = client.program("smrctl");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn an_image_that_one_node_has_runs_on_another() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    make(rig[1].docker(), "web:dev", "first");
    make(rig[1].docker(), "other:dev", "other");
    cluster[1].apply(&definition("web", "web:dev", "1, 2", "")).unwrap();
    assert_eq!(version(rig[2].docker(), "copy-web-2"), "first");
    let never = definition("never", "other:dev", "2", "  pullPolicy: Never\n");
    cluster[1].apply(&never).unwrap();
    assert_eq!(version(rig[2].docker(), "copy-never-1"), "other");
    let id =
        |docker: &Docker| docker.call("GET", "/images/web:dev/json", None).unwrap()["Id"].clone();
    assert_eq!(id(rig[1].docker()), id(rig[2].docker()));

    // The tag moves to another image on one host: the running image wins, and the conflict is
    // reported.
    let stray = "web:dev";
    rig[1].docker().call("POST", "/images/web:dev/tag?repo=kept&tag=1", None).unwrap();
    make(rig[1].docker(), stray, "second");
    let path = cluster[1].file("web.yaml", &definition("web", "web:dev", "1, 2, 3", "")).unwrap();
    let applied = cluster[1].smrctl(&["apply", &path, "--wait"]).unwrap();
    assert_eq!(applied.code, 0, "{}", applied.stderr);
    assert_eq!(version(rig[3].docker(), "copy-web-3"), "first");
    assert!(applied.stderr.contains("smrctl restart containers/copy/web"), "{}", applied.stderr);
}

#[test]
fn credentials_of_a_registry_are_kept_once_and_shown_to_nobody() {
    const PASSWORD: &str = "zq-login-password-7719";
    let Some(lab) = Lab::require() else { return };
    let Some(registry) = Registry::require(&lab, Some(("ci", PASSWORD))) else { return };
    let first = registry.push("login/app:1", "first").unwrap();
    let second = registry.push("login/app:2", "second").unwrap();
    let node = Node::start(&lab, "[telemetry]\nlog_level = \"debug\"\n").unwrap();
    let apply = |name: &str, image: &str| {
        let path = node.file("apply.yaml", &definition(name, image, "1", "")).unwrap();
        node.ok(&["apply", &path]).unwrap();
    };
    let until = |name: &str, what: &str, wanted: &dyn Fn(&Value) -> bool| {
        let seen = wait(&format!("`{name}`: {what}"), LIMIT, || {
            let text =
                node.ok(&["ps", "--output", "json"]).map_err(|error| format!("{error:#}"))?;
            let all: Value = serde_json::from_str(&text).unwrap();
            let found = all.as_array().unwrap().iter().find(|it| it["key"]["name"] == name);
            if found.is_some_and(wanted) { Ok(()) } else { Err(text) }
        });
        seen.unwrap_or_else(|error| panic!("{error:#}\nnode log:\n{}", node.log()));
    };
    let is_denied = |it: &Value| {
        let message = it["reason"]["message"].as_str().unwrap_or_default();
        it["state"] == "daemon_failure" && message.contains("access denied")
    };
    apply("one", &first);
    until("one", "denied without credentials", &is_denied);

    let login = ["registry", "login", "localhost:5000", "--username", "ci", "--password-stdin"];
    let wrong = with_input(&node, &login, "zq-mistake\n");
    assert!(!wrong.status.success(), "the registry is asked first: {wrong:?}");
    let right = with_input(&node, &login, &format!("{PASSWORD}\n"));
    assert!(right.status.success(), "{right:?}");
    until("one", "running", &|it| it["state"] == "running");
    assert_eq!(version(lab.docker(), "copy-one-1"), "first");
    let kept = node.ok(&["registry", "ls"]).unwrap();
    assert!(kept.contains("localhost:5000"), "{kept}");

    node.ok(&["registry", "logout", "localhost:5000"]).unwrap();
    apply("two", &second);
    until("two", "denied again", &is_denied);
    assert_ne!(node.smrctl(&["registry", "logout", "localhost:5000"]).unwrap().code, 0);

    // Docker's stored credentials are used without prompting.
    let home = node.dir().join("home/.docker");
    std::fs::create_dir_all(&home).unwrap();
    let config = lab.dir().join("registry/client/config.json");
    std::fs::copy(config, home.join("config.json")).unwrap();
    let taken = node.smrctl(&["registry", "login", "localhost:5000"]).unwrap();
    assert!(taken.code == 0 && taken.stderr.contains("using Docker's credentials"), "{taken:?}");
    until("two", "running", &|it| it["state"] == "running");

    let mut shown = vec![format!("{wrong:?}{right:?}{taken:?}"), kept, node.log()];
    for arguments in [
        &["ps", "--output", "json"][..],
        &["list", "httpauth", "--output", "json"],
        &["get", "httpauth/registries/localhost_5000"],
        &["inspect", "containers/copy/copy-one-1"],
        &["trace", "containers/copy/copy-one-1"],
        &["events", "--no-follow"],
        &["image", "ls", "--output", "json"],
    ] {
        shown.push(node.ok(arguments).unwrap());
    }
    for text in &shown {
        assert!(!text.contains(PASSWORD) && !text.contains("zq-mistake"), "it is shown in: {text}");
    }
}

#[test]
fn a_pushed_image_runs_everywhere_and_a_newer_one_after_a_restart() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    // The third host, which runs no replicas, acts as the user's Docker.
    let own = rig[3].docker();
    let push = |version: &str| {
        make(own, "web:dev", version);
        let mut command = cluster[1].program("smrctl");
        command.env("DOCKER_HOST", format!("unix://{}", own.socket().display()));
        let done = command.args(["image", "push", "web:dev"]).output().unwrap();
        let printed = format!(
            "{}{}",
            String::from_utf8_lossy(&done.stdout),
            String::from_utf8_lossy(&done.stderr)
        );
        assert!(done.status.success(), "{printed}");
        let image = own.call("GET", "/images/web:dev/json", None).unwrap();
        assert_eq!(image["RepoTags"], json!(["web:dev"]), "a temporary tag has stayed");
        own.call("DELETE", "/images/web:dev?force=true", None).unwrap();
        printed
    };
    let printed = push("first");
    assert!(printed.contains("sending 1 of 2 layers"), "busybox is there already: {printed}");
    cluster[2].apply(&definition("web", "web:dev", "1, 2", "")).unwrap();
    let versions = || {
        [(1, "copy-web-1"), (2, "copy-web-2")].map(|(host, name)| version(rig[host].docker(), name))
    };
    assert_eq!(versions(), ["first", "first"]);

    let since = jiff::Timestamp::now();
    let printed = push("second");
    assert!(printed.contains("containers/copy/web keeps running"), "{printed}");
    assert_eq!(versions(), ["first", "first"], "nothing is rolled out by itself");
    cluster[1].ok(&["restart", "containers/copy/web"]).unwrap();
    wait("the second image on both nodes", LIMIT, || match versions() {
        versions if versions == ["second", "second"] => Ok(()),
        versions => Err(format!("{versions:?}")),
    })
    .unwrap();
    // `smrctl` does not share the loopback of the third host, so that one has to export.
    for host in rig.hosts()[..2].iter().filter(|it| has_containerd_store(it.docker())) {
        let times = [since, jiff::Timestamp::now()].map(|it| it.to_string());
        let events = ["events", "--since", &times[0], "--until", &times[1], "-f", "event=save"];
        let events = host.docker_cli().args(events).output().unwrap();
        assert!(events.status.success() && events.stdout.is_empty(), "an export: {events:?}");
    }

    let list: Value =
        serde_json::from_str(&cluster[2].ok(&["image", "ls", "--output", "json"]).unwrap())
            .unwrap();
    let items = list["items"].as_array().unwrap();
    let web = items.iter().find(|it| it["image"] == "web:dev" && it["pushed"].is_string()).unwrap();
    assert!(web["nodes"].as_array().unwrap().len() >= 2, "{list}");
}

#[test]
fn a_release_uses_the_login_of_its_path_and_moves_after_that_has_expired() -> anyhow::Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    // Each host has its own `localhost:5000`, and the second refuses the token.
    let registries = [(1, "token"), (2, "newer")]
        .map(|(host, token)| Registry::require(&rig[host], Some(("ci", token))));
    let [Some(registry), Some(_refusing)] = &registries else { return Ok(()) };
    let image = registry.push("shop/app:v1", "first")?;
    let cluster = Cluster::form(&rig, "")?;
    for (scope, token) in [("localhost:5000/shop", "token"), ("localhost:5000", "another")] {
        let login =
            ["registry", "login", scope, "--username", "ci", "--password-stdin", "--no-check"];
        assert!(with_input(&cluster[1], &login, token).status.success());
    }
    cluster[1].apply(&definition("web", &image, "1", ""))?;
    cluster[1].apply(&definition("web", &image, "2", ""))?;
    assert_eq!(version(rig[2].docker(), "copy-web-1"), "first");
    Ok(())
}
