//! Carries out the runs of `image.update`, one at a time, so that a bad night does not take all projects down at once.

use std::time::Duration;

use smr_control::{Change, Control, Reflector};
use smr_keyspace::JOB_RUNS;
use smr_model::UPDATE_JOB;

use crate::{error::ControllerError, term::Term};

/// How often a run looks at its backup or its release.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let mut changes = Reflector::new(term.store(), [JOB_RUNS.range()]);
    loop {
        if concerns_updates(&changes.next().await) {
            while advance(term.control()).await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

fn concerns_updates(change: &Change) -> bool {
    let Change::One(batch) = change else { return true };
    let mut keys = batch.events.iter().filter_map(|event| JOB_RUNS.key_of(&event.kv));
    keys.any(|(_, (_, job))| job == UPDATE_JOB)
}

/// Advances the active runs in their order, until one has to wait. Returns whether any is left.
async fn advance(control: &Control) -> bool {
    let Ok(runs) = control.images().active_updates() else { return true };
    let mut is_left = false;

    for run in &runs {
        match control.images().advance_update(run).await {
            Ok(true) => {}
            Ok(false) => return true,
            // The damaged rows of one project must not stop the updates of all.
            Err(error) => {
                tracing::debug!(replica = %run.replica, %error, "cannot continue an image update, retrying");
                is_left = true;
            }
        }
    }
    is_left
}
