//! Keeps an append alive after openraft has stopped waiting for its response.
//!
//! openraft cancels an append after a fixed time and resends it, so a far member or a large entry
//! would never be acknowledged. Here the transfer continues in the background and a retry waits for
//! the same transfer, while separate heartbeats keep the follower from timing out. A lost transfer
//! is resent after a timeout that doubles each time.

use std::time::Duration;

use openraft::{
    EntryPayload, RPCTypes,
    error::{RPCError, Timeout, Unreachable},
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at, sleep, timeout},
};

use crate::{
    batch::{Entry, LogId, TypeConfig, Vote},
    raft_network::{
        commits::Commits,
        sender::{RpcResult, Sender},
    },
};

/// The first attempt has time for a link of this rate, 1 Mbit/s.
const BYTES_PER_MILLI: u64 = 125;
/// Maximum number of times the timeout is doubled.
const MAX_DOUBLINGS: u32 = 8;

type Request = AppendEntriesRequest<TypeConfig>;
type AppendResult = RpcResult<AppendEntriesResponse<u64>, openraft::error::RaftError<u64>>;

/// The appends to one member.
#[derive(Default)]
pub(super) struct Appends {
    /// The transfer in progress.
    in_flight: Option<InFlightAppend>,
    /// Number of consecutive failed attempts.
    failures: u32,
    /// How long the last answer took.
    response_time: Duration,
}

struct InFlightAppend {
    vote: Vote,
    prev: Option<LogId>,
    /// `None` for a heartbeat.
    last: Option<LogId>,
    /// The sending task, aborted on drop. It also returns how long it took.
    task: JoinSet<(AppendResult, Duration)>,
}

impl Appends {
    /// Sends entries, or waits for the transfer of the same entries that is in progress. Dropping
    /// the future does not cancel the transfer.
    pub(super) async fn append(
        &mut self,
        sender: &Sender,
        commits: &Commits,
        rpc: Request,
    ) -> AppendResult {
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let is_same = |it: &InFlightAppend| {
            (it.vote, it.prev, it.last.is_some()) == (rpc.vote, rpc.prev_log_id, last.is_some())
        };

        let in_flight = match self.in_flight.take().filter(is_same) {
            Some(in_flight) => in_flight,
            None => {
                commits.record_sent(&rpc);
                let (vote, prev) = (rpc.vote, rpc.prev_log_id);
                let mut task = JoinSet::new();
                let (sender, limit) = (sender.clone(), self.timeout(sender, &rpc));
                task.spawn(async move {
                    let started = Instant::now();
                    (send(sender, rpc, limit).await, started.elapsed())
                });
                InFlightAppend { vote, prev, last, task }
            }
        };
        let sent = in_flight.last;
        let task = &mut self.in_flight.insert(in_flight).task;
        let joined =
            task.join_next().await.expect("the set holds one task, which has not been joined yet");
        self.in_flight = None;

        let (response, time) =
            joined.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        self.failures = if response.is_ok() { 0 } else { self.failures.saturating_add(1) };
        let response = response?;
        self.response_time = time;

        if !matches!(response, AppendEntriesResponse::Success) {
            return Ok(response);
        }
        commits.record_acknowledged(sent);
        // The retry may contain more entries than the original transfer.
        Ok(if sent < last { AppendEntriesResponse::PartialSuccess(sent) } else { response })
    }

    /// Returns the time after which a message counts as lost.
    fn timeout(&self, sender: &Sender, rpc: &Request) -> Duration {
        let bytes = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(batch) => batch.len() as u64,
            _ => 0,
        };
        let transfer =
            Duration::from_millis(rpc.entries.iter().map(bytes).sum::<u64>() / BYTES_PER_MILLI);

        let first = sender.cluster.election_timeout + self.response_time * 2 + transfer;
        first * (1 << self.failures.min(MAX_DOUBLINGS))
    }
}

/// Sends entries. Gives up after `limit`, or when the member stops answering heartbeats.
async fn send(sender: Sender, rpc: Request, limit: Duration) -> AppendResult {
    let Request { vote, prev_log_id, leader_commit, .. } = rpc;
    let empty_append = Request { vote, prev_log_id, leader_commit, entries: Vec::new() };

    let unresponsive = async {
        let max_silence = sender.cluster.leader_timeout();
        let mut last_ack = Instant::now();
        // The message itself serves as the first heartbeat.
        let period = sender.cluster.heartbeat;
        let mut beat = interval_at(last_ack + period * 2, period);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while last_ack.elapsed() <= max_silence {
            beat.tick().await;
            let sent_at = Instant::now();
            if let Ok(Ok(_)) = timeout(max_silence, sender.append(&empty_append)).await {
                last_ack = sent_at;
            }
        }
        max_silence
    };
    let waited = tokio::select! {
        answer = sender.append(&rpc) => return answer,
        max_silence = unresponsive => max_silence,
        () = sleep(limit) => limit,
    };
    Err(RPCError::Timeout(Timeout {
        action: RPCTypes::AppendEntries,
        id: sender.cluster.node_id,
        target: sender.target.id,
        timeout: waited,
    }))
}
