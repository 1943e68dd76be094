//! Compose projects in a repository.

use smr_model::{Kind, ObjectKey, Spec};
use smr_wire::GitopsState;

use super::support::Fixture;

const SHOP: &str = "services:
  web:
    image: busybox:${TAG}
    volumes: ['./site.conf:/etc/site.conf', './html:/html:ro']
";

#[tokio::test(flavor = "multi_thread")]
async fn a_project_is_applied_with_its_files() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let files = [
        ("shop/compose.yaml", SHOP),
        ("shop/.env", "TAG=2\n"),
        ("shop/site.conf", "first\n"),
        ("shop/html/css/site.css", "green\n"),
    ];
    repository.commit("First", &files).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: file://{}\n  directoryPath: shop\n  \
         automaticSync: true\n",
        repository.bare().display()
    ))
    .await;
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::InSync, "{:?}", status.reason);
    let spec = async |kind: Kind, name: &str| {
        let key = ObjectKey::new(kind, "shop", name);
        let objects = it.control.objects().snapshot().await.unwrap().objects;
        let found = objects.iter().find(|object| object.key() == key);
        found.map(|object| object.definition.spec.clone())
    };
    let Some(Spec::Containers(web, _)) = spec(Kind::Containers, "web").await else {
        panic!("no web")
    };
    assert_eq!(web.tag, "2");
    assert_eq!(web.endpoint, None, "the default is kept beside the definition");
    let with_address: Vec<_> =
        it.control.network().service_addresses().unwrap().into_keys().collect();
    assert_eq!(with_address, [smr_model::ServiceKey::new("shop", "web")]);
    let text = async |name: &str, key: &str| match spec(Kind::Resource, name).await {
        Some(Spec::Resource(data)) => data.data.get(key).cloned().unwrap_or_default(),
        _ => String::new(),
    };
    assert_eq!(text("html", "css/site.css").await, "green\n");

    repository.commit("Second", &[("shop/site.conf", "second\n")]).unwrap();
    it.refresh("app").await;
    assert_eq!(text("site.conf", "site.conf").await, "second\n");

    // Errors are located by their path in the repository.
    repository
        .commit("Third", &[("shop/compose.yaml", "services:\n  web: {imag: busybox}\n")])
        .unwrap();
    let status = it.refresh("app").await;
    let message = status.reason.map(|reason| reason.message).unwrap_or_default();
    assert!(
        message.contains("shop/compose.yaml:2:9: services.web.imag: unknown field"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn executables_stay_executable_and_ignored_fields_are_reported() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let compose = "services:
  web:
    image: busybox
    cpu_count: 2
    volumes: ['./start.sh:/start.sh', './tools:/tools:ro', './site.conf:/etc/site.conf']
";
    let files = [
        ("compose.yaml", compose),
        ("start.sh", "#!/bin/sh\n"),
        ("tools/run", "#!/bin/sh\n"),
        ("site.conf", "a\n"),
    ];
    repository.commit("First", &files).unwrap();
    repository.git(&["update-index", "--chmod=+x", "start.sh", "tools/run"]).unwrap();
    repository.git(&["commit", "-q", "-m", "Programs"]).unwrap();
    repository.git(&["push", "-q", "origin", "HEAD"]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}\n",
        repository.bare().display()
    ))
    .await;
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::InSync, "{:?}", status.reason);
    let objects = it.control.objects().snapshot().await.unwrap().objects;
    let web = objects.iter().find(|object| object.key().kind == Kind::Containers).unwrap();
    let web = serde_json::to_value(&web.definition).unwrap();
    let modes = |list: &str, field: &str| -> Vec<(String, Option<u64>)> {
        let mounts = web["spec"][list].as_array().unwrap().iter();
        let mode = |it: &serde_json::Value| {
            let path = it["mountPoint"].as_str().unwrap().to_owned();
            (path, it[field]["permissions"].as_u64())
        };
        mounts.map(mode).collect()
    };
    let pair = |path: &str, mode| (path.to_owned(), mode);
    let files = [pair("/start.sh", Some(0o755)), pair("/etc/site.conf", None)];
    assert_eq!(modes("resources", "permissions"), files, "{web:#}");
    assert_eq!(modes("volumes", "fileInfo"), [pair("/tools", Some(0o755))], "{web:#}");
    let [note] = status.notes.as_slice() else { panic!("{:?}", status.notes) };
    assert!(note.contains("compose.yaml:4:") && note.contains("cpu_count"), "{note}");

    // The notes disappear along with their cause.
    let plain = compose.replace("    cpu_count: 2\n", "");
    repository.commit("Second", &[("compose.yaml", &plain)]).unwrap();
    assert!(it.refresh("app").await.notes.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_cannot_read_node_files_or_stop_a_node() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let path = |name: &str| it.dir.path().join(name).display().to_string();
    std::fs::write(path("empty.yaml"), "").unwrap();
    std::fs::write(path("key.txt"), "only for this node").unwrap();
    let taking = |file: &str| {
        let web = "services: {web: {image: busybox, configs: [taken]}}";
        format!("{web}\nconfigs: {{taken: {{file: '{file}'}}}}\n")
    };
    let env = format!("COMPOSE_FILE={}:compose.yaml\n", path("empty.yaml"));
    repository
        .commit("First", &[("shop/.env", &env), ("shop/compose.yaml", &taking(&path("key.txt")))])
        .unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', directoryPath: shop, \
         automaticSync: true}}\n",
        repository.bare().display()
    ))
    .await;
    let refused = async |expected: &str| {
        let status = it.refresh("app").await;
        let message = status.reason.map(|reason| reason.message).unwrap_or_default();
        assert_eq!(status.state, GitopsState::DefinitionsInvalid, "{message}");
        assert!(message.contains(expected), "{message}");
        assert!(!message.contains("only for this node"), "{message}");
    };
    refused("shop/.env:1:1: `COMPOSE_FILE` lists").await;
    for file in [path("key.txt"), "../../../key.txt".to_owned(), "../key.txt".to_owned()] {
        let files = [
            ("shop/.env", "A=1\n"),
            ("shop/compose.yaml", &taking(&file)),
            ("key.txt", "of another folder"),
        ];
        repository.commit(&file, &files).unwrap();
        refused("outside the project directory").await;
    }
    // Without limits, each of these would crash the node or keep it busy for hours.
    let nested = format!("{}x{}", "${B:-".repeat(50_000), "}".repeat(50_000));
    let nested = format!("services: {{web: {{image: '{nested}'}}}}\n");
    repository.commit("Nested", &[("shop/compose.yaml", &nested)]).unwrap();
    refused("shop/compose.yaml:1:25: variables are nested deeper than 20 levels").await;
    let twice = |number: usize| format!("include: [{0}.yaml, {0}.yaml]\n", number + 1);
    let files: Vec<(String, String)> =
        (1..19).map(|number| (format!("shop/{number}.yaml"), twice(number))).collect();
    let mut files: Vec<(&str, &str)> =
        files.iter().map(|(name, text)| (&**name, &**text)).collect();
    files.extend([
        ("shop/19.yaml", "services: {x: {image: x}}\n"),
        ("shop/compose.yaml", "include: [1.yaml]\n"),
    ]);
    repository.commit("Twice", &files).unwrap();
    refused("the project's Compose files exceed the limit of 1000 files").await;
    repository
        .commit("Good", &[("shop/compose.yaml", "services: {web: {image: busybox}}\n")])
        .unwrap();
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_files_of_a_project_reach_its_containers_decrypted_or_not_at_all() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let compose = "services:
  app:
    image: busybox
    env_file: app.env
    environment: {FROM_DOT_ENV: '${DB_PASSWORD}'}
    secrets: [licence]
    configs: [note]
secrets:
  licence: {file: licence.txt}
configs:
  note: {file: note.txt}
";
    let files = [
        ("compose.yaml", compose),
        (".env", include_str!("files/project.env")),
        ("app.env", include_str!("files/app.env")),
        ("licence.txt", include_str!("files/licence.txt")),
        ("note.txt", "plain\n"),
    ];
    repository.commit("First", &files).unwrap();
    let key = include_str!("../../../../drivers/sops/tests/files/ours.txt")
        .trim_end()
        .replace('\n', "\n    ");
    let certkey = format!(
        "kind: certkey\nmeta: {{group: g, name: age}}\nspec:\n  privateKey: |\n    {key}\n"
    );
    let object = format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true",
        repository.bare().display()
    );
    // Without a key nothing is applied.
    it.apply(&format!("{certkey}---\n{object}}}\n")).await;
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::DefinitionsInvalid);
    assert!(status.reason.unwrap().message.contains("ageKeyRef"));

    it.apply(&format!("{object}, ageKeyRef: {{group: g, name: age}}}}\n")).await;
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::InSync, "{:?}", status.reason);
    let objects = it.control.objects().snapshot().await.unwrap().objects;
    let all = objects.iter().map(|it| serde_json::to_string(&it.definition).unwrap());
    let all = all.collect::<String>();
    for text in
        ["API_TOKEN=battery-staple", "REGION=eu-1", "=correct-horse", "licence 42 for the shop"]
    {
        assert!(all.contains(text), "{text}: {all}");
    }
    assert!(!all.contains("ENC["), "{all}");

    // Ciphertext copied out of its file must not be used as a password.
    let line = include_str!("files/app.env").lines().find(|line| line.starts_with("API_TOKEN"));
    repository.commit("Second", &[("note.txt", line.unwrap())]).unwrap();
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::DefinitionsInvalid);
    let message = status.reason.unwrap().message;
    assert!(message.contains("note.txt") && !message.contains("ENC["), "{message}");
    let direct = format!(
        "kind: secret\nmeta: {{group: g, name: s}}\nspec: {{data: {{a: '{}'}}}}\n",
        line.unwrap()
    );
    let refused =
        it.control.objects().apply(&direct, "s.yaml", false, &super::support::kim()).await;
    assert!(matches!(refused, Err(smr_control::Error::Invalid { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_passes_to_a_renamed_service_but_not_to_a_second_one() {
    const WEB: &str =
        "web: {image: busybox, ports: [{target: 80, published: 8080, mode: ingress}]}";
    const BLOG: &str = "blog: {image: busybox, ports: ['8080:80']}";
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let commit = |services: &[&str]| {
        let file = format!("name: shop\nservices: {{{}}}", services.join(", "));
        repository.commit("Change", &[("compose.yaml", &file)]).unwrap();
    };
    commit(&[WEB]);
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}",
        repository.bare().display()
    ))
    .await;
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
    commit(&[WEB, BLOG]);
    let status = it.refresh("app").await;
    assert!(format!("{status:?}").contains("would lose clients"), "{status:?}");
    commit(&[BLOG]);
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_password_of_a_route_follows_the_repository_and_is_not_in_its_status() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let shop = "services: {web: {image: web, x-routes: [
  {host: shop.test, port: 80, auth: {username: staff, password: '${PASSWORD}'}}]}}";
    let files = [("shop/compose.yaml", shop), ("shop/.env", "PASSWORD=first-Qx7marker\n")];
    repository.commit("First", &files).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: file://{}\n  directoryPath: shop\n  \
         automaticSync: true\n",
        repository.bare().display()
    ))
    .await;

    let key = ObjectKey::new(Kind::Httpauth, "shop", "login-shop.test");
    let password_after_sync = async || {
        let status = it.refresh("app").await;
        assert_eq!(status.state, GitopsState::InSync, "{:?}", status.reason);
        assert!(!serde_json::json!(status).to_string().contains("Qx7marker"));

        let login = it.control.object(&key).await.unwrap().unwrap();
        serde_json::json!(login.definition)["spec"]["password"].clone()
    };
    assert_eq!(password_after_sync().await, "first-Qx7marker");

    repository.commit("Second", &[("shop/.env", "PASSWORD=second-Qx7marker\n")]).unwrap();
    assert_eq!(password_after_sync().await, "second-Qx7marker");
}
