//! Deletes objects with `removeWhenDone` once their replicas have exited and will not restart. This
//! runs on the leader, so that it works even if the client or the node it contacted is gone.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use smr_control::{Actor, Change, Error, Reflector};
use smr_keyspace::STATUSES;
use smr_model::{ObjectKey, ReplicaState};

use crate::{error::ControllerError, term::Term};

/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of concurrent deletions.
const MAX_DELETIONS: usize = 64;

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let actor = Actor::node(term.control().node_name());
    let mut changes = Reflector::new(term.store(), [STATUSES.range()]);
    let mut candidates = BTreeSet::new();
    loop {
        let mut change =
            if candidates.is_empty() { Some(changes.next().await) } else { changes.try_next() };
        while let Some(next) = change {
            match next {
                Change::One(batch) => {
                    candidates.extend(batch.events.iter().filter_map(|it| candidate(it.into())));
                }
                Change::Everything => {
                    let all = term.store().range(&STATUSES.query())?;
                    candidates.extend(all.kvs.iter().filter_map(|kv| candidate(kv.into())));
                }
            }
            change = changes.try_next();
        }
        let keys: Vec<ObjectKey> =
            std::iter::from_fn(|| candidates.pop_first()).take(MAX_DELETIONS).collect();
        let removals = keys.iter().map(|key| term.control().replicas().remove_if_done(key, &actor));
        let mut has_failed = false;
        for (result, key) in join_all(removals).await.into_iter().zip(&keys) {
            match result {
                Ok(true) => {}
                Err(error @ Error::Damaged { .. }) => {
                    tracing::warn!(object = %key, %error, "cannot check whether `{key}` is done");
                }
                Ok(false) | Err(_) => has_failed |= candidates.insert(key.clone()),
            }
        }
        if has_failed {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the object that a status belongs to, if the replica is inactive or gone.
fn candidate(change: smr_keyspace::Change<'_>) -> Option<ObjectKey> {
    #[derive(serde::Deserialize)]
    struct Summary {
        state: ReplicaState,
    }
    let ((replica, _), summary) = change.row(&STATUSES.view::<Summary>())?;
    summary.readable().is_none_or(|it| it.state.is_inactive()).then(|| replica.object())
}
