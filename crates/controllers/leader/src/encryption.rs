//! Encrypts the variables and files that older versions stored in plain text, and removes the messages that
//! they stored unmasked.
//!
//! The migration waits until every member encrypts variables itself. Older members can read
//! encrypted records but write plain text with each change. Their agents also mistake a rewritten
//! record for a new generation, so a replica left behind by a paused rollout would block others.
//!
//! The end of the encryption is not recorded, because a marker would be wrong after a temporary downgrade of a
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
    let mut migrated_for = None;
    loop {
        let all_have = |feature| term.control().older_node(feature).map(|node| node.is_none());
        let members = Members {
            encrypt: all_have(Feature::EncryptedVariables)?,
            encrypt_files: all_have(Feature::SafeDefaults)?,
            mask_runs: all_have(Feature::MaskedRuns)?,
        };
        if migrated_for != Some(members) {
            match migrate(&term, members).await {
                Ok(()) => migrated_for = Some(members),
                Err(error @ (Error::Store { .. } | Error::Contended { .. })) => {
                    tracing::debug!(%error, "failed to protect stored values, retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
        }
        if nodes.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// What all members do by themselves.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Members {
    encrypt: bool,
    encrypt_files: bool,
    mask_runs: bool,
}

async fn migrate(term: &Term, members: Members) -> Result<(), Error> {
    if members.encrypt {
        let count = term.control().encrypt_variables(term.number).await?;
        if count > 0 {
            tracing::info!(count, "encrypted stored variables and files");
        }
    }
    term.control().remove_unmasked_messages(members.mask_runs).await
}
