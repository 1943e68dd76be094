//! Nodes, certificates, authorities and settings, on a real store.

use crate::support::{
    Fixture,
    cluster::{DAY, Machine, admin, at, credentials, facts, founded, identity, join, machine, now},
    containers, kim,
};
use smr_cluster_admin::{ControlExt as _, Registration, RegistrationRefused};
use smr_control::{Control, Options};
use smr_keyspace::{ASSIGNMENTS, CERTIFICATES, HEALTH, MEMBERS};
use smr_model::{Availability, Health, NodeHealth, NodeRole};
use smr_pki::{DataKey, Role, Subject};
use smr_wire::{
    ApiError, CertificateRequest, ClusterSettings, ClusterSettingsPatch, Code, NodePatch, RaftRole,
    Rebalance, RevokeRequest, RotateAction, RotateRequest, RotationState, UserCreate,
};

/// Adds a second member and registers it as started.
pub(crate) async fn second(it: &Fixture) -> (Control, Machine) {
    let two = machine(Some("two"), "192.0.2.2");
    join(it, &two, &admin()).await.unwrap();
    let options = Options { node_id: 2, node_name: "two".to_owned() };
    let second = Control::new(it.store().clone(), DataKey::from_bytes(&[7; 32]), options);
    let mut own = facts(1, "two");
    own.key_id = two.key.id();
    own.peer = two.request.peer.clone();
    let registration = second.admin().register_self(&own).await.unwrap();
    assert!(matches!(registration, Registration::Registered(_)));
    (second, two)
}

async fn say(it: &Control, id: u64, state: Health) {
    let health = NodeHealth { state, since: now(), cause: None, message: String::new() };
    it.store().put(HEALTH.path(id), serde_json::to_vec(&health).unwrap()).await.unwrap();
}

#[tokio::test]
async fn nodes_are_listed_with_their_cluster_state() {
    let it = founded().await;
    let (_, _) = second(&it).await;
    let nodes = it.nodes().list().await.unwrap().items;
    assert_eq!(nodes.len(), 2);
    assert_eq!((nodes[0].raft, nodes[0].leader), (Some(RaftRole::Voter), true));
    assert_eq!((nodes[1].raft, nodes[1].leader), (None, false));
    assert_eq!(nodes[1].status.engine_message, "the node has not started yet");

    let patch = NodePatch {
        availability: Some(Availability::Drain),
        labels: [("zone".to_owned(), "b".to_owned())].into(),
        role: Some(NodeRole::Worker),
        ..NodePatch::default()
    };
    let view = it.admin().patch_node("two", &patch, &kim()).await.unwrap();
    assert_eq!(view.availability, Availability::Drain);
    assert_eq!(view.effective_labels["zone"], "b");
    assert_eq!(view.member.as_ref().unwrap().role, NodeRole::Worker);
    let revision = it.revision();
    assert_eq!(it.admin().patch_node("2", &patch, &kim()).await.unwrap(), view);
    assert_eq!(it.revision(), revision, "what is so already is not written");
    let patch = NodePatch { remove_labels: vec!["zone".to_owned()], ..NodePatch::default() };
    assert!(
        it.admin().patch_node("two", &patch, &kim()).await.unwrap().effective_labels.is_empty()
    );

    let worker = NodePatch { role: Some(NodeRole::Worker), ..NodePatch::default() };
    let error = it.admin().patch_node("node-1", &worker, &kim()).await.unwrap_err();
    assert_eq!(error.code(), Code::Conflict, "{error}");
    let bad = NodePatch { labels: [("a b".into(), String::new())].into(), ..worker };
    assert_eq!(
        it.admin().patch_node("two", &bad, &kim()).await.unwrap_err().code(),
        Code::BadRequest
    );
    let error = ApiError::from(it.nodes().node("three").await.unwrap_err());
    assert_eq!(error.message, "node `three` does not exist");
    assert_eq!(error.hint.unwrap(), "available nodes: node-1, two");
}

#[tokio::test]
async fn resource_requests_on_a_node_are_summed() {
    let it = founded().await;
    let text = containers("g", "web")
        .replace("image: web", "image: web, cpuReservation: 500m, memoryReservation: 64MiB");
    it.objects().apply(&text, "x.yaml", false, &kim()).await.unwrap();
    for index in [1, 2] {
        let assignment = serde_json::json!({
            "node": 1, "uid": "u", "generation": 1, "since": "2026-01-01T00:00:00Z",
        });
        let key = ASSIGNMENTS.path(smr_model::ReplicaKey::new("g", "web", index));
        it.store().put(key, assignment.to_string()).await.unwrap();
    }
    let view = it.nodes().node("1").await.unwrap();
    assert_eq!((view.replicas, view.requested_cpu_millis), (2, 1000));
    assert_eq!(view.requested_memory, 128 << 20);
}

#[tokio::test]
async fn node_removal_is_permanent() {
    let it = founded().await;
    let (second, two) = second(&it).await;
    let error = ApiError::from(
        it.admin().remove_node("two", false, &kim(), now(), None).await.unwrap_err(),
    );
    assert_eq!(error.code, Code::Conflict);
    assert_eq!(
        error.hint.unwrap(),
        "run `smrctl node drain two` and stop the node first, or use `--force`"
    );

    say(&it, 2, Health::Down).await;
    let removed = it.admin().remove_node("two", false, &kim(), now(), None).await.unwrap().member;
    assert_eq!((removed.id, removed.by.as_str()), (2, "kim"));
    assert_eq!(it.nodes().removed(2).unwrap().unwrap(), removed);
    assert_eq!(it.nodes().list().await.unwrap().items.len(), 1);
    assert!(it.store().get(&HEALTH.path(2)).unwrap().is_none());
    assert_eq!(it.admin().revoked_serials().unwrap().len(), 1);

    let mut own = facts(7, "again");
    own.key_id = two.key.id();
    let Registration::Refused(why) = second.admin().register_self(&own).await.unwrap() else {
        panic!()
    };
    assert!(matches!(why, RegistrationRefused::Removed { id: 2, .. }), "{why}");
    // The id is never reused, but the name can be.
    let answer = join(&it, &machine(Some("two"), "192.0.2.9"), &admin()).await.unwrap();
    assert_eq!((answer.id, answer.name.as_str()), (3, "two"));
    assert_eq!(
        it.admin().remove_node("x", true, &kim(), now(), None).await.unwrap_err().code(),
        Code::NotFound
    );
}

#[tokio::test]
async fn node_removal_revokes_its_admin_certificates_except_the_callers() {
    let it = founded().await;
    let (second, _) = second(&it).await;
    let subject = Subject::user("admin", Role::Admin).unwrap();
    let admin = || it.admin().authorities().unwrap().issue(&subject, DAY, now()).unwrap();
    let (own, other) = (admin(), admin());
    for credentials in [&own, &other] {
        second.admin().record_local(credentials, now()).await.unwrap();
    }
    let caller = Some(own.identity());
    let removed = it.admin().remove_node("two", true, &kim(), now(), caller).await.unwrap();
    let (own, other) = (own.identity().serial.as_str(), other.identity().serial.as_str());
    let revoked: Vec<&str> = removed.revoked.iter().map(|it| it.serial.as_str()).collect();
    assert_eq!((revoked, removed.kept.unwrap().serial.as_str()), (vec![other], own));
    let refused = it.admin().revoked_serials().unwrap();
    assert!(refused.contains(other) && !refused.contains(own));
}

#[tokio::test]
async fn the_last_voter_stays() {
    let it = founded().await;
    let error = it.admin().remove_node("1", true, &kim(), now(), None).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "node `node-1` is the last voter: the cluster cannot run without it"
    );
    // A member that is eligible but not yet a voter is not enough.
    second(&it).await;
    assert!(it.admin().remove_node("1", true, &kim(), now(), None).await.is_err());
    // A node that never started can be removed without force.
    join(&it, &machine(Some("three"), "192.0.2.3"), &admin()).await.unwrap();
    it.admin().remove_node("three", false, &kim(), now(), None).await.unwrap();
}

#[tokio::test]
async fn a_surviving_node_continues_alone() {
    let it = founded().await;
    let (second, two) = second(&it).await;
    let id = it.cluster_id().unwrap();
    let mut own = facts(1, "restored");
    own.peer = "198.51.100.1:9212".to_owned();
    own.key_id = "new key".to_owned();
    let member = it.admin().force_new_cluster(&own, &[], &kim(), now()).await.unwrap();
    assert_eq!((member.id, member.peer.as_str(), member.epoch), (1, "198.51.100.1:9212", 1));
    assert_eq!(it.nodes().members().unwrap(), [member]);
    assert_eq!(it.cluster_id().unwrap(), id);
    assert!(it.admin().check_registration(&own).unwrap().is_none());
    let mut lost = facts(3, "two");
    lost.key_id = two.key.id();
    let Registration::Refused(why) = second.admin().register_self(&lost).await.unwrap() else {
        panic!()
    };
    assert!(matches!(why, RegistrationRefused::Removed { id: 2, .. }), "{why}");
    assert_eq!(it.admin().revoked_serials().unwrap().len(), 1);

    // A backup of node 1 that is restored as node 5.
    let options = Options { node_id: 5, node_name: "five".to_owned() };
    let five = Control::new(it.store().clone(), DataKey::from_bytes(&[7; 32]), options);
    let mut own = facts(1, "five");
    own.name = "five".to_owned();
    assert_eq!(
        five.admin().force_new_cluster(&own, &[], &kim(), now()).await.unwrap().name,
        "five"
    );
    assert_eq!(five.nodes().members().unwrap().len(), 1);
    assert_eq!(join(&it, &machine(None, "192.0.2.6"), &admin()).await.unwrap().id, 6);
}

#[tokio::test]
async fn certificates_are_listed_and_revoked() {
    let it = founded().await;
    let user = it.admin().issue_user("ann", Role::Operator, DAY * 30, &kim(), now()).await.unwrap();
    it.admin().issue_user("ann", Role::Operator, DAY, &kim(), now()).await.unwrap();
    let list = it.admin().certificates(at(12)).await.unwrap().items;
    let left: Vec<_> = list.iter().map(|c| (c.name.as_str(), c.days_left)).collect();
    assert_eq!(left, [("ann", 0), ("ann", 29)]);
    assert_eq!(it.admin().certificates(at(25)).await.unwrap().items[0].days_left, -1);

    let why = RevokeRequest { reason: "left".to_owned() };
    let serial = user.identity().serial.clone();
    let gone = it
        .admin()
        .revoke(&serial.to_uppercase(), &why, &identity("kim", Role::Admin), now())
        .await
        .unwrap()
        .revoked;
    assert_eq!((gone.len(), gone[0].reason.as_str()), (1, "left (by kim)"));
    assert_eq!(it.admin().revoked_serials().unwrap(), [serial.clone()].into());
    assert!(
        it.admin()
            .revoke(&serial, &why, &identity("kim", Role::Admin), now())
            .await
            .unwrap()
            .revoked
            .is_empty()
    );
    // Revoking by name covers the remaining certificate.
    assert_eq!(
        it.admin()
            .revoke("ann", &why, &identity("kim", Role::Admin), now())
            .await
            .unwrap()
            .revoked
            .len(),
        1
    );
    let error =
        it.admin().revoke("bob", &why, &identity("kim", Role::Admin), now()).await.unwrap_err();
    assert_eq!(error.code(), Code::NotFound);
    let unknown = "ab".repeat(16);
    it.admin().revoke(&unknown, &why, &identity("kim", Role::Admin), now()).await.unwrap();
    assert_eq!(it.admin().revoked_serials().unwrap().len(), 3);

    // Revoked certificates are deleted 90 days after expiry; the unknown serial is kept.
    assert_eq!(it.admin().delete_expired(at(24 * 90)).await.unwrap(), 0);
    assert_eq!(it.admin().delete_expired(at(24 * 121)).await.unwrap(), 4);
    assert_eq!(it.admin().revoked_serials().unwrap(), [unknown].into());
    let wanted = UserCreate { name: "bob".into(), role: "viewer".into(), ttl_seconds: Some(60) };
    let made = it.admin().create_user(&wanted, DAY, &kim(), now()).await.unwrap();
    assert_eq!((made.certificate.role.as_str(), made.certificate.days_left), ("viewer", 0));
    assert!(made.bundle.expose().contains("PRIVATE KEY"));
    assert!(!format!("{made:?}").contains("PRIVATE KEY"));
    for bad in [
        UserCreate { role: "root".into(), ..wanted.clone() },
        UserCreate { ttl_seconds: Some(1), ..wanted },
    ] {
        let error = it.admin().create_user(&bad, DAY, &kim(), now()).await.unwrap_err();
        assert_eq!(error.code(), Code::BadRequest, "{error}");
    }
    for (name, role) in [("a b", Role::Viewer), ("x", Role::Node), ("x", Role::Join)] {
        let error = it.admin().issue_user(name, role, DAY, &kim(), now()).await.unwrap_err();
        assert_eq!(error.code(), Code::BadRequest, "{error}");
    }
}

#[tokio::test]
async fn certificates_of_machines_are_listed_and_revoked_one_by_one() {
    let it = founded().await;
    let made = it.admin().issue_user("admin", Role::Admin, DAY, &kim(), now()).await.unwrap();
    let serial = made.identity().serial.clone();
    // A certificate issued locally by a node starts out unrecorded.
    it.store().delete(&CERTIFICATES.path(&serial)).await.unwrap();
    for _ in 0..2 {
        it.admin().record_local(&made, now()).await.unwrap();
    }
    let list = it.admin().certificates(now()).await.unwrap().items;
    assert_eq!(list.iter().map(|c| (c.node, c.local)).collect::<Vec<_>>(), [(None, Some(1))]);
    let why = RevokeRequest::default();
    let by_name =
        it.admin().revoke("admin", &why, &identity("kim", Role::Admin), now()).await.unwrap_err();
    assert_eq!(by_name.code(), Code::NotFound, "all machines would lose theirs");
    assert_eq!(
        it.admin()
            .revoke(&serial, &why, &identity("kim", Role::Admin), now())
            .await
            .unwrap()
            .revoked
            .len(),
        1
    );

    let other = founded().await;
    it.admin()
        .record_local(
            &other.admin().issue_user("admin", Role::Admin, DAY, &kim(), now()).await.unwrap(),
            now(),
        )
        .await
        .unwrap();
    assert_eq!(it.admin().certificates(now()).await.unwrap().items.len(), 1, "of another cluster");
}

#[tokio::test]
async fn only_a_member_can_renew_its_certificate() {
    let it = founded().await;
    let two = machine(Some("two"), "192.0.2.2");
    let answer = join(&it, &two, &admin()).await.unwrap();
    let old = credentials(&two, &answer).identity().clone();
    let request = CertificateRequest {
        request: two.request.request.clone(),
        ..CertificateRequest::default()
    };
    // Renewal works long after expiry, because the key proves the identity.
    let renewed = it.admin().renew(&request, &old, DAY * 90, at(24 * 400)).await.unwrap();
    let new = two.key.complete(&renewed.certificate, &renewed.authorities).unwrap();
    assert_eq!((new.identity().node_id, &new.identity().key_id), (Some(2), &old.key_id));
    assert_ne!(new.identity().serial, old.serial);

    let stranger = machine(None, "192.0.2.3").request.request;
    let another = CertificateRequest { request: stranger, ..CertificateRequest::default() };
    assert!(it.admin().renew(&another, &old, DAY, now()).await.is_err(), "another key");
    let mut other = old.clone();
    other.key_id = "another".to_owned();
    assert_eq!(
        it.admin().renew(&request, &other, DAY, now()).await.unwrap_err().code(),
        Code::Forbidden
    );
    let user = identity("kim", Role::Admin);
    assert!(it.admin().renew(&request, &user, DAY, now()).await.is_err());
    it.admin()
        .revoke(&old.serial, &RevokeRequest::default(), &identity("kim", Role::Admin), now())
        .await
        .unwrap();
    assert!(it.admin().renew(&request, &old, DAY, now()).await.is_err(), "revoked");
    say(&it, 2, Health::Down).await;
    it.admin().remove_node("two", true, &kim(), now(), None).await.unwrap();
    assert!(it.admin().renew(&request, new.identity(), DAY, now()).await.is_err(), "removed");
}

#[tokio::test]
async fn a_revoked_node_does_not_come_back_when_its_certificate_expires() {
    let it = founded().await;
    let two = machine(Some("two"), "192.0.2.2");
    let first = join(&it, &two, &admin()).await.unwrap();
    let first = credentials(&two, &first).identity().clone();
    let request = CertificateRequest {
        request: two.request.request.clone(),
        ..CertificateRequest::default()
    };
    // Renewed in time; the first certificate expires, then the second is revoked.
    let second = it.admin().renew(&request, &first, DAY * 90, at(24 * 80)).await.unwrap();
    let second = two.key.complete(&second.certificate, &second.authorities).unwrap();
    it.admin()
        .revoke("two", &RevokeRequest::default(), &identity("kim", Role::Admin), at(24 * 100))
        .await
        .unwrap();
    for hours in [24 * 101, 24 * 400] {
        it.admin().delete_expired(at(hours)).await.unwrap();
        for caller in [&first, second.identity()] {
            let error = it.admin().renew(&request, caller, DAY * 90, at(hours)).await.unwrap_err();
            assert_eq!(error.code(), Code::Forbidden, "{error}");
        }
    }
    // A removed node is rejected as a non-member, so its revocations can be deleted.
    it.admin().remove_node("two", true, &kim(), at(24 * 400), None).await.unwrap();
    it.admin().delete_expired(at(24 * 500)).await.unwrap();
    assert!(it.admin().revoked_serials().unwrap().is_empty());
}

fn step(action: RotateAction) -> RotateRequest {
    RotateRequest { action, force: false }
}

#[tokio::test]
async fn ca_rotation_steps_wait_for_all_nodes() {
    use RotateAction::{Begin, Cancel, Finish, Switch};
    let it = founded().await;
    let (second, two) = second(&it).await;
    let rotate = |request| it.admin().rotate(request, DAY * 3650, &KIM, now());
    let old = it.admin().authorities().unwrap();
    let error = rotate(step(Switch)).await.unwrap_err();
    assert_eq!(error.code(), Code::Conflict, "{error}");

    assert_eq!(rotate(step(Begin)).await.unwrap().state, RotationState::Begun);
    assert!(rotate(step(Begin)).await.is_err());
    assert_eq!(rotate(step(Cancel)).await.unwrap().state, RotationState::Stable);
    let info = rotate(step(Begin)).await.unwrap();
    assert_eq!(info.authorities.len(), 2);
    assert!(info.authorities[0].signs && info.nodes.iter().all(|node| !node.current));

    let both = it.admin().trusted_authorities().unwrap().unwrap();
    it.admin().report_trust(&both, "x").await.unwrap();
    let revision = it.revision();
    it.admin().report_trust(&both, "x").await.unwrap();
    assert_eq!(it.revision(), revision);
    let error = rotate(step(Switch)).await.unwrap_err();
    assert_eq!(error.to_string(), "node `two` does not trust the new CA yet");
    // Force skips only nodes that are down.
    let force = RotateRequest { action: Switch, force: true };
    assert!(rotate(force).await.is_err());
    second.admin().report_trust(&both, "y").await.unwrap();
    it.admin().issue_user("ann", Role::Viewer, DAY * 30, &KIM, now()).await.unwrap();
    assert_eq!(rotate(step(Switch)).await.unwrap().state, RotationState::Switched);
    assert_ne!(it.admin().authorities().unwrap().active().hash(), old.active().hash());

    let error = rotate(step(Finish)).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "nodes `node-1`, `two` still present a certificate; users `ann` still have certificates from the old CA"
    );
    // Both nodes renew their certificates; ann loses access.
    let founder = machine(None, "192.0.2.1");
    let mut first = identity("node-1", Role::Node);
    first.node_id = Some(1);
    let mut member = it.nodes().member(1).unwrap().unwrap();
    member.key_id = founder.key.id();
    let member = serde_json::to_vec(&member).unwrap();
    it.store().put(MEMBERS.path(1), member).await.unwrap();
    first.key_id = founder.key.id();
    for (node, control, mut caller) in
        [(&founder, &*it, first.clone()), (&two, &second, identity("two", Role::Node))]
    {
        if caller.node_id.is_none() {
            (caller.node_id, caller.key_id) = (Some(2), two.key.id());
        }
        let request = CertificateRequest {
            request: node.request.request.clone(),
            ..CertificateRequest::default()
        };
        let answer = control.admin().renew(&request, &caller, DAY, now()).await.unwrap();
        let new = node.key.complete(&answer.certificate, &answer.authorities).unwrap();
        let trust = control.admin().trusted_authorities().unwrap().unwrap();
        control.admin().report_trust(&trust, &new.identity().serial).await.unwrap();
    }
    let error = rotate(step(Finish)).await.unwrap_err().to_string();
    assert_eq!(error, "users `ann` still have certificates from the old CA");
    let info = rotate(RotateRequest { action: Finish, force: true }).await.unwrap();
    assert_eq!((info.state, info.authorities.len()), (RotationState::Stable, 1));
}

static KIM: std::sync::LazyLock<smr_control::Actor> = std::sync::LazyLock::new(kim);

#[tokio::test]
async fn settings_are_checked_and_patched() {
    let it = founded().await;
    let workers = smr_wire::WorkerTrust::Restricted;
    assert_eq!(
        it.nodes().settings().unwrap(),
        ClusterSettings { workers, ..ClusterSettings::default() }
    );
    let patch = ClusterSettingsPatch {
        rebalance: Some(Rebalance::OnJoin),
        down_after_millis: Some(8000),
        ..ClusterSettingsPatch::default()
    };
    let settings = it.admin().patch_settings(&patch, &kim()).await.unwrap();
    assert_eq!((settings.voters, settings.down_after_millis), (5, Some(8000)));
    assert_eq!(it.nodes().cluster_status().await.unwrap().settings, settings);
    let reset =
        ClusterSettingsPatch { down_after_millis: Some(0), ..ClusterSettingsPatch::default() };
    let settings = it.admin().patch_settings(&reset, &kim()).await.unwrap();
    assert_eq!((settings.rebalance, settings.down_after_millis), (Rebalance::OnJoin, None));
    for patch in [
        ClusterSettingsPatch { voters: Some(4), ..ClusterSettingsPatch::default() },
        ClusterSettingsPatch {
            workers: Some(smr_wire::WorkerTrust::Trusted),
            ..Default::default()
        },
        ClusterSettingsPatch { voters: Some(11), ..ClusterSettingsPatch::default() },
        ClusterSettingsPatch { moves_per_minute: Some(0), ..ClusterSettingsPatch::default() },
        ClusterSettingsPatch { down_after_millis: Some(10), ..ClusterSettingsPatch::default() },
    ] {
        let error = ApiError::from(it.admin().patch_settings(&patch, &kim()).await.unwrap_err());
        assert_eq!(error.code, Code::BadRequest);
        assert!(error.hint.unwrap().starts_with("use "), "{}", error.message);
    }
}
