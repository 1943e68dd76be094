//! A run that is an operation on its replica's data.

use std::{convert::Infallible, time::Duration};

use smr_model::{Snapshot, Task};
use smr_operations::{Failure, RunResult};
use tokio::time::sleep;

use super::run::Run;
use crate::data::{Backups, Result, Work};

/// The time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Run<'_> {
    /// Carries out a claimed run.
    pub(super) async fn operate(&self, task: &Task) -> RunResult {
        let work = Work::new(self.jobs, &self.key);
        let mut guard = None;
        let operation = async {
            // A user waits for a listing, and it touches no data.
            if !matches!(task, Task::List { .. }) {
                guard = Some(self.jobs.locks.take(&self.key.replica).await);
            }
            Box::pin(perform(&work, task)).await
        };
        let outcome = tokio::select! {
            outcome = operation => outcome,
            failure = self.must_stop() => Err(failure),
            never = self.report_progress(&work) => match never {},
        };
        let outcome = outcome.map_err(|mut failure| {
            let is_incomplete =
                || self.jobs.control.data().data_plan().has_incomplete_restore(work.replica);
            if matches!(task, Task::Restore { .. }) && is_incomplete().unwrap_or(false) {
                failure = Failure::LeftIncomplete(Box::new(failure));
            }
            work.note(&work.message(&failure));
            failure
        });
        // Unless this run holds the replica's lock, what is stopped or paused belongs to another operation.
        if guard.is_some()
            && let Err(failure) = work.release().await
        {
            work.note(&work.message(&failure));
        }
        work.remove_containers(&["trial", "helper", "sender"]).await;
        drop(guard);
        if let Some(path) = self.log_path() {
            let _ = work.take_log().save(&path).await;
        }
        let result = RunResult { step: work.step(), ..RunResult::default() };
        match outcome {
            Ok(snapshots) => RunResult { exit_code: Some(0), snapshots, ..result },
            Err(failure) => RunResult { message: work.message(&failure), ..result },
        }
    }

    /// Without a quorum, the operation continues but reports no progress.
    async fn report_progress(&self, work: &Work<'_>) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            let _ = self.jobs.try_store(|plan| plan.report_step(&self.key, &work.step())).await;
        }
    }
}

/// Returns the snapshots that the task has made, used or listed.
async fn perform(work: &Work<'_>, task: &Task) -> Result<Vec<Snapshot>> {
    let one = |snapshot| vec![snapshot];
    let none = |()| Vec::new();
    let backups = |from| Backups::new(work, from);
    match task {
        Task::Backup => backups("")?.back_up().await.map(one),
        Task::Check { snapshot } => backups("")?.check(snapshot).await.map(one),
        Task::Restore { from, snapshot, skips_save, mode } => {
            backups(from)?.restore(snapshot, *skips_save, *mode).await.map(one)
        }
        Task::RestoreElsewhere { from, snapshot, skips_save, .. } => {
            backups(from)?.restore_copy(snapshot, *skips_save).await.map(one)
        }
        Task::RestoreInto { from, snapshot, into } => {
            backups(from)?.fill_volume(snapshot, into).await.map(one)
        }
        Task::List { from } => backups(from)?.list(false).await,
        Task::ProbeTarget => backups("")?.list(true).await.map(drop).map(none),
        Task::Move { .. } | Task::Standby => work.copy(task).await.map(none),
        Task::Estimate { volumes } => work.estimate(volumes).await.map(none),
        Task::Command | Task::Invalid => Err(Failure::NoArguments),
    }
}
