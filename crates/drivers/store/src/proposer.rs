//! Batches concurrent commands into one log entry, or one message to the leader.

use std::{collections::VecDeque, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use smr_state::{Command, CommandResult};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::{Error, forward::Forwarder, wal::Wal};

/// Maximum number of commands in one log entry.
const BATCH_COMMANDS: usize = 512;
/// Size in bytes at which a batch stops growing.
const BATCH_BYTES: usize = 1024 * 1024;
/// Maximum entries in flight: the next batch is collected while one is being synced.
const MAX_IN_FLIGHT: usize = 2;

/// The outcome of a proposal: its log index and one result per command.
#[derive(Debug, Clone)]
pub(crate) struct ProposalOutcome {
    pub(crate) index: u64,
    pub(crate) results: Vec<CommandResult>,
}

/// The response channel of a proposal.
pub(crate) type ReplySender = oneshot::Sender<Result<ProposalOutcome, Error>>;

/// The condition under which commands may be proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// On any leader: the commands are forwarded if necessary.
    Cluster,
    /// Only if this node is the leader.
    Local,
    /// Only if this node is the leader in this term.
    Term(u64),
}

/// Commands and their response channel.
pub(crate) struct Proposal {
    pub(crate) commands: Vec<Command>,
    pub(crate) scope: Scope,
    pub(crate) queued_at: Instant,
    pub(crate) reply: ReplySender,
}

impl Proposal {
    pub(crate) fn new(
        commands: Vec<Command>,
        scope: Scope,
    ) -> (Self, oneshot::Receiver<Result<ProposalOutcome, Error>>) {
        let (reply, receiver) = oneshot::channel();
        (Self { commands, scope, queued_at: Instant::now(), reply }, receiver)
    }

    /// Returns whether the writer has stopped waiting, so the proposal can be dropped unsent.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.scope != Scope::Local && self.reply.is_closed()
    }

    /// Creates a proposal for an internal task that runs only on the leader.
    pub(crate) fn local(
        command: Command,
    ) -> (Self, oneshot::Receiver<Result<ProposalOutcome, Error>>) {
        Self::new(vec![command], Scope::Local)
    }
}

/// Checks the available disk space.
#[derive(Debug, Clone)]
pub(crate) struct DiskSpace {
    pub(crate) dir: PathBuf,
    pub(crate) min_free_bytes: u64,
    pub(crate) wal: Arc<Wal>,
}

impl DiskSpace {
    /// Returns the error for a disk that has been stalled for `after`.
    pub(crate) fn stalled(&self, after: Duration) -> Error {
        Error::DiskStalled { dir: self.dir.clone(), after }
    }

    /// Fails if the disk is nearly full or the log cannot preallocate space for `bytes`.
    pub(crate) async fn check(&self, bytes: u64) -> Result<(), Error> {
        let full = || Error::DiskFull { dir: self.dir.clone() };
        if fs2::available_space(&self.dir).is_ok_and(|free| free < self.min_free_bytes + bytes) {
            return Err(full());
        }
        if self.wal.has_space(bytes) {
            return Ok(());
        }
        let wal = Arc::clone(&self.wal);
        let allocated = tokio::task::spawn_blocking(move || wal.allocate_space()).await;
        if matches!(allocated, Ok(Ok(()))) { Ok(()) } else { Err(full()) }
    }
}

/// Runs until every sender is gone or consensus stopped.
pub(crate) async fn run(forwarder: Arc<Forwarder>, mut inbox: mpsc::Receiver<Proposal>) {
    let mut waiting: VecDeque<Proposal> = VecDeque::new();
    let mut received = Vec::with_capacity(BATCH_COMMANDS);
    let mut in_flight = FuturesUnordered::new();
    let mut paused = forwarder.cluster.paused.subscribe();
    let mut ticker = tokio::time::interval(forwarder.cluster.heartbeat);
    let mut open = true;
    while open || !waiting.is_empty() || !in_flight.is_empty() {
        while !waiting.is_empty() && in_flight.len() < MAX_IN_FLIGHT && !*paused.borrow_and_update()
        {
            let group = take_group(&mut waiting);
            in_flight.push(Arc::clone(&forwarder).deliver(group));
        }
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {}
            count = inbox.recv_many(&mut received, BATCH_COMMANDS), if open && waiting.len() < BATCH_COMMANDS => {
                open = count > 0;
                waiting.extend(received.drain(..));
            }
            _ = paused.changed(), if !waiting.is_empty() => {}
            // Batches in flight may be waiting for a lost quorum; fail the queued proposals
            // promptly.
            _ = ticker.tick(), if !waiting.is_empty() => {
                forwarder.fail_undeliverable(&mut waiting);
            }
        }
        // Add proposals that arrived in the meantime to the next batch.
        while waiting.len() < BATCH_COMMANDS
            && let Ok(proposal) = inbox.try_recv()
        {
            waiting.push_back(proposal);
        }
    }
}

fn take_group(waiting: &mut VecDeque<Proposal>) -> Vec<Proposal> {
    let mut group = Vec::with_capacity(waiting.len().min(BATCH_COMMANDS));
    let (mut bytes, mut count) = (0, 0);
    while let Some(next) = waiting.front() {
        bytes += next.commands.iter().map(size).sum::<usize>();
        count += next.commands.len();
        if (bytes > BATCH_BYTES || count > BATCH_COMMANDS) && !group.is_empty() {
            break;
        }
        group.extend(waiting.pop_front().filter(|proposal| !proposal.is_abandoned()));
    }
    group
}

/// Fails all proposals with the same error.
pub(crate) fn refuse(group: impl IntoIterator<Item = Proposal>, error: &Error) {
    for proposal in group {
        let _ = proposal.reply.send(Err(error.clone()));
    }
}

fn size(command: &Command) -> usize {
    match command {
        Command::Txn(txn) => txn.size_bytes(),
        _ => 16,
    }
}
