//! Communication between members. The store encodes and decodes messages; the caller's transport
//! carries the bytes.

use std::fmt;

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};

use crate::{Error, NodeId};

/// Version of the messages between members; the first byte of each.
const RPC_VERSION: u8 = 1;

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's ID.
    pub id: NodeId,
    /// The member's advertised address.
    pub address: String,
}

/// The type of an RPC. A transport may use a separate path and deadline for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RpcKind {
    /// Log entries or a heartbeat.
    AppendEntries,
    /// A request for a vote.
    Vote,
    /// A chunk of a snapshot.
    InstallSnapshot,
    /// Commands forwarded to the leader. The response can take as long as a write.
    Propose,
    /// A request to the leader for the index that a linearizable read must wait for.
    ReadIndex,
    /// A pre-vote request, which changes no state.
    PreVote,
    /// The leader's request to start an election at once. Answered when the election is decided.
    TimeoutNow,
    /// A liveness check, which changes no state.
    Probe,
}

impl RpcKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::AppendEntries,
        Self::Vote,
        Self::InstallSnapshot,
        Self::Propose,
        Self::ReadIndex,
        Self::PreVote,
        Self::TimeoutNow,
        Self::Probe,
    ];

    /// Returns a name for use in URL paths: lowercase letters and dashes.
    pub fn name(self) -> &'static str {
        match self {
            Self::AppendEntries => "append-entries",
            Self::Vote => "vote",
            Self::InstallSnapshot => "install-snapshot",
            Self::Propose => "propose",
            Self::ReadIndex => "read-index",
            Self::PreVote => "pre-vote",
            Self::TimeoutNow => "timeout-now",
            Self::Probe => "probe",
        }
    }
}

/// A message to another member. The body is opaque to the transport.
#[derive(Clone, PartialEq, Eq)]
pub struct Rpc {
    /// The type of the message.
    pub kind: RpcKind,
    /// Encoded message.
    pub body: Vec<u8>,
}

impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rpc").field("kind", &self.kind).field("bytes", &self.body.len()).finish()
    }
}

/// The other member was unreachable or rejected the connection.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach node `{target}`")]
pub struct TransportError {
    /// The member.
    pub target: NodeId,
    /// The network error.
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// Wraps the source of a [`TransportError`] if the message was definitely not sent, for example
/// because connecting failed. The store then retries the write automatically.
#[derive(Debug, thiserror::Error)]
#[error("the message was not sent")]
pub struct NotSent(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// Sends messages to other members and returns the responses of their
/// [`Store::handle`](crate::Store::handle).
pub trait Transport: Send + Sync + 'static {
    /// Sends one message and waits for the response.
    fn call(&self, target: Member, rpc: Rpc)
    -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;
}

/// The transport of a node without peers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn call(&self, target: Member, _: Rpc) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let source = "this node runs without peers".into();
        Box::pin(std::future::ready(Err(TransportError { target: target.id, source })))
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![RPC_VERSION];
    postcard::to_extend(value, &mut bytes).expect("a Raft message always serializes");
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    match bytes.split_first() {
        Some((&RPC_VERSION, body)) => postcard::from_bytes(body).map_err(|_| Error::BadMessage),
        _ => Err(Error::BadMessage),
    }
}
