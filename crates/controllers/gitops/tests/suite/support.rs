//! A fixture with the controller of a single-node cluster and local Git servers.

use std::{process::Command, time::Duration};

use smr_control::{Actor, Control, Options};
use smr_git::Limits;
use smr_gitops::Gitops;
use smr_integration::GitServer;
use smr_model::{Kind, ObjectKey};
use smr_pki::{DataKey, Role};
use smr_store::Store;
use smr_wire::{GitopsAction, GitopsStatus};
use tempfile::TempDir;
use tokio::task::JoinHandle;

const LIMIT: Duration = Duration::from_secs(60);

fn here(program: &str) -> Command {
    Command::new(program)
}

/// Returns the test's admin user.
pub(crate) fn kim() -> Actor {
    Actor { name: "kim".to_owned(), role: Role::Admin }
}

/// Returns a `configuration` definition with one value.
pub(crate) fn configuration(name: &str, value: &str) -> String {
    format!(
        "kind: configuration\nmeta: {{group: g, name: {name}}}\nspec: {{data: {{k: '{value}'}}}}\n"
    )
}

pub(crate) struct Fixture {
    pub(crate) control: Control,
    pub(crate) server: GitServer<'static>,
    pub(crate) gitops: Gitops,
    controller: JoinHandle<()>,
    pub(crate) dir: TempDir,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.controller.abort();
    }
}

impl Fixture {
    pub(crate) async fn new() -> Option<Self> {
        Self::with_keys(Vec::new()).await
    }

    /// Creates a fixture that requires packs to be signed with one of these keys.
    pub(crate) async fn with_keys(pack_keys: Vec<String>) -> Option<Self> {
        let dir = TempDir::new().unwrap();
        let server = GitServer::require(dir.path(), &here)?;
        let mut options = smr_store::Options::new(dir.path().join("store"));
        options.bootstrap = true;
        let store = Store::open(options).await.unwrap();
        let mut leadership = store.leadership();
        let term = leadership.wait_for(|it| it.is_me && it.ready).await.unwrap().term;
        let options = Options { node_id: 1, node_name: "node-1".to_owned() };
        let control = Control::new(store, DataKey::from_bytes(&[7; 32]), options);
        let gitops = Gitops::new(smr_gitops::Options {
            control: control.clone(),
            dir: dir.path().join("gitops"),
            limits: Limits { bytes: 1 << 20, ..Limits::default() },
            pack_keys,
        });
        let running = gitops.clone();
        let controller = tokio::spawn(async move { running.run(term).await });
        Some(Self { control, server, gitops, controller, dir })
    }

    pub(crate) async fn apply(&self, text: &str) {
        self.control.objects().apply(text, "test.yaml", false, &kim()).await.unwrap();
    }

    pub(crate) fn status(&self, name: &str) -> GitopsStatus {
        self.control.projects().gitops_status("g", name).unwrap().unwrap_or_default()
    }

    /// Requests a refresh and waits for it to finish.
    pub(crate) async fn refresh(&self, name: &str) -> GitopsStatus {
        self.control
            .projects()
            .request_gitops("g", name, GitopsAction::Refresh, &kim())
            .await
            .unwrap();
        let pending = || !self.control.projects().gitops_requests("g", name).unwrap().is_empty();
        self.wait("the repository to be looked at", || !pending()).await;
        self.status(name)
    }

    /// Waits until `is_so` holds, checking after each keyspace change.
    pub(crate) async fn wait(&self, what: &str, is_so: impl Fn() -> bool) {
        let mut changes =
            smr_control::Reflector::new(self.control.store(), [smr_keyspace::own_range()]);
        let waiting = async {
            while !is_so() {
                changes.changed().await;
            }
        };
        let waited = tokio::time::timeout(LIMIT, waiting).await;
        assert!(waited.is_ok(), "waited for {what}");
    }

    /// Returns the values of all configurations by name.
    pub(crate) async fn values(&self) -> Vec<(String, String)> {
        let objects = self.control.objects().snapshot().await.unwrap().objects;
        let value =
            |object: &std::sync::Arc<smr_control::DecryptedObject>| match &object.definition.spec {
                smr_model::Spec::Configuration(spec) => {
                    Some((object.key().name, spec.data["k"].clone()))
                }
                _ => None,
            };
        objects.iter().filter_map(value).collect()
    }

    /// Waits until exactly these configurations exist. `wanted` must be sorted by name.
    pub(crate) async fn wait_values(&self, wanted: &[(&str, &str)]) {
        let mut changes =
            smr_control::Reflector::new(self.control.store(), [smr_keyspace::own_range()]);
        let mut found = Vec::new();
        let waiting = async {
            loop {
                changes.changed().await;
                found = self.values().await;
                if found.iter().map(|(name, value)| (&**name, &**value)).eq(wanted.iter().copied())
                {
                    return;
                }
            }
        };
        let waited = tokio::time::timeout(LIMIT, waiting).await;
        assert!(waited.is_ok(), "waited for {wanted:?}, found {found:?}");
    }

    pub(crate) async fn remove(&self, kind: Kind, name: &str) {
        let key = ObjectKey::new(kind, "g", name);
        let _ = self.control.objects().delete(&key, None, &kim()).await;
    }
}
