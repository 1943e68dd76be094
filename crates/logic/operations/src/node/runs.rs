//! A node's writes to a run: its claim, its progress and its result.
//!
//! A write that fails may have been committed all the same. So the node plans again after each one,
//! until the plan writes nothing.

use std::task::Poll;

use jiff::Timestamp;
use smr_keyspace::ASSIGNMENTS;
use smr_model::{JobProgress, JobRun, JobRunState, MaskedText, PartStage, Snapshot};

use crate::{
    failure::Failure,
    plan::{Plan, Result},
    rows::RunKey,
};

/// The exit codes with which engines report that they could not start a command in a container.
pub const NOT_STARTED: [i64; 3] = [126, 127, 128];

/// How a run has ended on its node. It has succeeded if it has the exit code 0 and no message.
#[derive(Debug, Clone, Default)]
pub struct RunResult {
    /// When the run ended.
    pub finished: Timestamp,
    /// The exit code of its command.
    pub exit_code: Option<i64>,
    /// What else went wrong.
    pub message: MaskedText,
    /// The last step of an operation.
    pub step: MaskedText,
    /// The snapshots that an operation has made, used or listed.
    pub snapshots: Vec<Snapshot>,
}

impl Plan<'_> {
    /// Returns a run while this node may claim it.
    pub fn claimable_run(&mut self, key: &RunKey) -> Result<Option<JobRun>> {
        let assignment = self.guard(&ASSIGNMENTS.key(&key.replica))?;
        let Some(run) = self.guard(&key.row_key())?.filter(JobRun::is_open) else {
            return Ok(None);
        };
        let this_node = self.records.node_id();
        // The data of a replica that is scaled away is where its task says.
        let assigned = assignment.map_or(run.task.as_ref().map(|it| it.node), |it| it.node);
        if run.node(&key.job, assigned) != Some(this_node) {
            return Ok(None);
        }
        // The leader takes a lost run for ended, but after a partition it may still be running here.
        let has_lost_run = self.runs_of(&key.replica)?.iter().any(|other| {
            other.key.job == key.job && !other.is_running() && other.run.is_owed_by(this_node)
        });
        Ok((!has_lost_run).then_some(run))
    }

    /// Returns a run that this node has claimed and not ended.
    pub fn claimed_run(&mut self, key: &RunKey) -> Result<Option<JobRun>> {
        Ok(self.guard(&key.row_key())?.filter(|run| run.is_owed_by(self.records.node_id())))
    }

    /// Claims a run if this node may. Returns whether it is this node's already.
    pub fn claim_run(&mut self, key: &RunKey) -> Result<bool> {
        let Some(run) = self.claimable_run(key)? else {
            // A run that counts as lost may be repeated elsewhere.
            return Ok(self
                .claimed_run(key)?
                .is_some_and(|run| run.progress.state == JobRunState::Running));
        };
        let progress = JobProgress {
            state: JobRunState::Running,
            node_id: Some(self.records.node_id()),
            node: self.records.node_name().to_owned(),
            started: Some(self.now),
            ..JobProgress::default()
        };
        self.put(&key.row_key(), &JobRun { progress, ..run });
        Ok(false)
    }

    /// Returns why a claimed run must stop.
    pub fn reason_to_stop(&self, key: &RunKey) -> Result<Option<Failure>> {
        Ok(match self.read(&key.row_key())? {
            None => Some(Failure::JobRemoved),
            Some(run) if run.cancelled => Some(Failure::Cancelled),
            Some(run) if run.progress.finished.is_some() => Some(Failure::EndedByLeader),
            // A backup goes on alone instead.
            Some(JobRun { task: Some(_), part: Some(part), .. }) if !part.broken.is_empty() => {
                Some(Failure::OtherPart(part.broken))
            }
            Some(_) => None,
        })
    }

    /// Reports that a part has reached a stage. It is ready once all parts have.
    pub fn meet(
        &mut self,
        key: &RunKey,
        stage: PartStage,
    ) -> std::result::Result<Poll<()>, Failure> {
        let mut run = self.claimed_run(key)?.ok_or(Failure::EndedByLeader)?;
        let part = run.part.clone().ok_or(Failure::NoArguments)?;
        if !part.broken.is_empty() {
            return Err(Failure::OtherPart(part.broken));
        }
        if run.progress.reached < stage {
            run.progress.reached = stage;
            self.put(&key.row_key(), &run);
        }
        Ok(if part.passed >= stage { Poll::Ready(()) } else { Poll::Pending })
    }

    /// Stores what an operation is doing.
    pub fn report_step(&mut self, key: &RunKey, step: &MaskedText) -> Result {
        if let Some(mut run) = self.claimed_run(key)?.filter(|run| run.progress.step != *step) {
            run.progress.step = step.clone();
            self.put(&key.row_key(), &run);
        }
        Ok(())
    }

    /// Stores the result of a run, unless the leader has ended it.
    pub fn finish_run(&mut self, key: &RunKey, result: &RunResult) -> Result {
        let Some(run) = self.claimed_run(key)? else { return Ok(()) };
        let RunResult { finished, exit_code, message, step, snapshots } = result.clone();
        let has_succeeded = exit_code == Some(0) && message.is_empty();
        let state = if has_succeeded { JobRunState::Completed } else { JobRunState::Failed };
        let progress = JobProgress {
            state,
            finished: Some(finished),
            exit_code,
            message,
            step,
            snapshots,
            ..run.progress
        };
        self.put(&key.row_key(), &JobRun { progress, ..run });
        Ok(())
    }
}
