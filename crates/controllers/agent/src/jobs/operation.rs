//! A run that is an operation on its replica's data.

use std::time::Duration;

use smr_model::{DataJob, JobProgress, JobRun};
use smr_store::Txn;
use tokio::{sync::watch, time::sleep};

use super::run::Run;
use crate::data::Operation;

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
        let operation =
            match Operation::new(self.jobs, &self.key.replica, self.key.container_name(), run.task)
            {
                Ok(operation) => operation,
                Err(why) => return self.finish((None, why)).await,
            };
        let mut turn = None;
        let work = async {
            if takes_turn {
                turn = Some(self.jobs.turns.take(&self.key.replica).await);
            }
            Box::pin(operation.run(job, self.key.number)).await
        };
        let result = tokio::select! {
            result = work => result,
            reason = self.must_stop() => Err(reason),
            never = self.report(operation.steps()) => match never {},
        };
        operation.clean_up(turn.is_some()).await;
        drop(turn);
        if let Some(path) = self.log_path() {
            let _ = operation.take_log().save(&path).await;
        }
        let step = operation.steps().borrow().clone();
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
