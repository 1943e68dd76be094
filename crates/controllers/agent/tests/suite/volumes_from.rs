//! `volumesFrom`.

use crate::support::{Node, containers};

fn mounts(node: &Node, name: &str) -> Vec<(String, bool)> {
    let mounts = node.engine.spec(name).unwrap().mounts;
    mounts.into_iter().map(|mount| (mount.source, mount.read_only)).collect()
}

#[tokio::test]
async fn the_volume_of_another_image_replaces_the_replicas_own() {
    let node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data"]);
    node.apply(&(containers("db", "1", 1, "") + &containers("saver", "1", 1, ""))).await;
    let before = node.until_running(&["shop-db-1", "shop-saver-1"]).await;

    node.apply(&containers("saver", "1", 1, "volumesFrom: [{name: db, readOnly: true}]")).await;
    node.until("it is replaced", |all| {
        let saver = &all["shop-saver-1"];
        saver.ready && saver.container_id != before["shop-saver-1"].container_id
    })
    .await;

    assert_eq!(mounts(&node, "shop-saver-1"), [("shop-db-1.data".to_owned(), true)]);
}

#[tokio::test]
async fn a_replica_waits_for_the_container_whose_volumes_it_shares() {
    let node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data"]);
    node.apply(&containers("saver", "1", 1, "volumesFrom: [{name: db}]")).await;

    node.until("it says what it waits for", |all| {
        let reason = all.get("shop-saver-1").and_then(|it| it.reason.as_ref());
        reason.is_some_and(|it| it.message.contains("a container of `shop/db`"))
    })
    .await;
    assert!(node.engine.names().is_empty());

    node.apply(&containers("db", "1", 1, "")).await;
    node.until_running(&["shop-db-1", "shop-saver-1"]).await;
    assert_eq!(mounts(&node, "shop-saver-1"), [("shop-db-1.data".to_owned(), false)]);
}
