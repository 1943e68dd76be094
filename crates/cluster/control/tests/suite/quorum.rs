//! Behavior and error messages without a quorum.

use std::time::Duration;

use crate::support::{configuration, containers, kim};
use smr_control::{Control, Error};
use smr_store::{Member, Options, Store};
use smr_wire::{Code, ReplicaQuery, RolloutAction};
use tempfile::TempDir;

/// Starts one of two voters; the other never runs.
async fn alone(dir: &TempDir) -> Control {
    let mut options = Options::new(dir.path());
    options.heartbeat = Duration::from_millis(50);
    options.election_timeout = Duration::from_millis(200);
    options.propose_timeout = Duration::from_secs(1);
    let store = Store::open(options).await.unwrap();
    let options = smr_control::Options { node_id: 1, node_name: "node-1".to_owned() };
    let control = Control::new(store, smr_pki::DataKey::from_bytes(&[7; 32]), options);
    control.objects().apply(&containers("g", "web"), "c.yaml", false, &kim()).await.unwrap();
    let store = control.store();
    let other = Member { id: 2, address: "nowhere:9212".to_owned() };
    store.begin_learner(other).await.unwrap();
    store.set_voters([1, 2].into()).await.unwrap_err();
    control
}

#[tokio::test]
async fn without_quorum_only_stale_reads_are_answered() {
    let dir = TempDir::new().unwrap();
    let it = alone(&dir).await;

    let read = it.replicas().list(&ReplicaQuery::default()).await.unwrap_err();
    assert!(matches!(read, Error::NoFreshRead { .. }), "{read}");
    assert_eq!(read.code(), Code::NoQuorum);
    let hint = read.hint().unwrap();
    assert!(hint.contains("?stale=true") && hint.contains("--stale"), "{hint}");

    let stale = it.with_stale_reads(true);
    assert!(stale.replicas().list(&ReplicaQuery::default()).await.unwrap().stale);
    assert!(stale.releases().rollout("g", "web").await.unwrap().stale);
    assert!(stale.replicas().explain_placement("g", "web").await.unwrap().stale);

    for it in [&it, &stale] {
        let write = it
            .objects()
            .apply(&configuration("a", "x"), "a.yaml", false, &kim())
            .await
            .unwrap_err();
        assert!(matches!(write.code(), Code::NoQuorum | Code::NoLeader), "{write:?}");
        assert!(write.is_transient());
        assert!(write.to_string().starts_with("the change was not applied"), "{write}");
        let action = RolloutAction::Pause;
        let write =
            it.releases().change_rollout("g", "web", action, None, &kim()).await.unwrap_err();
        assert!(matches!(write.code(), Code::NoQuorum | Code::NoLeader), "{write:?}");
    }
}
