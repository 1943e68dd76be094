//! Seeded files are updated with their definitions, without recreating the container.

use smr_agent::VolumeSeeds;
use smr_engine::{ErrorClass, Operation};

use crate::support::{DEADLINE, Node, containers};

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
