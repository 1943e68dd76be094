//! The effect of deleting a `gitops` object on the objects it created.

use smr_model::Kind;
use smr_wire::GitopsState;

use super::support::{Fixture, configuration, kim};

#[tokio::test(flavor = "multi_thread")]
async fn a_released_application_stays_and_has_no_owner() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    repository.commit("First", &[("a.yaml", &configuration("a", "1"))]).unwrap();
    let object = format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}\n",
        repository.bare().display()
    );
    let in_sync = async || {
        it.apply(&object).await;
        it.wait("a sync", || it.status("app").state == GitopsState::InSync).await;
    };
    in_sync().await;

    it.control.projects().release_gitops("g", "app", &kim()).await.unwrap();
    let is_over = || {
        let status = it.control.projects().gitops_status("g", "app").unwrap();
        status.is_none() && !it.control.projects().is_released("g", "app").unwrap()
    };
    it.wait("the release", is_over).await;
    assert_eq!(it.values().await, [("a".to_owned(), "1".to_owned())]);

    // A released object behaves like a manually applied one, and is deleted with its new owner.
    it.apply(&configuration("a", "2")).await;
    it.apply(&configuration("a", "1")).await;
    in_sync().await;
    it.remove(Kind::Gitops, "app").await;
    it.wait_values(&[]).await;
}
