//! Seeded files are updated with their definitions, without recreating the container.

use smr_agent::VolumeSeeds;
use smr_engine::{ContainerEngine as _, ErrorClass, Operation, VolumeFile};
use smr_model::FileSide;
use smr_wire::FileResolve;

use crate::support::{DEADLINE, Node, containers, kim};

fn pages(files: &str) -> String {
    format!("kind: resource\nmeta: {{group: shop, name: pages}}\nspec: {{data: {{{files}}}}}\n")
}

/// Waits until the volume has this text at a path.
async fn until(node: &Node, path: &str, text: Option<&str>) {
    let met = node.engine.until(|it| it.volume_text("site", path).as_deref() == text);
    let met = tokio::time::timeout(DEADLINE, met).await;
    met.unwrap_or_else(|_| panic!("{path}: {:?}", node.engine.volume_text("site", path)));
}

#[tokio::test]
async fn seeded_volume_files_follow_their_resource_across_a_restart() {
    let dir = tempfile::TempDir::new().unwrap();
    let mut node = Node::without_agent().await;
    node.volume_seeds = VolumeSeeds::open(dir.path().join("seeds")).unwrap();
    node.start_agent().await;
    let volume =
        "volumes: [{type: volume, name: site, mountPoint: /site, seed: pages, syncSeed: true}]";
    node.apply(&pages("index: one, settings: one, old: one")).await;
    node.apply(&containers("web", "1", 1, volume)).await;
    node.until_running(&["shop-web-1"]).await;
    until(&node, "index", Some("one")).await;
    let id = node.id("shop-web-1");
    node.engine.write_to_volume("site", "settings", "mine");

    node.apply(&pages("index: two, settings: two, new: two")).await;
    until(&node, "new", Some("two")).await;
    until(&node, "old", None).await;
    assert_eq!(node.engine.volume_text("site", "index").unwrap(), "two");
    assert_eq!(node.engine.volume_text("site", "settings").unwrap(), "mine");

    // Changes made while the agent is down are synced when it restarts.
    node.kill_agent().await;
    node.apply(&pages("index: three, settings: two, new: two")).await;
    node.start_agent().await;
    until(&node, "index", Some("three")).await;
    assert_eq!(node.engine.volume_text("site", "settings").unwrap(), "mine");
    assert_eq!(node.id("shop-web-1"), id, "the container keeps running");

    node.apply(&pages(".gitkeep: only")).await;
    until(&node, ".gitkeep", Some("only")).await;
    assert_eq!(node.engine.volume_text("site", "index").unwrap(), "three");
}

async fn until_conflicts(node: &Node, count: usize) {
    let is_met = |it: &smr_model::FileSync| !it.is_pending && it.conflicts.len() == count;
    node.until("the conflicts", |all| all.values().any(|it| it.files.as_ref().is_some_and(is_met)))
        .await;
}

#[tokio::test]
async fn a_conflict_lasts_until_it_is_resolved_and_a_restore_reopens_the_file() {
    let node = Node::start().await;
    let volume =
        "volumes: [{type: volume, name: site, mountPoint: /site, seed: pages, syncSeed: true}]";
    node.apply(&pages("passwd: one")).await;
    node.apply(&containers("web", "1", 1, volume)).await;
    until_conflicts(&node, 0).await;

    node.engine.write_to_volume("site", "passwd", "mine");
    node.apply(&pages("passwd: two")).await;
    until_conflicts(&node, 1).await;
    assert_eq!(node.engine.volume_text("site", "passwd").unwrap(), "mine");

    let request = FileResolve { path: "passwd".to_owned(), side: FileSide::Project };
    let done = node.control.data().resolve_files("shop", "web", &request, &kim()).await.unwrap();
    assert_eq!(done.resolved, ["passwd"]);
    assert_eq!(node.engine.volume_text("site", "passwd").unwrap(), "two");
    until_conflicts(&node, 0).await;

    node.engine.write_to_volume("site", "passwd", "one");
    let moment = jiff::Timestamp::UNIX_EPOCH;
    let data = node.control.data();
    data.store_decision("restore", |plan| plan.reopen_files(&["site"], moment)).await.unwrap();
    until(&node, "passwd", Some("two")).await;
}

#[tokio::test]
async fn what_a_container_writes_to_a_mounted_file_passes_to_the_next_one() {
    let node = Node::start().await;
    let file = "resources: [{group: shop, name: pages, key: a, mountPoint: /a, keepChanges: true}]";
    node.apply(&pages("a: one")).await;
    node.apply(&containers("web", "1", 1, file)).await;
    until_conflicts(&node, 0).await;
    node.engine.write_to_container(&node.id("shop-web-1"), "/a", "mine");

    node.apply(&pages("a: two")).await;
    until_conflicts(&node, 1).await;

    let found = node.engine.container_files(&node.id("shop-web-1"), &["/a".to_owned()]).await;
    assert_eq!(found.unwrap()["/a"], VolumeFile::Text(b"mine".to_vec()));
}

#[tokio::test]
async fn a_mounted_file_that_has_outgrown_the_keyspace_passes_to_the_next_container_too() {
    let node = Node::start().await;
    let file = "resources: [{group: shop, name: pages, key: a, mountPoint: /a, keepChanges: true}]";
    node.apply(&pages("a: one")).await;
    node.apply(&containers("web", "1", 1, file)).await;
    until_conflicts(&node, 0).await;
    let (first, large) = (node.id("shop-web-1"), "x".repeat(2 << 20));
    node.engine.write_to_container(&first, "/a", &large);

    node.apply(&containers("web", "2", 1, file)).await;
    let replaced = node.engine.until(|it| {
        it.container(&first).is_none()
            && it.container("shop-web-1").is_some_and(|it| it.is_running())
    });
    tokio::time::timeout(DEADLINE, replaced).await.unwrap();

    let found = node.engine.container_files(&node.id("shop-web-1"), &["/a".to_owned()]).await;
    assert_eq!(found.unwrap()["/a"], VolumeFile::Text(large.into_bytes()));
}

#[tokio::test]
async fn a_directory_that_replaces_a_mounted_file_gets_what_was_written() {
    let node = Node::start().await;
    let file =
        "resources: [{group: shop, name: pages, key: a, mountPoint: /site/a, keepChanges: true}]";
    node.apply(&pages("a: one")).await;
    node.apply(&containers("web", "1", 1, file)).await;
    until_conflicts(&node, 0).await;
    node.engine.write_to_container(&node.id("shop-web-1"), "/site/a", "mine");

    let volume =
        "volumes: [{type: volume, name: site, mountPoint: /site, seed: pages, syncSeed: true}]";
    node.apply(&containers("web", "1", 1, volume)).await;
    until(&node, "a", Some("mine")).await;
}

#[tokio::test]
async fn a_seed_that_changes_before_the_first_successful_start_reaches_the_volume() {
    let dir = tempfile::TempDir::new().unwrap();
    let mut node = Node::without_agent().await;
    node.volume_seeds = VolumeSeeds::open(dir.path().join("seeds")).unwrap();
    node.engine.fail(Operation::Start, 100, ErrorClass::Refused);
    node.start_agent().await;
    let volume =
        "volumes: [{type: volume, name: site, mountPoint: /site, seed: pages, syncSeed: true}]";
    node.apply(&pages("index: one")).await;
    node.apply(&containers("web", "1", 1, volume)).await;
    until(&node, "index", Some("one")).await;

    node.apply(&pages("index: two")).await;
    node.apply(&containers("web", "2", 1, volume)).await;
    until(&node, "index", Some("two")).await;
}
