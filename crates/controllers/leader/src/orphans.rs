//! Removes the orphans of each release that has become ready. This runs on the leader, so that it
//! happens even if the client of the apply is gone.

use std::{collections::BTreeSet, time::Duration};

use smr_control::{Change, Reflector};
use smr_keyspace::RELEASES;
use smr_model::ReleaseState;

use crate::{error::ControllerError, term::Term};

/// Delay before trying again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let mut changes = Reflector::new(term.store(), [RELEASES.range()]);
    let mut groups = BTreeSet::new();

    loop {
        tokio::select! {
            change = changes.next() => match change {
                Change::One(batch) => groups.extend(batch.events.iter().filter_map(|it| due_group(it.into()))),
                Change::Everything => {
                    let all = term.store().range(&RELEASES.query())?;
                    groups.extend(all.kvs.iter().filter_map(|kv| due_group(kv.into())));
                }
            },
            () = tokio::time::sleep(RETRY_DELAY), if !groups.is_empty() => {}
        }

        for group in std::mem::take(&mut groups) {
            if let Err(error) = term.control().projects().remove_orphans(&group).await {
                tracing::warn!(group, %error, "failed to remove the orphans of a release, retrying");
                groups.insert(group);
            }
        }
    }
}

/// Returns the group of a release whose orphans can go.
fn due_group(change: smr_keyspace::Change<'_>) -> Option<String> {
    let (group, release) = change.row(&RELEASES)?;
    let release = release.readable()?;

    (release.status.state == ReleaseState::Ready && !release.orphans.is_empty()).then_some(group)
}
