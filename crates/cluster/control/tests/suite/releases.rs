//! Which release a rollback returns to, and how long what a release refers to is kept.

use smr_control::{Control, DecryptedObject, Error, KEPT_GENERATIONS, Report};
use smr_keyspace::{HISTORY, ROLLOUTS};
use smr_model::{Kind, ObjectKey, Rollout, RolloutState, Spec};
use smr_state::{Op, Txn};
use smr_wire::{
    ApplyAction, ApplyResponse, ReleaseOutcome, RollbackRequest, RollbackResponse, RolloutAction,
};

use crate::support::{control, kim, status};

fn key(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey::new(kind, "g", name)
}

fn web() -> ObjectKey {
    key(Kind::Containers, "web")
}

fn service(name: &str, tag: u32, replicas: u32, more: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: g, name: {name}}}\nspec: {{image: web, tag: '{tag}', replicas: {replicas}, {more}}}\n---\n"
    )
}

fn secret(name: &str, value: &str) -> String {
    format!(
        "kind: secret\nmeta: {{group: g, name: {name}}}\nspec: {{data: {{key: {value}}}}}\n---\n"
    )
}

/// Returns `web` with the value of a secret as its only variable.
fn user_of(name: &str, tag: u32) -> String {
    service("web", tag, 1, &format!("envs: ['K=(( lookup \"secret/g/{name}:key\" ))']"))
}

async fn apply(it: &Control, text: &str) -> ApplyResponse {
    it.objects().apply(text, "app.yaml", false, &kim()).await.unwrap()
}

async fn stored(it: &Control, key: &ObjectKey) -> DecryptedObject {
    it.object(key).await.unwrap().unwrap()
}

async fn tag_and_count(it: &Control, name: &str) -> (String, u32) {
    let Spec::Containers(spec, _) = stored(it, &key(Kind::Containers, name)).await.definition.spec
    else {
        unreachable!()
    };
    (spec.tag.clone(), spec.replica_count())
}

/// Renders a replica of the stored generation as a node does.
pub(crate) async fn render(
    it: &Control,
    key: &ObjectKey,
    index: u32,
) -> Result<smr_reconcile::Rendered, String> {
    let object = stored(it, key).await.into_runnable();
    let all = it.objects().snapshot().await.unwrap().objects;
    let mut known: std::collections::BTreeMap<_, _> =
        all.iter().map(|it| (it.key(), it.definition.clone())).collect();
    for (key, version) in it.objects().lookups_at(&object).unwrap() {
        known.remove(&key);
        known.extend(version.map(|version| (key, version)));
    }
    let replica = smr_model::ReplicaKey::new(&key.group, &key.name, index);
    let node = smr_reconcile::NodeFacts::default();
    smr_reconcile::render(&replica, &object.definition, &known, &node, object.updated)
        .0
        .map_err(|it| it.message)
}

async fn variable(it: &Control) -> String {
    render(it, &web(), 1).await.map_or_else(|why| why, |it| it.main.env.join(" "))
}

/// Records that the rollout from `from` to the stored generation has failed.
pub(crate) async fn fail(it: &Control, key: &ObjectKey, from: u64, state: RolloutState) {
    let object = stored(it, key).await;
    let rollout = serde_json::json!({
        "uid": object.uid, "from": from, "to": object.generation, "state": state, "failed": [1],
        "started": object.updated, "since": object.updated,
    });
    let put = Op::put(ROLLOUTS.path((&key.group, &key.name)), rollout.to_string());
    it.store().txn(Txn::new().then(put)).await.unwrap();
}

async fn roll_back_automatically(it: &Control, key: &ObjectKey, from: u64) {
    fail(it, key, from, RolloutState::RollingBack).await;
    it.releases().store_automatic_rollback(key).await.unwrap();
}

async fn roll_back(it: &Control) -> Result<RollbackResponse, Error> {
    it.releases()
        .roll_back(&RollbackRequest { objects: vec![web()], ..RollbackRequest::default() }, &kim())
        .await
}

fn versions(it: &Control, key: &ObjectKey) -> usize {
    it.store().range(&HISTORY.under(key).query()).unwrap().kvs.len()
}

#[tokio::test]
async fn after_an_automatic_rollback_every_change_starts_from_what_runs() {
    let it = control().await;
    apply(&it, &(secret("s", "one") + &user_of("s", 1))).await;
    let failing = secret("s", "bad") + &user_of("s", 2);
    apply(&it, &failing).await;
    roll_back_automatically(&it, &web(), 1).await;
    let view = it.releases().rollout("g", "web").await.unwrap();
    let Rollout { from, to, restored, .. } = view.rollout.unwrap();
    assert_eq!((from, to, restored, view.generation), (1, 2, Some(3), 3));
    assert_eq!(
        (view.history[0].restores, view.history[1].outcome),
        (Some(1), Some(ReleaseOutcome::Failed))
    );

    // A script that rolls back after a failed deploy must not go back by another release.
    assert!(roll_back(&it).await.unwrap().results.is_empty());
    let undone =
        it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await.unwrap();
    assert_eq!((undone.generation, undone.warnings.len()), (3, 1));

    it.replicas().restart("g", "web", &kim()).await.unwrap();
    assert_eq!(
        (tag_and_count(&it, "web").await.0.as_str(), variable(&it).await.as_str()),
        ("1", "K=one")
    );
    apply(&it, &secret("s", "rotated")).await;
    assert_eq!(
        (tag_and_count(&it, "web").await.0.as_str(), variable(&it).await.as_str()),
        ("1", "K=rotated")
    );
    assert_eq!(apply(&it, &failing).await.results[1].action, ApplyAction::Updated);
}

#[tokio::test]
async fn a_failed_release_of_a_secret_alone_can_be_tried_again() {
    let it = control().await;
    apply(&it, &(secret("s", "one") + &user_of("s", 1))).await;
    let failing = secret("s", "two") + &user_of("s", 1);
    apply(&it, &failing).await;
    roll_back_automatically(&it, &web(), 1).await;
    assert_eq!(variable(&it).await, "K=one");
    let actions: Vec<_> = apply(&it, &failing).await.results.iter().map(|it| it.action).collect();
    assert_eq!(actions, [ApplyAction::Unchanged, ApplyAction::Updated]);
    assert_eq!(variable(&it).await, "K=two");
    assert_eq!(apply(&it, &failing).await.results[1].action, ApplyAction::Unchanged);
}

#[tokio::test]
async fn a_rollback_of_an_older_version_is_stored_once() {
    let it = control().await;
    apply(&it, &service("web", 1, 2, "")).await;
    apply(&it, &service("web", 2, 5, "")).await;
    fail(&it, &web(), 1, RolloutState::RolledBack).await;
    for _ in 0..2 {
        it.releases().store_automatic_rollback(&web()).await.unwrap();
        assert_eq!(stored(&it, &web()).await.generation, 3);
    }
    assert_eq!(tag_and_count(&it, "web").await, ("1".to_owned(), 5), "the replicas that run stay");
}

#[tokio::test]
async fn undo_skips_a_failed_generation() {
    let it = control().await;
    apply(&it, &service("web", 1, 1, "")).await;
    apply(&it, &service("web", 2, 1, "")).await;
    fail(&it, &web(), 1, RolloutState::Paused).await;
    apply(&it, &service("web", 3, 1, "")).await;
    it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await.unwrap();
    assert_eq!(tag_and_count(&it, "web").await.0, "1");
}

#[tokio::test]
async fn the_last_good_release_outlasts_any_number_of_scales_and_keeps_their_count() {
    let it = control().await;
    apply(&it, &(secret("s", "one") + &user_of("s", 1))).await;
    it.replicas()
        .report(Report { put: vec![status("web", 1)], ..Report::default() })
        .await
        .unwrap();
    for count in 1..=30 {
        apply(&it, &service("web", 2, count, "")).await;
    }
    apply(&it, &secret("s", "two")).await;
    apply(&it, &secret("s", "three")).await;
    assert_eq!(versions(&it, &web()) as u64, KEPT_GENERATIONS + 2);
    let undone =
        it.releases().change_rollout("g", "web", RolloutAction::Undo, None, &kim()).await.unwrap();
    assert!(undone.warnings[0].message.contains("smrctl rollback"), "{undone:?}");

    let plan =
        RollbackRequest { objects: vec![web()], dry_run: true, ..RollbackRequest::default() };
    let planned = it.releases().roll_back(&plan, &kim()).await.unwrap();
    let paths: Vec<_> = planned.results[0].changes.iter().map(|it| it.path.as_str()).collect();
    assert_eq!(paths, ["spec.tag", "spec.envs", "secret/g/s"]);
    it.replicas().restart("g", "web", &kim()).await.unwrap();
    let confirmed = RollbackRequest { dry_run: false, revision: Some(planned.revision), ..plan };
    assert!(matches!(
        it.releases().roll_back(&confirmed, &kim()).await,
        Err(Error::Contended { .. })
    ));

    roll_back(&it).await.unwrap();
    assert_eq!(tag_and_count(&it, "web").await, ("1".to_owned(), 29));
    assert_eq!(variable(&it).await, "K=one");
    let error = roll_back(&it).await.unwrap_err();
    assert_eq!(error.to_string(), "`containers/g/web` has no earlier release that worked");
}

#[tokio::test]
async fn a_project_takes_back_the_services_of_its_last_apply_once() {
    let it = control().await;
    let all = |tags: [u32; 3]| {
        service("a", tags[0], 1, "") + &service("b", tags[1], 1, "") + &service("c", tags[2], 1, "")
    };
    let request = RollbackRequest { projects: vec!["g".to_owned()], ..RollbackRequest::default() };
    apply(&it, &all([1, 1, 1])).await;
    assert!(matches!(it.releases().roll_back(&request, &kim()).await, Err(Error::Rollback { .. })));
    apply(&it, &all([2, 2, 2])).await;
    apply(&it, &(all([3, 3, 2]) + &service("new", 1, 1, ""))).await;
    roll_back_automatically(&it, &key(Kind::Containers, "b"), 2).await;
    it.replicas().restart("g", "c", &kim()).await.unwrap();
    for (results, notes) in [(1, 2), (0, 3)] {
        let done = it.releases().roll_back(&request, &kim()).await.unwrap();
        assert_eq!((done.results.len(), done.warnings.len()), (results, notes), "{done:?}");
        for name in ["a", "b", "c"] {
            assert_eq!(tag_and_count(&it, name).await.0, "2", "{name}");
        }
    }
}

#[tokio::test]
async fn a_removed_secret_is_kept_for_stored_releases_and_hidden_from_new_ones() {
    let it = control().await;
    let (old, new) = (key(Kind::Secret, "old"), key(Kind::Secret, "new"));
    apply(&it, &(secret("old", "one") + &user_of("old", 1))).await;
    apply(&it, &(secret("new", "two") + &user_of("new", 2))).await;
    it.objects().delete_all(vec![old.clone(), new], None, &kim()).await.unwrap();
    it.replicas().restart("g", "web", &kim()).await.unwrap();
    assert_eq!(variable(&it).await, "K=two");
    roll_back(&it).await.unwrap();
    assert_eq!(variable(&it).await, "K=one");
    apply(&it, &user_of("old", 3)).await;
    assert!(variable(&it).await.contains("does not exist"));

    // The version goes with the last generation that refers to it.
    for tag in 4..20 {
        apply(&it, &service("web", tag, 1, "")).await;
    }
    apply(&it, &secret("other", "x")).await;
    assert_eq!(versions(&it, &old), 1);
    it.objects().delete_all(vec![key(Kind::Secret, "other")], None, &kim()).await.unwrap();
    assert_eq!(versions(&it, &old), 0);
}

#[tokio::test]
async fn a_release_whose_secret_was_purged_is_refused() {
    let it = control().await;
    let s = key(Kind::Secret, "s");
    apply(&it, &(secret("s", "leaked") + &user_of("s", 1))).await;
    apply(&it, &(secret("s", "fresh") + &user_of("s", 2))).await;
    fail(&it, &web(), 1, RolloutState::Paused).await;
    let error = it.objects().purge(&s, &kim()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "`containers/g/web` still uses an earlier version of `secret/g/s`"
    );
    fail(&it, &web(), 1, RolloutState::Completed).await;
    assert_eq!((it.objects().purge(&s, &kim()).await.unwrap().versions, versions(&it, &s)), (1, 0));
    assert_eq!(
        roll_back(&it).await.unwrap_err().to_string(),
        "generation 1 of `containers/g/web` cannot be restored: its version of `secret/g/s` is no longer kept"
    );
    assert_eq!(stored(&it, &web()).await.generation, 2);
}

#[tokio::test]
async fn a_password_stays_while_a_rollout_may_need_it_and_is_never_revived() {
    let it = control().await;
    let staff = key(Kind::Httpauth, "staff");
    let login =
        "kind: httpauth\nmeta: {group: g, name: staff}\nspec: {username: u, password: p}\n---\n";
    let route = "routes: [{host: shop.test, port: 80, auth: {group: g, name: staff}}]";
    apply(&it, &(login.to_owned() + &service("web", 1, 1, route))).await;
    apply(&it, &service("web", 2, 1, "")).await;
    fail(&it, &web(), 1, RolloutState::Updating).await;
    assert!(matches!(it.objects().delete(&staff, None, &kim()).await, Err(Error::InUse { .. })));
    fail(&it, &web(), 1, RolloutState::Completed).await;
    it.objects().delete(&staff, None, &kim()).await.unwrap();
    let error = roll_back(&it).await.unwrap_err().to_string();
    assert!(error.ends_with("a route needs `httpauth/g/staff`, which was removed"), "{error}");
}

#[tokio::test]
async fn a_rollback_keeps_the_current_password_of_a_registry() {
    let it = control().await;
    let pulled = |tag| service("web", tag, 1, "registryAuth: '(( lookup \"secret/g/s:key\" ))'");
    apply(&it, &(secret("s", "Y2k6b2xk") + &pulled(1))).await;
    apply(&it, &pulled(2)).await;
    apply(&it, &secret("s", "Y2k6bmV3")).await;
    roll_back(&it).await.unwrap();
    let auth = render(&it, &web(), 1).await.ok().and_then(|it| it.auth).unwrap();
    assert_eq!((tag_and_count(&it, "web").await.0.as_str(), auth.password.as_str()), ("1", "new"));
}
