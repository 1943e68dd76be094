//! Encryption of variables that an older version stored in plain text.

use serde_json::Value;
use smr_control::Control;
use smr_keyspace::{NODES, OBJECTS, ROLLOUTS};
use smr_model::NodeStatus;
use smr_store::Store;
use tempfile::TempDir;

use crate::support::{
    FakeNet, UNIFORM, admit, agents, apply, assignments, containers, control, key, lead, put, until,
};

/// Returns whether the stored object contains the password in plain text.
fn is_readable(control: &Control) -> bool {
    let kv = control.store().get(&OBJECTS.path(key("web"))).unwrap().unwrap();
    String::from_utf8_lossy(&kv.value).contains("hunter2")
}

#[tokio::test]
async fn variables_are_encrypted_when_the_last_older_member_is_gone_and_nothing_is_rolled_out() {
    let dir = TempDir::new().unwrap();
    let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
    let control = control(store, 1);
    for id in [1, 2] {
        admit(&control, id).await;
    }
    let second = control.store().get(&NODES.path(2)).unwrap().unwrap();
    let second: NodeStatus = serde_json::from_slice(&second.value).unwrap();
    put(&control, NODES.path(2), &NodeStatus { encrypts_variables: false, ..second.clone() }).await;
    assert!(control.older_node(smr_model::Feature::EncryptedVariables).unwrap().is_some());

    let more = format!("{UNIFORM}  envs: [PASSWORD=hunter2]\n");
    apply(&control, &containers("web", "1", 2, &more)).await;
    let path = OBJECTS.path(key("web"));
    let open = control.object(&key("web")).await.unwrap().unwrap();
    let record = control.store().get(&path).unwrap().unwrap();
    let mut record: Value = serde_json::from_slice(&record.value).unwrap();
    record["definition"] = serde_json::to_value(&open.definition).unwrap();
    record["masked"] = false.into();
    record["sealed"] = Value::Null;
    put(&control, path, &record).await;

    let _agents = agents(&control, &[]);
    let _leader = lead(&control, &FakeNet::default());
    until(&control, "it is placed", || assignments(&control, "web").len() == 2).await;
    assert!(is_readable(&control), "the older member might write it again");
    let placed = assignments(&control, "web");

    put(&control, NODES.path(2), &second).await;
    until(&control, "it is encrypted", || !is_readable(&control)).await;
    // Place another object to be sure that the leader has processed the change.
    apply(&control, &containers("next", "1", 1, UNIFORM)).await;
    until(&control, "the next one is placed", || assignments(&control, "next").len() == 1).await;
    assert_eq!(assignments(&control, "web"), placed);
    assert!(control.store().get(&ROLLOUTS.path(("g", "web"))).unwrap().is_none());
    assert_eq!(control.object(&key("web")).await.unwrap().unwrap().definition, open.definition);
}
