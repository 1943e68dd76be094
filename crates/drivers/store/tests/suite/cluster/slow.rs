//! Links with little bandwidth, or a long round trip.

use std::time::Duration;

use super::support::{Cluster, ELECTION, HEARTBEAT, within};

fn set_round_trip(cluster: &Cluster, one: u64, other: u64, time: Duration) {
    cluster.net.delay(one, other, time / 2);
    cluster.net.delay(other, one, time / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_member_whose_answers_come_after_every_timeout_catches_up() {
    let cluster = Cluster::start(3).await;
    set_round_trip(&cluster, 1, 3, ELECTION * 5 / 4);

    // More entries than one message carries.
    for number in 0..150 {
        cluster.store(1).put(format!("/{number}"), "v").await.unwrap();
    }
    within(Duration::from_secs(30), cluster.converged()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn two_voters_that_are_further_apart_than_a_heartbeat_elect_write_and_read() {
    let cluster = Cluster::start(3).await;
    set_round_trip(&cluster, 2, 3, HEARTBEAT * 8 / 5);
    cluster.net.isolate(1);

    let leader = cluster.leader_among(|id| id != 1).await;
    cluster.store(leader).put("/far", "v").await.unwrap();

    let follower = cluster.store(5 - leader);
    follower.barrier().await.unwrap();
    assert!(follower.get("/far").unwrap().is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_was_elected_gives_a_distant_successor_the_time_to_win() {
    const TIMEOUT: Duration = Duration::from_secs(3);

    let cluster = Cluster::start_with(3, |options| options.election_timeout = TIMEOUT).await;
    cluster.net.isolate(1);
    let elected = cluster.leader_among(|id| id != 1).await;
    cluster.net.heal();
    cluster.store(elected).put("/seen", "v").await.unwrap();
    within(Duration::from_secs(30), cluster.converged()).await;

    for near in [2, 3] {
        set_round_trip(&cluster, 1, near, TIMEOUT * 2 / 5);
    }
    cluster.store(elected).transfer(1).await.unwrap();
    assert_eq!(cluster.store(elected).status().leader, Some(1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_large_entry_arrives_over_a_slow_link_and_disturbs_no_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.store(1);
    let term = leader.leadership().borrow().term;
    // The transfer takes about 12 heartbeat intervals, longer than the leader timeout.
    let size = 1024 * 1024;
    let rate = (size as f64 / (HEARTBEAT * 12).as_secs_f64()) as u32;
    for follower in [2, 3] {
        cluster.net.slow(1, follower, rate);
    }
    let put = leader.put("/large", vec![7; size]);
    within(Duration::from_secs(20), put).await.unwrap();
    for number in 0..10 {
        leader.put(format!("/small/{number}"), "v").await.unwrap();
    }
    within(Duration::from_secs(20), cluster.converged()).await;
    assert_eq!(leader.leadership().borrow().term, term);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_large_entry_for_a_partitioned_member_arrives_when_it_is_back() {
    let cluster = Cluster::start(3).await;
    cluster.net.isolate(3);
    cluster.store(1).put("/large", vec![7; 1024 * 1024]).await.unwrap();
    cluster.net.heal();
    within(Duration::from_secs(20), cluster.converged()).await;
    cluster.stop().await;
}
