//! The election timer with pre-vote, the leader's heartbeats, and publication of the current leader.
//!
//! A partitioned or flapping node that kept raising its term would depose a healthy leader on its
//! return. openraft's own timer is therefore disabled. A voter that hears from no leader first asks
//! all voters whether they would vote for it, and raises its term only if a majority would.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{BasicNode, ServerState, metrics::RaftServerMetrics};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::{
    Error, Leadership, NodeId, RpcKind,
    batch::{LogId, Raft, StoredMembership},
    cluster::{Cluster, is_majority, voters},
    transport::{decode, encode},
    wal::Wal,
};

/// A pre-vote request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PreVote {
    pub(crate) candidate: NodeId,
    pub(crate) term: u64,
    pub(crate) last_log_id: Option<LogId>,
}

/// The state of the election task.
pub(crate) struct Election {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) raft: Raft,
    pub(crate) wal: Arc<Wal>,
}

/// A term in which this node is the leader.
#[derive(Debug, Clone, Copy)]
struct LeaderTerm {
    term: u64,
    /// Last log index when the term began.
    start_index: u64,
}

impl Election {
    /// Runs until consensus stops.
    pub(crate) async fn run(self) {
        self.watch().await;
        let term = self.cluster.leadership.borrow().term;
        self.cluster.leadership.send_replace(Leadership { term, ..Leadership::default() });
    }

    async fn watch(&self) {
        let mut server = self.raft.server_metrics();
        let mut applied = self.cluster.applied.subscribe();
        let mut leading: Option<LeaderTerm> = None;
        let mut wait = self.random_wait(self.cluster.election_timeout);
        let mut timer_start = Instant::now();
        let mut vote = server.borrow().vote;
        loop {
            // A sole voter sleeps long, so a change that is marked as seen must be published. Read
            // each channel once, and no other: openraft updates `metrics()` only after this one.
            let metrics = server.borrow_and_update().clone();
            let last_applied = *applied.borrow_and_update();
            self.publish_leadership(&metrics, last_applied, &mut leading);
            let (_, last_contact) = self.cluster.last_leader_contact();
            let (electable, sole_voter) = {
                let voters = &metrics.membership_config;
                let mut ids = voters.membership().voter_ids();
                let voter = voters.membership().voter_ids().any(|id| id == self.cluster.node_id);
                let sole_voter = voter && ids.next().is_some() && ids.next().is_none();
                // A candidate must be able to persist its own vote.
                let can_write = self.cluster.disk_stalled(&self.wal).is_none();
                (voter && can_write && metrics.state != ServerState::Leader, sole_voter)
            };
            // Another node is being elected. A campaign now would unseat a distant one that has won.
            if std::mem::replace(&mut vote, metrics.vote) != vote
                && vote.leader_id().voted_for() != Some(self.cluster.node_id)
            {
                timer_start = Instant::now();
            }
            if !electable {
                // A leader receives no heartbeats. Reset the timer, so that it waits a full timeout
                // after stepping down.
                // The short wait after its own campaign would not let a distant successor win.
                timer_start = Instant::now();
                wait = self.random_wait(self.cluster.election_timeout);
            } else if sole_voter || last_contact.max(timer_start).elapsed() >= wait {
                let campaigned = self.campaign().await;
                // After a lost election, retry soon, with jitter to avoid a split vote.
                wait = self
                    .random_wait(self.cluster.election_timeout / if campaigned { 2 } else { 4 });
                timer_start = Instant::now();
            } else if last_contact > timer_start {
                wait = self.random_wait(self.cluster.election_timeout);
                timer_start = last_contact;
            }
            let ready = leading.is_none_or(|term| last_applied >= term.start_index);
            let poll_interval = if sole_voter {
                // It cannot lose contact with other voters.
                self.cluster.propose_timeout
            } else if leading.is_none() && self.cluster.leadership.borrow().leader.is_some() {
                // Nothing changes until the leader has been silent for an election timeout.
                let left = self.cluster.election_timeout.saturating_sub(last_contact.elapsed());
                left.max(self.cluster.heartbeat)
            } else {
                self.cluster.heartbeat
            };
            let due =
                (last_contact.max(timer_start) + wait).saturating_duration_since(Instant::now());
            let pause = if electable { poll_interval.min(due) } else { poll_interval };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = server.changed() => if changed.is_err() { return },
                changed = applied.changed(), if !ready => if changed.is_err() { return },
            }
        }
    }

    /// Publishes the current leadership.
    fn publish_leadership(
        &self,
        metrics: &RaftServerMetrics<NodeId, BasicNode>,
        last_applied: u64,
        leading: &mut Option<LeaderTerm>,
    ) {
        let is_leader = metrics.state == ServerState::Leader;
        let term = metrics.vote.leader_id().term;
        let me = self.cluster.node_id;
        let mut now = Leadership { leader: None, term, is_me: false, ready: false };
        if is_leader {
            if leading.is_none_or(|known| known.term != term) {
                let last_log = self.raft.data_metrics().borrow().last_log;
                let start_index = last_log.map_or(0, |id| id.index);
                *leading = Some(LeaderTerm { term, start_index });
            }
            let since = self.cluster.leading_since(term);
            let quorum = self.cluster.has_quorum(&metrics.membership_config, since);
            self.cluster.suspended.store(!quorum, Ordering::Relaxed);
            if quorum {
                let start_index = leading.map_or(u64::MAX, |term| term.start_index);
                let ready = last_applied >= start_index;
                now = Leadership { leader: Some(me), term, is_me: true, ready };
            }
        } else {
            *leading = None;
            self.cluster.suspended.store(false, Ordering::Relaxed);
            let (_, last_contact) = self.cluster.last_leader_contact();
            let known = metrics.current_leader.filter(|id| *id != me);
            now.leader = known.filter(|_| last_contact.elapsed() <= self.cluster.leader_timeout());
        }
        self.cluster.leadership.send_if_modified(|published| {
            let changed = *published != now;
            *published = now;
            changed
        });
    }

    /// Starts an election if the pre-vote succeeds. Returns whether it started one.
    async fn campaign(&self) -> bool {
        let membership = self.raft.server_metrics().borrow().membership_config.clone();
        if !self.would_win(&membership).await {
            return false;
        }
        if self.raft.trigger().elect().await.is_err() {
            return false;
        }
        let cluster = &self.cluster;
        let mut metrics = self.raft.server_metrics();
        let decided = metrics.wait_for(|metrics| metrics.current_leader.is_some());
        let _ = timeout(cluster.election_timeout / 2, decided).await;
        true
    }

    async fn would_win(&self, membership: &StoredMembership) -> bool {
        let cluster = &self.cluster;
        let mut granted = vec![cluster.node_id];
        let request = PreVote {
            candidate: cluster.node_id,
            term: self.wal.vote().map_or(0, |vote| vote.leader_id().term),
            last_log_id: self.wal.bounds().1,
        };
        let mut responses: FuturesUnordered<_> = voters(membership)
            .into_iter()
            .filter(|voter| voter.id != cluster.node_id)
            .map(|voter| {
                let body = encode(&request);
                async move {
                    let response = cluster.call(&voter, RpcKind::PreVote, body);
                    let response = timeout(cluster.election_timeout, response).await.ok()?.ok()?;
                    decode::<bool>(&response).ok()?.then_some(voter.id)
                }
            })
            .collect();
        while !is_majority(membership, &granted) {
            match responses.next().await {
                Some(voter) => granted.extend(voter),
                None => return false,
            }
        }
        true
    }

    /// Returns a random duration between `min` and twice that.
    fn random_wait(&self, min: Duration) -> Duration {
        let mut hasher = RandomState::new().build_hasher();
        hasher.write_u64(self.cluster.node_id);
        min + min.mul_f64((hasher.finish() % 1000) as f64 / 1000.0)
    }
}

/// Sends the heartbeats of a leader, until consensus stops.
///
/// openraft's own interval is also its timeout for a response, which a far member would always miss.
pub(crate) async fn send_heartbeats(cluster: Arc<Cluster>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let has_followers = |metrics: &RaftServerMetrics<NodeId, BasicNode>| {
        metrics.state == ServerState::Leader && metrics.membership_config.nodes().nth(1).is_some()
    };

    while metrics.wait_for(has_followers).await.is_ok() {
        tokio::time::sleep(cluster.heartbeat * 3 / 2).await;

        // Heartbeats would renew the leader lease, during which voters reject the target of a transfer.
        if !cluster.is_paused() && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Handles a pre-vote request from another voter, without changing local state.
pub(crate) fn handle(
    cluster: &Cluster,
    raft: &Raft,
    wal: &Wal,
    body: &[u8],
) -> Result<Vec<u8>, Error> {
    let request: PreVote = decode(body)?;
    Ok(encode(&would_vote(cluster, raft, wal, &request)))
}

fn would_vote(cluster: &Cluster, raft: &Raft, wal: &Wal, request: &PreVote) -> bool {
    if request.last_log_id < wal.bounds().1 {
        return false;
    }
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow();
    if metrics.state == ServerState::Leader {
        let since = cluster.leading_since(metrics.vote.leader_id().term);
        return !cluster.has_quorum(&metrics.membership_config, since);
    }
    let (leader, at) = cluster.last_leader_contact();
    // A pre-vote from the current leader means that it has stepped down.
    leader == Some(request.candidate) || at.elapsed() >= cluster.election_timeout
}
