//! Bounds the log and the history: takes snapshots based on log size and compacts based on the
//! number of revisions.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use openraft::ServerState;
use smr_state::{Command, Meta};
use tokio::sync::{Notify, mpsc};

use crate::{
    Options, applied::Applied, batch::Raft, proposer::Proposal, snapshots::Snapshots, wal::Wal,
};

/// The limits and the next thresholds. The state machine checks them after every apply.
#[derive(Debug)]
pub(crate) struct Housekeeping {
    wal: Arc<Wal>,
    log_bytes: u64,
    log_entries: AtomicU64,
    keep_revisions: u64,
    snapshot_at_bytes: AtomicU64,
    /// The log index of the last snapshot.
    snapshot_index: AtomicU64,
    due: Notify,
}

impl Housekeeping {
    pub(crate) fn new(options: &Options, wal: &Arc<Wal>, snapshots: &Snapshots) -> Self {
        let covered = snapshots.current().and_then(|(meta, _)| meta.last_log_id);
        let covered = covered.map_or(0, |id| id.index);
        Self {
            wal: Arc::clone(wal),
            log_bytes: options.snapshot_log_bytes,
            log_entries: AtomicU64::new(options.snapshot_log_entries),
            keep_revisions: options.keep_revisions,
            snapshot_at_bytes: AtomicU64::new(options.snapshot_log_bytes),
            snapshot_index: AtomicU64::new(covered),
            due: Notify::new(),
        }
    }

    pub(crate) fn set_log_entries(&self, entries: u64) {
        self.log_entries.store(entries, Ordering::Relaxed);
    }

    /// Wakes the task if a limit has been reached. Cheap.
    pub(crate) fn applied(&self, index: u64, meta: &Meta) {
        if self.snapshot_due(index) || self.compaction(meta).is_some() {
            self.due.notify_one();
        }
    }

    fn snapshot_due(&self, index: u64) -> bool {
        self.wal.appended_bytes() >= self.snapshot_at_bytes.load(Ordering::Relaxed)
            || index.saturating_sub(self.snapshot_index.load(Ordering::Relaxed))
                >= self.log_entries.load(Ordering::Relaxed)
    }

    /// Returns the revision to compact at, if due. Allows 10% excess so that compaction runs in
    /// bulk.
    fn compaction(&self, meta: &Meta) -> Option<u64> {
        let kept = meta.revision.saturating_sub(meta.compacted);
        let slack = (self.keep_revisions / 10).max(1);
        (kept > self.keep_revisions + slack).then(|| meta.revision - self.keep_revisions)
    }
}

/// Runs until the store stops.
pub(crate) async fn run(
    raft: Raft,
    applied: Arc<Applied>,
    housekeeping: Arc<Housekeeping>,
    proposals: mpsc::WeakSender<Proposal>,
) {
    loop {
        housekeeping.due.notified().await;
        let head = applied.head();
        let index = head.marker.last_applied.map_or(0, |id| id.index);
        if housekeeping.snapshot_due(index) {
            let bytes = housekeeping.wal.appended_bytes();
            housekeeping.snapshot_at_bytes.store(bytes + housekeeping.log_bytes, Ordering::Relaxed);
            housekeeping.snapshot_index.store(index, Ordering::Relaxed);
            if raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
        let is_leader = raft.server_metrics().borrow().state == ServerState::Leader;
        if is_leader && let Some(revision) = housekeeping.compaction(&head.meta) {
            let Some(proposals) = proposals.upgrade() else { return };
            let (proposal, response) = Proposal::local(Command::Compact { revision });
            if proposals.send(proposal).await.is_err() {
                return;
            }
            drop(proposals);
            // A rejection means that the revision is already compacted, which is fine.
            let _ = response.await;
        }
    }
}
