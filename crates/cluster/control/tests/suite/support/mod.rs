//! A `Control` over a real store in a temporary directory.

pub(crate) mod cluster;

use smr_control::{Actor, Control, Options};
use smr_model::{NodeStatus, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_pki::{DataKey, Role};
use smr_store::Store;
use tempfile::TempDir;

pub(crate) struct Fixture {
    pub(crate) control: Control,
    pub(crate) dir: TempDir,
}

impl std::ops::Deref for Fixture {
    type Target = Control;

    fn deref(&self) -> &Control {
        &self.control
    }
}

pub(crate) async fn control() -> Fixture {
    let dir = TempDir::new().unwrap();
    let control = open(&dir).await;
    Fixture { control, dir }
}

pub(crate) async fn open(dir: &TempDir) -> Control {
    let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
    let options = Options { node_id: 1, node_name: "node-1".to_owned() };
    Control::new(store, DataKey::from_bytes(&[7; 32]), options)
}

pub(crate) fn kim() -> Actor {
    Actor { name: "kim".to_owned(), role: Role::Admin }
}

pub(crate) fn configuration(name: &str, value: &str) -> String {
    format!(
        "kind: configuration\nmeta: {{group: g, name: {name}}}\nspec: {{data: {{k: {value}}}}}\n---\n"
    )
}

pub(crate) fn secret(value: &str) -> String {
    format!(
        "kind: secret\nmeta: {{group: g, name: s}}\nspec: {{data: {{password: {value}, user: root}}}}\n"
    )
}

pub(crate) fn containers(group: &str, name: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: {group}, name: {name}}}\nspec: {{image: web, tag: \"1\", replicas: 2}}\n---\n"
    )
}

pub(crate) fn status(name: &str, index: u32) -> ReplicaStatus {
    let now = "2026-01-01T00:00:00Z".parse().unwrap();
    ReplicaStatus {
        state: ReplicaState::Running,
        ready: true,
        generation: 1,
        image: "web:1".to_owned(),
        ..ReplicaStatus::new(ReplicaKey::new("g", name, index), "node-1", 1, now)
    }
}

pub(crate) fn node_status(id: u64) -> NodeStatus {
    NodeStatus {
        restricts_workers: false,
        has_address_hook: false,
        manager_keys: Vec::new(),
        host_bindings: std::collections::BTreeMap::new(),
        id,
        name: format!("node-{id}"),
        addresses: vec!["127.0.0.1:1443".to_owned()],
        version: "0".to_owned(),
        commit: None,
        engine: String::new(),
        engine_ready: false,
        engine_message: String::new(),
        os: String::new(),
        kernel: String::new(),
        arch: String::new(),
        cpus: 1,
        memory: 1,
        reserved_cpu_millis: 0,
        reserved_memory: 0,
        driver: String::new(),
        peer: String::new(),
        engine_labels: Default::default(),
        labels: Default::default(),
        started_at: "2026-01-01T00:00:00Z".parse().unwrap(),
        rolls_restarts: true,
        encrypts_variables: true,
        lists_volumes: false,
        external_networks: std::collections::BTreeSet::new(),
        usable_networks: None,
        definitions: smr_model::DEFINITIONS_VERSION,
        pack_keys: Vec::new(),
        disk: None,
        dashboard: String::new(),
    }
}
