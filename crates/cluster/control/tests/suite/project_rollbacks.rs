//! A rollback of a Compose project is a release, and every listed release can be returned to.

use smr_control::{Control, Error, KEPT_GENERATIONS};
use smr_model::{Kind, ObjectKey, ReleaseState, Spec};
use smr_wire::{ApplyQuery, RollbackRequest, RollbackResponse};

use crate::support::{control, kim};

/// Releases services with these tags, and returns the number of the release.
async fn release(it: &Control, tags: &[(&str, u64)]) -> u64 {
    let service = |(name, tag): &(&str, u64)| {
        format!(
            "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec: {{image: a, tag: '{tag}'}}\n---\n"
        )
    };
    let text: String = tags.iter().map(service).collect();
    let projects = "shop".to_owned();
    let query =
        ApplyQuery { project: true, projects, remove_orphans: true, ..ApplyQuery::default() };
    let request = smr_control::decode_apply(&text, "compose.yaml", &query).unwrap();
    it.objects().apply_request(request, &kim()).await.unwrap().releases[0].number
}

async fn return_to(it: &Control, to: u64) -> Result<RollbackResponse, Error> {
    let projects = vec!["shop".to_owned()];
    let request = RollbackRequest { projects, to: Some(to), ..RollbackRequest::default() };
    it.releases().roll_back(&request, &kim()).await
}

async fn tag(it: &Control, name: &str) -> String {
    let object = it.object(&ObjectKey::new(Kind::Containers, "shop", name)).await.unwrap().unwrap();
    let Spec::Containers(spec, _) = object.definition.spec else { unreachable!() };
    spec.tag.clone()
}

/// Returns each listed release with the one that it returns to.
async fn listed(it: &Control) -> Vec<(u64, Option<u64>)> {
    let releases = it.projects().project_view("shop").await.unwrap().releases;
    releases.iter().map(|it| (it.number, it.restores)).collect()
}

#[tokio::test]
async fn a_rollback_takes_the_next_number_and_can_be_returned_to_itself() {
    let it = control().await;
    release(&it, &[("web", 1), ("db", 1)]).await;
    release(&it, &[("web", 2), ("db", 1)]).await;
    release(&it, &[("web", 3), ("db", 1), ("worker", 3)]).await;

    let done = return_to(&it, 1).await.unwrap();
    assert_eq!((done.releases[0].number, done.results.len()), (4, 1), "`db` keeps running");
    assert!(done.warnings[0].message.contains("`shop/worker` came after release 1"));
    assert_eq!(tag(&it, "web").await, "1");
    let releases = it.projects().project_view("shop").await.unwrap().releases;
    let is_left: Vec<_> =
        releases.iter().map(|it| it.status.state == ReleaseState::RolledBack).collect();
    assert_eq!(is_left, [false, true, true, false]);

    assert!(return_to(&it, 1).await.unwrap().releases.is_empty(), "nothing changes");
    assert_eq!(release(&it, &[("web", 5), ("db", 1), ("worker", 3)]).await, 5);
    return_to(&it, 4).await.unwrap();
    assert_eq!(tag(&it, "web").await, "1");
    assert_eq!(
        listed(&it).await,
        [(6, Some(4)), (5, None), (4, Some(1)), (3, None), (2, None), (1, None)]
    );
    assert!(return_to(&it, 7).await.unwrap_err().to_string().contains("has no release 7"));
}

#[tokio::test]
async fn the_oldest_listed_release_outlives_any_number_of_restarts() {
    let it = control().await;
    for version in 1..=14 {
        release(&it, &[("web", version)]).await;
    }
    for _ in 0..2 * KEPT_GENERATIONS {
        it.replicas().restart("shop", "web", &kim()).await.unwrap();
    }

    let (oldest, _) = *listed(&it).await.last().unwrap();
    assert_eq!(oldest, 4);
    return_to(&it, oldest).await.unwrap();
    assert_eq!(tag(&it, "web").await, "4");
}

#[tokio::test]
async fn a_service_that_was_created_again_has_no_earlier_release() {
    let it = control().await;
    release(&it, &[("web", 1), ("db", 1)]).await;
    it.objects()
        .delete(&ObjectKey::new(Kind::Containers, "shop", "web"), None, &kim())
        .await
        .unwrap();
    release(&it, &[("web", 2), ("db", 1)]).await;
    release(&it, &[("web", 3), ("db", 1)]).await;

    let refusal = return_to(&it, 1).await.unwrap_err().to_string();
    assert!(refusal.contains("was removed after release 1"), "{refusal}");
    assert_eq!(tag(&it, "web").await, "3");
}

#[tokio::test]
async fn a_rollback_of_a_removal_is_refused_and_undoes_no_earlier_release() {
    let it = control().await;
    release(&it, &[("web", 1), ("worker", 1)]).await;
    release(&it, &[("web", 2), ("worker", 1)]).await;
    release(&it, &[("web", 2)]).await;

    let request =
        RollbackRequest { projects: vec!["shop".to_owned()], ..RollbackRequest::default() };
    let refusal = it.releases().roll_back(&request, &kim()).await.unwrap_err().to_string();
    assert!(refusal.contains("release 3 has removed `shop/worker`"), "{refusal}");
    assert_eq!(tag(&it, "web").await, "2");
}
