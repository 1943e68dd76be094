//! The leader's controllers for one term. As in production, they feed the real planners and write
//! the results, with compares on the inputs.

mod health;
mod placement;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use smr_membership::FailureDetector;
use smr_model::{DownCause, Health, ServiceKey};
use smr_placement::Controller;
use smr_state::MemoryView;

use self::health::{PendingCheck, Transfer};
use crate::time::Ms;

/// The purpose of a controller's write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Assign(ServiceKey),
    Verdict(u64, Health, Option<DownCause>),
    /// A write that is retried periodically anyway.
    Other,
}

/// The controllers of the leader.
pub(crate) struct Leader {
    pub(crate) me: u64,
    pub(crate) term: u64,
    placement: Controller,
    /// The number of outstanding writes.
    pub(crate) pending_writes: usize,
    /// Whether the injected bug freezes the node state at the start of the term.
    is_stale: bool,
    detector: FailureDetector,
    /// The failure detector's outstanding requests, by ID.
    pending_checks: BTreeMap<u64, PendingCheck>,
    ping_at: Ms,
    /// Nodes that answered their last ping.
    responsive: BTreeSet<u64>,
    pending_verdicts: BTreeSet<u64>,
    /// The nodes whose last reply reported a full disk.
    disk_full: BTreeSet<u64>,
    /// The leadership transfer in progress.
    transfer: Option<Transfer>,
    /// Whether the membership change in progress was started or taken over in this term.
    changing_voters: bool,
    pub(crate) voters_at: Ms,
    pub(crate) gc_at: Ms,
    pub(crate) data_at: Ms,
    pub(crate) compact_at: Ms,
}

impl Leader {
    /// Starts a term from the stored state.
    pub(crate) fn new(
        me: u64,
        term: u64,
        now: Ms,
        clock: Timestamp,
        view: &MemoryView,
        is_stale: bool,
    ) -> Self {
        Self {
            me,
            term,
            placement: placement::controller(me, view, clock),
            pending_writes: 0,
            is_stale,
            detector: FailureDetector::new(me, Duration::from_millis(now)),
            pending_checks: BTreeMap::new(),
            ping_at: 0,
            responsive: BTreeSet::new(),
            pending_verdicts: BTreeSet::new(),
            disk_full: BTreeSet::new(),
            transfer: None,
            changing_voters: false,
            voters_at: now,
            data_at: now,
            gc_at: now + 5000,
            compact_at: now + 30_000,
        }
    }

    /// Reloads the full state.
    pub(crate) fn load(&mut self, view: &MemoryView, clock: Timestamp) {
        self.pending_writes = 0;
        self.placement = placement::controller(self.me, view, clock);
    }

    /// Handles the result or timeout of a controller's write. Returns whether a full reload is
    /// needed.
    pub(crate) fn on_write_result(&mut self, kind: &WriteKind, outcome: Option<bool>) -> bool {
        self.pending_writes = self.pending_writes.saturating_sub(1);
        match kind {
            WriteKind::Assign(name) => {
                if outcome == Some(false) {
                    self.placement.mark_dirty(name.clone());
                }
                outcome.is_none()
            }
            WriteKind::Verdict(node, state, cause) => {
                self.pending_verdicts.remove(node);
                if outcome == Some(true) {
                    self.detector.health_written(*node, *state, *cause);
                }
                false
            }
            WriteKind::Other => false,
        }
    }
}
