//! Carries the passes of a copy of volumes over the peer connections.

use async_trait::async_trait;
use smr_agent::{Chunks, CopyTransport};
use smr_control::Control;
use smr_operations::{Failure, PassRequest};
use smr_peer::{PeerError, Peers};

pub(crate) struct PeerCopies {
    pub(crate) control: Control,
    pub(crate) peers: Peers,
}

impl PeerCopies {
    /// Restricted workers accept only managers. Each pair of nodes starts at another one.
    async fn next_hop(&self, to: u64) -> u64 {
        let is_restricted =
            self.control.nodes().member(to).ok().flatten().is_some_and(|it| it.restricted);
        let mut managers = self.peers.managers();
        if !is_restricted || !self.control.is_restricted_worker() || managers.is_empty() {
            return to;
        }
        let first = (to + self.peers.id()) as usize % managers.len();
        managers.rotate_left(first);
        for &manager in &managers {
            if self.peers.reach(manager).await.reachable {
                return manager;
            }
        }
        managers[0]
    }
}

#[async_trait]
impl CopyTransport for PeerCopies {
    async fn send(&self, request: &PassRequest, body: Chunks) -> Result<Chunks, Failure> {
        let pass = serde_json::to_string(request).expect("a request always serializes to JSON");
        let sent = self.peers.send_pass(self.next_hop(request.to).await, &pass, body).await;
        sent.map_err(|error| match error {
            PeerError::Failed { text, .. } => Failure::Peer(text),
            error => Failure::Peer(error.report()),
        })
    }
}
