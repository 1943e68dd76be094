//! A manager's side: the state that its feeds and its request handlers share.

mod feeds;
mod recovery;
mod requests;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream};
use smr_control::Control;
use smr_model::{Health, ReplicaKey};
use smr_peer::{ImageStream, Peers, ServiceError};
use smr_state::{KeyRange, KeyValue, RangeQuery, Revision};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout},
};

use self::feeds::{Command, Opening};
use crate::{MirrorKeys, protocol::Hello};

/// For how long a heartbeat vouches for a worker. They come once a second.
const HEARTBEAT_LIFETIME: Duration = Duration::from_millis(1500);
/// How long one question of a drain waits for this manager's workers. It is less than the caller's
/// timeout, so that a silent worker does not make its manager look silent.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Serves the restricted workers that have chosen this manager. Clones share their state.
#[derive(Clone)]
pub struct Dispatcher {
    control: Control,
    peers: Peers,
    engine: Engine,
    workers: Workers,
    commands: mpsc::UnboundedSender<Command>,
    /// The revision up to which the feeds have been sent; the largest while there are none.
    sent: watch::Receiver<Revision>,
    recovery: watch::Sender<recovery::Recovery>,
}

/// This node's engine, once it has one.
type Engine = Arc<std::sync::OnceLock<Arc<dyn smr_engine::ContainerEngine>>>;

/// This manager's workers, by id.
#[derive(Clone, Default)]
struct Workers {
    /// Those that have a feed.
    attached: Arc<Mutex<BTreeMap<u64, Attached>>>,
    /// Those whose feed has just ended, each with the revision of the last status that concerns it.
    /// One that restarts keeps its kernel rules, and no other manager answers for it.
    departed: Arc<Mutex<BTreeMap<u64, Revision>>>,
}

struct Attached {
    heard: Instant,
    networks: Arc<BTreeSet<String>>,
    /// Decrypts what it writes.
    key: Option<Arc<smr_pki::DataKey>>,
    is_edge: bool,
    /// The revision of its last frame with a status.
    status_revision: Revision,
    /// The revision that its DNS and rules are known to reflect.
    applied: Revision,
}

impl Workers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Attached>> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn departed(&self) -> MutexGuard<'_, BTreeMap<u64, Revision>> {
        self.departed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn select<T>(&self, select: impl Fn(u64, &Attached) -> Option<T>) -> Vec<T> {
        self.lock().iter().filter_map(|(id, it)| select(*id, it)).collect()
    }
}

impl Dispatcher {
    /// Returns the dispatcher, and the task that sends its feeds. Dropping that ends them.
    pub fn new(
        control: Control,
        peers: Peers,
        engine: Engine,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (commands, inbox) = mpsc::unbounded_channel();
        let ((progress, sent), workers) = (watch::channel(Revision::MAX), Workers::default());
        let task = feeds::run(control.clone(), workers.clone(), inbox, progress);
        (
            Self {
                control,
                peers,
                engine,
                workers,
                commands,
                sent,
                recovery: watch::Sender::default(),
            },
            task,
        )
    }

    /// Opens a worker's feed, which replaces its previous one.
    ///
    /// # Errors
    /// Fails without a quorum, and if the caller is not a restricted worker.
    pub async fn feed(&self, worker: u64, hello: &[u8]) -> Result<ImageStream, ServiceError> {
        let failed = |error: &dyn std::fmt::Display| ServiceError(error.to_string());
        let Hello { revision, recovery, digests, keys } =
            serde_json::from_slice(hello).map_err(|_| failed(&"the request cannot be parsed"))?;
        let keys = MirrorKeys::parse(&keys).map_err(|it| failed(&it))?;
        let current = self.control.store().barrier().await?;
        if revision > current {
            return Err(failed(&"the worker has a later state than the cluster"));
        }
        self.admit_after_recovery(worker, recovery).await?;
        let (frames, mut receiver) = mpsc::channel(feeds::MAX_QUEUED_FRAMES);
        let (opened, outcome) = oneshot::channel();
        let opening = Opening { worker, revision: current, digests, keys, frames, opened };
        let _ = self.commands.send(Command::Open(Box::new(opening)));
        outcome.await.map_err(|_| failed(&"the node is stopping"))?.map_err(|it| failed(&it))?;
        Ok(stream::poll_fn(move |it| receiver.poll_recv(it)).map(Ok::<_, io::Error>).boxed())
    }

    /// Returns the workers that have a feed and send heartbeats, or are about to after a recovery.
    pub fn heard(&self) -> Vec<u64> {
        let mut heard =
            self.workers.select(|id, it| (it.heard.elapsed() < HEARTBEAT_LIFETIME).then_some(id));
        heard.extend(self.recovery.borrow().restarting_workers());
        heard
    }

    /// Waits briefly until the DNS and rules of this manager's workers reflect the statuses of
    /// `revision`. Returns whether they do.
    pub async fn wait_for_revision(&self, revision: Revision) -> bool {
        let ask = |id: u64| async move {
            let applied = self.peers.wait_for_dns_revision(id, revision).await.unwrap_or(0);
            if let Some(worker) = self.workers.lock().get_mut(&id) {
                worker.applied = worker.applied.max(applied.min(worker.status_revision));
            }
            if applied < revision {
                tracing::debug!(worker = id, revision, "a worker has not confirmed a revision");
            }
            applied >= revision
        };
        let wait = async {
            let _ = self.sent.clone().wait_for(|sent| *sent >= revision).await;
            !join_all(self.workers_behind(revision).into_iter().map(ask)).await.contains(&false)
        };
        timeout(ANSWER_WAIT, wait).await.unwrap_or(false)
    }

    /// Returns the workers that are not down, and have not confirmed a status of `revision` or later.
    fn workers_behind(&self, revision: Revision) -> Vec<u64> {
        let mut behind = self.workers.select(|id, it| {
            (it.status_revision >= revision && it.applied < revision).then_some(id)
        });
        behind.extend(
            self.workers
                .departed()
                .iter()
                .filter(|(_, last)| **last >= revision)
                .map(|(id, _)| *id),
        );
        if behind.is_empty() {
            return behind;
        }

        let health = self.control.nodes().node_health().unwrap_or_default();
        behind.retain(|id| {
            self.peers.is_worker(*id) && health.get(id).is_none_or(|it| it.state == Health::Ready)
        });
        behind
    }

    /// Waits about a second for the requests that the proxies of this manager's edge workers have
    /// open at a replica. Returns whether they have ended.
    pub async fn wait_for_requests(&self, replica: &str) -> bool {
        let edges = self.workers.select(|id, it| it.is_edge.then_some(id));
        let answers =
            join_all(edges.into_iter().map(|id| self.peers.wait_for_requests(id, replica)));
        !answers.await.iter().any(|it| matches!(it, Ok(false)))
    }
}

/// The keyspace as `smr-projection` reads it.
struct Keyspace(Control);

fn unavailable(error: smr_control::Error) -> smr_projection::Error {
    smr_projection::Error::Unavailable(error.to_string())
}

impl smr_projection::Source for Keyspace {
    fn rows(&self, range: KeyRange) -> Result<Vec<KeyValue>, smr_projection::Error> {
        Ok(self.0.scan(RangeQuery::new(range)).map_err(unavailable)?.kvs)
    }

    fn references(
        &self,
        replica: &ReplicaKey,
        generation: u64,
        node: u64,
    ) -> Result<BTreeSet<String>, smr_projection::Error> {
        use smr_control::Error::{Damaged, Encryption};
        match self.0.nodes().references_of(replica, generation, node) {
            // The worker cannot read that object either, and leaves its containers alone.
            Err(Damaged { .. } | Encryption { .. }) => Ok(BTreeSet::new()),
            result => result.map_err(unavailable),
        }
    }
}
