//! The manifests directory of a node.

use std::fs;

use smr_gitops::keep_manifests;
use smr_model::Kind;
use smr_wire::GitopsState;

use super::support::{Fixture, configuration};

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_kept_applied_and_files_are_independent() {
    let Some(it) = Fixture::new().await else { return };
    let dir = it.dir.path().join("manifests");
    fs::create_dir(&dir).unwrap();
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).unwrap();
    write("a.yaml", &configuration("a", "1"));
    write("b.yaml", "kind: [\n");
    write("c.yaml", &configuration("c", "1"));
    let keeping = tokio::spawn(keep_manifests(dir.clone(), it.control.clone()));
    it.wait_values(&[("a", "1"), ("c", "1")]).await;
    write("b.yaml", &configuration("b", "1"));
    it.wait_values(&[("a", "1"), ("b", "1"), ("c", "1")]).await;

    // Objects that a user changes or removes are restored.
    it.apply(&configuration("a", "mine")).await;
    it.wait_values(&[("a", "1"), ("b", "1"), ("c", "1")]).await;
    it.remove(Kind::Configuration, "b").await;
    it.wait_values(&[("a", "1"), ("b", "1"), ("c", "1")]).await;

    // Deleting a file removes no objects and leaves them to the operator.
    fs::remove_file(dir.join("a.yaml")).unwrap();
    write("d.yaml", &configuration("d", "1"));
    it.wait_values(&[("a", "1"), ("b", "1"), ("c", "1"), ("d", "1")]).await;
    it.apply(&configuration("a", "mine")).await;
    write("d.yaml", &configuration("d", "2"));
    it.wait_values(&[("a", "mine"), ("b", "1"), ("c", "1"), ("d", "2")]).await;
    keeping.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_owned_by_another_source_are_left_alone() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("app").unwrap();
    repository.commit("First", &[("a.yaml", &configuration("a", "repository"))]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec: {{repoURL: 'file://{}', automaticSync: true}}\n",
        repository.bare().display()
    ))
    .await;
    assert_eq!(it.refresh("app").await.state, GitopsState::InSync);
    let dir = it.dir.path().join("manifests");
    fs::create_dir(&dir).unwrap();
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).unwrap();
    write("a.yaml", &configuration("a", "directory"));
    write("b.yaml", &configuration("b", "first"));
    write("c.yaml", &configuration("b", "second"));
    write("d.yaml", &configuration("d", "1"));
    write("e.yaml", &configuration("d", "1"));
    let keeping = tokio::spawn(keep_manifests(dir.clone(), it.control.clone()));
    it.wait_values(&[("a", "repository"), ("b", "first"), ("d", "1")]).await;
    write("f.yaml", &configuration("f", "1"));
    it.wait_values(&[("a", "repository"), ("b", "first"), ("d", "1"), ("f", "1")]).await;
    let objects = it.control.objects().snapshot().await.unwrap().objects;
    let generations: Vec<u64> = objects.iter().map(|object| object.generation).collect();
    assert_eq!(generations, [1; 5], "something was applied again and again");
    keeping.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_behind_a_link_keeps_its_volume_through_a_rename() {
    let Some(it) = Fixture::new().await else { return };
    let link = it.dir.path().join("manifests");
    let keeping = tokio::spawn(keep_manifests(link.clone(), it.control.clone()));
    let key = |name| smr_model::ObjectKey::new(Kind::Containers, "shop", name);
    let mut changes = it.control.reflector([smr_keyspace::OBJECTS.range()]);
    for service in ["db", "pg"] {
        let dir = it.dir.path().join(service);
        fs::create_dir(&dir).unwrap();
        let text =
            format!("name: shop\nservices: {{{service}: {{image: a, volumes: ['./data:/data']}}}}");
        fs::write(dir.join("compose.yaml"), text).unwrap();
        fs::write(dir.join("beside.yaml"), configuration("a", service)).unwrap();
        std::os::unix::fs::symlink(dir, link.with_extension("new")).unwrap();
        fs::rename(link.with_extension("new"), &link).unwrap();
        it.wait_values(&[("a", service)]).await;
        let stored = loop {
            if let Some(stored) = it.control.object(&key(service)).await.unwrap() {
                break stored.definition.spec;
            }
            tokio::time::timeout(std::time::Duration::from_mins(1), changes.changed())
                .await
                .unwrap();
        };
        assert!(
            matches!(stored, smr_model::Spec::Containers(spec, _) if spec.volumes[0].name == "db-data")
        );
    }
    // The leader removes it once the release is ready.
    assert_eq!(it.control.projects().pending_orphans().unwrap(), [key("db")].into());
    keeping.abort();
}
