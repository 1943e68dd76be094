//! A commit that was rolled back is not applied again until the user asks for it.

use smr_gitops::keep_manifests;
use smr_model::{Kind, ObjectKey};
use smr_wire::{GitopsState, RollbackRequest};

use super::support::{Fixture, configuration, kim};

fn web(tag: u32) -> String {
    format!(
        "kind: containers\nmeta: {{group: g, name: web}}\n\
         spec: {{image: web, tag: '{tag}', envs: ['K=(( lookup \"configuration/g/a:k\" ))']}}\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_commit_retries_a_release_that_was_rolled_back() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    let commit = |tag, value: &str, other: &str| {
        let (web, a, b) = (web(tag), configuration("a", value), configuration("b", other));
        repository
            .commit("Release", &[("web.yaml", &web), ("a.yaml", &a), ("b.yaml", &b)])
            .unwrap();
    };
    commit(1, "1", "1");
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}",
        repository.bare().display()
    ))
    .await;
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
    let key = ObjectKey::new(Kind::Containers, "g", "web");
    let generation = async || it.control.object(&key).await.unwrap().unwrap().generation;
    let request = RollbackRequest { objects: vec![key.clone()], ..RollbackRequest::default() };
    // First the definition changes, then only the configuration that it uses.
    for value in ["1", "2"] {
        commit(2, value, "1");
        assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
        let restored =
            it.control.releases().roll_back(&request, &kim()).await.unwrap().results[0].generation;
        // Other drift is still corrected.
        it.apply(&configuration("b", "edited")).await;
        it.wait_values(&[("a", value), ("b", "1")]).await;
        let status = it.refresh("app").await;
        assert_eq!((status.state, generation().await), (GitopsState::Drifted, restored));
        let shown = status.objects.iter().find(|it| it.key == key).unwrap();
        assert!(shown.message.contains("was rolled back"), "{shown:?}");

        commit(2, value, "2");
        assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
        assert_eq!(generation().await, restored + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_was_rolled_back_is_not_applied_again() {
    let Some(it) = Fixture::new().await else { return };
    let dir = it.dir.path().join("manifests");
    std::fs::create_dir(&dir).unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
    let release = |tag, value| format!("{}---\n{}", web(tag), configuration("b", value));
    write("a.yaml", &configuration("a", "1"));
    write("web.yaml", &release(1, "1"));
    let keeping = tokio::spawn(keep_manifests(dir.clone(), it.control.clone()));
    it.wait_values(&[("a", "1"), ("b", "1")]).await;
    write("web.yaml", &release(2, "2"));
    it.wait_values(&[("a", "1"), ("b", "2")]).await;

    let key = ObjectKey::new(Kind::Containers, "g", "web");
    let generation = async || it.control.object(&key).await.unwrap().unwrap().generation;
    let request = RollbackRequest { objects: vec![key.clone()], ..RollbackRequest::default() };
    let restored =
        it.control.releases().roll_back(&request, &kim()).await.unwrap().results[0].generation;
    // Files are applied in the order of their names, so this one comes after `web.yaml`.
    write("z.yaml", &configuration("z", "1"));
    it.wait_values(&[("a", "1"), ("b", "2"), ("z", "1")]).await;
    assert_eq!(generation().await, restored);

    write("web.yaml", &release(2, "3"));
    it.wait_values(&[("a", "1"), ("b", "3"), ("z", "1")]).await;
    assert_eq!(generation().await, restored + 1);
    keeping.abort();
}
