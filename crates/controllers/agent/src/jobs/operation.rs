//! A run that is an operation on its replica's data.

use std::time::Duration;

use smr_model::{DataJob, JobProgress, JobRun};
use smr_store::Txn;
use tokio::{sync::watch, time::sleep};

use super::run::Run;
use crate::data::{Operation, Work};

/// The shortest time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Run<'_> {
    /// Claims the run at once, so that whatever keeps it from working ends it with a reason.
    pub(super) async fn operate(&self, job: DataJob) {
        let Some((run, ..)) = self.claimable() else { return };
        if !self.claim().await {
            return;
        }
        let takes_turn = job != DataJob::Snapshots || run.task.is_none();
        let shared = Work::new(self.jobs, &self.key.replica, self.key.container_name());
        let is_of_backup = DataJob::OF_BACKUP.contains(&job);
        let operation =
            match is_of_backup.then(|| Operation::new(&shared, run.task.clone())).transpose() {
                Ok(operation) => operation,
                Err(why) => return self.finish((None, why)).await,
            };
        let mut turn = None;
        let work = async {
            if takes_turn {
                turn = Some(self.jobs.turns.take(&self.key.replica).await);
            }
            match &operation {
                Some(operation) => Box::pin(operation.run(job, self.key.number)).await,
                None => {
                    Box::pin(shared.copy(&self.key, run.move_task())).await.map(|()| Vec::new())
                }
            }
        };
        let result = tokio::select! {
            result = work => result,
            reason = self.must_stop() => Err(reason),
            never = self.report(shared.step.subscribe()) => match never {},
        };
        match &operation {
            Some(operation) => operation.clean_up(turn.is_some()).await,
            None if turn.is_some() => shared.end_copy().await,
            None => {}
        }
        drop(turn);
        if let Some(path) = self.log_path() {
            let _ = shared.take_log().save(&path).await;
        }
        let step = shared.step.borrow().clone();
        let (snapshots, end) = result
            .map_or_else(|why| (Vec::new(), (None, why)), |it| (it, (Some(0), String::new())));
        self.finish_with(end, Some((step, snapshots))).await;
    }

    /// Stores each step. Without a quorum, the operation continues but reports no progress.
    async fn report(&self, mut steps: watch::Receiver<String>) -> std::convert::Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            let (step, row) = (steps.borrow_and_update().clone(), self.key.row());
            let owed = self.row().filter(|(run, _)| run.is_owed_by(self.jobs.control.node_id()));
            if let Some((run, revision)) = owed.filter(|(run, _)| run.progress.step != step) {
                let run = JobRun { progress: JobProgress { step, ..run.progress }, ..run };
                let txn = Txn::new().when(row.unchanged(revision)).then(row.put(&run));
                let _ = self.jobs.control.store().txn(txn).await;
            }
        }
    }
}
