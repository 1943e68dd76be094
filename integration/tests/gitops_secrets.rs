//! Repository credentials and encrypted repository content never appear in any output.

use std::{fs, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use smr_integration::{GitServer, Lab, Node, Registry, SOPS_KEY, sops_encrypt, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Unique secret values, each with a description.
#[derive(Default)]
struct Secrets(Vec<(&'static str, String)>);

impl Secrets {
    fn new_one(&mut self, what: &'static str) -> String {
        let random = fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap();
        let secret = format!("zq{}", random.trim().replace('-', ""));
        self.0.push((what, secret.clone()));
        secret
    }

    /// Asserts that `text` contains none of the secrets.
    #[track_caller]
    fn check(&self, place: &str, text: &str) {
        for (what, secret) in &self.0 {
            if let Some(at) = text.find(secret.as_str()) {
                let begin = text[..at].rfind('\n').map_or(0, |begin| begin + 1);
                let line = text[begin..].lines().next().unwrap_or_default();
                panic!(
                    "{place} shows the {what}:\n{}",
                    line.chars().take(2000).collect::<String>()
                );
            }
        }
    }
}

fn configuration(name: &str, value: &str) -> String {
    format!(
        "kind: configuration\nmeta:\n  group: shop\n  name: {name}\nspec:\n  data:\n    k: {value}\n"
    )
}

fn indented(text: &str) -> String {
    text.trim_end().replace('\n', "\n    ")
}

/// Checks all repository-related output for secrets.
#[track_caller]
fn show_all(lab: &Lab, node: &Node<'_>, secrets: &Secrets) {
    for format in ["json", "yaml", "wide"] {
        for command in [
            "gitops",
            "gitops repositories",
            "ps gitops",
            "list gitops",
            "list httpauth",
            "list certkey",
        ] {
            let arguments: Vec<&str> = command.split(' ').chain(["--output", format]).collect();
            secrets.check(&format!("{command} --output {format}"), &node.ok(&arguments).unwrap());
        }
        for name in ["http", "ssh", "wrong", "token", "pack"] {
            let resource = format!("gitops/shop/{name}");
            for command in ["definitions", "diff", "history"] {
                let message =
                    node.smrctl(&["gitops", command, &resource, "--output", format]).unwrap();
                assert_eq!(message.code, 0, "{}", message.stderr);
                let place = format!("gitops {command} {resource} --output {format}");
                secrets.check(&place, &(message.stdout + &message.stderr));
            }
            if format != "wide" {
                for command in ["get", "inspect"] {
                    let message = node.ok(&[command, &resource, "--output", format]).unwrap();
                    secrets.check(&format!("{command} {resource} --output {format}"), &message);
                }
            }
        }
    }
    secrets.check("events", &node.ok(&["events", "--past", "--output", "json"]).unwrap());
    let metrics = lab.curl(&["-sf", "http://127.0.0.1:9443/metrics"]).unwrap();
    assert!(metrics.contains("smr_gitops_state"), "{metrics}");
    secrets.check("the metrics", &metrics);
    secrets.check("the log", &node.log());
}

#[test]
fn secrets_of_repositories_are_shown_nowhere() {
    let Some(lab) = Lab::require() else { return };
    let launch = |program: &str| lab.command(program);
    let Some(server) = GitServer::require(lab.dir(), &launch) else { return };
    let mut secrets = Secrets::default();
    let registry_password = secrets.new_one("password of the registry");
    let Some(_registry) = Registry::require(&lab, Some(("packer", &registry_password))) else {
        return;
    };
    let hook = secrets.new_one("secret of the webhook");
    let hook_file = lab.dir().join("hook");
    fs::write(&hook_file, &hook).unwrap();
    let node = Node::start(
        &lab,
        &format!(
            "[telemetry]\nlog_level = \"debug\"\nlisten = [\"127.0.0.1:9443\"]\n\
         [gitops]\nwebhook_listen = [\"127.0.0.1:9444\"]\nwebhook_secret_file = \"{}\"\n",
            hook_file.display()
        ),
    )
    .unwrap();

    // Over HTTP with a password: a pack with an encrypted variable, and credentials of a registry in plain text.
    let http_password = secrets.new_one("password of the Git server");
    server.allow("deploy", &http_password).unwrap();
    let http = server.repository("http").unwrap();
    let variable = secrets.new_one("encrypted variable of a pack");
    let variables = sops_encrypt(&format!("word: {variable}\n"), &[(&variable, "word:")]);
    let pull = STANDARD.encode(format!("puller:{}", secrets.new_one("password for images")));
    secrets.0.push(("credentials for images", pull.clone()));
    let web = format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec: {{image: busybox, replicas: 0, registryAuth: {pull}}}\n"
    );
    http.commit(
        "First",
        &[
            ("Pack.yaml", "name: shop\nversion: 1.0.0\n"),
            ("definitions/variables.yaml", &variables),
            ("definitions/a.yaml", &configuration("a", "'{{ .word }}'")),
            ("definitions/b.yaml", &configuration("b", "one")),
            ("definitions/web.yaml", &web),
        ],
    )
    .unwrap();

    // Over SSH with a key that has a passphrase: encrypted objects.
    let passphrase = secrets.new_one("passphrase of the key");
    let key = server.new_key(&passphrase).unwrap();
    secrets.0.push(("key for SSH", key.lines().nth(3).unwrap().to_owned()));
    let age_key = SOPS_KEY.lines().find(|line| line.starts_with("AGE-")).unwrap();
    secrets.0.push(("key of age", age_key.to_owned()));
    let ssh = server.repository("ssh").unwrap();
    let sealed = secrets.new_one("encrypted secret");
    let place = "spec:data:k:";
    let secret = configuration("db", &sealed).replace("kind: configuration", "kind: secret");
    let other = secrets.new_one("encrypted value of a configuration");
    ssh.commit(
        "First",
        &[
            ("db.yaml", &sops_encrypt(&secret, &[(&sealed, place)])),
            ("other.yaml", &sops_encrypt(&configuration("other", &other), &[(&other, place)])),
        ],
    )
    .unwrap();

    // Credentials that the server rejects.
    let wrong = secrets.new_one("wrong password");
    let token = secrets.new_one("token in an address");
    let address = server.http(&http);
    let with_token = address.replace("http://", &format!("http://{token}@"));

    let object = |name: &str, address: &str, more: &str| {
        format!(
            "---\nkind: gitops\nmeta: {{group: shop, name: {name}}}\nspec:\n  repoURL: {address}\n  poolingInterval: 2s\n{more}"
        )
    };
    let login = |name: &str, user: &str, password: &str| {
        format!(
            "---\nkind: httpauth\nmeta: {{group: shop, name: {name}}}\nspec: {{username: {user}, password: {password}}}\n"
        )
    };
    let age = "  ageKeyRef: {group: shop, name: age}\n";
    let auth = |name: &str| format!("  httpAuthRef: {{group: shop, name: {name}}}\n");
    let all = [
        login("http", "deploy", &http_password),
        login("wrong", "deploy", &wrong),
        login("registry", "packer", &registry_password),
        format!(
            "---\nkind: certkey\nmeta: {{group: shop, name: ssh}}\nspec:\n  privateKeyPassword: {passphrase}\n  \
         privateKey: |\n    {}\n",
            indented(&key)
        ),
        format!(
            "---\nkind: certkey\nmeta: {{group: shop, name: age}}\nspec:\n  privateKey: |\n    {}\n",
            indented(SOPS_KEY)
        ),
        object("http", &address, &format!("{}{age}", auth("http"))),
        object(
            "ssh",
            &server.ssh(&ssh),
            &format!("  certKeyRef: {{group: shop, name: ssh}}\n{age}"),
        ),
        object("wrong", &address, &auth("wrong")),
        object("token", &with_token, ""),
        object(
            "pack",
            "oci://localhost:5000/team/shop",
            &format!("  revision: 1.0.0\n{}", auth("registry")),
        ),
    ];
    let file = node.file("all.yaml", &all.concat()).unwrap();
    let applied = node.smrctl(&["apply", &file]).unwrap();
    assert_eq!(applied.code, 0, "{}", applied.stderr);
    secrets.check("apply", &(applied.stdout + &applied.stderr));

    // A URL with a password is rejected without being echoed.
    let in_address = secrets.new_one("password in an address");
    let address = address.replace("http://", &format!("http://deploy:{in_address}@"));
    let file = node.file("refused.yaml", &object("refused", &address, "")).unwrap();
    let refused = node.smrctl(&["apply", &file]).unwrap();
    assert!(refused.stderr.contains("contains a password"), "{}", refused.stderr);
    secrets.check("a refusal", &refused.stderr);

    // The pack goes through the registry.
    let packs = lab.dir().join("packs");
    fs::create_dir_all(&packs).unwrap();
    let login = format!(
        "export PATH={}:$PATH; printf %s {registry_password} | smrctl pack login localhost:5000 --username packer \
     --password-stdin && smrctl pack init shop && cp {} shop/definitions/a.yaml && \
     sed -i s/0.0.1/1.0.0/ shop/Pack.yaml && smrctl pack push localhost:5000/team/shop",
        node.dir().join("bin").display(),
        node.file("c.yaml", &configuration("c", "one")).unwrap()
    );
    let mut shell = lab.command("sh");
    let pushed =
        shell.args(["-c", &login]).env("HOME", node.dir().join("home")).current_dir(&packs);
    let pushed = pushed.output().unwrap();
    let message = String::from_utf8_lossy(&[pushed.stdout, pushed.stderr].concat()).into_owned();
    assert!(pushed.status.success(), "{message}");
    secrets.check("pack push", &message);

    let state = |name: &str, wanted: &str| {
        let resource = format!("gitops/shop/{name}");
        let found = wait(&format!("{name} to be {wanted}"), LIMIT, || {
            let message = node.ok(&["get", &resource]).map_err(|error| format!("{error:#}"))?;
            if message.contains(&format!("\"state\": \"{wanted}\"")) {
                Ok(())
            } else {
                Err(message)
            }
        });
        found.unwrap_or_else(|error| panic!("{error:#}\nnode log:\n{}", node.log()));
    };
    for name in ["http", "ssh", "pack"] {
        state(name, "drifted");
        node.ok(&["gitops", "sync", &format!("gitops/shop/{name}"), "--wait"]).unwrap();
        state(name, "insync");
    }
    for name in ["wrong", "token"] {
        state(name, "git_invalid");
    }
    let revealed = node.ok(&["get", "secret/shop/db", "--reveal"]).unwrap();
    assert!(revealed.contains(&sealed), "an administrator may ask: {revealed}");

    // A manual change shows as drift, in a diff whose other side is the decrypted value.
    let mine: String = ["a", "other"].map(|name| configuration(name, "mine") + "---\n").concat();
    node.apply(&mine).unwrap();
    for name in ["http", "ssh"] {
        state(name, "drifted");
    }
    show_all(&lab, &node, &secrets);

    // A commit contains only the changed lines, and no decrypted data.
    let patch = "spec: {data: {k: two}}";
    let message = node.ok(&["gitops", "commit", "gitops/shop/http", "configuration/shop/b", patch]);
    secrets.check("gitops commit", &message.unwrap());
    http.git(&["fetch", "-q"]).unwrap();
    let commit = http.git(&["show", "origin/main"]).unwrap();
    assert!(commit.contains("+    k: two"), "{commit}");
    secrets.check("the commit", &commit);

    // An error in an encrypted file is reported without the value.
    let number = secrets.new_one("encrypted value that is wrong");
    let wrong = format!(
        "kind: containers\nmeta: {{group: shop, name: x}}\nspec:\n  image: a\n  replicas: {number}\n"
    );
    ssh.commit("Wrong", &[("x.yaml", &sops_encrypt(&wrong, &[(&number, "spec:replicas:")]))])
        .unwrap();
    state("ssh", "definitions_invalid");
    let reported = node.ok(&["gitops", "--output", "json"]).unwrap();
    assert!(reported.contains("spec.replicas"), "{reported}");

    for (token, answer) in [("nobody", "not signed"), (&hook, "refreshed")] {
        let header = format!("X-Gitlab-Token: {token}");
        let body = format!("{{\"repository\":{{\"clone_url\":\"{}\"}}}}", server.http(&http));
        let message =
            lab.curl(&["-s", "-d", &body, "-H", &header, "http://127.0.0.1:9444/"]).unwrap();
        assert!(message.contains(answer), "{message}");
        secrets.check("the answer to a webhook", &message);
    }
    show_all(&lab, &node, &secrets);
}
