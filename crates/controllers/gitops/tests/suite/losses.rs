//! What a repository says that a sync takes away.

use smr_wire::{EventQuery, GitopsAction, Loss};

use super::support::{Fixture, kim};

const SHOP: &str = "name: shop
services:
  web: {image: web, environment: {KEY: hunter2}}
  mail: {image: mail}
";
const VALUE: &str = "`containers/shop/web` loses the value of `KEY`";
const SERVICE: &str = "`containers/shop/mail` is removed";

fn messages(losses: &[Loss]) -> Vec<&str> {
    losses.iter().map(|loss| loss.message.as_str()).collect()
}

async fn sync(it: &Fixture) {
    let projects = it.control.projects();
    projects.request_gitops("g", "app", GitopsAction::Sync, &kim()).await.unwrap();
    it.wait("the sync", || projects.gitops_requests("g", "app").unwrap().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_are_shown_before_a_sync_and_kept_in_its_record_and_events() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    repository.commit("First", &[("compose.yaml", SHOP)]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: false}}\n",
        repository.bare().display()
    ))
    .await;
    sync(&it).await;
    assert!(it.status("app").synced.unwrap().losses.is_empty());

    let smaller = "name: shop\nservices: {web: {image: web}}\n";
    repository.commit("Second", &[("compose.yaml", smaller)]).unwrap();
    let objects = it.refresh("app").await.objects;
    let pending: Vec<&str> = objects.iter().flat_map(|object| messages(&object.losses)).collect();
    assert_eq!(pending, [VALUE]);

    sync(&it).await;
    let status = it.status("app");
    assert!(status.objects.iter().all(|object| object.losses.is_empty()), "{status:?}");
    assert_eq!(messages(&status.synced.unwrap().losses), [VALUE, SERVICE]);

    let events = it.control.events().list(&EventQuery::default()).await.unwrap().items;
    for loss in [VALUE, SERVICE] {
        assert!(events.iter().any(|event| event.message == loss), "{loss}: {events:?}");
    }
}
