//! Fetched images are removed when the disk fills up.

use std::path::Path;

use smr_agent::{CleanupLimits, EngineDisk};
use smr_engine::{ContainerEngine as _, PullFailure};
use smr_model::{DiskState, Kind, ReplicaState};

use crate::support::{Node, containers};

/// Starts the agent with the list of fetched images in `dir`.
async fn start(node: &mut Node, dir: &Path, percent: u8) {
    let limits = CleanupLimits { percent, enough_free: 1 << 30 };
    node.disk = EngineDisk::open(dir.join("images.json"), limits);
    node.start_agent().await;
}

async fn until(node: &Node, name: &str, tag: &str, state: ReplicaState) {
    let (replica, image) = (format!("shop-{name}-1"), format!("web:{tag}"));
    node.until(&replica, |all| {
        all.get(&replica).is_some_and(|it| it.state == state && it.image == image)
    })
    .await;
}

/// Runs the image `web:TAG` from the registry, as an object of its own.
async fn run(node: &Node, tag: &str, spec: &str) {
    node.engine.set_pull(&format!("web:{tag}"), Ok(()));
    node.apply(&containers(tag, tag, 1, spec)).await;
    until(node, tag, tag, ReplicaState::Running).await;
}

async fn run_and_remove(node: &Node, tag: &str, spec: &str) {
    run(node, tag, spec).await;
    node.remove(Kind::Containers, "shop", tag).await;
    node.until_running(&[]).await;
}

async fn tags(node: &Node) -> String {
    let images = node.engine.images().await.unwrap().into_iter().flat_map(|it| it.references);
    images.map(|it| it.replace("web:", "")).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn the_oldest_fetched_images_go_first_even_after_a_restart() {
    for (percent, left) in [(80, "1 2 a own z"), (100, "1 2 a b c own z")] {
        let (mut node, dir) = (Node::without_agent().await, tempfile::tempdir().unwrap());
        node.engine.set_disk(100);
        node.engine.add_image("web:own");
        start(&mut node, dir.path(), percent).await;
        run_and_remove(&node, "own", "pullPolicy: Always").await;
        for tag in ["c", "b", "a"] {
            run_and_remove(&node, tag, "").await;
        }
        node.stop_agent().await;
        node.engine.set_disk(5);
        start(&mut node, dir.path(), percent).await;
        run(&node, "z", "").await;
        assert_eq!(tags(&node).await, left);
    }
}

#[tokio::test]
async fn the_image_of_an_earlier_release_stays() {
    let (mut node, dir) = (Node::without_agent().await, tempfile::tempdir().unwrap());
    node.engine.set_disk(1);
    start(&mut node, dir.path(), 80).await;
    run(&node, "a", "").await;
    node.apply_and_settle(&containers("a", "1", 1, "")).await;
    until(&node, "a", "1", ReplicaState::Running).await;
    node.until_running(&["shop-a-1"]).await;
    run(&node, "z", "").await;
    assert_eq!(tags(&node).await, "1 2 a z");
}

#[tokio::test]
async fn an_image_that_does_not_fit_clears_out_unused_ones_and_makes_the_disk_low() {
    let (mut node, dir) = (Node::without_agent().await, tempfile::tempdir().unwrap());
    node.engine.set_disk(100);
    start(&mut node, dir.path(), 80).await;
    run_and_remove(&node, "a", "").await;
    node.engine.set_pull("web:large", Err(PullFailure::DiskFull));
    node.apply(&containers("large", "large", 1, "")).await;
    until(&node, "large", "large", ReplicaState::DaemonFailure).await;
    assert_eq!(tags(&node).await, "1 2");
    assert_eq!(node.disk.space().borrow().unwrap().state, DiskState::Low);
}
