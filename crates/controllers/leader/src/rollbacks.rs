//! Stores each automatic rollback as the object's next generation.
//!
//! The rollout only moves replicas back. If the failed definition stayed stored, its routes and
//! ports would stay in force, and the next restart or changed secret would start it again.
//!
//! Older versions leave objects in that state, so this also repairs them after an upgrade.

use std::{collections::BTreeMap, time::Duration};

use smr_control::{Change, Reflector, decode_rollout, keyspace};
use smr_model::{Kind, ObjectKey};
use smr_placement::release;
use smr_store::{KeyRange, KeyValue, RangeQuery};

use crate::{error::ControllerError, term::Term};

/// Delay before trying again while a member is older, or after an error.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let mut changes = Reflector::new(term.store(), [KeyRange::prefix(keyspace::ROLLOUTS)]);
    // The objects to look at, and whether an error was logged for them.
    let mut pending = BTreeMap::<ObjectKey, bool>::new();
    loop {
        let found: Vec<ObjectKey> = tokio::select! {
            change = changes.next() => match change {
                Change::One(batch) => batch.events.iter().filter_map(|it| candidate(&it.kv)).collect(),
                Change::Everything => {
                    let all = term.store().range(&RangeQuery::prefix(keyspace::ROLLOUTS))?;
                    all.kvs.iter().filter_map(candidate).collect()
                }
            },
            () = tokio::time::sleep(RETRY_DELAY), if !pending.is_empty() => Vec::new(),
        };
        for key in found {
            pending.entry(key).or_default();
        }
        for (key, is_logged) in std::mem::take(&mut pending) {
            match term.control().store_automatic_rollback(&key).await {
                Ok(true) => {}
                Ok(false) => drop(pending.insert(key, is_logged)),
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
fn candidate(kv: &KeyValue) -> Option<ObjectKey> {
    let ((group, name), rollout) = decode_rollout(kv).ok()??;
    release::is_rollback_unstored(&rollout).then(|| ObjectKey::new(Kind::Containers, group, name))
}
