//! Conditions of scheduled jobs, and of backups, restores, moves and standbys, which are jobs too.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use smr_model::{DataJob, JobRun, ProblemSubject, ServiceKey, Task, UPDATE_JOB};
use smr_wire::JobView;

use super::{ClusterView, Condition, Evaluation};

/// A backup or check that has not ended this long after its due time is overdue.
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_hours(2);
/// How long a failed restore or move is news. If it has left its replica waiting, that has its own alert.
const RESTORE_NEWS: SignedDuration = SignedDuration::from_hours(1);

fn service_of(job: &JobView) -> ServiceKey {
    ServiceKey::new(&job.key.group, &job.key.name)
}

impl ClusterView {
    pub(super) fn evaluate_jobs(&self, evaluation: &mut Evaluation, now: Timestamp) {
        let backups = self.jobs.iter().filter(|job| job.key.job == DataJob::Backup.name());
        let last_backups: BTreeMap<_, _> =
            backups.map(|job| (service_of(job), job.state.last_success)).collect();

        for job in &self.jobs {
            let object = ProblemSubject::Job(job.key.clone());
            let last_backup = last_backups.get(&service_of(job)).copied().flatten();
            let of_run =
                || run_condition(job, last_backup, now).filter(|it| !self.is_undone(job, it.since));
            let condition = outdated_standby(job, now).or_else(of_run);

            // Something later than the failed run has proved that its cause is gone.
            if condition.is_none() && job.state.problem.is_some() {
                evaluation.resolved_at_once.insert(object.clone());
            }

            let condition = condition.map(|it| it.of_service(service_of(job)));
            evaluation.conditions.extend(condition.map(|it| (object, it)));
        }
    }

    /// A failed update advises a restore. A second one would take back all writes since the first.
    fn is_undone(&self, job: &JobView, failed: Timestamp) -> bool {
        let is_later_restore = |it: &JobView| {
            it.key.group == job.key.group
                && it.key.job == DataJob::Restore.name()
                && it.state.last_success > Some(failed)
        };
        job.key.job == UPDATE_JOB && self.jobs.iter().any(is_later_restore)
    }
}

fn outdated_standby(job: &JobView, now: Timestamp) -> Option<Condition> {
    let oldest = job.state.successes.iter().map(|(_, time)| *time).min()?;
    let limit = SignedDuration::try_from(job.state.max_age?.0).ok()?;
    if now.duration_since(oldest) <= limit {
        return None;
    }

    let cause = job.state.problem.as_ref().map(|run| format!(": {}", run.progress.message));
    let reason = format!(
        "the standby is from {oldest:.0}, and older than `maxLoss`{}",
        cause.unwrap_or_default()
    );
    Some(Condition::new("overdue", reason, "smrctl volume ls", oldest + limit))
}

/// Returns the condition of a run that has failed or does not end. `last_backup` is the last good one of its service.
fn run_condition(
    job: &JobView,
    last_backup: Option<Timestamp>,
    now: Timestamp,
) -> Option<Condition> {
    let is_overdue = |run: &&JobRun| {
        run.progress.state.is_active()
            && match run.decode_task(&job.key.job) {
                Task::Command => is_hanging(run, job.state.last_number, now),
                _ => run.due + OVERDUE_AFTER < now,
            }
    };
    let overdue =
        job.state.last.as_ref().filter(|_| job.state.max_age.is_none()).filter(is_overdue);
    let run = job.state.problem.as_ref().or(overdue)?;

    let since = run.progress.finished.unwrap_or(run.due);
    let state = if run.is_problem() { run.progress.state.as_str() } else { "overdue" };
    let details = if run.is_problem() { &run.progress.message } else { &run.progress.step };
    let operations = "smrctl operation ls".to_owned();

    let (reason, help) = match run.decode_task(&job.key.job) {
        Task::Command => {
            let reason = if run.is_problem() {
                run.outcome()
            } else {
                format!("run {} was due at {:.0}, and has not ended", run.number, run.due)
            };
            // A run that was missed or refused has no output.
            let help = match run.progress.started {
                Some(_) => format!("smrctl job logs {} --run {}", job.key, run.number),
                None => format!("smrctl job history {}", job.key),
            };
            (reason, help)
        }
        // A later backup proves that the target works.
        Task::List { .. } | Task::ProbeTarget if last_backup > Some(since) => return None,
        Task::List { .. } | Task::ProbeTarget => {
            (format!("the backup target does not work: {details}"), operations)
        }
        Task::Restore { .. }
        | Task::RestoreElsewhere { .. }
        | Task::RestoreInto { .. }
        | Task::Move { .. }
        | Task::Estimate { .. }
            if run.is_problem() && since + RESTORE_NEWS < now =>
        {
            return None;
        }
        _ => (format!("{} {state}: {details}", job.key.operation_id(run.number)), operations),
    };
    Some(Condition::new(state, reason, help, since).on(&run.progress.node))
}

/// Returns whether an active run has outlasted its `timeout`, which cannot stop a command in a replica.
/// Without one, it may cause two later runs to be skipped.
fn is_hanging(run: &JobRun, last_number: u64, now: Timestamp) -> bool {
    /// The time that a run has to stop after its `timeout`.
    const GRACE: std::time::Duration = std::time::Duration::from_mins(1);
    match run.progress.started.zip(run.timeout) {
        Some((started, timeout)) => started
            .checked_add(timeout.0.saturating_add(GRACE))
            .is_ok_and(|deadline| deadline < now),
        None => last_number.saturating_sub(run.number) > 2,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_target_that_did_not_work_is_a_problem_until_a_later_backup() {
        let job = |job: DataJob, mut state: serde_json::Value| {
            (state["group"], state["name"], state["job"]) =
                (json!("shop"), json!("db"), json!(job.name()));
            serde_json::from_value::<JobView>(state).unwrap()
        };
        let problems_with_backup_at = |time: &str| {
            let probe = json!({"problem": {"state": "failed", "finished": "2027-01-01T12:00:00Z"}});
            let jobs = vec![
                job(DataJob::Snapshots, probe),
                job(DataJob::Backup, json!({"lastSuccess": time})),
            ];
            let now = "2027-01-01T14:00:00Z".parse().unwrap();
            ClusterView { jobs, ..ClusterView::default() }.problems(Vec::new(), now).len()
        };

        assert_eq!(problems_with_backup_at("2027-01-01T11:00:00Z"), 1);
        assert_eq!(problems_with_backup_at("2027-01-01T13:00:00Z"), 0);
    }
}
