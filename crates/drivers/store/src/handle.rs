//! Handles RPCs from other members.

use openraft::raft::{AppendEntriesRequest, InstallSnapshotRequest};

use crate::{
    Error, Rpc, RpcKind, Store,
    batch::{TypeConfig, Vote},
    election, forward, read_index, transfer,
    transport::{decode, encode},
};

impl Store {
    /// Handles an RPC from another member. The transport must have authenticated the sender as a
    /// member.
    ///
    /// # Errors
    ///
    /// [`Error::BadMessage`], [`Error::Stopped`] and [`Error::DiskStalled`]; all other errors are
    /// encoded in the response.
    pub async fn handle(&self, rpc: Rpc) -> Result<Vec<u8>, Error> {
        match self.check_running() {
            // Decline explicitly, so the sender retries on the next leader. An error would leave
            // the outcome unknown.
            Err(_) if rpc.kind == RpcKind::Propose => return Ok(forward::decline()),
            running => running?,
        }
        let inner = self.inner()?;
        let raft = &inner.raft;
        match rpc.kind {
            RpcKind::AppendEntries => {
                let request: AppendEntriesRequest<TypeConfig> = decode(&rpc.body)?;
                let vote = request.vote;
                inner.record_leader_contact(&vote);
                inner.check_disk()?;
                let response = raft.append_entries(request).await;
                // A former leader may still be syncing its own entries, which the response
                // acknowledges.
                let last = inner.wal.bounds().1.map_or(0, |id| id.index);
                inner.wal.wait_durable(last).await.map_err(|_| Error::Stopped)?;
                // The write may have been slow, and the leader was alive in the meantime.
                inner.record_leader_contact(&vote);
                Ok(encode(&response))
            }
            RpcKind::Vote => {
                inner.check_disk()?;
                Ok(encode(&raft.vote(decode(&rpc.body)?).await))
            }
            RpcKind::InstallSnapshot => {
                let request: InstallSnapshotRequest<TypeConfig> = decode(&rpc.body)?;
                inner.record_leader_contact(&request.vote);
                inner.check_disk()?;
                Ok(encode(&raft.install_snapshot(request).await))
            }
            RpcKind::Propose => {
                inner.cluster.note_forwarded();
                let max_wait = inner.cluster.propose_timeout;
                forward::handle(&inner.proposals, max_wait, &rpc.body).await
            }
            RpcKind::ReadIndex => read_index::handle(&inner.forwarder, &inner.read_requests).await,
            RpcKind::PreVote => {
                inner.check_disk()?;
                election::handle(&inner.cluster, raft, &inner.wal, &rpc.body)
            }
            RpcKind::TimeoutNow => {
                inner.check_disk()?;
                transfer::handle(&inner.cluster, raft, &inner.wal, &rpc.body).await
            }
            RpcKind::Probe => Ok(Vec::new()),
        }
    }
}

impl crate::store::Inner {
    /// Records contact from a leader, unless its vote is stale.
    fn record_leader_contact(&self, vote: &Vote) {
        if vote.is_committed() && self.wal.vote().is_none_or(|known| *vote >= known) {
            self.cluster.record_leader_contact(vote.leader_id().node_id);
        }
    }
}
