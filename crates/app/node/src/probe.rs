//! The leader's health checks of other nodes.

use std::time::Duration;

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use smr_leader::{PeerProbe, PingStatus, ProbeError};
use smr_peer::{PeerError, Peers, Ping};
use smr_store::Store;
use tokio::runtime::Handle;

/// Sends health checks over the peer connections.
pub(crate) struct Pings {
    pub(crate) peers: Peers,
    pub(crate) store: Store,
}

fn probe_error(node: u64) -> impl Fn(PeerError) -> ProbeError {
    move |source| ProbeError { node, source: Box::new(source) }
}

impl PeerProbe for Pings {
    fn ping(&self, node: u64) -> BoxFuture<'static, Result<PingStatus, ProbeError>> {
        let peers = self.peers.clone();
        let term = self.store.status().term;
        Box::pin(async move {
            let ping = Ping { leader: peers.id(), term, time: Timestamp::now() };
            let pong = peers.ping(node, &ping).await.map_err(probe_error(node))?;
            Ok(PingStatus {
                disk_full: pong.disk_full,
                disk_stalled: Duration::from_millis(pong.disk_stalled),
            })
        })
    }

    fn probe(&self, via: u64, node: u64) -> BoxFuture<'static, Result<bool, ProbeError>> {
        let peers = self.peers.clone();
        Box::pin(async move {
            let result = peers.probe(via, node).await.map_err(probe_error(via))?;
            Ok(result.reachable)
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
