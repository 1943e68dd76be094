//! Raft's ReadIndex for linearizable reads. Concurrent readers share one quorum round.

use std::sync::Arc;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use crate::{
    Error, Member, RpcKind,
    cluster::Route,
    forward::{Declined, Forwarder},
    transport::{decode, encode},
};

/// The channel on which a reader receives the log index to wait for.
pub(crate) type ReadIndexRequest = oneshot::Sender<Result<u64, Error>>;

/// Runs until every sender is gone. Requests that arrive during a round wait for the next one,
/// because a round that started earlier may miss writes that they must see.
pub(crate) async fn run(forwarder: Arc<Forwarder>, mut inbox: mpsc::Receiver<ReadIndexRequest>) {
    while let Some(first) = inbox.recv().await {
        let mut readers = vec![first];
        while let Ok(next) = inbox.try_recv() {
            readers.push(next);
        }
        readers.retain(|reader| !reader.is_closed());
        if readers.is_empty() {
            continue;
        }
        let result = round(&forwarder).await;
        for reader in readers {
            let _ = reader.send(result.clone());
        }
    }
}

async fn round(forwarder: &Forwarder) -> Result<u64, Error> {
    let cluster = &forwarder.cluster;
    let give_up = Instant::now() + cluster.leader_timeout() + cluster.election_timeout;
    loop {
        let found = match cluster.route(&forwarder.raft) {
            Route::Local { .. } => confirm_leadership(forwarder).await?,
            Route::To(leader) => request_from_leader(forwarder, &leader).await?,
            Route::NoQuorum => return Err(Error::NoQuorum),
            Route::NoLeader => None,
        };
        if let Some(index) = found {
            return Ok(index);
        }
        if !forwarder.wait_leader_change(give_up).await {
            let is_leader = matches!(cluster.route(&forwarder.raft), Route::Local { .. });
            return Err(if is_leader { Error::NoQuorum } else { forwarder.no_leader() });
        }
    }
}

/// Confirms this node's leadership with a quorum. Returns `None` if the caller should retry.
async fn confirm_leadership(forwarder: &Forwarder) -> Result<Option<u64>, Error> {
    let request = forwarder.raft.get_read_log_id();
    match timeout(forwarder.cluster.election_timeout, request).await {
        Ok(Ok((id, _))) => Ok(Some(id.map_or(0, |id| id.index))),
        Ok(Err(RaftError::Fatal(_))) => Err(Error::Stopped),
        Ok(Err(RaftError::APIError(
            CheckIsLeaderError::ForwardToLeader(_) | CheckIsLeaderError::QuorumNotEnough(_),
        )))
        | Err(_) => Ok(None),
    }
}

/// Requests the read index from the leader. Returns `None` if the caller should retry.
async fn request_from_leader(forwarder: &Forwarder, leader: &Member) -> Result<Option<u64>, Error> {
    let cluster = &forwarder.cluster;
    let request = cluster.call(leader, RpcKind::ReadIndex, encode(&()));
    let mut leadership = cluster.leadership.subscribe();
    let replaced = leadership.wait_for(|now| now.leader.is_some_and(|id| id != leader.id));

    // The response takes a round trip from here, and up to two from the leader to its quorum.
    let response = tokio::select! {
        response = timeout(cluster.leader_timeout(), request) => response,
        _ = replaced => return Ok(None),
    };
    let Ok(Ok(response)) = response else { return Ok(None) };

    match decode::<Result<u64, Declined>>(&response)? {
        Ok(index) => Ok(Some(index)),
        Err(Declined::NoQuorum) => Err(Error::NoQuorum),
        Err(_) => Ok(None),
    }
}

/// Handles a read index request from a member that considers this node the leader.
pub(crate) async fn handle(
    forwarder: &Forwarder,
    read_requests: &mpsc::Sender<ReadIndexRequest>,
) -> Result<Vec<u8>, Error> {
    let declined = match forwarder.cluster.route(&forwarder.raft) {
        Route::Local { .. } => None,
        Route::NoQuorum => Some(Declined::NoQuorum),
        Route::To(leader) => Some(Declined::NotLeader(Some(leader.id))),
        Route::NoLeader => Some(Declined::NotLeader(None)),
    };
    if let Some(declined) = declined {
        return Ok(encode(&Err::<u64, _>(declined)));
    }
    let (reply, response) = oneshot::channel();
    read_requests.send(reply).await.map_err(|_| Error::Stopped)?;
    let response = response.await.unwrap_or(Err(Error::Stopped));
    Ok(encode(&response.map_err(|error| Declined::new(&error))))
}
