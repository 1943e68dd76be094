//! The store's transport. It is connected only after the store has opened, and it blocks voting
//! until this node's identity is confirmed.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use futures_util::future::BoxFuture;
use smr_peer::Peers;
use smr_store::{Member, NotSent, Rpc, RpcKind, Transport, TransportError};
use tokio::runtime::Handle;

/// A transport that forwards to [`Peers`] once they are set. The members and this node's
/// credentials are known only after the store has been read.
#[derive(Clone, Default)]
pub(crate) struct DeferredTransport {
    peers: Arc<OnceLock<Peers>>,
    may_vote: Arc<AtomicBool>,
    runtime: Option<Handle>,
}

impl DeferredTransport {
    /// Returns a transport whose connections will run on `runtime`.
    pub(crate) fn on(runtime: Handle) -> Self {
        Self { runtime: Some(runtime), ..Self::default() }
    }

    /// Returns the runtime for its connections, if they have their own.
    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.runtime.as_ref()
    }

    /// Connects the transport.
    pub(crate) fn set(&self, peers: Peers) {
        // This is called only once.
        let _ = self.peers.set(peers);
    }

    /// Allows voting. A data directory that was copied or restored from an older copy may lack
    /// votes and entries that its node acknowledged, so it may vote only after enough members
    /// accept it as the original.
    pub(crate) fn allow_voting(&self) {
        self.may_vote.store(true, Ordering::Relaxed);
    }

    /// Suspends voting while a claim that this node was removed is undecided.
    pub(crate) fn suspend_voting(&self) {
        self.may_vote.store(false, Ordering::Relaxed);
    }

    /// Returns whether this node may vote.
    pub(crate) fn may_vote(&self) -> bool {
        self.may_vote.load(Ordering::Relaxed)
    }

    /// Returns whether an RPC of this kind may be sent or served.
    pub(crate) fn allows(&self, kind: RpcKind) -> bool {
        let is_vote = matches!(kind, RpcKind::Vote | RpcKind::PreVote | RpcKind::TimeoutNow);
        !is_vote || self.may_vote()
    }
}

impl Transport for DeferredTransport {
    fn call(
        &self,
        target: Member,
        rpc: Rpc,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let unsent = |why: &str| {
            let source = Box::new(NotSent(why.into()));
            let error = TransportError { target: target.id, source };
            Box::pin(std::future::ready(Err(error)))
        };
        match self.peers.get() {
            None => unsent("this node is still starting"),
            Some(_) if !self.allows(rpc.kind) => {
                unsent("this node cannot vote until enough members accept its registration")
            }
            Some(peers) => peers.call(target, rpc),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_wait_until_the_node_is_known() {
        let late = DeferredTransport::default();
        assert!(!late.allows(RpcKind::Vote) && !late.allows(RpcKind::PreVote));
        assert!(late.allows(RpcKind::AppendEntries) && late.allows(RpcKind::Propose));
        late.allow_voting();
        assert!(RpcKind::ALL.into_iter().all(|kind| late.allows(kind)));
    }
}
