//! Every failure has a helpful message and clears once its cause is fixed.

use std::os::unix::fs::symlink;

use smr_integration::{GitRepository, LOGIN};
use smr_model::{Kind, ReasonCode};
use smr_wire::{GitopsState, GitopsStatus};

use super::support::{Fixture, configuration};

/// Returns the message of a status, with this run's ports and directories normalized.
fn message(it: &Fixture, status: &GitopsStatus) -> String {
    let reason =
        status.reason.as_ref().map(|reason| format!("{}: {}", reason.code, reason.message));
    let mut text = reason.unwrap_or_default().replace(&it.dir.path().display().to_string(), "DIR");
    while let Some(at) = text.find("127.0.0.1:") {
        let digits = text[at + 10..].chars().take_while(char::is_ascii_digit).count();
        text.replace_range(at..at + 10 + digits, "HOST");
    }
    text
}

/// Returns a `gitops` definition for a repository.
fn object(address: &str, more: &str) -> String {
    format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: {address}\n  automaticSync: true\n{more}"
    )
}

struct Case<'c> {
    it: &'c Fixture,
    repository: &'c GitRepository,
}

impl Case<'_> {
    /// Asserts the state and message of a status.
    #[track_caller]
    fn check(&self, status: &GitopsStatus, state: GitopsState, expected: &str) {
        assert_eq!((status.state, message(self.it, status).as_str()), (state, expected));
    }

    /// Asserts that an object with these fields fails, and recovers once they are corrected.
    async fn object_is_wrong(&self, address: &str, more: &str, state: GitopsState, expected: &str) {
        self.it.apply(&object(address, more)).await;
        let status = self.it.refresh("app").await;
        self.check(&status, state, expected);
        self.it.apply(&object(&self.path(), "")).await;
        let status = self.it.refresh("app").await;
        self.check(&status, GitopsState::InSync, "");
    }

    fn path(&self) -> String {
        format!("file://{}", self.repository.bare().display())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_errors_are_reported() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    let case = Case { it: &it, repository: &repository };
    repository.commit("First", &[("a.yaml", &configuration("a", "1"))]).unwrap();
    let (http, ssh) = (it.server.http(&repository), it.server.ssh(&repository));
    let credentials = |user: &str, password: &str, key: &str| {
        let key = key.replace('\n', "\n    ");
        format!(
            "kind: httpauth\nmeta: {{group: g, name: {user}}}\nspec: {{username: {user}, password: {password}}}\n---\n\
             kind: certkey\nmeta: {{group: g, name: {user}}}\nspec:\n  privateKey: |\n    {key}\n"
        )
    };
    it.apply(&credentials(LOGIN.0, LOGIN.1, &it.server.key().unwrap())).await;
    it.apply(&credentials("eve", "wrong", &it.server.strange_key().unwrap())).await;
    it.apply(&credentials("odd", "x", "no key")).await;
    let (bot, eve) =
        ("  httpAuthRef: {group: g, name: bot}\n", "  httpAuthRef: {group: g, name: eve}\n");
    let trouble = GitopsState::GitInvalid;
    let gone = http.replace("app.git", "gone.git");
    let empty = it.server.http(&it.server.repository("empty").unwrap());
    let host_key = "  certKeyRef: {group: g, name: bot}\n  hostKey: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJdD7y3aLq454yWBdwLWbieU1ebz9/cu7/QEXn9OIeZJ\n";
    for (address, more, expected) in [
        (
            http.as_str(),
            "",
            "Unauthorized: `http://HOST/git/app.git` denied access to anonymous users; set `httpAuthRef` to \
             an `httpauth` object",
        ),
        (
            &http,
            eve,
            "Unauthorized: `http://HOST/git/app.git` denied access to user `eve`; check the username and \
             password, and whether the token has expired",
        ),
        (
            &http,
            "  httpAuthRef: {group: g, name: nobody}\n",
            "NoCredentials: gitops reference httpauth not found: `httpauth/g/nobody` does not exist",
        ),
        (
            &gone,
            bot,
            "NoRepository: repository `http://HOST/git/gone.git` does not exist or is not visible to this user",
        ),
        (&empty, bot, "NoRevision: the repository at `http://HOST/git/empty.git` is empty"),
        (
            &http,
            "  httpAuthRef: {group: g, name: bot}\n  revision: dev\n",
            "NoRevision: `http://HOST/git/app.git` has no branch, tag or commit `dev`; it has `main`",
        ),
        (
            &ssh,
            "  certKeyRef: {group: g, name: nobody}\n",
            "NoCredentials: gitops reference certkey not found: `certkey/g/nobody` does not exist",
        ),
        (
            &ssh,
            "  certKeyRef: {group: g, name: odd}\n",
            "PrivateKey: the private key cannot be used: Could not read key",
        ),
        (
            "http://127.0.0.1:1/app",
            "",
            "Unreachable: `http://HOST/app` cannot be reached: Connection refused (os error 111)",
        ),
        (
            "file:///nowhere",
            "",
            "NoRepository: repository `/nowhere` does not exist or is not visible to this user",
        ),
        (
            &case.path(),
            "  directoryPath: deploy\n",
            &format!(
                "NoDirectory: directory `deploy` not found in commit {}",
                &repository.git(&["rev-parse", "HEAD"]).unwrap()[..7]
            ),
        ),
        (
            &case.path(),
            "  signedBy: ['ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJdD7y3aLq454yWBdwLWbieU1ebz9/cu7/QEXn9OIeZJ']\n",
            &format!(
                "Signature: commit {} is not signed",
                &repository.git(&["rev-parse", "HEAD"]).unwrap()[..7]
            ),
        ),
    ] {
        case.object_is_wrong(address, more, trouble, expected).await;
    }
    it.apply(&object(&ssh, "  certKeyRef: {group: g, name: eve}\n")).await;
    let status = it.refresh("app").await;
    assert!(message(&it, &status).ends_with("as a deploy key"), "{}", message(&it, &status));
    it.apply(&object(&ssh, host_key)).await;
    let status = it.refresh("app").await;
    assert_eq!(status.reason.unwrap().code, ReasonCode::HostKeyChanged);
    it.apply(&object(&ssh, "  certKeyRef: {group: g, name: bot}\n")).await;
    let status = it.refresh("app").await;
    case.check(&status, GitopsState::InSync, "");

    // Rewrite the history of the branch.
    repository.git(&["commit", "-q", "--amend", "-m", "Anew"]).unwrap();
    let anew = repository.commit("More", &[("a.yaml", &configuration("a", "2"))]).unwrap();
    assert_eq!(it.refresh("app").await.synced.unwrap().commit.id, anew);
    let large = "x".repeat(10).repeat(1000);
    let mut random = smr_integration::Random::new(3);
    let noise: String = (0..2_000_000).map(|_| char::from(33 + random.below(90) as u8)).collect();
    repository.commit("Large", &[("large.txt", &(large + &noise))]).unwrap();
    it.apply(&object(&http, bot)).await;
    let status = it.refresh("app").await;
    let limit = "TooLarge: the download from `http://HOST/git/app.git` exceeds 1 MiB; use a smaller \
        repository, or raise `gitops.fetch_limit` in smr.toml";
    case.check(&status, trouble, limit);
}

/// The expected messages for definitions that cannot be applied.
const SAID: [&str; 11] = [
    "Invalid: b.yaml:1:7: kind: unknown kind `nothing`; allowed: network, volume, secret, configuration, \
     resource, containers, custom, certkey, httpauth, gitops, backuptarget",
    "Invalid: b.yaml:1:1: meta: is missing; write `meta: {group: GROUP, name: NAME}` (and 2 more)",
    "Invalid: b.yaml:3:8: spec.daten: unknown field; nest `data:` under `spec:`, and the values under \
     `data:`",
    "Invalid: b.yaml: `configuration/g/a` is already defined in `a.yaml`; keep one of the two, or give \
     them different names",
    "Invalid: b.yaml:9:25: anchors and aliases expand beyond the size limit",
    "Invalid: b.yaml:1:7: not valid YAML: unclosed bracket '['",
    "Pack: `Pack.yaml` is missing; `.` is not a pack",
    "Pack: cannot render `definitions/b.yaml`: line 1, column 4: `{{` is not closed by `}}`",
    "Encrypted: b.yaml: is encrypted; store the age key in a `certkey` object and reference it in `ageKeyRef`",
    "Invalid: b.yaml:3:30: spec.replicas: expected a whole number from 0 to 1000, found `-1`",
    "Invalid: b.yaml:3:27: spec.envs[0]: template: line 1, column 3: `((` is not closed by `))`; text \
     between `((` and `))` is a template; for a literal `((`, write `(( \"((\" ))`",
];

#[tokio::test(flavor = "multi_thread")]
async fn definition_errors_are_reported() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    let case = Case { it: &it, repository: &repository };
    let a = configuration("a", "1");
    repository.commit("First", &[("a.yaml", &a)]).unwrap();
    it.apply(&object(&case.path(), "")).await;
    case.check(&it.refresh("app").await, GitopsState::InSync, "");
    let unknown = a.replace("a}", "b}").replace("data:", "daten:");
    let level = |number: u32| {
        format!("x{number}: &x{number} [{}]\n", format!("*x{}, ", number - 1).repeat(10))
    };
    let bomb = format!("{a}x0: &x0 [x]\n{}", (1..10).map(level).collect::<String>())
        .replace("name: a", "name: b");
    let lines = "kind: configuration\n".repeat(2);
    let mut output = Vec::new();
    for files in [
        vec![("b.yaml", "kind: nothing\nmeta: {group: g, name: b}\n")],
        vec![("b.yaml", lines.as_str())],
        vec![("b.yaml", unknown.as_str())],
        vec![("b.yaml", a.as_str())],
        vec![("b.yaml", bomb.as_str())],
        vec![("b.yaml", "kind: [\n")],
        vec![("definitions/b.yaml", a.as_str())],
        vec![("Pack.yaml", "name: a\nversion: 1.0.0\n"), ("definitions/b.yaml", "a: {{ .x\n")],
        vec![("b.yaml", "kind: secret\nsops:\n  mac: ENC[AES256_GCM,data:,iv:,tag:,type:str]\n")],
        vec![(
            "b.yaml",
            "kind: containers\nmeta: {group: g, name: b}\nspec: {image: web, replicas: -1}\n",
        )],
        vec![(
            "b.yaml",
            "kind: containers\nmeta: {group: g, name: b}\nspec: {image: web, envs: ['A=(( .x']}\n",
        )],
    ] {
        let before = it.values().await;
        repository.commit("Wrong", &files).unwrap();
        let status = it.refresh("app").await;
        assert_eq!(status.state, GitopsState::DefinitionsInvalid, "{files:?}");
        output.push(message(&it, &status));
        assert_eq!(it.values().await, before, "a commit with a mistake changed something");
        let without: Vec<(&str, &str)> = files.iter().map(|(name, _)| (*name, "")).collect();
        repository.commit("Right", &without).unwrap();
        case.check(&it.refresh("app").await, GitopsState::InSync, "");
    }
    assert_eq!(output, SAID);

    symlink("/etc/hostname", repository.work().join("b.yaml")).unwrap();
    repository.commit("Link", &[]).unwrap();
    let out = "LeadsOut: `b.yaml` is a symlink to `/etc/hostname`, which is not in the repository";
    case.check(&it.refresh("app").await, GitopsState::GitInvalid, out);
    repository.commit("No link", &[("b.yaml", "")]).unwrap();
    case.check(&it.refresh("app").await, GitopsState::InSync, "");

    // Another repository defines the same object.
    let other = it.server.repository("other").unwrap();
    other.commit("First", &[("x.yaml", &configuration("a", "2"))]).unwrap();
    let address = format!("file://{}", other.bare().display());
    let named = object(&address, "").replace("name: app", "name: other");
    it.apply(&named).await;
    let status = it.refresh("other").await;
    let taken = "NotOwner: x.yaml: `configuration/g/a`: owner of the object is gitops/g/app";
    case.check(&status, GitopsState::DefinitionsInvalid, taken);
    assert_eq!(it.values().await, [("a".to_owned(), "1".to_owned())]);
    it.remove(Kind::Gitops, "app").await;
    it.wait("the other to have it", || it.status("other").state == GitopsState::InSync).await;
    assert_eq!(it.values().await, [("a".to_owned(), "2".to_owned())]);

    // Manually applied objects are taken over only by a requested sync.
    it.apply(&configuration("b", "mine")).await;
    other.commit("Second", &[("b.yaml", &configuration("b", "1"))]).unwrap();
    let by_hand = "AppliedByHand: `configuration/g/b` was applied manually and differs; run `smrctl gitops \
        sync gitops/g/other` to take ownership of it";
    case.check(&it.refresh("other").await, GitopsState::DefinitionsInvalid, by_hand);
    let sync = smr_wire::GitopsAction::Sync;
    it.control.projects().request_gitops("g", "other", sync, &super::support::kim()).await.unwrap();
    it.wait("it to be taken over", || it.status("other").state == GitopsState::InSync).await;
    assert_eq!(it.values().await[1].1, "1");
    other.commit("Nothing", &[("b.yaml", ""), ("x.yaml", "")]).unwrap();
    let status = it.refresh("other").await;
    assert_eq!(status.reason.unwrap().code, ReasonCode::NoDefinitions);
    assert_eq!(it.values().await.len(), 2);
}

/// A file encrypted by the real `sops` for the second of `KEYS`.
const ENCRYPTED: &str = include_str!("files/secret.yaml");
const KEYS: [&str; 2] = [
    include_str!("../../../../drivers/sops/tests/files/other.txt"),
    include_str!("../../../../drivers/sops/tests/files/ours.txt"),
];

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_secrets_are_decrypted() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    let case = Case { it: &it, repository: &repository };
    repository.commit("First", &[("a.yaml", ENCRYPTED)]).unwrap();
    let named = object(&case.path(), "  ageKeyRef: {group: g, name: age}\n");
    for (key, state) in KEYS.iter().zip([GitopsState::DefinitionsInvalid, GitopsState::InSync]) {
        let key = key.trim_end().replace('\n', "\n    ");
        let certkey = format!(
            "kind: certkey\nmeta: {{group: g, name: age}}\nspec:\n  privateKey: |\n    {key}\n"
        );
        it.apply(&format!("{certkey}---\n{named}")).await;
        let status = it.refresh("app").await;
        assert_eq!(status.state, state, "{}", message(&it, &status));
        assert!(!message(&it, &status).contains("AGE-SECRET"));
    }
    let objects = it.control.objects().snapshot().await.unwrap().objects;
    let secret = objects.iter().find_map(|object| match &object.definition.spec {
        smr_model::Spec::Secret(spec) => Some(spec.data["password"].clone()),
        _ => None,
    });
    assert_eq!(secret.as_deref(), Some("correct horse battery staple"));
    // Drift is reported, but the values are masked.
    let other =
        "kind: secret\nmeta: {group: g, name: db}\nspec: {data: {password: mine, port: '1'}}\n";
    it.apply(&format!(
        "{}---\n{other}",
        named.replace("automaticSync: true", "automaticSync: false")
    ))
    .await;
    let status = it.refresh("app").await;
    assert_eq!(status.state, GitopsState::Drifted, "{}", message(&it, &status));
    let shown = serde_json::to_string(&status).unwrap();
    assert!(shown.contains("spec.data.password"), "{shown}");
    assert!(!shown.contains("correct horse") && !shown.contains("mine"), "{shown}");
    for folder in walk(&it.dir.path().join("gitops")) {
        let bytes = std::fs::read(&folder).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains("correct horse"), "{}", folder.display());
    }
}

/// Lists all files under a directory.
fn walk(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { walk(&path) } else { vec![path] }).collect()
}
