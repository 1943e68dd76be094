//! Removes the errors that older versions stored about runs, because they may quote passwords.

use smr_control::{Control, Error, Transaction};
use smr_keyspace::{ALERTS, EVENTS, JOB_RUNS, RUNS_MASKED, RowKey, SCHEDULES};
use smr_model::{JobRun, JobRunState, Task};
use smr_operations::NOT_STARTED;
use smr_state::{KeyValue, Op};

const REMOVED: &str = "an upgrade has removed this error, because it may have quoted a password";

/// The most rows in one transaction.
const BATCH_SIZE: usize = 100;

/// Does that once. Nothing tells an old message from a new one, so a row records that it is done.
pub async fn remove_unmasked_messages(control: &Control) -> Result<(), Error> {
    if control.has_row(&RUNS_MASKED)? {
        return Ok(());
    }
    // Each table quotes those before it.
    for query in [JOB_RUNS.query(), SCHEDULES.query(), ALERTS.query(), EVENTS.query()] {
        for keys in control.scan(query.keys_only())?.kvs.chunks(BATCH_SIZE) {
            let clean_rows = async |tx: &mut Transaction| {
                for key in keys {
                    let row = tx.get_raw(&RowKey::listed(key))?;
                    tx.extend(row.as_ref().and_then(cleaned));
                }
                Ok::<_, Error>(())
            };
            control.update_optimistically("the runs of jobs", clean_rows).await?;
        }
    }
    control.write(vec![RUNS_MASKED.put_raw("")]).await.map(drop)
}

/// Returns the write that removes such an error from a row, if it has one.
fn cleaned(row: &KeyValue) -> Option<Op> {
    let key = RowKey::listed(row);
    if let Some((_, (_, job))) = JOB_RUNS.key_of(row) {
        let mut run = JOB_RUNS.decode(row).ok()?;
        let has_changed = clean(&mut run, &job);
        // These logs have such a text too. Their node deletes them with the run.
        let is_in_log = match run.decode_task(&job) {
            Task::Command => run.progress.exit_code.is_some_and(|code| NOT_STARTED.contains(&code)),
            _ => has_changed,
        };
        if is_in_log && run.settled {
            return Some(key.delete());
        }
        has_changed.then(|| key.put_raw(smr_keyspace::encode(&run)))
    } else if let Some((_, job)) = SCHEDULES.key_of(row) {
        let mut state = SCHEDULES.decode(row).ok()?;
        let mut has_changed = false;
        for run in state.last.iter_mut().chain(&mut state.problem) {
            has_changed |= clean(run, &job);
        }
        has_changed.then(|| key.put_raw(smr_keyspace::encode(&state)))
    } else if ALERTS.key_of(row).is_some() {
        let mut alert = ALERTS
            .decode(row)
            .ok()
            .filter(|alert| matches!(alert.object, smr_model::ProblemSubject::Job(_)))?;
        REMOVED.clone_into(&mut alert.reason);
        Some(key.put_raw(smr_keyspace::encode(&alert)))
    } else {
        // A rewritten slot would reach all watchers as new events.
        let events = EVENTS.decode(row).ok()?;
        events
            .iter()
            .any(|event| matches!(event.kind.as_str(), "job_failed" | "operation_failed"))
            .then(|| key.delete())
    }
}

/// Returns whether the run had a message that may quote the engine, restic or a command.
fn clean(run: &mut JobRun, job: &str) -> bool {
    let may_quote = run.progress.state == JobRunState::Failed
        && run.progress.exit_code.is_none()
        && !smr_jobs::copies_data(job);
    if may_quote {
        run.progress.message = REMOVED.into();
    }
    may_quote
}
