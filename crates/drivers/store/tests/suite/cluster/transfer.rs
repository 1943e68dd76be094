//! Leadership transfer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use smr_store::{Error, Options};

use super::support::Cluster;

/// A slow `fsync` would cause an election, in which a write may fail.
fn avoid_elections(options: &mut Options) {
    options.election_timeout = Duration::from_secs(5);
}

/// Writes through every member until stopped. Each task returns its slowest write.
fn writers(cluster: &Cluster, stop: &Arc<AtomicBool>) -> Vec<tokio::task::JoinHandle<Duration>> {
    let write = |(id, store): (&u64, &smr_store::Store)| {
        let (id, store, stop) = (*id, store.clone(), Arc::clone(stop));
        tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                let begun = Instant::now();
                store.put(format!("/w{id}/{count}"), "v").await.unwrap();
                longest = longest.max(begun.elapsed());
                count += 1;
            }
            longest
        })
    };
    cluster.stores.iter().map(write).collect()
}

async fn transfers_under_load(count: u64) -> Duration {
    let cluster = Cluster::start_with(count, avoid_elections).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = writers(&cluster, &stop);
    for to in [2, 3, 1] {
        let from = cluster.leader().await;
        cluster.store(from).transfer(to).await.unwrap();
        assert_eq!(cluster.store(from).leader(), Some(to));
        cluster.agreed().await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut longest = Duration::ZERO;
    for writer in writers {
        longest = longest.max(writer.await.unwrap());
    }
    cluster.converged().await;
    cluster.stop().await;
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_during_leadership_transfers_among_three() {
    let longest = transfers_under_load(3).await;
    println!("longest write among three: {longest:?}");
    assert!(longest < Duration::from_secs(5), "{longest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_during_leadership_transfers_among_five() {
    let longest = transfers_under_load(5).await;
    println!("longest write among five: {longest:?}");
    assert!(longest < Duration::from_secs(5), "{longest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_fails_while_one_member_after_the_other_restarts() {
    let mut cluster = Cluster::start_with(3, avoid_elections).await;
    let mut longest = Duration::ZERO;
    for id in [1, 2, 3] {
        let stop = Arc::new(AtomicBool::new(false));
        let leaving = cluster.stores.remove(&id).unwrap();
        let writers = writers(&cluster, &stop);
        leaving.step_down().await.unwrap();
        cluster.stores.insert(id, leaving);
        cluster.kill(id).await;
        cluster.open(id).await;
        cluster.agreed().await;
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            longest = longest.max(writer.await.unwrap());
        }
    }
    println!("longest write during restarts: {longest:?}");
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_steps_down_transfers_to_a_responsive_member() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(2).await;
    cluster.store(1).put("/k", "v").await.unwrap();
    cluster.store(1).step_down().await.unwrap();
    assert_eq!(cluster.leader().await, 3);
    // No voter is left to transfer to, so it stays the leader and returns at once.
    cluster.kill(1).await;
    let _ = cluster.store(3).step_down().await;
    let refused = cluster.store(3).transfer(9).await;
    assert!(matches!(refused, Err(Error::Membership | Error::NoQuorum)), "{refused:?}");
    cluster.stop().await;
}
