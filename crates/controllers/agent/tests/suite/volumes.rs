//! The node publishes its volumes and answers volume searches.

use jiff::Timestamp;
use smr_engine::{ErrorClass, Operation};
use smr_keyspace::{ASSIGNMENTS, VOLUMES};
use smr_model::{Assignment, NodeVolumes, ReplicaKey, VolumeSearch};

use crate::support::{DEADLINE, Node, containers};

/// Waits until the node's published volumes satisfy `wanted`.
async fn until(node: &Node, what: &str, wanted: impl Fn(&NodeVolumes) -> bool) -> NodeVolumes {
    let mut changes = node.control.store().watch(VOLUMES.range(), None).unwrap();
    let reported = || node.control.data().node_volumes().unwrap().remove(&1).unwrap_or_default();
    let met = async {
        while !wanted(&reported()) {
            changes.next().await.unwrap().unwrap();
        }
        reported()
    };
    let met = tokio::time::timeout(DEADLINE, met).await;
    met.unwrap_or_else(|_| panic!("{what}: {:?}", reported()))
}

/// Simulates the leader's volume search for an unassigned replica.
async fn search(node: &Node, volumes: &[&str]) -> u64 {
    let revision = node.control.revision();
    let volumes = volumes.iter().map(|it| (*it).to_owned()).collect();
    let assignment = Assignment {
        node: None,
        uid: "u".to_owned(),
        generation: 1,
        reason: None,
        search: Some(VolumeSearch { since: Timestamp::now(), revision, volumes }),
        unused_volumes: Vec::new(),
        has_started: false,
        displaced_from: None,
        since: Timestamp::now(),
    };
    let key = ASSIGNMENTS.path(ReplicaKey::new("other", "db", 1));
    node.control.store().put(key, serde_json::to_vec(&assignment).unwrap()).await.unwrap();
    revision
}

#[tokio::test]
async fn a_volume_search_is_answered_from_the_current_engine_state() {
    let node = Node::start().await;
    until(&node, "a first list", |reported| reported.revision > 0).await;
    for name in ["empty", "other", "stuck"] {
        node.engine.add_foreign_volume(name);
    }
    let uses = "volumes: [{name: full, type: volume, mountPoint: /data}]";
    node.apply(&containers("web", "1", 1, uses)).await;
    node.until_running(&["shop-web-1"]).await;

    let asked = search(&node, &["empty", "full", "none"]).await;
    let reported = until(&node, "an answer", |reported| reported.revision > asked).await;
    let has_data = |name: &str| reported.volumes.get(name).map(|it| it.has_data);
    assert_eq!(has_data("empty"), Some(Some(false)));
    assert_eq!(has_data("full"), Some(Some(true)));
    assert_eq!(has_data("other"), Some(None), "nobody asked");
    assert_eq!(has_data("none"), None);

    // If the check fails, the volume is reported as having data.
    node.engine.fail(Operation::VolumeIsEmpty, 1, ErrorClass::Refused);
    let asked = search(&node, &["stuck"]).await;
    let reported = until(&node, "another answer", |reported| reported.revision > asked).await;
    assert_eq!(reported.volumes["stuck"].has_data, Some(true));
}
