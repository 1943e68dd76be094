//! When a move stops its replicas, when it switches, and when a standby takes over.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use smr_model::{Copied, JobRun, JobRunState};

const MAX_PASSES: usize = 5;
/// Another pass cannot make a stop much shorter than this.
const QUICK_PASS: Duration = Duration::from_secs(1);

/// What follows a pass of a move while its replicas run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextPass {
    /// Another such pass.
    Live,
    /// The stop, and the last pass.
    Last,
    /// Nothing, because the last pass would take about this long.
    GiveUp(Duration),
}

/// Decides from the times of the passes so far. The latest is the estimate for the next.
pub fn next_pass(times: &[Duration], max_stop: Duration) -> NextPass {
    let Some((&latest, earlier)) = times.split_last() else { return NextPass::Live };
    let is_improving = earlier.last().is_none_or(|before| latest < *before / 2);
    match (latest <= max_stop, times.len() < MAX_PASSES) {
        (true, true) if latest > QUICK_PASS && is_improving => NextPass::Live,
        (true, _) => NextPass::Last,
        (false, true) => NextPass::Live,
        (false, false) => NextPass::GiveUp(latest),
    }
}

/// What the leader does about the run of a move or of a standby's update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Wait,
    /// It ends the run, for this reason.
    Fail(String),
    /// It ends the run and records the copy, in one transaction that requires the run to be unchanged.
    Complete(Copied),
}

/// Returns whether the leader may yet switch for this run. Until then, its sender must start nothing.
pub fn may_still_switch(run: &JobRun) -> bool {
    run.progress.state == JobRunState::Running && !run.cancelled
}

/// Decides about a run. `obstacle` says why its copy is of no use any more.
pub fn verdict(run: &JobRun, obstacle: Option<String>) -> Verdict {
    match (obstacle, run.progress.copied) {
        _ if !may_still_switch(run) => Verdict::Wait,
        (Some(why), _) => Verdict::Fail(why),
        (None, Some(copied)) => Verdict::Complete(copied),
        (None, None) => Verdict::Wait,
    }
}

/// A standby with `failoverAfter`, whose replicas' node is down.
#[derive(Debug, Clone, Copy)]
pub struct Failover {
    /// Since when.
    pub down_since: Timestamp,
    /// The moment that the standby has.
    pub as_of: Timestamp,
    /// Its `failoverAfter`.
    pub after: Duration,
    /// Its `maxLoss`.
    pub max_loss: Duration,
    /// How long that node takes to stop the replicas by itself.
    pub stop_time: Duration,
}

impl Failover {
    /// Returns when the standby takes over, or `None` if that would lose too much.
    pub fn due(&self) -> Option<Timestamp> {
        let signed = |it: Duration| SignedDuration::try_from(it).unwrap_or(SignedDuration::MAX);
        let is_recent = self.down_since.duration_since(self.as_of) <= signed(self.max_loss);
        self.down_since
            .checked_add(signed(self.after.max(self.stop_time)))
            .ok()
            .filter(|_| is_recent)
    }
}
