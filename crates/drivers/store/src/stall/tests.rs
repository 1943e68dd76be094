//! Simulates a stalled disk by blocking the log thread of one member.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, mpsc},
};

use futures_util::future::BoxFuture;
use tokio::{
    sync::oneshot,
    time::{Instant, interval},
};

use super::*;
use crate::{Member, NodeId, Options, Rpc, Transport, TransportError};

const PATIENCE: Duration = Duration::from_secs(60);

/// Carries messages between the members of one test.
#[derive(Clone, Default)]
struct Wires(Arc<Mutex<BTreeMap<NodeId, Store>>>);

impl Transport for Wires {
    fn call(
        &self,
        target: Member,
        rpc: Rpc,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let store = self.0.lock().unwrap().get(&target.id).cloned();
        let failed = move |source| TransportError { target: target.id, source };
        Box::pin(async move {
            let store = store.ok_or_else(|| failed("nobody is there".into()))?;
            let answer = tokio::spawn(async move { store.handle(rpc).await }).await.unwrap();
            answer.map_err(|error| failed(error.into()))
        })
    }
}

async fn open(dir: &Path, wires: &Wires, id: NodeId) -> Store {
    let mut options = Options::new(dir.join(id.to_string()));
    options.node_id = id;
    options.bootstrap = id == 1;
    options.heartbeat = Duration::from_millis(100);
    options.election_timeout = Duration::from_millis(400);
    options.propose_timeout = Duration::from_secs(4);
    options.segment_bytes = 1024 * 1024;
    options.transport = Arc::new(wires.clone());
    let store = Store::open(options).await.unwrap();
    wires.0.lock().unwrap().insert(id, store.clone());
    store
}

/// Starts three voters with the first as the leader.
async fn three(dir: &Path, wires: &Wires) -> [Store; 3] {
    let one = open(dir, wires, 1).await;
    let (two, three) = (open(dir, wires, 2).await, open(dir, wires, 3).await);
    for id in [2, 3] {
        one.add_learner(Member { id, address: String::new() }).await.unwrap();
    }
    one.set_voters([1, 2, 3].into()).await.unwrap();
    [one, two, three]
}

/// Stalls the disk of a member until the sender is dropped.
async fn stall(store: &Store) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel::<()>();
    let (begin, begun) = oneshot::channel();
    let wait = move |_| {
        let _ = begin.send(());
        let _ = released.recv();
    };
    store.inner().unwrap().wal.append([], Box::new(wait));
    // Wait until the thread blocks: earlier requests could be batched with this one.
    begun.await.unwrap();
    release
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let mut look = interval(Duration::from_millis(10));
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "waited in vain until {what}");
        look.tick().await;
    }
}

async fn stop(wires: &Wires, stores: [Store; 3]) {
    for store in stores {
        store.shutdown().await;
    }
    wires.0.lock().unwrap().clear();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_stalls_is_replaced_and_follows_once_it_answers() {
    let (dir, wires) = (tempfile::tempdir().unwrap(), Wires::default());
    let [one, two, three] = three(dir.path(), &wires).await;
    assert!(one.is_leader() && one.disk_stalled().is_none());
    // There are no writes, so the stall has to be detected independently of commits.
    let release = stall(&one).await;
    until("another one leads", || two.is_leader() || three.is_leader()).await;
    assert!(one.disk_stalled().is_some());
    two.put("/a", "1").await.unwrap();
    three.put("/b", "1").await.unwrap();
    for refused in [one.barrier().await.map(drop), one.put("/c", "1").await.map(drop)] {
        assert!(matches!(refused, Err(Error::DiskStalled { .. })), "{refused:?}");
    }
    drop(release);
    until("it has everything", || one.get("/b").unwrap().is_some()).await;
    assert!(one.disk_stalled().is_none() && one.get("/c").unwrap().is_none());
    one.put("/d", "1").await.unwrap();
    stop(&wires, [one, two, three]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_on_a_stalled_disk_is_soon_in_doubt_and_kept_if_replicated() {
    let (dir, wires) = (tempfile::tempdir().unwrap(), Wires::default());
    let [one, two, three] = three(dir.path(), &wires).await;
    let release = stall(&one).await;
    let doubtful = one.put("/a", "1").await;
    let limit = one.inner().unwrap().cluster.propose_timeout;
    let is_soon = matches!(doubtful, Err(Error::Unknown { after }) if after < limit);
    assert!(is_soon, "{doubtful:?}");
    until("another one leads", || two.is_leader() || three.is_leader()).await;
    two.put("/b", "1").await.unwrap();
    assert!(two.get("/a").unwrap().is_some(), "a majority had it");
    drop(release);
    until("it has everything", || one.get("/b").unwrap().is_some()).await;
    assert!(one.get("/a").unwrap().is_some());
    stop(&wires, [one, two, three]).await;
}

#[tokio::test]
async fn a_sole_voter_waits_for_its_disk() {
    let (dir, wires) = (tempfile::tempdir().unwrap(), Wires::default());
    let one = open(dir.path(), &wires, 1).await;
    let release = stall(&one).await;
    until("it shows", || one.disk_stalled().is_some()).await;
    let mut write = std::pin::pin!(one.put("/a", "1"));
    assert!(futures_util::poll!(&mut write).is_pending());
    drop(release);
    write.await.unwrap();
    one.shutdown().await;
    wires.0.lock().unwrap().clear();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_stalls_disturbs_nobody() {
    let (dir, wires) = (tempfile::tempdir().unwrap(), Wires::default());
    let [one, two, three] = three(dir.path(), &wires).await;
    let term = one.status().term;
    let release = stall(&three).await;
    one.put("/a", "1").await.unwrap();
    until("it shows", || three.disk_stalled().is_some()).await;
    two.put("/b", "1").await.unwrap();
    let stale = three.barrier().await;
    assert!(matches!(stale, Err(Error::DiskStalled { .. })), "{stale:?}");
    drop(release);
    until("it has everything", || three.get("/b").unwrap().is_some()).await;
    one.put("/c", "1").await.unwrap();
    assert_eq!(one.status().term, term);
    stop(&wires, [one, two, three]).await;
}
