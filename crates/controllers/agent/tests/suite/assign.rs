//! A minimal stand-in for the leader that assigns every replica at the current generation.

use std::collections::BTreeMap;

use smr_control::Control;
use smr_keyspace::ASSIGNMENTS;
use smr_model::{Assignment, ReplicaKey, Spec};

/// Assigns all stored replicas at their current generation to the nodes that `node` picks. Returns
/// the revision.
pub(crate) async fn assign(control: &Control, node: impl Fn(&ReplicaKey) -> u64) -> u64 {
    assign_at(control, |key| (node(key), u64::MAX)).await
}

/// Like [`assign`], but also picks a generation, which is capped at the current one.
pub(crate) async fn assign_at(control: &Control, node: impl Fn(&ReplicaKey) -> (u64, u64)) -> u64 {
    let smr_control::ObjectSnapshot { objects, unreadable, .. } =
        control.objects().snapshot().await.unwrap();
    let mut wanted: BTreeMap<String, Assignment> = BTreeMap::new();
    for object in objects {
        let Spec::Containers(spec, _) = &object.definition.spec else { continue };
        let key = object.key();
        for index in 1..=spec.replica_count() {
            let replica = ReplicaKey::new(&key.group, &key.name, index);
            let (node, generation) = node(&replica);
            let assignment = Assignment {
                node: Some(node),
                uid: object.uid.clone(),
                generation: generation.min(object.generation),
                reason: None,
                search: None,
                unused_volumes: Vec::new(),
                has_started: false,
                displaced_from: None,
                since: object.updated,
            };
            wanted.insert(ASSIGNMENTS.path(&replica), assignment);
        }
    }
    let store = control.store();
    let mut revision = store.revision();
    let present = store.list(ASSIGNMENTS.prefix()).unwrap().kvs;
    for kv in &present {
        let object = ASSIGNMENTS.parse(&kv.key).unwrap().object();
        if !unreadable.contains(&object) && !wanted.contains_key(&kv.key) {
            revision = store.delete(&kv.key).await.unwrap().unwrap_or(revision);
        }
    }
    let mut txn = smr_store::Txn::new();
    for (key, assignment) in wanted {
        let value = serde_json::to_vec(&assignment).unwrap();
        if !present.iter().any(|kv| kv.key == key && kv.value == value) {
            txn.then.push(smr_store::Op::put(key, value));
        }
    }
    if !txn.then.is_empty() {
        revision = store.txn(txn).await.unwrap().revision;
    }
    revision
}
