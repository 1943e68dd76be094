//! The leader's health checks of other nodes.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use smr_leader::{PeerProbe, PingStatus, ProbeError};
use smr_peer::{PeerError, Peers};
use smr_workers::Dispatcher;
use tokio::runtime::Handle;

/// For how long a manager's word about a worker spares the leader a ping. Pings are a second apart.
const SUMMARY_LIFETIME: Duration = Duration::from_millis(1200);

/// Sends health checks over the peer connections. A restricted worker gets one only while no manager
/// reports its heartbeats.
pub(crate) struct Pings {
    pub(crate) peers: Peers,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) workers: Arc<Mutex<Workers>>,
}

/// What the leader has heard of the restricted workers.
#[derive(Default)]
pub(crate) struct Workers {
    /// When a manager last reported each.
    reported: HashMap<u64, Instant>,
    /// When the leader last looked at its own.
    own_at: Option<Instant>,
    /// Those that respond, but get no changes.
    detached: HashSet<u64>,
}

impl Workers {
    fn record(&mut self, workers: Vec<u64>) {
        let now = Instant::now();
        self.reported.extend(workers.into_iter().map(|id| (id, now)));
    }
}

fn lock(workers: &Mutex<Workers>) -> MutexGuard<'_, Workers> {
    workers.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pings {
    fn is_reported(&self, worker: u64) -> bool {
        let mut workers = lock(&self.workers);
        if workers.own_at.is_none_or(|at| at.elapsed() > SUMMARY_LIFETIME / 2) {
            workers.own_at = Some(Instant::now());
            workers.record(self.dispatcher.heard());
        }
        let is_reported =
            workers.reported.get(&worker).is_some_and(|at| at.elapsed() < SUMMARY_LIFETIME);
        if is_reported {
            workers.detached.remove(&worker);
        }
        is_reported
    }
}

fn probe_error(node: u64) -> impl Fn(PeerError) -> ProbeError {
    move |source| ProbeError { node, source: Box::new(source) }
}

impl PeerProbe for Pings {
    fn ping(&self, node: u64) -> BoxFuture<'static, Result<PingStatus, ProbeError>> {
        let restricted = self.peers.is_worker(node);
        if restricted && self.is_reported(node) {
            return Box::pin(std::future::ready(Ok(PingStatus::default())));
        }
        let (peers, workers) = (self.peers.clone(), Arc::clone(&self.workers));
        let ping = self.dispatcher.ping_for(node);
        Box::pin(async move {
            let pong = peers.ping(node, &ping).await.map_err(probe_error(node))?;
            if !restricted {
                lock(&workers).record(pong.workers);
            } else if pong.is_detached {
                lock(&workers).detached.insert(node);
                return Err(ProbeError { node, source: "it cannot reach a manager".into() });
            }
            Ok(PingStatus {
                disk_full: pong.disk_full,
                disk_stalled: Duration::from_millis(pong.disk_stalled),
            })
        })
    }

    fn probe(&self, via: u64, node: u64) -> BoxFuture<'static, Result<bool, ProbeError>> {
        let (peers, is_detached) =
            (self.peers.clone(), lock(&self.workers).detached.contains(&node));
        Box::pin(async move {
            let result = peers.probe(via, node).await.map_err(probe_error(via))?;
            Ok(result.reachable && !is_detached)
        })
    }

    fn reach(&self, node: u64) -> BoxFuture<'static, bool> {
        let peers = self.peers.clone();
        Box::pin(async move { peers.reach(node).await.reachable })
    }

    fn runtime(&self) -> Handle {
        self.peers.consensus_runtime()
    }
}
