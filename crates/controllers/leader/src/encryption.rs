//! Encrypts the variables and files that older versions stored in plain text, and removes the messages that
//! they stored unmasked.
//!
//! Files wait until every member encrypts them itself, because a member of 0.6 writes plain text
//! with each change.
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
        let is_upgraded = term.control().nodes().older_node(Feature::SafeDefaults)?.is_none();
        if migrated_for != Some(is_upgraded) {
            match migrate(&term, is_upgraded).await {
                Ok(()) => migrated_for = Some(is_upgraded),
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

async fn migrate(term: &Term, is_upgraded: bool) -> Result<(), Error> {
    let count = term.control().objects().encrypt_variables(term.number).await?;
    if count > 0 {
        tracing::info!(count, "encrypted stored variables and files");
    }
    crate::remove_unmasked_messages(term.control()).await?;
    if is_upgraded {
        term.control().objects().mask_old_errors().await?;
    }
    Ok(())
}
