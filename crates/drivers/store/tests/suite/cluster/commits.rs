//! Propagation of the commit index to followers.

use super::support::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn followers_apply_the_last_write_with_or_without_a_waiting_writer() {
    let cluster = Cluster::start(3).await;
    for round in 0..3 {
        for i in 0..20 {
            cluster.store(1).put(format!("/{round}/{i}"), "v").await.unwrap();
        }
        // A forwarded write has a writer waiting on the follower; a write on the leader does not.
        let revision = cluster.store(2).put("/through-a-follower", "v").await.unwrap();
        assert_eq!(cluster.store(2).revision(), revision);
        let revision = cluster.store(1).put("/last", "v").await.unwrap();
        for id in [2, 3] {
            eventually("a follower to follow", || cluster.store(id).revision() == revision).await;
        }
    }
    cluster.stop().await;
}
