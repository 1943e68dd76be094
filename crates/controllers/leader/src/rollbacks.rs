//! Stores each automatic rollback as the object's next generation.
//!
//! The rollout only moves replicas back. If the failed definition stayed stored, its routes and
//! ports would stay in force, and the next restart or changed secret would start it again.
//!
//! Older versions leave objects in that state, so this also repairs them after an upgrade.

use std::{collections::BTreeMap, time::Duration};

use smr_control::{Change, Reflector};
use smr_keyspace::ROLLOUTS;
use smr_model::ObjectKey;
use smr_placement::release;

use crate::{error::ControllerError, term::Term};

/// Delay before trying again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let mut changes = Reflector::new(term.store(), [ROLLOUTS.range()]);
    // The objects to look at, and whether an error was logged for them.
    let mut pending = BTreeMap::<ObjectKey, bool>::new();
    loop {
        let found: Vec<ObjectKey> = tokio::select! {
            change = changes.next() => match change {
                Change::One(batch) => batch.events.iter().filter_map(|it| candidate(it.into())).collect(),
                Change::Everything => {
                    let all = term.store().range(&ROLLOUTS.query())?;
                    all.kvs.iter().filter_map(|kv| candidate(kv.into())).collect()
                }
            },
            () = tokio::time::sleep(RETRY_DELAY), if !pending.is_empty() => Vec::new(),
        };
        for key in found {
            pending.entry(key).or_default();
        }
        for (key, is_logged) in std::mem::take(&mut pending) {
            match term.control().releases().store_automatic_rollback(&key).await {
                Ok(()) => {}
                Err(error) => {
                    if !is_logged {
                        tracing::warn!(object = %key, %error, "failed to store a rollback, retrying");
                    }
                    pending.insert(key, true);
                }
            }
        }
    }
}

/// Returns the object of a rollout, if its rollback is not stored yet.
fn candidate(change: smr_keyspace::Change<'_>) -> Option<ObjectKey> {
    let (service, rollout) = change.row(&ROLLOUTS)?;
    release::is_rollback_unstored(&rollout.readable()?).then(|| service.object())
}
