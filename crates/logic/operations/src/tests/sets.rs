//! Which replicas move together.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::json;
use smr_model::{DataSet, ReplicaKey, SetMember, SourceName};

use crate::set::{DefinedReplica, Extras, Refusal, data_set};

/// Returns the set of the replica `a`. Each replica has a name, a node, and mounts like `/srv/x:ro`.
fn set_of(replicas: &[(&str, u64, &[&str])]) -> Result<DataSet, Refusal> {
    let mut records = BTreeMap::new();
    let mut candidates = BTreeMap::new();
    for (name, node, mounts) in replicas {
        let describe = |mount: &&str| {
            let path = mount.trim_end_matches(":ro");
            (
                json!({"type": "bind", "hostPath": path, "mountPoint": path, "readOnly": path != *mount}),
                json!({"type": "bind", "source": path, "mountPoint": path, "node": node, "since": Timestamp::UNIX_EPOCH}),
            )
        };
        let (declared, located): (Vec<_>, Vec<_>) = mounts.iter().map(describe).unzip();
        let text = json!({"kind": "containers", "meta": {"group": "g", "name": name},
            "spec": {"image": "busybox", "tag": "1", "volumes": declared}});
        let mut parsed = smr_model::parse(&text.to_string(), &SourceName::new("test"));
        let key = ReplicaKey::new("g", *name, 1);
        let member = SetMember { key: key.clone(), uid: String::new(), generation: 1 };
        records.insert(key.clone(), serde_json::from_value(json!({"volumes": located})).unwrap());
        candidates.insert(
            key,
            DefinedReplica { member, definition: parsed.documents.remove(0).definition },
        );
    }
    let candidate = |key: &ReplicaKey| candidates.get(key).cloned();
    Ok(data_set(&ReplicaKey::new("g", "a", 1), &Extras::default(), &records, &candidate, &|_| {
        false
    })?
    .unwrap()
    .1)
}

#[test]
fn replicas_move_together_if_a_chain_of_written_directories_connects_them() {
    let set = set_of(&[
        ("a", 1, &["/srv/x", "/srv/config:ro"]),
        ("b", 1, &["/srv/x:ro", "/srv/y"]),
        ("c", 1, &["/srv/y"]),
        ("elsewhere", 2, &["/srv/x"]),
        ("reader", 1, &["/srv/config:ro"]),
    ])
    .unwrap();
    let names: Vec<_> = set.members.iter().map(|member| &member.key.name).collect();
    assert_eq!(names, ["a", "b", "c"]);
    assert_eq!(set.sources().collect::<Vec<_>>(), ["/srv/x", "/srv/y"]);
    assert!(set.overlaps("/srv") && set.overlaps("/srv/x/logs") && !set.overlaps("/srv/xy"));
}

#[test]
fn nested_directories_are_refused() {
    let (reason, _) = set_of(&[("a", 1, &["/srv/x", "/srv/x/logs"])]).unwrap_err();
    assert_eq!(reason, "`/srv/x/logs` is inside another of its host directories");
}
