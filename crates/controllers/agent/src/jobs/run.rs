//! One run on this node, from its claim to its result.

use std::{path::PathBuf, time::Duration};

use jiff::Timestamp;
use smr_model::{JobRun, Mask, Task};
use smr_operations::{Failure, RunKey, RunResult};
use tokio::{sync::watch, time::timeout};

use super::Jobs;
use crate::data::Work;

pub(super) struct Run<'a> {
    pub(super) jobs: &'a Jobs,
    pub(super) key: RunKey,
    /// Notified when the run's row or its replica's assignment changes.
    pub(super) changed: watch::Receiver<()>,
}

impl Run<'_> {
    pub(super) async fn carry_out(self) -> RunKey {
        let result = self.start_or_resume().await;
        // The run may have been claimed, and marked as lost before it could start.
        let not_started = || RunResult {
            message: Failure::CountedAsDown.message(&Mask::default()),
            ..RunResult::default()
        };
        let result = RunResult { finished: Timestamp::now(), ..result.unwrap_or_else(not_started) };
        if let Err(error) = self.jobs.store(|plan| plan.finish_run(&self.key, &result)).await {
            tracing::error!(replica = %self.key.replica, job = self.key.job, %error, "cannot store the result of a run");
        }
        self.remove_container().await;
        self.key
    }

    async fn start_or_resume(&self) -> Option<RunResult> {
        let run = self.row()?;
        let was_interrupted = run.is_owed_by(self.jobs.control.node_id());
        match run.decode_task(&self.key.job) {
            // Their failure would be reported as one of the target, and they touch no data.
            task @ (Task::ProbeTarget | Task::List { .. }) if was_interrupted => {
                Work::new(self.jobs, &self.key).remove_containers(&["helper"]).await;
                Some(self.operate(&task).await)
            }
            _ if was_interrupted => Some(self.resume().await),
            Task::Command => self.run_command().await,
            task => {
                // Claimed at once, so that whatever keeps it from working ends it with a reason.
                self.claim().await.then_some(())?;
                Some(self.operate(&task).await)
            }
        }
    }

    fn row(&self) -> Option<JobRun> {
        self.jobs.control.row(&self.key.row_key()).ok()?
    }

    /// Returns the file for the log, unless the run is forgotten and nothing would delete that.
    pub(super) fn log_path(&self) -> Option<PathBuf> {
        self.row().and(self.jobs.logs.run_path(&self.key.container_name()))
    }

    /// Returns whether the run is now this node's. Without a quorum, it waits.
    pub(super) async fn claim(&self) -> bool {
        self.jobs.store(|plan| plan.claim_run(&self.key)).await.unwrap_or(false)
    }

    /// Calls `look` after each change of the run until it finds something.
    pub(super) async fn until<T>(&self, look: impl Fn() -> Option<T>) -> T {
        let mut changed = self.changed.clone();
        loop {
            if let Some(found) = look() {
                return found;
            }
            changed.changed().await.expect("the sender is kept for as long as the run has a task");
        }
    }

    /// Resolves with the reason once the claimed run must stop.
    pub(super) async fn must_stop(&self) -> Failure {
        let reason = self.until(|| {
            self.jobs
                .control
                .data()
                .data_plan()
                .reason_to_stop(&self.key)
                .unwrap_or_else(|error| Some(error.into()))
        });
        let Some((limit, started)) =
            self.row().and_then(|run| run.timeout.zip(run.progress.started))
        else {
            return reason.await;
        };
        let elapsed =
            Duration::try_from(started.duration_until(Timestamp::now())).unwrap_or_default();
        timeout(limit.0.saturating_sub(elapsed), reason).await.unwrap_or(Failure::TimedOut(limit))
    }
}
