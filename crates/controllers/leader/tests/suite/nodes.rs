//! Node failures and drains.

use std::time::Duration;

use smr_keyspace::{EVENTS, STATUSES};
use smr_model::{Availability, Health, NodeHealth, NodeSettings, ReplicaKey, ReplicaState};

use crate::support::{Fixture, UNIFORM, cluster, containers, report, tell_engine};

#[tokio::test]
async fn replicas_of_a_lost_node_run_elsewhere() {
    let it = cluster(3).await;
    it.apply(&containers("web", "1", 3, UNIFORM)).await;
    it.until("it is placed", || it.nodes("web") == [1, 2, 3]).await;
    it.net.kill(3);
    let is = |state: Health| move |it: NodeHealth| it.state == state;
    it.until("node 3 is down", || it.health(3).is_some_and(is(Health::Down))).await;
    it.until("nothing is on it", || {
        let nodes = it.nodes("web");
        nodes.len() == 3 && !nodes.contains(&3) && !nodes.contains(&0)
    })
    .await;
    assert!(it.health(3).unwrap().message.contains("node 2 cannot reach it either"));
    let reported = it.events("assigned").await;
    assert!(reported.len() == 1 && reported[0].ends_with("because node-3 is down"), "{reported:?}");
    assert_eq!(it.events("node_down").await.len(), 1);

    it.net.revive(3);
    it.until("node 3 is ready", || it.health(3).is_some_and(is(Health::Ready))).await;
    assert_eq!(it.health(2).unwrap().state, Health::Ready);
    assert!(!it.nodes("web").contains(&3), "nothing moves back by itself");
}

#[tokio::test]
async fn a_replica_waits_for_its_node_for_the_configured_time() {
    let it = cluster(3).await;
    let grace = format!("{UNIFORM}  rescheduleGrace: 1s\n");
    it.apply(&containers("web", "1", 3, &grace)).await;
    it.until("it is placed", || it.nodes("web") == [1, 2, 3]).await;
    it.net.kill(3);
    it.until("it waits, and says why", || it.assignments("web")[&3].reason.is_some()).await;
    assert_eq!(it.nodes("web"), [1, 2, 3]);
    it.until("it moved", || it.assignments("web")[&3].node.is_some_and(|node| node != 3)).await;
}

#[tokio::test]
async fn a_node_that_others_reach_is_not_down() {
    let it = cluster(4).await;
    it.until("all are ready", || (1..=4).all(|id| it.health(id).is_some())).await;
    it.net.cut(3);
    it.net.kill(4);
    let down = |id| it.health(id).is_some_and(|it| it.state == Health::Down);
    it.until("the dead one is down", || down(4)).await;
    assert!(!down(3) && !down(2));
}

#[tokio::test]
async fn a_node_without_its_engine_counts_as_lost_and_comes_back_with_it() {
    let it = cluster(3).await;
    it.apply(&containers("web", "1", 3, UNIFORM)).await;
    it.until("it is placed", || it.nodes("web") == [1, 2, 3]).await;
    tell_engine(&it.control, 3, false).await;
    let is = |node: u64, state: Health| it.health(node).is_some_and(|it| it.state == state);
    it.until("node 3 is down", || is(3, Health::Down)).await;
    assert!(it.health(3).unwrap().message.starts_with("its container engine has not answered for"));
    it.until("nothing is on it", || {
        let nodes = it.nodes("web");
        nodes.len() == 3 && !nodes.contains(&3) && !nodes.contains(&0)
    })
    .await;
    // The node fails completely and returns; the health message follows both changes.
    it.net.kill(3);
    it.until("it is silent", || it.health(3).unwrap().message.contains("cannot reach it")).await;
    it.net.revive(3);
    it.until("it answers without engine", || {
        it.health(3).unwrap().message.starts_with("its container engine")
    })
    .await;
    tell_engine(&it.control, 3, true).await;
    it.until("node 3 is ready", || is(3, Health::Ready)).await;

    // The leader's own engine is judged too, but a node is not marked down if no other has a
    // working engine.
    tell_engine(&it.control, 1, false).await;
    it.until("the leader is down", || is(1, Health::Down)).await;
    tell_engine(&it.control, 2, false).await;
    it.until("so is node 2", || is(2, Health::Down)).await;
    tell_engine(&it.control, 3, false).await;
    tell_engine(&it.control, 1, true).await;
    it.until("node 1 is the one that works", || is(1, Health::Ready)).await;
    it.until("node 3 is down as well", || is(3, Health::Down)).await;
}

#[tokio::test]
async fn a_node_with_a_stalled_disk_counts_as_lost_until_it_recovers() {
    let it = cluster(3).await;
    it.apply(&containers("web", "1", 3, UNIFORM)).await;
    it.until("it is placed", || it.nodes("web") == [1, 2, 3]).await;
    it.net.stall(3, true);
    let is = |node: u64, state: Health| it.health(node).is_some_and(|it| it.state == state);
    it.until("node 3 is down", || is(3, Health::Down)).await;
    assert_eq!(it.health(3).unwrap().message, "its disk has not responded for 7 s");
    it.until("nothing is on it", || {
        let nodes = it.nodes("web");
        nodes.len() == 3 && !nodes.contains(&3) && !nodes.contains(&0)
    })
    .await;
    it.net.stall(3, false);
    it.until("node 3 is ready", || is(3, Health::Ready)).await;
}

#[tokio::test]
async fn a_drained_node_is_reported_once_when_it_is_empty() {
    let it = cluster(3).await;
    it.apply(&containers("web", "1", 3, UNIFORM)).await;
    it.until("it is placed", || it.nodes("web") == [1, 2, 3]).await;
    let replica = ReplicaKey::new("g", "web", 3);
    for index in 1..=3 {
        report(
            &it.control,
            &ReplicaKey::new("g", "web", index),
            index.into(),
            1,
            ReplicaState::Running,
        )
        .await;
    }
    let drain = NodeSettings { availability: Availability::Drain, ..NodeSettings::default() };
    it.set(3, &drain).await;
    it.until("it is assigned elsewhere", || !it.nodes("web").contains(&3)).await;
    assert!(it.events("drain_success").await.is_empty(), "its container is still there");
    it.control.store().delete(&STATUSES.path((&replica, 3))).await.unwrap();
    until_told(&it, 1).await;
    // The event is emitted again only for a new drain.
    it.set(3, &NodeSettings::default()).await;
    it.apply(&containers("api", "1", 3, UNIFORM)).await;
    it.until("it takes replicas again", || it.nodes("api").contains(&3)).await;
    it.set(3, &drain).await;
    until_told(&it, 2).await;
    assert_eq!(it.events("drain_success").await.len(), 2);
}

#[tokio::test]
async fn a_stopped_container_that_was_left_behind_does_not_delay_a_drain() {
    let it = cluster(2).await;
    it.apply(&containers(
        "web",
        "1",
        1,
        "  keepContainer: true\n  placement: {constraints: [node.id==1]}\n",
    ))
    .await;
    it.until("it is placed", || it.nodes("web") == [1]).await;
    let replica = ReplicaKey::new("g", "web", 1);
    let mut status =
        smr_model::ReplicaStatus::new(replica.clone(), "node-2", 2, jiff::Timestamp::now());
    status.state = ReplicaState::Stopped;
    status.run = Some(smr_model::StartStatus { is_left_behind: true, ..Default::default() });
    crate::support::put(&it.control, STATUSES.path((&replica, 2)), &status).await;
    it.set(2, &NodeSettings { availability: Availability::Drain, ..NodeSettings::default() }).await;
    until_told(&it, 1).await;
    assert_eq!(it.control.nodes().node_view("2").unwrap().replicas, 0);
}

/// Waits until the drain event has been emitted `times` times.
async fn until_told(it: &Fixture, times: usize) {
    let mut watch = it.control.store().watch(EVENTS.range(), None).unwrap();
    let reported = async {
        while it.events("drain_success").await.len() < times {
            watch.next().await.unwrap().unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), reported).await.unwrap();
}
