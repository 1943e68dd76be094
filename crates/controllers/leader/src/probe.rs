//! The interface through which the leader pings other nodes.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// A node did not respond.
#[derive(Debug, thiserror::Error)]
#[error("node `{node}` is unreachable")]
pub struct ProbeError {
    /// Id of the node.
    pub node: u64,
    /// The transport error.
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// A node's response to a ping.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PingStatus {
    /// Whether its disk is too full for it to act as leader.
    pub disk_full: bool,
    /// How long its disk has been stalled; zero if it is not.
    pub disk_stalled: Duration,
}

/// Pings other nodes. Implemented by the node; the caller applies timeouts.
pub trait PeerProbe: Send + Sync + 'static {
    /// Pings a node and returns its status.
    fn ping(&self, node: u64) -> BoxFuture<'static, Result<PingStatus, ProbeError>>;

    /// Indirect ping: asks `via` whether it can reach `node`. An error means that `via` did not
    /// respond.
    fn probe(&self, via: u64, node: u64) -> BoxFuture<'static, Result<bool, ProbeError>>;

    /// Returns whether this node can reach `node`, using the same check that `via` uses for
    /// [`probe`](Self::probe). A ping demands more, so a node can pass this check and still fail
    /// pings.
    fn reach(&self, node: u64) -> BoxFuture<'static, bool>;

    /// Returns the runtime on which pings are sent and timed. Where users can occupy the threads, a
    /// delay in the leader would count as the silence of another node.
    fn runtime(&self) -> Handle {
        Handle::current()
    }
}
