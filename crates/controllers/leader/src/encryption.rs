//! Encrypts container variables that older versions stored in plain text.
//!
//! The migration waits until every member encrypts variables itself. Older members can read
//! encrypted records but write plain text with each change. Their agents also mistake a rewritten
//! record for a new generation, so a replica left behind by a paused rollout would block others.
//!
//! Completion is not recorded, because a marker would be wrong after a temporary downgrade of a
//! node. Instead, each term scans all records once and writes nothing if there is nothing to
//! encrypt.

use std::time::Duration;

use smr_control::Error;
use smr_model::Feature;

use crate::{error::ControllerError, term::Term};

/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let mut is_done = false;
    loop {
        let is_possible = term.control().older_node(Feature::EncryptedVariables)?.is_none();
        if is_possible && !is_done {
            match term.control().encrypt_variables(term.number).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(count, "encrypted stored container variables"),
                Err(error @ Error::Store { .. }) => {
                    tracing::debug!(%error, "failed to encrypt stored variables, retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
        }
        is_done = is_possible;
        if nodes.changed().await.is_err() {
            return Ok(());
        }
    }
}
