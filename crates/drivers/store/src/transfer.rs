//! Leadership transfer: pauses proposals, waits for the target to catch up and tells it to start an
//! election.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{BasicNode, RaftMetrics, ServerState, raft::AppendEntriesRequest};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    Error, NodeId, RpcKind, Store,
    batch::{LogId, Raft, StoredMembership, TypeConfig, Vote},
    cluster::{Cluster, Route, is_majority, voters},
    transport::{decode, encode},
    wal::Wal,
};

/// A guard that pauses proposals and heartbeats until dropped.
struct Pause<'a>(&'a watch::Sender<bool>);

impl<'a> Pause<'a> {
    fn begin(cluster: &'a Cluster) -> Self {
        cluster.paused.send_replace(true);
        Self(&cluster.paused)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl Store {
    /// Transfers leadership to voter `to`. Writes wait meanwhile, usually for a few milliseconds,
    /// and then go to the new leader. Returns once `to` has won and this node knows a leader of a
    /// later term.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] if this node is not the leader, [`Error::Membership`] if `to` is not a
    /// voter, [`Error::Unreachable`] if it does not respond or lags too far behind, and
    /// [`Error::NotTransferred`] if it did not win; this node may then still be the leader.
    pub async fn transfer(&self, to: NodeId) -> Result<(), Error> {
        let inner = self.inner()?;
        let (cluster, raft) = (&*inner.cluster, &inner.raft);
        let _alone = inner.membership_lock.lock().await;
        let term = self.leader_term()?;
        if to == cluster.node_id {
            return Ok(());
        }
        let membership = raft.server_metrics().borrow().membership_config.clone();
        let target = voters(&membership).into_iter().find(|voter| voter.id == to);
        let target = target.ok_or(Error::Membership)?;

        let deadline = Instant::now() + cluster.leader_timeout();
        let paused = Pause::begin(cluster);
        let mut writing = cluster.writes_in_flight.subscribe();
        let mut metrics = raft.metrics();
        let caught_up = async {
            writing.wait_for(|count| *count == 0).await?;
            let last = inner.wal.bounds().1;
            let caught_up = |metrics: &RaftMetrics<NodeId, BasicNode>| match &metrics.replication {
                Some(all) => all.get(&to).copied().flatten() >= last,
                None => true,
            };
            metrics.wait_for(caught_up).await.map(|_| ())
        };
        match timeout_at(deadline, caught_up).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Error::Stopped),
            Err(_) => return Err(Error::Unreachable { id: to }),
        }

        // The target has just answered, and its election takes three round trips.
        let deadline = Instant::now() + cluster.leader_timeout() * 2;
        let request = cluster.call(&target, RpcKind::TimeoutNow, encode(&term));
        match timeout_at(deadline, request).await {
            Ok(Ok(response)) if decode::<bool>(&response)? => {}
            Ok(Err(_)) => return Err(Error::Unreachable { id: to }),
            Ok(Ok(_)) | Err(_) => return Err(Error::NotTransferred),
        }
        let mut server = raft.server_metrics();
        // The target has won. If its disk is full it transfers leadership again at once, possibly
        // back to this node, which may never see it as the leader. Accept any leader of a later
        // term.
        let followed = server.wait_for(|metrics| {
            metrics.current_leader.is_some() && metrics.vote.leader_id().term > term
        });
        // Drop the returned guard, which must not be held across an await.
        let followed = timeout_at(deadline, followed).await.map(|seen| seen.map(drop));
        drop(paused);
        // Wait until the change is published, so that callers see it when this returns.
        let mut published = cluster.leadership.subscribe();
        let _ =
            timeout_at(deadline, published.wait_for(|seen| !seen.is_me || seen.term > term)).await;
        match followed {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::NotTransferred),
        }
    }

    /// Transfers leadership to the most up-to-date other voter, before this node stops. Does
    /// nothing if this node is not the leader or no other voter responds.
    ///
    /// # Errors
    ///
    /// The error of [`transfer`](Self::transfer) for the last voter tried.
    pub async fn step_down(&self) -> Result<(), Error> {
        let Ok(inner) = self.inner() else { return Ok(()) };
        let mut result = Ok(());
        let mut tried = BTreeSet::new();
        while self.leader_term().is_ok() {
            let candidates = self.members_status().into_iter().filter(|member| {
                let fresh =
                    member.last_contact.is_some_and(|age| age < inner.cluster.leader_timeout());
                let other = member.id != inner.cluster.node_id;
                other && fresh && member.voter && !tried.contains(&member.id)
            });
            let Some(best) = candidates.max_by_key(|member| member.matched) else { break };
            tried.insert(best.id);
            result = self.transfer(best.id).await;
        }
        if self.leader_term().is_ok() { result } else { Ok(()) }
    }

    /// Returns the current term if this node is the leader.
    pub(crate) fn leader_term(&self) -> Result<u64, Error> {
        self.check_running()?;
        match self.inner()?.cluster.route(&self.inner()?.raft) {
            Route::Local { term } => Ok(term),
            Route::NoQuorum => Err(Error::NoQuorum),
            Route::To(leader) => Err(Error::NotLeader { leader: Some(leader.id) }),
            Route::NoLeader => Err(Error::NotLeader { leader: None }),
        }
    }
}

/// Handles `TimeoutNow`: starts an election at once and responds with whether this node won.
pub(crate) async fn handle(
    cluster: &Cluster,
    raft: &Raft,
    wal: &Wal,
    body: &[u8],
) -> Result<Vec<u8>, Error> {
    let term: u64 = decode(body)?;
    if wal.vote().is_some_and(|vote| vote.leader_id().term != term) {
        return Ok(encode(&false));
    }
    let deadline = Instant::now() + cluster.leader_timeout();
    let membership = raft.server_metrics().borrow().membership_config.clone();
    announce(cluster, &membership, Vote::new(term + 1, cluster.node_id)).await;
    let mut server = raft.server_metrics();
    while Instant::now() < deadline {
        raft.trigger().elect().await.map_err(|_| Error::Stopped)?;
        let won = server.wait_for(|metrics| metrics.state == ServerState::Leader);
        match timeout(cluster.election_timeout, won).await {
            Ok(Ok(_)) => return Ok(encode(&true)),
            Ok(Err(_)) => return Err(Error::Stopped),
            Err(_) => {}
        }
    }
    Ok(encode(&false))
}

/// Announces the next term to the voters. They refuse to vote for a while after a heartbeat, unless
/// they have seen a later term. Whether they then grant the vote still depends on their logs.
///
/// openraft checks the term of a message before its previous log ID. The ID used here exists
/// nowhere, so the message has no other effect and is answered with a conflict.
async fn announce(cluster: &Cluster, membership: &StoredMembership, vote: Vote) {
    let others = voters(membership).into_iter().filter(|voter| voter.id != cluster.node_id);
    let calls = others.map(|voter| {
        let message = AppendEntriesRequest::<TypeConfig> {
            vote,
            prev_log_id: Some(LogId::new(*vote.leader_id(), u64::MAX - 1)),
            entries: Vec::new(),
            leader_commit: None,
        };
        async move {
            let sent = cluster.call(&voter, RpcKind::AppendEntries, encode(&message));
            timeout(cluster.election_timeout, sent)
                .await
                .is_ok_and(|answer| answer.is_ok())
                .then_some(voter.id)
        }
    });
    let mut calls: FuturesUnordered<_> = calls.collect();
    let mut acknowledged = vec![cluster.node_id];
    while !is_majority(membership, &acknowledged)
        && let Some(voter) = calls.next().await
    {
        acknowledged.extend(voter);
    }
}
