//! Sends RPCs to one member.

use std::sync::Arc;

use openraft::{
    BasicNode,
    error::{NetworkError, RPCError, RaftError, RemoteError, Unreachable},
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    batch::TypeConfig,
    cluster::Cluster,
    transport::{Member, RpcKind, decode, encode},
    wal::Wal,
};

/// Sends messages to one member.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(super) cluster: Arc<Cluster>,
    pub(super) wal: Arc<Wal>,
    pub(super) target: Member,
}

pub(crate) type RpcResult<T, E> = Result<T, RPCError<u64, BasicNode, E>>;

impl Sender {
    pub(super) async fn call<Req, Resp, E>(
        &self,
        kind: RpcKind,
        request: &Req,
    ) -> RpcResult<Resp, E>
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

    pub(super) async fn append(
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
