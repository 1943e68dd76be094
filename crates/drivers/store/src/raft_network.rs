//! Adapts the caller's transport to openraft.

mod appends;
mod commits;
mod sender;

use std::sync::Arc;

use openraft::{
    BasicNode, RaftNetwork, RaftNetworkFactory,
    error::{InstallSnapshotError, RaftError},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, VoteRequest, VoteResponse,
    },
};

use self::{
    appends::Appends,
    commits::Commits,
    sender::{RpcResult, Sender},
};
use crate::{
    SnapshotProgress,
    batch::TypeConfig,
    cluster::Cluster,
    snapshots::SharedSnapshots,
    transport::{Member, RpcKind},
    wal::Wal,
};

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
    appends: Appends,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let target = Member { id: target, address: node.addr.clone() };
        let (cluster, wal) = (Arc::clone(&self.cluster), Arc::clone(&self.wal));
        let sender = Sender { cluster, wal, target };
        let snapshots = Arc::clone(&self.snapshots);
        Connection { sender, snapshots, commits: Commits::default(), appends: Appends::default() }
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
        self.appends.append(&self.sender, &self.commits, rpc).await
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
