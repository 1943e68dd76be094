//! This member's view of the cluster: last contacts, the leader and the applied index.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::ServerState;
use tokio::{sync::watch, time::Instant};

use crate::{
    Leadership, Member, NodeId, Options, Rpc, RpcKind, SnapshotProgress, Transport, TransportError,
    batch::{Raft, StoredMembership},
};

/// Cluster state shared by the tasks of one store.
pub(crate) struct Cluster {
    pub(crate) node_id: NodeId,
    pub(crate) heartbeat: Duration,
    /// Minimum time without contact from a leader before a voter starts an election.
    pub(crate) election_timeout: Duration,
    pub(crate) propose_timeout: Duration,
    transport: Arc<dyn Transport>,
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
    leader_contact: Mutex<LeaderContact>,
    /// Time of the last forwarded write. Its writer waits until it is applied on the forwarding
    /// member.
    last_forwarded: Mutex<Option<Instant>>,
    /// The term in which this node is the leader, and when its leadership began.
    leader_since: Mutex<Option<(u64, Instant)>>,
    /// Set on a leader that lost its quorum. It sends no heartbeats to unresponsive members, so
    /// that they can elect a new leader.
    pub(crate) suspended: AtomicBool,
    /// Index of the last locally applied entry.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Set during a leadership transfer, which pauses proposals.
    pub(crate) paused: watch::Sender<bool>,
    /// Number of proposal groups being written locally.
    pub(crate) writes_in_flight: watch::Sender<u64>,
}

/// The contact state of another member.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contact {
    /// Send time of the last message that the member answered.
    pub(crate) last_ack: Option<Instant>,
    pub(crate) snapshot: Option<SnapshotProgress>,
}

/// The last contact from a leader.
#[derive(Debug, Clone, Copy)]
struct LeaderContact {
    leader: Option<NodeId>,
    at: Instant,
}

/// The destination of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// This node is the leader in this term and has a quorum.
    Local { term: u64 },
    /// This node is the leader but has no quorum.
    NoQuorum,
    /// Another node is the leader.
    To(Member),
    /// There is no leader, or it has timed out.
    NoLeader,
}

impl Cluster {
    pub(crate) fn new(options: &Options, applied: u64) -> Self {
        Self {
            node_id: options.node_id,
            heartbeat: options.heartbeat,
            election_timeout: options.election_timeout,
            propose_timeout: options.propose_timeout,
            transport: Arc::clone(&options.transport),
            contacts: Mutex::default(),
            last_forwarded: Mutex::default(),
            leader_contact: Mutex::new(LeaderContact { leader: None, at: Instant::now() }),
            leader_since: Mutex::default(),
            suspended: AtomicBool::new(false),
            applied: watch::Sender::new(applied),
            leadership: watch::Sender::new(Leadership::default()),
            paused: watch::Sender::new(false),
            writes_in_flight: watch::Sender::new(0),
        }
    }

    /// Returns the timeout after which a leader, or a leader's quorum, is considered lost.
    pub(crate) fn leader_timeout(&self) -> Duration {
        self.election_timeout * 2
    }

    /// Sends a message and records the contact if it is answered.
    pub(crate) async fn call(
        &self,
        target: &Member,
        kind: RpcKind,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, TransportError> {
        let sent = Instant::now();
        let response = self.transport.call(target.clone(), Rpc { kind, body }).await?;
        self.record_ack(target.id, sent);
        Ok(response)
    }

    /// Checks that this leader may send heartbeats to `target`. A leader without a quorum probes an
    /// unresponsive target first.
    pub(crate) async fn probe_if_suspended(&self, target: &Member) -> Result<(), TransportError> {
        let is_silent =
            |at: Option<Instant>| at.is_none_or(|at| at.elapsed() > self.leader_timeout());
        if self.suspended.load(Ordering::Relaxed) && is_silent(self.contact(target.id).last_ack) {
            self.call(target, RpcKind::Probe, Vec::new()).await?;
        }
        Ok(())
    }

    fn record_ack(&self, id: NodeId, sent: Instant) {
        let mut contacts = lock(&self.contacts);
        let contact = contacts.entry(id).or_default();
        contact.last_ack = contact.last_ack.max(Some(sent));
    }

    /// Records that another member forwarded a write.
    pub(crate) fn note_forwarded(&self) {
        *lock(&self.last_forwarded) = Some(Instant::now());
    }

    /// Returns whether writers on other members may be waiting for a commit.
    pub(crate) fn has_waiting_followers(&self) -> bool {
        lock(&self.last_forwarded).is_some_and(|at| at.elapsed() < self.heartbeat)
    }

    /// Returns whether a leadership transfer is in progress.
    pub(crate) fn is_paused(&self) -> bool {
        *self.paused.borrow()
    }

    pub(crate) fn contact(&self, id: NodeId) -> Contact {
        lock(&self.contacts).get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn snapshot_progress(&self, id: NodeId, progress: Option<SnapshotProgress>) {
        lock(&self.contacts).entry(id).or_default().snapshot = progress;
    }

    /// Forgets a member that was removed.
    pub(crate) fn forget(&self, id: NodeId) {
        lock(&self.contacts).remove(&id);
    }

    /// Records contact from a leader.
    pub(crate) fn record_leader_contact(&self, leader: NodeId) {
        *lock(&self.leader_contact) = LeaderContact { leader: Some(leader), at: Instant::now() };
    }

    /// Returns the last leader heard from and the time of that contact.
    pub(crate) fn last_leader_contact(&self) -> (Option<NodeId>, Instant) {
        let contact = lock(&self.leader_contact);
        (contact.leader, contact.at)
    }

    /// Returns the latest time at which a majority of every configuration had answered, counting
    /// this node as always answering. Returns `None` if some majority has never answered.
    pub(crate) fn quorum_contact(&self, membership: &StoredMembership) -> Option<Instant> {
        let now = Instant::now();
        let contacts = lock(&self.contacts);
        let mut oldest = Some(now);
        for voters in membership.membership().get_joint_config() {
            let mut ack_times: Vec<Option<Instant>> = voters
                .iter()
                .map(|id| match contacts.get(id) {
                    _ if *id == self.node_id => Some(now),
                    Some(contact) => contact.last_ack,
                    None => None,
                })
                .collect();
            ack_times.sort_unstable();
            // Sorted oldest first, so a majority has answered at this time or later.
            let majority = ack_times.len() / 2 + 1;
            let at = ack_times.len().checked_sub(majority).and_then(|index| ack_times[index]);
            oldest = oldest.min(at);
        }
        oldest
    }

    /// Returns whether a node that has been the leader since `since` still has a quorum.
    pub(crate) fn has_quorum(&self, membership: &StoredMembership, since: Instant) -> bool {
        let last = self.quorum_contact(membership).unwrap_or(since).max(since);
        last.elapsed() <= self.leader_timeout()
    }

    /// Returns the current destination for writes.
    pub(crate) fn route(&self, raft: &Raft) -> Route {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow();
        if metrics.state == ServerState::Leader {
            let term = metrics.vote.leader_id().term;
            return if self.has_quorum(&metrics.membership_config, self.leading_since(term)) {
                Route::Local { term }
            } else {
                Route::NoQuorum
            };
        }
        let (_, at) = self.last_leader_contact();
        match metrics.current_leader {
            Some(id) if id != self.node_id && at.elapsed() <= self.leader_timeout() => {
                let node = metrics.membership_config.membership().get_node(&id);
                let address = node.map(|node| node.addr.clone()).unwrap_or_default();
                Route::To(Member { id, address })
            }
            _ => Route::NoLeader,
        }
    }

    /// Returns when this node was first seen as the leader of `term`; on the first call, now.
    pub(crate) fn leading_since(&self, term: u64) -> Instant {
        let mut since = lock(&self.leader_since);
        match *since {
            Some((known, at)) if known == term => at,
            _ => {
                let now = Instant::now();
                *since = Some((term, now));
                now
            }
        }
    }

    /// Waits until entry `index` is applied locally. Returns `None` if the store stops.
    pub(crate) async fn wait_applied(&self, index: u64) -> Option<()> {
        let mut applied = self.applied.subscribe();
        applied.wait_for(|applied| *applied >= index).await.ok().map(|_| ())
    }
}

/// Returns whether `granted` is a majority of every configuration.
pub(crate) fn is_majority(membership: &StoredMembership, granted: &[NodeId]) -> bool {
    membership
        .membership()
        .get_joint_config()
        .iter()
        .all(|voters| voters.iter().filter(|id| granted.contains(id)).count() > voters.len() / 2)
}

/// Returns the voters of all configurations with their addresses.
pub(crate) fn voters(membership: &StoredMembership) -> Vec<Member> {
    let membership = membership.membership();
    membership
        .voter_ids()
        .map(|id| Member {
            id,
            address: membership.get_node(&id).map(|node| node.addr.clone()).unwrap_or_default(),
        })
        .collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
