//! What removal, recovery and CA rotation do to the credentials of a machine, on a real store.

use std::time::Duration;

use smr_cluster_admin::ControlExt as _;
use smr_control::{Control, Reflector};
use smr_keyspace::CERTIFICATES;
use smr_pki::{Credentials, LocalAdmin, RevocationList, Role, generate_local_admin};
use smr_state::KeyRange;
use smr_wire::{RotateAction, RotateRequest, TokenCreate};

use crate::{
    cluster::second,
    support::{
        cluster::{DAY, facts, founded, now},
        kim,
    },
};

/// Issues a local admin certificate as `node` does, without a record.
fn local_admin(control: &Control, node: u64) -> Credentials {
    let admin = LocalAdmin { context: "n", node, user: "admin", api: "localhost:1", lifetime: DAY };
    let set = control.admin().authorities().unwrap();
    generate_local_admin(set.active(), admin, now()).unwrap().credentials().unwrap()
}

async fn recorded_admin(control: &Control) -> Credentials {
    let credentials = local_admin(control, control.node_id());
    control.admin().record_local(&credentials, now()).await.unwrap();
    credentials
}

fn is_rejected(control: &Control, credentials: &Credentials) -> bool {
    let list = RevocationList::new();
    control.admin().load_revocations(&list).unwrap();
    list.is_revoked(&credentials.identity().serial)
}

#[tokio::test]
async fn removal_rejects_unrecorded_admin_certificates_except_the_callers() {
    let it = founded().await;
    let (two, _) = second(&it).await;
    let [other, own, first] = [2, 2, 1].map(|node| local_admin(&it, node));
    assert!(!is_rejected(&it, &other));
    let caller = Some(own.identity());
    let removed = it.admin().remove_node("two", true, &kim(), now(), caller).await.unwrap();
    assert_eq!(removed.kept.unwrap().serial, own.identity().serial);
    two.admin().record_local(&other, now()).await.unwrap();
    assert_eq!([&other, &own, &first].map(|of| is_rejected(&it, of)), [true, false, false]);
    assert!(it.admin().is_revoked_with_issuer(&other.identity().serial).unwrap());
}

#[tokio::test]
async fn a_recovery_revokes_the_admin_certificates_of_the_lost_machines() {
    // With another key, the backup of node 1 was restored on a new machine.
    for (key, is_first_lost) in [("founder", false), ("new key", true)] {
        let it = founded().await;
        let (two, _) = second(&it).await;
        let (first, lost) = (recorded_admin(&it).await, recorded_admin(&two).await);
        let mut own = facts(2, "recovered");
        own.key_id = key.to_owned();
        it.admin().force_new_cluster(&own, &[], &kim(), now()).await.unwrap();
        assert!(is_rejected(&it, &lost));
        assert_eq!(is_rejected(&it, &first), is_first_lost);
        let is_replaced = it.admin().is_revoked_with_issuer(&first.identity().serial).unwrap();
        assert_eq!(is_replaced, is_first_lost);
    }
}

#[tokio::test]
async fn contexts_survive_the_restore_of_the_only_node() {
    let it = founded().await;
    let context = recorded_admin(&it).await;
    let mut own = facts(2, "restored");
    own.key_id = "new key".to_owned();
    it.admin().force_new_cluster(&own, &[], &kim(), now()).await.unwrap();
    assert!(!is_rejected(&it, &context));
}

#[tokio::test]
async fn a_rotation_ends_old_tokens_and_names_a_node_that_was_removed_during_it() {
    let it = founded().await;
    second(&it).await;
    let step = async |action| {
        let request = RotateRequest { action, force: true };
        let info = it.admin().rotate(request, DAY * 3650, &kim(), now()).await;
        // What the node does after each step.
        let set = it.admin().authorities().unwrap();
        let own = local_admin(&it, 1);
        it.admin().record_certificate(own.identity(), now()).await.unwrap();
        it.admin().report_trust(&set.trust(), &own.identity().serial).await.unwrap();
        info
    };
    let token = async || {
        it.admin().create_token(&TokenCreate::default(), &kim(), now()).await.unwrap().info.id
    };
    token().await;
    step(RotateAction::Begin).await.unwrap();
    it.admin().remove_node("two", true, &kim(), now(), None).await.unwrap();
    step(RotateAction::Switch).await.unwrap();
    step(RotateAction::Routes).await.unwrap_err();
    let new = token().await;
    assert_eq!(step(RotateAction::Finish).await.unwrap().exposed_to, ["two"]);
    let tokens = it.admin().tokens(now()).await.unwrap().items;
    assert_eq!(tokens.into_iter().map(|token| token.id).collect::<Vec<_>>(), [new]);
    step(RotateAction::Begin).await.unwrap();
    assert!(step(RotateAction::Switch).await.unwrap().exposed_to.is_empty());
}

#[tokio::test]
async fn the_expiry_deletes_a_certificate_that_expired_long_ago() {
    let it = founded().await;
    let issued = jiff::Timestamp::now() - DAY * 3;
    let user = it.admin().issue_user("ann", Role::Viewer, DAY, &kim(), issued).await.unwrap();
    let key = CERTIFICATES.path(&user.identity().serial);
    let mut changes = Reflector::new(it.store(), [KeyRange::key(key.as_str())]);
    let deleted = async {
        while it.store().get(&key).unwrap().is_some() {
            changes.changed().await;
        }
    };
    tokio::select! {
        () = it.admin().run_expiry(Duration::from_millis(10)) => unreachable!(),
        deleted = tokio::time::timeout(Duration::from_secs(30), deleted) => deleted.unwrap(),
    }
}
