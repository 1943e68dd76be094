//! GitOps end to end, from real Git servers to running containers.

use std::{process::Command, time::Duration};

use serde_json::Value;
use smr_integration::{
    Client, Cluster, GitRepository, GitServer, LOGIN, Lab, Node, Registry, Rig, wait,
};

const LIMIT: Duration = Duration::from_mins(1);

/// Returns the definition of one sleeping replica.
fn busybox(name: &str, env: &str) -> String {
    format!(
        "kind: containers\nmeta:\n  group: example\n  name: {name}\nspec:\n  image: busybox   # small\n  \
         tag: latest\n  envs: ['SAY={env}']\n  stopSignal: SIGKILL\n  args: [sleep, '3600']\n"
    )
}

fn gitops(name: &str, address: &str, more: &str) -> String {
    format!(
        "kind: gitops\nmeta: {{group: examples, name: {name}}}\nspec:\n  repoURL: {address}\n  \
         revision: main\n  poolingInterval: 1s\n{more}"
    )
}

fn apply(node: &Node<'_>, yaml: &str) -> String {
    let path = node.file("apply.yaml", yaml).unwrap();
    node.ok(&["apply", &path]).unwrap()
}

fn view(node: &Node<'_>, name: &str) -> Value {
    let text = node.ok(&["gitops", "--output", "json"]).unwrap();
    let all: Value = serde_json::from_str(&text).unwrap();
    let found = all.as_array().unwrap().iter().find(|it| it["key"]["name"] == name);
    found.cloned().unwrap_or(Value::Null)
}

/// Waits until the repository's view satisfies `wanted`.
#[track_caller]
fn wait_for(node: &Node<'_>, name: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let found = wait(&format!("{name}: {what}"), LIMIT, || {
        let view = view(node, name);
        if wanted(&view) { Ok(view) } else { Err(view["status"].to_string()) }
    });
    found.unwrap_or_else(|error| panic!("{error:#}\nnode log:\n{}", node.log()))
}

#[track_caller]
fn wait_state(node: &Node<'_>, name: &str, state: &str) -> Value {
    wait_for(node, name, state, |view| view["status"]["state"] == state)
}

/// Waits until these containers are running, each with its `SAY` value.
#[track_caller]
fn wait_running(node: &Node<'_>, lab: &Lab, wanted: &[(&str, &str)]) {
    let running = || -> Result<(), String> {
        let mut found = Vec::new();
        for container in node.containers("example-").map_err(|error| format!("{error:#}"))? {
            let message = lab.docker().exec(&container.id, &["sh", "-c", "echo $SAY"]);
            let message =
                message.map(|message| message.output.trim().to_owned()).unwrap_or_default();
            found.push((container.name, message));
        }
        found.sort();
        let is_same = found.len() == wanted.len()
            && found
                .iter()
                .zip(wanted)
                .all(|((name, message), (wanted, word))| name == wanted && message == word);
        if is_same { Ok(()) } else { Err(format!("{found:?}")) }
    };
    let running = wait(&format!("{wanted:?} to run"), LIMIT, running);
    running.unwrap_or_else(|error| panic!("{error:#}\nnode log:\n{}", node.log()));
}

fn with_server(test: impl FnOnce(&Lab, &Node<'_>, &GitServer<'_>, &GitRepository)) {
    let Some(lab) = Lab::require() else { return };
    let launch = |program: &str| lab.command(program);
    let Some(server) = GitServer::require(lab.dir(), &launch) else { return };
    let repository = server.repository("app").unwrap();
    let node = Node::start(&lab, "").unwrap();
    test(&lab, &node, &server, &repository);
}

mod main_flow {
    use super::*;

    #[test]
    fn a_repository_is_kept_applied() {
        with_server(|lab, node, server, repository| {
            let (a, b) = (busybox("a", "one"), busybox("b", "one"));
            repository.commit("First", &[("a.yaml", &a), ("b.yaml", &b)]).unwrap();
            let key = server.key().unwrap().replace('\n', "\n    ");
            let certkey = format!(
                "kind: certkey\nmeta: {{group: examples, name: key}}\nspec:\n  privateKey: |\n    {key}\n---\n"
            );
            let more = "  automaticSync: true\n  certKeyRef: {group: examples, name: key}\n";
            apply(node, &(certkey + &gitops("auto", &server.ssh(repository), more)));
            wait_state(node, "auto", "insync");
            wait_running(node, lab, &[("example-a-1", "one"), ("example-b-1", "one")]);

            // Objects that a user changes or removes are restored.
            let message = node
                .smrctl(&["apply", &node.file("a.yaml", &busybox("a", "me")).unwrap()])
                .unwrap();
            assert!(
                message.stderr.contains("is managed by `gitops/examples/auto`"),
                "{}",
                message.stderr
            );
            let message = node.smrctl(&["remove", "containers/example/b"]).unwrap();
            assert!(
                message.stderr.contains("will be recreated by the next sync"),
                "{}",
                message.stderr
            );
            wait_running(node, lab, &[("example-a-1", "one"), ("example-b-1", "one")]);

            // An error in one file changes nothing and is reported with its location.
            let wrong = b.replace("envs:", "enviroment: 1\n  replicas: x\n  envs:");
            let changed = busybox("a", "two");
            repository.commit("Wrong", &[("a.yaml", &changed), ("b.yaml", &wrong)]).unwrap();
            let view = wait_state(node, "auto", "definitions_invalid");
            let mistakes = view["status"]["mistakes"].to_string();
            assert!(
                mistakes.contains("b.yaml:") && mistakes.contains("spec.replicas"),
                "{mistakes}"
            );
            node.ok(&["remove", "containers/example/b"]).unwrap();
            wait_running(node, lab, &[("example-a-1", "one"), ("example-b-1", "one")]);

            // After the fix, objects deleted from the repository are removed and new ones are created.
            let c = busybox("c", "one");
            repository.commit("Right", &[("b.yaml", ""), ("c.yaml", &c)]).unwrap();
            wait_running(node, lab, &[("example-a-1", "two"), ("example-c-1", "one")]);
            wait_state(node, "auto", "insync");

            // Removing the `gitops` object also removes the objects it created.
            node.ok(&["remove", "gitops/examples/auto"]).unwrap();
            wait_running(node, lab, &[]);
            assert!(!node.log().contains("PRIVATE KEY"), "a key is in the log");
        });
    }
}

#[test]
fn a_repository_is_applied_on_manual_sync() {
    with_server(|lab, node, server, repository| {
        let pack = "name: plain\nversion: 1.0.0\n";
        let file = "packs/plain/definitions/busybox.yaml";
        let first = repository
            .commit("First", &[("packs/plain/Pack.yaml", pack), (file, &busybox("busybox", "one"))])
            .unwrap();
        let more = "  directoryPath: packs/plain\n  httpAuthRef: {group: examples, name: login}\n";
        let login = format!(
            "kind: httpauth\nmeta: {{group: examples, name: login}}\nspec: {{username: {}, password: {}}}\n---\n",
            LOGIN.0, LOGIN.1
        );
        let message =
            apply(node, &(login + &gitops("plain-manual", &server.http(repository), more)));
        assert!(message.contains("object proposed for apply: gitops"), "{message}");
        wait_state(node, "plain-manual", "drifted");
        let table = node.ok(&["ps", "gitops"]).unwrap();
        let row = table.lines().last().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(row, "gitops/examples/plain-manual main Never synced false drifted");
        assert!(node.containers("example-").unwrap().is_empty());

        let message =
            node.ok(&["gitops", "sync", "gitops/examples/plain-manual", "--wait"]).unwrap();
        assert_eq!(
            message.trim(),
            "proposed for action: simplecontainer.io/v1/event/gitops/examples/plain-manual"
        );
        wait_running(node, lab, &[("example-busybox-1", "one")]);
        let table = node.ok(&["ps", "gitops"]).unwrap();
        assert!(table.contains(&first[..7]) && table.contains("insync"), "{table}");
        node.ok(&["events", "--wait", "insync", "--resource", "gitops/examples/plain-manual"])
            .unwrap();
        let table = node.ok(&["gitops", "definitions", "gitops/examples/plain-manual"]).unwrap();
        assert!(
            table.contains("containers/example/busybox") && table.contains("InSync"),
            "{table}"
        );
        assert!(node.ok(&["gitops", "repositories"]).unwrap().contains(&server.http(repository)));

        // A new commit is detected but not applied.
        repository.commit("Second", &[(file, &busybox("busybox", "two"))]).unwrap();
        wait_state(node, "plain-manual", "drifted");
        let diff =
            node.ok(&["gitops", "diff", "gitops/examples/plain-manual", "--reveal"]).unwrap();
        assert!(
            diff.contains("~ containers/example/busybox") && diff.contains("SAY=two"),
            "{diff}"
        );
        wait_running(node, lab, &[("example-busybox-1", "one")]);
        node.ok(&["sync", "gitops/examples/plain-manual", "--wait"]).unwrap();
        wait_running(node, lab, &[("example-busybox-1", "two")]);
        let history = node.ok(&["gitops", "history", "gitops/examples/plain-manual"]).unwrap();
        assert!(history.contains("Second") && history.contains("First"), "{history}");

        // A removed object is reported as drift but not recreated.
        node.ok(&["remove", "containers/example/busybox"]).unwrap();
        wait_state(node, "plain-manual", "drifted");
        wait_running(node, lab, &[]);
        let log = node.log();
        assert!(!log.contains(LOGIN.1), "a password is in the log");
    });
}

#[test]
fn running_containers_are_kept_when_a_repository_takes_them_over() {
    with_server(|lab, node, _, repository| {
        let text = busybox("a", "one");
        apply(node, &text);
        wait_running(node, lab, &[("example-a-1", "one")]);
        let before = node.containers("example-").unwrap().remove(0).id;
        repository.commit("First", &[("a.yaml", &text)]).unwrap();
        let address = format!("file://{}", repository.bare().display());
        apply(node, &gitops("local", &address, "  automaticSync: true\n"));
        wait_state(node, "local", "insync");
        // A later commit applies without recreating the adopted container.
        repository
            .commit("Second", &[("a.yaml", &text), ("b.yaml", &busybox("b", "one"))])
            .unwrap();
        wait_running(node, lab, &[("example-a-1", "one"), ("example-b-1", "one")]);
        assert_eq!(node.containers("example-a").unwrap().remove(0).id, before);
    });
}

#[test]
fn a_definition_is_changed_in_its_source_repository() {
    with_server(|lab, node, _, repository| {
        let text = format!("# Ours\n{}---\n{}", busybox("a", "one"), busybox("b", "one"));
        repository.commit("First", &[("deploy/all.yaml", &text)]).unwrap();
        let address = format!("file://{}", repository.bare().display());
        apply(node, &gitops("local", &address, "  directoryPath: deploy\n  automaticSync: true\n"));
        wait_running(node, lab, &[("example-a-1", "one"), ("example-b-1", "one")]);
        let patch = "spec: {envs: [SAY=two], replicas: 2}";
        let message = node
            .ok(&["gitops", "commit", "gitops/examples/local", "containers/example/b", patch])
            .unwrap();
        assert!(
            message.starts_with("deploy/all.yaml: containers/example/b is committed as "),
            "{message}"
        );
        let (head, tail) = text.split_at(text.rfind("  envs").unwrap());
        let tail = tail.replace("'SAY=one'", "'SAY=two'") + "  replicas: 2\n";
        assert_eq!(repository.show("deploy/all.yaml").unwrap(), format!("{head}{tail}"));
        let log = repository
            .git(&["fetch", "-q"])
            .and_then(|_| repository.git(&["log", "-1", "origin/main", "--format=%an <%ae> %s"]));
        assert_eq!(
            log.unwrap().trim(),
            "simplecontainer-bot <bot@simplecontainer.io> applied patch on the definition containers/example/b"
        );
        let all = [("example-a-1", "one"), ("example-b-1", "two"), ("example-b-2", "two")];
        wait_running(node, lab, &all);
        let refused = node
            .smrctl(&["gitops", "commit", "gitops/examples/local", "containers/example/c", patch])
            .unwrap();
        assert!(
            refused.code != 0 && refused.stderr.contains("definition not found"),
            "{}",
            refused.stderr
        );
    });
}

#[test]
fn an_app_of_apps_is_applied_and_removed_as_a_whole() {
    with_server(|lab, node, _, repository| {
        let address = format!("file://{}", repository.bare().display());
        let child = |name: &str, auto: bool| {
            let more = format!("  directoryPath: {name}\n  automaticSync: {auto}\n");
            gitops(name, &address, &more)
        };
        let files = [
            ("apps/auto.yaml", child("plain-auto", true)),
            ("apps/manual.yaml", child("plain-manual", false)),
            ("plain-auto/busybox.yaml", busybox("busybox", "auto")),
            ("plain-manual/busybox.yaml", busybox("busybox", "manual")),
        ];
        let files: Vec<(&str, &str)> =
            files.iter().map(|(name, text)| (*name, text.as_str())).collect();
        repository.commit("First", &files).unwrap();
        apply(
            node,
            &gitops("app-of-apps", &address, "  directoryPath: apps\n  automaticSync: true\n"),
        );
        wait_running(node, lab, &[("example-busybox-1", "auto")]);
        wait_state(node, "plain-auto", "insync");
        wait_state(node, "app-of-apps", "insync");
        // The object stays with its first owner.
        wait_state(node, "plain-manual", "definitions_invalid");
        node.ok(&["remove", "gitops/examples/app-of-apps", "--wait"]).unwrap();
        wait_running(node, lab, &[]);
        let gone = wait("all to be gone", LIMIT, || {
            let left =
                node.ok(&["list", "--output", "name"]).map_err(|error| format!("{error:#}"))?;
            if left.contains("gitops") || left.contains("containers") { Err(left) } else { Ok(()) }
        });
        gone.unwrap();
    });
}

#[test]
fn one_file_bootstraps_a_machine_from_a_repository() {
    let Some(lab) = Lab::require() else { return };
    let launch = |program: &str| lab.command(program);
    let Some(server) = GitServer::require(lab.dir(), &launch) else { return };
    let repository = server.repository("app").unwrap();
    repository.commit("First", &[("deploy/a.yaml", &busybox("a", "one"))]).unwrap();
    let file = |name: &str, text: &str| {
        let path = lab.dir().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let config = format!(
        "[gitops]\nrepository = \"{}\"\ndirectory = \"deploy\"\nuser = \"{}\"\npassword_file = \"{}\"\n\
         webhook_listen = [\"127.0.0.1:9444\"]\nwebhook_secret_file = \"{}\"\n",
        server.http(&repository),
        LOGIN.0,
        file("token", LOGIN.1),
        file("secret", "hook\n"),
    );
    let node = Node::start(&lab, &config).unwrap();
    wait_running(&node, &lab, &[("example-a-1", "one")]);
    wait_state(&node, "main", "insync");

    // Polling takes up to six minutes; a webhook triggers a fetch sooner.
    let second = repository.commit("Second", &[("deploy/a.yaml", &busybox("a", "two"))]).unwrap();
    let body = format!(
        "{{\"ref\":\"refs/heads/main\",\"repository\":{{\"clone_url\":\"{}\"}}}}",
        server.http(&repository)
    );
    let tell = |secret: &str| {
        let header = format!("X-Gitlab-Token: {secret}");
        lab.curl(&["-s", "-d", &body, "-H", &header, "http://127.0.0.1:9444/"]).unwrap()
    };
    assert!(tell("wrong").contains("not signed"));
    assert_eq!(tell("hook"), "{\"refreshed\":[\"gitops/smr/main\"]}");
    wait_running(&node, &lab, &[("example-a-1", "two")]);
    let view = wait_state(&node, "main", "insync");
    assert_eq!(view["status"]["synced"]["commit"]["id"], second.as_str());
}

#[test]
fn a_pack_travels_through_a_registry() {
    let Some(lab) = Lab::require() else { return };
    let Some(_registry) = Registry::require(&lab, None) else { return };
    let node = Node::start(&lab, "").unwrap();
    let dir = lab.dir().join("packs");
    std::fs::create_dir_all(&dir).unwrap();
    let smrctl = |arguments: &[&str]| {
        let done = node.program("smrctl").current_dir(&dir).args(arguments).output().unwrap();
        let message = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(done.status.success(), "{arguments:?}: {message}");
        message
    };
    assert_eq!(smrctl(&["pack", "init", "shop"]), "pack created\n");
    let file = dir.join("shop/definitions/web.yaml");
    std::fs::write(file, busybox("web", "{{ .say }}")).unwrap();
    let packed = Command::new("tar").current_dir(&dir).args(["czf", "shop.tgz", "shop"]).status();
    assert!(packed.unwrap().success());
    std::fs::write(dir.join("word"), "from a file\n").unwrap();
    let message = smrctl(&["template", "shop.tgz", "--set-file", "say=word"]);
    assert!(message.contains("SAY=from a file"), "{message}");
    let message = smrctl(&["pack", "push", "localhost:5000/team/shop"]);
    assert!(message.contains("pack pushed successfully"), "{message}");
    assert!(smrctl(&["pack", "ls", "localhost:5000/team/shop"]).contains("0.0.1"));
    smrctl(&["apply", "oci://localhost:5000/team/shop:0.0.1", "--set", "say=hello"]);
    wait_running(&node, &lab, &[("example-web-1", "hello")]);
}

/// Runs a command in `dir` and returns whether it succeeded, and its combined output.
fn run(command: &mut Command, dir: &std::path::Path) -> (bool, String) {
    let done = command.current_dir(dir).output().unwrap();
    let message = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    (done.status.success(), message)
}

#[test]
fn a_cluster_that_requires_signatures_rejects_other_packs() {
    let Some(lab) = Lab::require() else { return };
    let Some(_registry) = Registry::require(&lab, Some(LOGIN)) else { return };
    let dir = lab.dir().join("packs");
    std::fs::create_dir_all(&dir).unwrap();
    for line in [
        "openssl ecparam -name prime256v1 -genkey -noout -out team.key",
        "openssl ec -in team.key -pubout -out team.pub",
        "openssl ecparam -name prime256v1 -genkey -noout -out other.key",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let (is_done, message) = run(Command::new(words[0]).args(&words[1..]), &dir);
        assert!(is_done, "{line}: {message}");
    }
    let config = format!(
        "[packs]\nrequire_signature = true\ntrusted_keys = [\"{}\"]\n",
        dir.join("team.pub").display()
    );
    let node = Node::start(&lab, &config).unwrap();
    let smrctl = |arguments: &[&str]| run(node.program("smrctl").args(arguments), &dir);
    let login = format!(
        "printf {} | {} pack login localhost:5000 --username {} --password-stdin",
        LOGIN.1,
        node.dir().join("bin/smrctl").display(),
        LOGIN.0
    );
    let mut shell = lab.command("sh");
    shell.args(["-c", &login]).env("HOME", node.dir().join("home"));
    let (is_done, message) = run(&mut shell, &dir);
    assert!(is_done, "{message}");
    assert!(smrctl(&["pack", "init", "shop"]).0);
    let file = dir.join("shop/definitions/web.yaml");
    std::fs::write(&file, busybox("web", "{{ .say }}")).unwrap();
    std::fs::write(dir.join("shop/definitions/variables.yaml"), "say: hello\n").unwrap();

    let take = ["apply", "oci://localhost:5000/team/shop:0.0.1", "--set", "say=you"];
    let push = ["pack", "push", "localhost:5000/team/shop"];
    assert!(smrctl(&push).0);
    let (is_done, message) = smrctl(&take);
    assert!(!is_done && message.contains("is not signed, but node"), "{message}");
    let other = [&push[..], &["--sign", "other.key"]].concat();
    assert!(smrctl(&other).0);
    let (is_done, message) = smrctl(&take);
    assert!(!is_done && message.contains("is signed only with untrusted keys"), "{message}");
    assert!(node.containers("example-").unwrap().is_empty());
    let ours = [&push[..], &["--sign", "team.key"]].concat();
    assert!(smrctl(&ours).0);
    let (is_done, message) = smrctl(&take);
    assert!(is_done && message.contains("object proposed for apply: containers"), "{message}");
    wait_running(&node, &lab, &[("example-web-1", "you")]);
    assert!(smrctl(&["remove", "containers/example/web"]).0);

    // The same pack, kept applied by the cluster.
    let login = format!(
        "kind: httpauth\nmeta: {{group: examples, name: login}}\nspec: {{username: {}, password: {}}}\n---\n",
        LOGIN.0, LOGIN.1
    );
    let object = gitops(
        "pack",
        "oci://localhost:5000/team/shop",
        "  automaticSync: true\n  httpAuthRef: {group: examples, name: login}\n",
    );
    apply(&node, &(login + &object.replace("revision: main", "revision: 0.0.1")));
    wait_running(&node, &lab, &[("example-web-1", "hello")]);
    std::fs::write(&file, busybox("web", "new")).unwrap();
    assert!(smrctl(&push).0);
    let view = wait_state(&node, "pack", "git_invalid");
    assert!(view["status"]["reason"]["message"].to_string().contains("is not signed"), "{view}");
    wait_running(&node, &lab, &[("example-web-1", "hello")]);
    assert!(smrctl(&ours).0);
    wait_state(&node, "pack", "insync");
    wait_running(&node, &lab, &[("example-web-1", "new")]);
    assert!(!node.log().contains(LOGIN.1), "a password is in the log");
}

#[test]
fn legacy_commands_behave_the_same() {
    with_server(|lab, node, _, repository| {
        let waits = "kind: containers\nmeta: {group: mysql, name: mysql}\nspec:\n  image: busybox\n  tag: latest\n  \
                     stopSignal: SIGKILL\n  args: [sleep, '3600']\n  ports: [{container: '3306'}]\n  readiness: \
                     [{command: [test, -e, /tmp/ready], timeout: 300s}]\n";
        let web = "kind: containers\nmeta: {group: nginx, name: nginx}\nspec:\n  image: busybox\n  tag: latest\n  \
                   stopSignal: SIGKILL\n  args: [sleep, '3600']\n  ports: [{container: '80'}, {container: '443'}]\n  \
                   dependencies: [{group: mysql, name: '*', timeout: 300s}]\n";
        let files = [
            ("a.yaml", busybox("busybox", "one")),
            ("b.yaml", waits.into()),
            ("c.yaml", web.into()),
        ];
        let files = files.each_ref().map(|(name, text)| (*name, text.as_str()));
        let first = repository.commit("First", &files).unwrap();
        let address = format!("file://{}", repository.bare().display());
        let smr = |arguments: &[&str]| {
            let (is_done, message) = run(node.program("smr").args(arguments), node.dir());
            assert!(is_done, "{arguments:?}: {message}");
            message
        };
        let rows = |text: &str| -> Vec<String> {
            let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
            text.lines().map(words).collect()
        };
        let path = node.file("apply.yaml", &gitops("plain-manual", &address, "")).unwrap();
        assert!(smr(&["apply", &path]).contains("object applied: gitops"));
        wait_state(node, "plain-manual", "drifted");
        let table = rows(&smr(&["ps", "gitops"]));
        assert_eq!(table[0], "RESOURCE REPOSITORY REVISION SYNCED AUTO STATE STATUS");
        let row = table.last().unwrap();
        assert!(row.starts_with("gitops/examples/plain-manual file://"), "{row}");
        assert!(row.ends_with("main Never synced false Drifted drifted"), "{row}");

        smr(&["sync", "gitops/examples/plain-manual"]);
        wait_state(node, "plain-manual", "insync");
        let row = rows(&smr(&["ps", "gitops"])).pop().unwrap();
        assert!(row.ends_with(&format!("main {} false InSync insync", &first[..7])), "{row}");
        let wanted = [
            "containers/example/example-busybox-1 - - running (docker) running (",
            "containers/mysql/mysql-mysql-1 3306 - running (docker) readiness_check (",
            "containers/nginx/nginx-nginx-1 80, 443 mysql.* - depends_checking (",
        ];
        let shown = wait("the three states", LIMIT, || {
            let table = rows(&smr(&["ps"]));
            let is_shown = |row: &&str| table.iter().any(|line| line.contains(row));
            if wanted.iter().all(is_shown) { Ok(table) } else { Err(table.join("\n")) }
        });
        assert_eq!(shown.unwrap()[0], "NODE RESOURCE PORTS DEPS ENGINE STATE SMR STATE");
        let ready = &node.containers("mysql-").unwrap()[0].id;
        lab.docker().exec(ready, &["touch", "/tmp/ready"]).unwrap();
        wait("nginx to run", LIMIT, || {
            let table = smr(&["ps"]);
            let row = table.lines().find(|line| line.contains("nginx-nginx-1")).unwrap_or_default();
            if row.contains(" running (docker)") { Ok(()) } else { Err(table) }
        })
        .unwrap();

        let text = smr(&["get", "gitops/examples/plain-manual"]);
        assert!(text.starts_with("{\n  \"kind\": \"gitops\",\n  \"prefix\": "), "{text}");
        let object: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (&object["spec"]["revision"], &object["spec"]["repoURL"]),
            (&"main".into(), &address.into())
        );
        let state = &object["state"]["gitops"];
        assert_eq!(
            (&state["state"], &state["drifted"]),
            (&"insync".into(), &false.into()),
            "{text}"
        );
        assert_eq!(state["commit"], first.as_str());
        // The printed output can be applied again.
        let printed = node.file("printed.json", &text).unwrap();
        assert!(smr(&["apply", &printed]).contains("object applied: gitops"));
        let message = smr(&["remove", &path]);
        assert!(message.contains("object removed: gitops"), "{message}");
        wait_running(node, lab, &[]);
    });
}

#[test]
fn another_leader_finishes_what_one_has_begun() {
    let Some(rig) = Rig::require(3) else { return };
    let here = |program: &str| Command::new(program);
    let Some(server) = GitServer::require(rig.dir(), &here) else { return };
    let repository = server.repository("app").unwrap();
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let text = |value: u32| -> String {
        let one = |index: u32| {
            format!(
                "kind: configuration\nmeta: {{group: g, name: c{index}}}\nspec: {{data: {{k: '{value}'}}}}\n---\n"
            )
        };
        (1..=60).map(one).collect()
    };
    repository.commit("First", &[("all.yaml", &text(0))]).unwrap();
    let address = format!("file://{}", repository.bare().display());
    cluster[1].apply(&gitops("app", &address, "  automaticSync: true\n")).unwrap();
    let synced = |by: &Client, commit: &str| {
        let found = wait(&format!("{commit} to be synced"), LIMIT, || {
            let message =
                by.ok(&["gitops", "--output", "json"]).map_err(|error| format!("{error:#}"))?;
            let view: Value = serde_json::from_str(&message).map_err(|error| error.to_string())?;
            let status = &view[0]["status"];
            let is_done = status["state"] == "insync" && status["synced"]["commit"]["id"] == commit;
            if is_done { Ok(()) } else { Err(status.to_string()) }
        });
        found.unwrap();
    };
    let first = repository.git(&["rev-parse", "HEAD"]).unwrap();
    synced(&cluster[2], first.trim());
    let leader = cluster.leader(1).unwrap();
    let other = if leader == 1 { 2 } else { 1 };
    let second = repository.commit("Second", &[("all.yaml", &text(1))]).unwrap();
    cluster[other].ok(&["gitops", "refresh", "gitops/examples/app"]).unwrap();
    cluster.node(leader).kill().unwrap();
    synced(&cluster[other], &second);
    let objects = cluster[other].ok(&["list", "configuration", "--output", "json"]).unwrap();
    let objects: Value = serde_json::from_str(&objects).unwrap();
    let generations: Vec<u64> =
        objects.as_array().unwrap().iter().filter_map(|it| it["generation"].as_u64()).collect();
    assert_eq!(generations, [2; 60], "something was applied twice, or not at all");
}

#[test]
fn waiting_for_a_repository_reports_its_errors_warnings_and_failed_releases() {
    with_server(|_, node, _, repository| {
        let address = format!("file://{}", repository.bare().display());
        let file =
            node.file("git.yaml", &gitops("shop", &address, "  automaticSync: true\n")).unwrap();
        for (fields, code, expected) in [
            ("imag: busybox", 1, "imag"),
            ("image: busybox, init: true, command: 'sleep 600 ${UNSET}'", 0, "UNSET"),
            ("image: busybox, command: 'false'", 1, "release 1 still serves"),
        ] {
            let text = format!("name: shop\nservices: {{web: {{{fields}}}}}");
            repository.commit("Change", &[("compose.yaml", &text)]).unwrap();
            let applied = node.smrctl(&["apply", &file, "--wait", "--monitor=5s"]).unwrap();
            assert!(applied.code == code && applied.stderr.contains(expected), "{applied:?}");
        }
        wait("the failure in the status", Duration::from_mins(1), || {
            let status = node.ok(&["gitops", "-o", "json"]).unwrap();
            if status.contains("ReleaseFailed") { Ok(()) } else { Err(status) }
        })
        .unwrap();
    });
}

#[test]
fn commits_reshape_a_directory_of_the_images_user_and_a_failed_rename_keeps_the_service() {
    with_server(|lab, node, _, repository| {
        let docker = |line: &[&str]| lab.docker_cli().args(line).output().unwrap();
        docker(&["create", "--name", "maker", "--user", "1000", "busybox", "true"]);
        docker(&["commit", "maker", "user:1"]);
        let address = format!("file://{}", repository.bare().display());
        node.apply(&gitops("shop", &address, "")).unwrap();
        let text = "name: shop\nservices: {web: {image: 'user:1', command: sleep 600, stop_signal: SIGKILL, \
                    volumes: ['./html:/data'], x-backup: {to: ops/none}}}";
        let sync = |files: &[(&str, &str)]| {
            repository.commit("Change", files).unwrap();
            node.smrctl(&["gitops", "sync", "gitops/examples/shop", "--wait"]).unwrap()
        };
        let is_writable = |path: &str| {
            wait(path, Duration::from_mins(1), || {
                let script = format!("grep page /data/{path} && touch /data/{path} /data/upload");
                let done = docker(&["exec", "shop-web-1", "sh", "-c", &script]);
                if done.status.success() { Ok(()) } else { Err(format!("{done:?}")) }
            })
            .unwrap();
        };
        sync(&[("compose.yaml", text), ("html/docs", "page")]);
        is_writable("docs");
        for (old, new) in [("docs", "docs/index"), ("docs/index", "docs")] {
            repository.git(&["rm", &format!("html/{old}")]).unwrap();
            sync(&[(&format!("html/{new}"), "page")]);
            is_writable(new);
        }
        let renamed = text.replace("web:", "site:").replace("user:1", "127.0.0.1:1/typo");
        let refused = sync(&[("compose.yaml", &renamed)]);
        assert!(refused.code == 1 && refused.stderr.contains("is kept"), "{refused:?}");
        is_writable("docs");
        node.ok(&["stop", "shop/web"]).unwrap();
        let said = sync(&[("compose.yaml", &text.replace("600", "601"))]).stderr;
        assert!(said.contains("stays stopped") && said.contains("will fail until"), "{said}");
    });
}
