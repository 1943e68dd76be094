//! Communication between members. The store encodes and decodes messages; the caller's transport
//! carries the bytes.

mod commits;
mod long_append;

use std::{fmt, sync::Arc};

use futures_util::future::BoxFuture;
use openraft::{
    BasicNode, RaftNetwork, RaftNetworkFactory,
    error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use self::{commits::Commits, long_append::LongAppends};
use crate::{
    Error, NodeId, SnapshotProgress, batch::TypeConfig, cluster::Cluster,
    snapshots::SharedSnapshots, wal::Wal,
};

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

/// The connection factory for openraft.
pub(crate) struct Network {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) snapshots: SharedSnapshots,
    pub(crate) wal: Arc<Wal>,
}

/// An openraft connection to one member.
pub(crate) struct Connection {
    sender: Sender,
    snapshots: SharedSnapshots,
    commits: Commits,
    long_appends: LongAppends,
}

/// Sends messages to one member.
#[derive(Clone)]
struct Sender {
    cluster: Arc<Cluster>,
    wal: Arc<Wal>,
    target: Member,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let target = Member { id: target, address: node.addr.clone() };
        let (cluster, wal) = (Arc::clone(&self.cluster), Arc::clone(&self.wal));
        let sender = Sender { cluster, wal, target };
        let snapshots = Arc::clone(&self.snapshots);
        let (commits, unhurried) = (Commits::default(), LongAppends::default());
        Connection { sender, snapshots, commits, long_appends: unhurried }
    }
}

type RpcResult<T, E> = Result<T, RPCError<u64, BasicNode, E>>;

impl Sender {
    async fn call<Req, Resp, E>(&self, kind: RpcKind, request: &Req) -> RpcResult<Resp, E>
    where
        Req: Serialize,
        Resp: DeserializeOwned,
        E: DeserializeOwned + std::error::Error,
    {
        let answer = self.cluster.call(&self.target, kind, encode(request)).await;
        let answer = answer.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        let result: Result<Resp, E> =
            decode(&answer).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        result.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target.id, error)))
    }

    async fn append(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> RpcResult<AppendEntriesResponse<u64>, RaftError<u64>> {
        if self.cluster.disk_stalled(&self.wal).is_some() {
            let error = std::io::Error::other("the leader's disk is not responding");
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        if let Err(error) = self.cluster.probe_if_suspended(&self.target).await {
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        if let Some(committed) = rpc.leader_commit {
            // Do not announce a commit before it is durable locally: the quorum counts this node,
            // which syncs its own entries while they are being replicated.
            let durable = self.wal.wait_durable(committed.index).await;
            durable.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        }
        self.call(RpcKind::AppendEntries, rpc).await
    }
}

impl Connection {
    /// Returns the size of the snapshot being sent, if it is still the newest.
    fn snapshot_bytes(&self, id: &str) -> Option<u64> {
        let (meta, path) = self.snapshots.current()?;
        (meta.snapshot_id == id).then(|| std::fs::metadata(path).ok()).flatten().map(|m| m.len())
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>, RaftError<u64>> {
        // Commit-only messages are sent out of band. The follower already has all earlier entries,
        // so report success.
        let Some(rpc) = self.commits.intercept(&self.sender, rpc) else {
            return Ok(AppendEntriesResponse::Success);
        };
        self.commits.record_sent(&rpc);
        if LongAppends::is_large(&rpc) {
            return self.long_appends.append(&self.sender, rpc).await;
        }
        let answer = self.sender.append(&rpc).await?;
        self.commits.record_response(&rpc, &answer);
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let sent = rpc.offset + rpc.data.len() as u64;
        let (done, id) = (rpc.done, rpc.meta.snapshot_id.clone());
        let answer = self.sender.call(RpcKind::InstallSnapshot, &rpc).await?;
        let progress = || SnapshotProgress { sent, total: self.snapshot_bytes(&id) };
        let Sender { cluster, target, .. } = &self.sender;
        cluster.snapshot_progress(target.id, (!done).then(progress));
        Ok(answer)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<u64>, RaftError<u64>> {
        self.sender.call(RpcKind::Vote, &rpc).await
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_extend(value, vec![RPC_VERSION]).expect("a Raft message always serializes")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    match bytes.split_first() {
        Some((&RPC_VERSION, body)) => postcard::from_bytes(body).map_err(|_| Error::BadMessage),
        _ => Err(Error::BadMessage),
    }
}
