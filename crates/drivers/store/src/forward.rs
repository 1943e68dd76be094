//! Delivers commands to the log: locally on the leader, through the transport on a follower.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::error::{ClientWriteError, ForwardToLeader};
use serde::{Deserialize, Serialize};
use smr_state::{Command, CommandResult, decode_commands, encode_commands};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    Error, Member, NodeId, NotSent, RpcKind,
    batch::{Batch, Raft},
    cluster::{Cluster, Route, voters},
    proposer::{DiskSpace, Proposal, ProposalOutcome, Scope, refuse},
    transport::{decode, encode},
};

/// Log bytes an entry may need beyond its commands.
const ENTRY_OVERHEAD: u64 = 4096;

/// The state needed to deliver proposals.
pub(crate) struct Forwarder {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) raft: Raft,
    pub(crate) space: DiskSpace,
    /// Size of the entries in flight, which compete for the same log space.
    pub(crate) bytes_in_flight: AtomicU64,
}

/// Commands forwarded to the leader.
#[derive(Serialize, Deserialize)]
struct ProposeRequest {
    #[serde(with = "serde_bytes")]
    commands: Vec<u8>,
}

/// The leader's response.
#[derive(Serialize, Deserialize)]
struct ProposeAnswer {
    index: u64,
    results: Vec<CommandResult>,
}

/// The reason another member rejected a request: the subset of [`Error`] that is sent over the
/// wire.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Declined {
    NotLeader(Option<NodeId>),
    NoQuorum,
    DiskFull(std::path::PathBuf),
    Unknown,
    Failed,
}

impl Declined {
    pub(crate) fn new(error: &Error) -> Self {
        match error {
            Error::NotLeader { leader } => Self::NotLeader(*leader),
            // Another member is about to become the leader.
            Error::NoLeader { .. } | Error::DiskStalled { .. } => Self::NotLeader(None),
            Error::NoQuorum => Self::NoQuorum,
            Error::DiskFull { dir } => Self::DiskFull(dir.clone()),
            Error::Unknown { .. } | Error::Stopped => Self::Unknown,
            _ => Self::Failed,
        }
    }
}

/// The reason a delivery failed.
enum Failure {
    /// The commands were definitely not applied and can be retried on another member.
    Retry,
    /// The commands were not applied, and consensus has stopped on this member.
    Stopped,
    Final(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Final(error)
    }
}

impl Forwarder {
    /// Delivers a group of proposals, retrying across leader changes, and responds to their
    /// writers.
    pub(crate) async fn deliver(self: Arc<Self>, mut group: Vec<Proposal>) {
        let Some(oldest_arrival) = group.iter().map(|proposal| proposal.queued_at).min() else {
            return;
        };
        let began = Instant::now();
        let deadline = began + self.cluster.propose_timeout;
        let give_up =
            oldest_arrival + self.cluster.leader_timeout() + self.cluster.election_timeout;
        let unknown = || Error::Unknown { after: began.elapsed() };
        let done = loop {
            let route = self.cluster.route(&self.raft);
            group = refuse_out_of_scope(group, &route);
            if group.is_empty() {
                return;
            }
            let mut commands = Vec::with_capacity(group.len());
            let counts: Vec<usize> = group
                .iter_mut()
                .map(|proposal| {
                    let count = proposal.commands.len();
                    commands.append(&mut proposal.commands);
                    count
                })
                .collect();
            let attempt = match &route {
                Route::Local { .. } => timeout_at(deadline, self.write(&commands)).await,
                Route::To(leader) => timeout_at(deadline, self.send(leader, &commands)).await,
                Route::NoQuorum => Ok(Err(Error::NoQuorum.into())),
                Route::NoLeader => Ok(Err(Failure::Retry)),
            };
            match attempt.unwrap_or_else(|_| Err(unknown().into())) {
                Ok(done) => break Ok((done, counts)),
                Err(Failure::Final(Error::Unknown { .. })) => break Err(unknown()),
                Err(Failure::Final(error)) => break Err(error),
                Err(Failure::Retry) => {}
                Err(Failure::Stopped) => return refuse_after_stop(group),
            }
            if !self.wait_leader_change(give_up).await {
                break Err(self.no_leader());
            }
            let mut commands = commands.into_iter();
            for (proposal, count) in group.iter_mut().zip(counts) {
                proposal.commands.extend(commands.by_ref().take(count));
            }
        };
        match done {
            Ok((ProposalOutcome { index, results }, counts)) => {
                let mut results = results.into_iter();
                for (proposal, count) in group.into_iter().zip(counts) {
                    let results = results.by_ref().take(count).collect();
                    // The writer may have stopped waiting.
                    let _ = proposal.reply.send(Ok(ProposalOutcome { index, results }));
                }
            }
            Err(error) => refuse(group, &error),
        }
    }

    /// Fails queued proposals early when there is no quorum, or no leader for too long.
    pub(crate) fn fail_undeliverable(&self, waiting: &mut VecDeque<Proposal>) {
        waiting.retain(|proposal| !proposal.is_abandoned());
        match self.cluster.route(&self.raft) {
            Route::NoQuorum => refuse(waiting.drain(..), &Error::NoQuorum),
            Route::NoLeader => {
                let max_wait = self.cluster.leader_timeout() + self.cluster.election_timeout;
                let expired =
                    waiting.iter().take_while(|p| p.queued_at.elapsed() >= max_wait).count();
                refuse(waiting.drain(..expired), &self.no_leader());
            }
            Route::Local { .. } | Route::To(_) => {}
        }
    }

    /// Waits for a possible change of leader. Returns `false` once `give_up` has passed.
    pub(crate) async fn wait_leader_change(&self, give_up: Instant) -> bool {
        if Instant::now() >= give_up {
            return false;
        }
        let mut metrics = self.raft.server_metrics();
        metrics.mark_unchanged();
        // Contact times change without a notification, so poll as well.
        let _ = timeout(self.cluster.heartbeat / 4, metrics.changed()).await;
        true
    }

    pub(crate) fn no_leader(&self) -> Error {
        let (_, at) = self.cluster.last_leader_contact();
        let membership = self.raft.server_metrics().borrow().membership_config.clone();
        let voters = voters(&membership).into_iter().map(|member| member.id).collect();
        Error::NoLeader { silent: at.elapsed(), voters }
    }

    /// Appends commands to the local log. This node must be the leader.
    async fn write(&self, commands: &[Command]) -> Result<ProposalOutcome, Failure> {
        // Register before checking the flag: a transfer that pauses and then waits for the count to
        // reach zero cannot miss this write.
        let _writing = WriteGuard::begin(&self.cluster);
        if *self.cluster.paused.borrow() {
            return Err(Failure::Retry);
        }
        if let Some(after) = self.cluster.disk_stalled(&self.space.wal) {
            let membership = self.raft.server_metrics().borrow().membership_config.clone();
            // With other voters, a new leader is about to be elected. A sole voter can only wait
            // for its disk.
            if voters(&membership).len() > 1 {
                return Err(self.space.stalled(after).into());
            }
        }
        let (batch, appended) = Batch::new(commands);
        let bytes = batch.len() as u64 + ENTRY_OVERHEAD;
        let reservation = SpaceReservation::take(&self.bytes_in_flight, bytes);
        self.space.check(reservation.total).await?;
        let Ok(result) = self.raft.client_write_ff(batch).await else {
            return Err(Failure::Stopped);
        };
        let result = tokio::select! {
            biased;
            result = result => result,
            _ = self.cluster.wait_disk_timeout(&self.space.wal) => return Err(unknown()),
        };
        match result {
            Ok(Ok(written)) => {
                Ok(ProposalOutcome { index: written.log_id.index, results: written.data.0 })
            }
            Ok(Err(ClientWriteError::ForwardToLeader(ForwardToLeader { .. }))) => {
                if appended.load(Ordering::Acquire) {
                    // The entry was appended and then truncated here; another member may still have
                    // it.
                    Err(Error::Unknown { after: std::time::Duration::ZERO }.into())
                } else {
                    Err(Failure::Retry)
                }
            }
            // Consensus stopped before appending the commands. Nothing else appends, so they will
            // never be applied.
            Err(_) if !appended.load(Ordering::Acquire) => Err(Failure::Stopped),
            Ok(Err(ClientWriteError::ChangeMembershipError(_))) | Err(_) => {
                Err(Error::Stopped.into())
            }
        }
    }

    /// Forwards commands to the leader and waits until they are applied locally.
    async fn send(
        &self,
        leader: &Member,
        commands: &[Command],
    ) -> Result<ProposalOutcome, Failure> {
        let body = encode(&ProposeRequest { commands: encode_commands(commands) });
        let response = tokio::select! {
            response = self.cluster.call(leader, RpcKind::Propose, body) => response,
            () = self.wait_leader_lost(leader.id) => return Err(unknown()),
        };
        let response = match response {
            Ok(response) => response,
            Err(error) if error.source.is::<NotSent>() => return Err(Failure::Retry),
            Err(_) => return Err(unknown()),
        };
        let ProposeAnswer { index, results } =
            match decode::<Result<ProposeAnswer, Declined>>(&response)? {
                Ok(response) if response.results.len() == commands.len() => response,
                Ok(_) | Err(Declined::Failed) => return Err(Error::BadMessage.into()),
                Err(Declined::NotLeader(_)) => return Err(Failure::Retry),
                Err(Declined::NoQuorum) => return Err(Error::NoQuorum.into()),
                Err(Declined::DiskFull(dir)) => return Err(Error::DiskFull { dir }.into()),
                Err(Declined::Unknown) => return Err(unknown()),
            };
        // The write is committed: report success even if the local copy cannot catch up.
        let _ = timeout(self.cluster.leader_timeout(), self.cluster.wait_applied(index)).await;
        Ok(ProposalOutcome { index, results })
    }

    /// Resolves once `leader` no longer appears to be the leader.
    async fn wait_leader_lost(&self, leader: NodeId) {
        let mut ticker = tokio::time::interval(self.cluster.heartbeat);
        let mut since = Instant::now();
        // Allow a grace period: during a transfer there is briefly no leader, but the old one still
        // responds.
        while since.elapsed() < self.cluster.leader_timeout() {
            ticker.tick().await;
            match self.cluster.route(&self.raft) {
                Route::To(member) if member.id == leader => since = Instant::now(),
                _ => {}
            }
        }
    }
}

fn unknown() -> Failure {
    Failure::Final(Error::Unknown { after: std::time::Duration::ZERO })
}

/// Fails proposals that were not applied because this member has stopped. Forwarding members get
/// `NotLeader` and retry on the next leader; local clients get `Stopped`.
fn refuse_after_stop(group: Vec<Proposal>) {
    let (forwarded, own): (Vec<_>, Vec<_>) =
        group.into_iter().partition(|proposal| proposal.scope == Scope::Local);
    refuse(forwarded, &Error::NotLeader { leader: None });
    refuse(own, &Error::Stopped);
}

/// Rejects the proposals whose scope requires a leadership that this node does not hold, and
/// returns the rest.
fn refuse_out_of_scope(group: Vec<Proposal>, route: &Route) -> Vec<Proposal> {
    let leader = match route {
        Route::To(member) => Some(member.id),
        Route::Local { .. } | Route::NoQuorum | Route::NoLeader => None,
    };
    let in_scope = |scope: Scope| match (scope, route) {
        (Scope::Cluster, _) | (_, Route::NoQuorum) | (Scope::Local, Route::Local { .. }) => true,
        (Scope::Term(wanted), Route::Local { term }) => wanted == *term,
        (Scope::Local | Scope::Term(_), _) => false,
    };
    let (accepted, rejected): (Vec<_>, Vec<_>) =
        group.into_iter().partition(|proposal| in_scope(proposal.scope));
    refuse(rejected, &Error::NotLeader { leader });
    accepted
}

/// Handles forwarded commands. They are proposed locally and never forwarded again.
pub(crate) async fn handle(
    proposals: &mpsc::Sender<Proposal>,
    max_wait: std::time::Duration,
    body: &[u8],
) -> Result<Vec<u8>, Error> {
    let request: ProposeRequest = decode(body)?;
    let commands = decode_commands(&request.commands).map_err(|_| Error::BadMessage)?;
    let (proposal, receiver) = Proposal::new(commands, Scope::Local);
    if proposals.send(proposal).await.is_err() {
        return Ok(decline());
    }
    let response = match timeout(max_wait, receiver).await {
        Ok(response) => response.unwrap_or(Err(Error::Stopped)),
        Err(_) => Err(Error::Unknown { after: max_wait }),
    };
    let response = response
        .map(|ProposalOutcome { index, results }| ProposeAnswer { index, results })
        .map_err(|error| Declined::new(&error));
    Ok(encode(&response))
}

/// Returns the response of a member that did not accept the commands.
pub(crate) fn decline() -> Vec<u8> {
    encode(&Err::<ProposeAnswer, _>(Declined::NotLeader(None)))
}

/// A guard that counts as a write in progress until dropped.
struct WriteGuard<'a>(&'a Cluster);

impl<'a> WriteGuard<'a> {
    fn begin(cluster: &'a Cluster) -> Self {
        cluster.writes_in_flight.send_modify(|count| *count += 1);
        Self(cluster)
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.0.writes_in_flight.send_modify(|count| *count -= 1);
    }
}

/// A reservation of log space, released on drop.
struct SpaceReservation<'a> {
    counter: &'a AtomicU64,
    bytes: u64,
    total: u64,
}

impl<'a> SpaceReservation<'a> {
    fn take(counter: &'a AtomicU64, bytes: u64) -> Self {
        let total = counter.fetch_add(bytes, Ordering::Relaxed) + bytes;
        Self { counter, bytes, total }
    }
}

impl Drop for SpaceReservation<'_> {
    fn drop(&mut self) {
        self.counter.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
