//! A member whose disk was reverted to an earlier state, as by a VM snapshot.

use std::{fs, path::Path};

use smr_store::Options;

use super::support::{Cluster, eventually};

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

async fn reverts(tune: fn(&mut Options), cut_the_log: bool) {
    let mut cluster = Cluster::start_with(3, tune).await;
    let leader = cluster.store(1).clone();
    leader.put("/before", "v").await.unwrap();
    cluster.converged().await;
    let (dir, old) = (cluster.dir.path().join("3"), cluster.dir.path().join("old"));
    cluster.kill(3).await;
    copy(&dir, &old);
    cluster.open(3).await;
    for i in 0..200 {
        leader.put(format!("/after/{i}"), "v").await.unwrap();
    }
    cluster.converged().await;
    if cut_the_log {
        leader.snapshot().await.unwrap();
        eventually("the snapshot", || leader.status().snapshot_index > 200).await;
    }
    cluster.kill(3).await;
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&old, &dir).unwrap();
    cluster.open(3).await;
    // The others must be unaffected, and the reverted member must catch up.
    for i in 0..20 {
        leader.put(format!("/later/{i}"), "v").await.unwrap();
    }
    cluster.store(3).barrier().await.unwrap();
    cluster.converged().await;
    assert_eq!(leader.status().fault, None);
    // Its data is consistent after another restart.
    cluster.kill(3).await;
    cluster.open(3).await;
    leader.put("/end", "v").await.unwrap();
    cluster.converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_an_old_copy_of_its_disk_does_no_harm() {
    reverts(|_| {}, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_disk_does_no_harm_when_the_missing_entries_are_in_a_snapshot_only() {
    reverts(|options| options.keep_entries = 5, true).await;
}
