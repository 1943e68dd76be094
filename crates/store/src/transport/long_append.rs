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

use super::{RpcResult, Sender};
use crate::batch::{LogId, TypeConfig, Vote};

/// Size from which an append counts as large. Any link fast enough for a cluster delivers smaller
/// ones within a heartbeat interval.
const LARGE: usize = 64 * 1024;

/// Timeout of the first attempt, as a multiple of the leader timeout.
const FIRST: u32 = 4;
/// Maximum number of times the timeout is doubled.
const DOUBLED: u32 = 6;

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = RpcResult<AppendEntriesResponse<u64>, openraft::error::RaftError<u64>>;

/// Large messages to one member.
#[derive(Default)]
pub(super) struct LongAppends {
    /// The transfer in progress.
    under_way: Option<InFlightAppend>,
    /// Number of consecutive failed attempts.
    failures: u32,
}

struct InFlightAppend {
    vote: Vote,
    prev: Option<LogId>,
    last: LogId,
    /// The sending task, aborted on drop.
    task: JoinSet<Answer>,
}

impl LongAppends {
    /// Returns whether a message may take longer than a heartbeat interval.
    pub(super) fn is_for(rpc: &Request) -> bool {
        let bytes = |entry: &crate::batch::Entry| match &entry.payload {
            openraft::EntryPayload::Normal(batch) => batch.len(),
            _ => 0,
        };
        rpc.entries.iter().map(bytes).sum::<usize>() >= LARGE
    }

    /// Sends entries, or waits for the transfer of the same entries that is in progress. Dropping
    /// the future does not cancel the transfer.
    pub(super) async fn append(&mut self, sender: &Sender, rpc: Request) -> Answer {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else {
            return sender.append(&rpc).await;
        };
        let is_same = |it: &InFlightAppend| it.vote == rpc.vote && it.prev == rpc.prev_log_id;
        let under_way = match self.under_way.take().filter(is_same) {
            Some(under_way) => under_way,
            None => {
                let (vote, prev) = (rpc.vote, rpc.prev_log_id);
                let mut task = JoinSet::new();
                let times = FIRST << self.failures.min(DOUBLED);
                task.spawn(send(sender.clone(), rpc, sender.cluster.leader_timeout() * times));
                InFlightAppend { vote, prev, last, task }
            }
        };
        let sent = under_way.last;
        let task = &mut self.under_way.insert(under_way).task;
        let answer = task.join_next().await;
        self.under_way = None;
        self.failures = if matches!(answer, Some(Ok(Ok(_)))) { 0 } else { self.failures + 1 };
        match answer {
            // The retry may contain more entries than the original transfer.
            Some(Ok(Ok(AppendEntriesResponse::Success))) if sent < last => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(sent)))
            }
            Some(Ok(answer)) => answer,
            Some(Err(error)) => Err(RPCError::Unreachable(Unreachable::new(&error))),
            None => unreachable!("there is one task, and its end was not seen before"),
        }
    }
}

/// Sends entries. Gives up after `limit`, or when the member stops answering heartbeats.
async fn send(sender: Sender, rpc: Request, limit: Duration) -> Answer {
    let sign = Request { entries: Vec::new(), ..rpc.clone() };
    let silent = async {
        let patience = sender.cluster.leader_timeout();
        let mut answered = Instant::now();
        let mut beat = interval(sender.cluster.heartbeat);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the immediate first tick: the message itself serves as a heartbeat.
        beat.tick().await;
        while answered.elapsed() <= patience {
            beat.tick().await;
            let begun = Instant::now();
            if let Ok(Ok(_)) = timeout(patience, sender.append(&sign)).await {
                answered = begun;
            }
        }
        patience
    };
    let given_up = tokio::select! {
        answer = sender.append(&rpc) => return answer,
        patience = silent => patience,
        () = sleep(limit) => limit,
    };
    Err(RPCError::Timeout(Timeout {
        action: RPCTypes::AppendEntries,
        id: sender.cluster.node_id,
        target: sender.target.id,
        timeout: given_up,
    }))
}
