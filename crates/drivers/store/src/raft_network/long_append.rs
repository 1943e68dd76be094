//! Appends that take longer to send than openraft waits for a response.
//!
//! openraft cancels an append after one heartbeat interval and resends it, so over a slow link a
//! large entry would restart forever. Here the transfer continues in the background and a retry
//! waits for the same transfer, while separate heartbeats keep the follower from timing out. A lost
//! transfer is resent after a timeout that doubles each time.

use std::time::Duration;

use openraft::{
    RPCTypes,
    error::{RPCError, Timeout, Unreachable},
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    batch::{LogId, TypeConfig, Vote},
    raft_network::sender::{RpcResult, Sender},
};

/// Size from which an append counts as large. Any link fast enough for a cluster delivers smaller
/// ones within a heartbeat interval.
const LARGE_APPEND_BYTES: usize = 64 * 1024;

/// Timeout of the first attempt, as a multiple of the leader timeout.
const TIMEOUT_FACTOR: u32 = 4;
/// Maximum number of times the timeout is doubled.
const MAX_DOUBLINGS: u32 = 6;

type Request = AppendEntriesRequest<TypeConfig>;
type AppendResult = RpcResult<AppendEntriesResponse<u64>, openraft::error::RaftError<u64>>;

/// Large messages to one member.
#[derive(Default)]
pub(super) struct LongAppends {
    /// The transfer in progress.
    in_flight: Option<InFlightAppend>,
    /// Number of consecutive failed attempts.
    failures: u32,
}

struct InFlightAppend {
    vote: Vote,
    prev: Option<LogId>,
    last: LogId,
    /// The sending task, aborted on drop.
    task: JoinSet<AppendResult>,
}

impl LongAppends {
    /// Returns whether a message may take longer than a heartbeat interval.
    pub(super) fn is_large(rpc: &Request) -> bool {
        let bytes = |entry: &crate::batch::Entry| match &entry.payload {
            openraft::EntryPayload::Normal(batch) => batch.len(),
            _ => 0,
        };
        rpc.entries.iter().map(bytes).sum::<usize>() >= LARGE_APPEND_BYTES
    }

    /// Sends entries, or waits for the transfer of the same entries that is in progress. Dropping
    /// the future does not cancel the transfer.
    pub(super) async fn append(&mut self, sender: &Sender, rpc: Request) -> AppendResult {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else {
            return sender.append(&rpc).await;
        };
        let is_same = |it: &InFlightAppend| it.vote == rpc.vote && it.prev == rpc.prev_log_id;
        let in_flight = match self.in_flight.take().filter(is_same) {
            Some(in_flight) => in_flight,
            None => {
                let (vote, prev) = (rpc.vote, rpc.prev_log_id);
                let mut task = JoinSet::new();
                let times = TIMEOUT_FACTOR << self.failures.min(MAX_DOUBLINGS);
                task.spawn(send(sender.clone(), rpc, sender.cluster.leader_timeout() * times));
                InFlightAppend { vote, prev, last, task }
            }
        };
        let sent = in_flight.last;
        let task = &mut self.in_flight.insert(in_flight).task;
        let response = task.join_next().await;
        self.in_flight = None;
        self.failures = if matches!(response, Some(Ok(Ok(_)))) { 0 } else { self.failures + 1 };
        match response {
            // The retry may contain more entries than the original transfer.
            Some(Ok(Ok(AppendEntriesResponse::Success))) if sent < last => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(sent)))
            }
            Some(Ok(response)) => response,
            Some(Err(error)) => Err(RPCError::Unreachable(Unreachable::new(&error))),
            None => unreachable!("the set holds one task, which has not been joined yet"),
        }
    }
}

/// Sends entries. Gives up after `limit`, or when the member stops answering heartbeats.
async fn send(sender: Sender, rpc: Request, limit: Duration) -> AppendResult {
    let empty_append = Request { entries: Vec::new(), ..rpc.clone() };
    let unresponsive = async {
        let max_silence = sender.cluster.leader_timeout();
        let mut last_ack = Instant::now();
        let mut beat = interval(sender.cluster.heartbeat);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the immediate first tick: the message itself serves as a heartbeat.
        beat.tick().await;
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
