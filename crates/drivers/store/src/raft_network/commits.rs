//! Sends commit notifications to a follower outside the replication stream.
//!
//! In the stream, a commit-only message would delay the next entries by a round trip. If no writer
//! is waiting on a follower, the notification is also deferred briefly, because the next entries
//! often carry the commit index anyway.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};

use crate::{
    batch::{LogId, TypeConfig},
    raft_network::sender::Sender,
};

/// Delay of a commit notification when no writer is waiting on a follower.
const NOTIFY_DELAY: Duration = Duration::from_millis(2);

/// The commit notification state of one replication stream.
#[derive(Clone, Default)]
pub(super) struct Commits(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when the deadline moves earlier.
    rescheduled: Notify,
}

#[derive(Default)]
struct State {
    /// The last entry that the follower acknowledged. `None` on a connection that never sends
    /// entries: it is used for leadership checks, which need a real response.
    acknowledged: Option<LogId>,
    /// The newest commit point that has been sent or scheduled.
    notified: Option<LogId>,
    pending: Option<(Instant, AppendEntriesRequest<TypeConfig>)>,
    /// Whether a task is running to send `waiting`.
    is_running: bool,
}

impl Commits {
    /// Records the commit point of an outgoing message.
    pub(super) fn record_sent(&self, rpc: &AppendEntriesRequest<TypeConfig>) {
        let mut state = self.lock();
        if rpc.leader_commit >= state.notified {
            state.notified = rpc.leader_commit;
            state.pending = None;
        }
    }

    /// Records the last entry of a message that the follower acknowledged, if it had any.
    pub(super) fn record_acknowledged(&self, last: Option<LogId>) {
        if last.is_some() {
            self.lock().acknowledged = last;
        }
    }

    /// Schedules a commit-only message for sending and returns `None`. Returns any other message
    /// unchanged.
    pub(super) fn intercept(
        &self,
        sender: &Sender,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        // A leader must not send heartbeats during a leadership transfer.
        if sender.cluster.is_paused() {
            return Some(rpc);
        }
        let mut state = self.lock();
        // The caller responds on the follower's behalf and the leader counts that response, so the
        // follower must have acknowledged exactly this entry.
        let is_known = state.acknowledged.is_some() && rpc.prev_log_id == state.acknowledged;
        if !is_known || !rpc.entries.is_empty() || rpc.leader_commit <= state.notified {
            return Some(rpc);
        }
        state.notified = rpc.leader_commit;
        let now = Instant::now();
        let due = if sender.cluster.has_waiting_followers() { now } else { now + NOTIFY_DELAY };
        let before = state.pending.as_ref().map(|(due, _)| *due);
        state.pending = Some((before.map_or(due, |before| before.min(due)), rpc));
        if !std::mem::replace(&mut state.is_running, true) {
            tokio::spawn(self.clone().run(sender.clone()));
        } else if before.is_some_and(|before| due < before) {
            self.0.rescheduled.notify_one();
        }
        None
    }

    async fn run(self, sender: Sender) {
        while let Some(due) = self.due() {
            if due > Instant::now() {
                tokio::select! {
                    () = sleep_until(due) => {}
                    () = self.0.rescheduled.notified() => {}
                }
                continue;
            }
            let Some((_, rpc)) = self.lock().pending.take() else { continue };
            if sender.cluster.is_paused() {
                continue;
            }
            // Without a timeout, a dead connection would block later notifications.
            let sent = timeout(sender.cluster.heartbeat, sender.append(&rpc)).await;
            if !matches!(sent, Ok(Ok(_))) {
                // The replication stream handles the same failure, and the next heartbeat carries
                // the commit point.
                tracing::debug!("cannot send the commit index to a follower");
            }
        }
    }

    /// Returns the deadline of the pending notification. `None` ends the task.
    fn due(&self) -> Option<Instant> {
        let mut state = self.lock();
        let due = state.pending.as_ref().map(|(due, _)| *due);
        state.is_running = due.is_some();
        due
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::BoxFuture;
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;
    use crate::{
        Member, Options, Rpc, Transport, TransportError,
        batch::{Entry, Vote},
        cluster::Cluster,
        wal::Wal,
    };

    /// A transport that counts calls and never responds.
    #[derive(Default)]
    struct Dead(AtomicUsize, Notify);

    impl Transport for Dead {
        fn call(&self, _: Member, _: Rpc) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            self.1.notify_one();
            Box::pin(std::future::pending())
        }
    }

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    /// Builds a message with one entry after `prev`, or with none.
    fn message(prev: u64, committed: u64, has_entry: bool) -> AppendEntriesRequest<TypeConfig> {
        let entry = Entry { log_id: id(prev + 1), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(prev)),
            entries: has_entry.then_some(entry).into_iter().collect(),
            leader_commit: Some(id(committed)),
        }
    }

    fn sender(dir: &std::path::Path, transport: Arc<dyn Transport>) -> Sender {
        let mut options = Options::new(dir);
        options.heartbeat = Duration::from_millis(20);
        options.transport = transport;
        let wal = Arc::new(Wal::open(dir, 64 * 1024).unwrap());
        let target = Member { id: 2, address: String::new() };
        Sender { cluster: Arc::new(Cluster::new(&options, 0)), wal, target }
    }

    #[tokio::test]
    async fn no_response_is_synthesized_until_the_target_acknowledged_earlier_entries() {
        let dir = tempfile::tempdir().unwrap();
        let sender = sender(dir.path(), Arc::new(Dead::default()));
        let commits = Commits::default();
        commits.record_sent(&message(4, 1, true));
        assert!(commits.intercept(&sender, message(5, 2, false)).is_some(), "sent is not answered");
        commits.record_acknowledged(Some(id(5)));
        assert!(
            commits.intercept(&sender, message(9, 2, false)).is_some(),
            "another place in the log"
        );
        assert!(commits.intercept(&sender, message(5, 2, false)).is_none());
        assert!(commits.intercept(&sender, message(5, 2, false)).is_some(), "a sign of life");
    }

    #[tokio::test]
    async fn a_dead_connection_does_not_block_later_messages_forever() {
        let dir = tempfile::tempdir().unwrap();
        let dead = Arc::new(Dead::default());
        let sender = sender(dir.path(), Arc::clone(&dead) as _);
        let commits = Commits::default();
        commits.record_acknowledged(Some(id(5)));
        assert!(commits.intercept(&sender, message(5, 1, false)).is_none());
        dead.1.notified().await;
        assert!(commits.intercept(&sender, message(5, 2, false)).is_none());
        timeout(Duration::from_secs(30), dead.1.notified()).await.expect("the next one is sent");
        assert_eq!(dead.0.load(Ordering::Relaxed), 2);
    }
}
