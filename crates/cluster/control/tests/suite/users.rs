//! Renewing and revoking the certificates of users, on a real store.

use smr_cluster_admin::ControlExt as _;
use smr_control::Error;
use smr_pki::{Credentials, Identity, Role};
use smr_wire::{Code, RevokeRequest, UserList};

use crate::support::{
    Fixture,
    cluster::{DAY, admin, at, founded, identity, join, machine, now},
    kim,
};

async fn issue(it: &Fixture, name: &str, role: Role, days: u32) -> Identity {
    let issued = it.admin().issue_user(name, role, DAY * days, &kim(), now()).await;
    issued.unwrap().identity().clone()
}

async fn renew(it: &Fixture, user: &Identity) -> Result<Identity, Error> {
    let created = it.admin().renew_user(user, DAY * 365, at(12)).await?;
    Ok(Credentials::from_bundle(created.bundle.expose(), "the renewal").unwrap().identity().clone())
}

async fn valid_serials(it: &Fixture) -> Vec<String> {
    let certificates = it.admin().certificates(at(12)).await.unwrap().items;
    UserList::new(&certificates, at(12)).items.into_iter().flat_map(|user| user.serials).collect()
}

#[tokio::test]
async fn a_renewal_keeps_name_and_role_and_ends_with_the_stolen_certificate() {
    let (it, why) = (founded().await, RevokeRequest::default());
    let stolen = issue(&it, "ann", Role::Viewer, 365).await;
    let other_laptop = issue(&it, "ann", Role::Viewer, 365).await;

    let renewed = renew(&it, &stolen).await.unwrap();
    let again = renew(&it, &renewed).await.unwrap();
    assert_eq!(
        (&*again.name, again.role, again.not_after),
        ("ann", Role::Viewer, at(12 + 365 * 24))
    );

    it.admin().revoke(&stolen.serial, &why, &admin(), at(12)).await.unwrap();
    assert_eq!(valid_serials(&it).await, [other_laptop.serial.as_str()]);
    assert_eq!(renew(&it, &again).await.unwrap_err().code(), Code::Forbidden);

    renew(&it, &other_laptop).await.unwrap();
    it.admin().revoke_user("ann", &why, &admin(), at(12)).await.unwrap();
    assert_eq!(valid_serials(&it).await.len(), 0);
}

#[tokio::test]
async fn a_renewal_grants_nothing_that_an_administrator_has_withheld() {
    let it = founded().await;
    let operator = issue(&it, "ann", Role::Operator, 365).await;

    for refused in [
        issue(&it, "guest", Role::Operator, 30).await,
        Identity { role: Role::Admin, ..operator.clone() },
        identity("unrecorded", Role::Viewer),
    ] {
        let error = renew(&it, &refused).await.unwrap_err();
        assert_eq!(error.code(), Code::Forbidden, "{}", refused.name);
    }
    renew(&it, &issue(&it, "lastday", Role::Admin, 1).await).await.unwrap();

    for _ in 0..10 {
        renew(&it, &operator).await.unwrap();
    }
    assert_eq!(renew(&it, &operator).await.unwrap_err().code(), Code::Forbidden);
}

#[tokio::test]
async fn the_callers_certificate_is_revoked_only_by_its_serial_number() {
    let (it, why) = (founded().await, RevokeRequest::default());
    let own = issue(&it, "ann", Role::Admin, 365).await;
    let lost = issue(&it, "ann", Role::Admin, 365).await;

    let by_name = it.admin().revoke("ann", &why, &own, now()).await.unwrap();
    assert_eq!(by_name.revoked.iter().map(|it| &it.serial).collect::<Vec<_>>(), [&lost.serial]);
    assert_eq!(by_name.kept.unwrap().serial, own.serial);

    let as_user = it.admin().revoke_user("ann", &why, &own, now()).await.unwrap();
    assert!(as_user.revoked.is_empty() && as_user.kept.is_some());

    it.admin().revoke(&own.serial, &why, &own, now()).await.unwrap();
    assert_eq!(valid_serials(&it).await.len(), 0);
}

#[tokio::test]
async fn removing_a_user_leaves_the_node_of_that_name_alone() {
    let (it, why) = (founded().await, RevokeRequest::default());
    join(&it, &machine(Some("two"), "192.0.2.2"), &admin()).await.unwrap();

    let error = it.admin().revoke_user("two", &why, &admin(), now()).await.unwrap_err();
    assert_eq!(error.code(), Code::NotFound);

    let user = issue(&it, "two", Role::Viewer, 365).await;
    it.admin().revoke_user("two", &why, &admin(), now()).await.unwrap();
    assert_eq!(it.admin().revoked_serials().unwrap(), [user.serial].into());
}

#[tokio::test]
async fn a_lower_role_is_refused_while_the_higher_one_is_valid() {
    let it = founded().await;
    let create = async |role, time| it.admin().issue_user("ann", role, DAY, &kim(), time).await;
    for role in [Role::Operator, Role::Operator, Role::Admin] {
        create(role, now()).await.unwrap();
    }

    let refusal = create(Role::Operator, now()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Conflict, "{refusal}");
    assert_eq!(valid_serials(&it).await.len(), 3);

    it.admin().revoke_user("ann", &RevokeRequest::default(), &admin(), now()).await.unwrap();
    create(Role::Operator, now()).await.unwrap();
    create(Role::Viewer, at(25)).await.expect("the operator's certificate has expired");
}
