//! The wait until nothing is left of deleted objects. The server says what the nodes still have.

use std::{collections::BTreeSet, time::Duration};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::ObjectKey;
use smr_wire::{AwaitedRemoval, DeleteResponse, VerdictRequest};
use tokio::time::{sleep, timeout_at};

use super::{RECONNECT_DELAY, Screen};
use crate::inventory::POLL_INTERVAL;

/// Waits for the deleted objects, and for those that the leader has `pruned` with them.
pub(crate) async fn removed(
    settings: &Settings,
    client: &Client,
    responses: &[DeleteResponse],
    pruned: Vec<ObjectKey>,
    limit: Duration,
) -> Result<(), Error> {
    let deleted = responses
        .iter()
        .flat_map(|response| response.deleted.iter().map(|key| (key, response.revision)));
    let removals = (deleted.chain(pruned.iter().map(|key| (key, 0))))
        .map(|(key, revision)| AwaitedRemoval { key: key.clone(), revision })
        .collect();

    let deadline = sleep(limit).deadline();
    let mut screen = Screen::new(settings.printer);
    let mut missing = Vec::new();
    let outcome = timeout_at(deadline, follow(client, removals, &mut missing, &mut screen)).await;
    screen.clear();

    match outcome {
        Ok(result) => Ok(result?),
        Err(_) => {
            Err(Error::WaitTimeout { what: "gone".to_owned(), seconds: limit.as_secs(), missing })
        }
    }
}

/// Asks until nothing is left, and keeps the last answer in `missing`.
async fn follow(
    client: &Client,
    removals: Vec<AwaitedRemoval>,
    missing: &mut Vec<String>,
    screen: &mut Screen,
) -> Result<(), smr_client::Error> {
    let mut request = VerdictRequest { removals, ..VerdictRequest::default() };

    loop {
        let leftovers = match client.verdicts(&request).await {
            Err(error) if error.is_transient() => {
                *missing = vec![error.to_string()];
                sleep(RECONNECT_DELAY).await;
                continue;
            }
            answer => answer?.leftovers,
        };
        if leftovers.is_empty() {
            return Ok(());
        }

        let remaining: BTreeSet<_> = leftovers.iter().map(|leftover| &leftover.key).collect();
        request.removals.retain(|removal| remaining.contains(&removal.key));

        *missing = leftovers.into_iter().map(|leftover| leftover.status.message).collect();
        if screen.redraws {
            screen.draw(missing);
        }
        sleep(POLL_INTERVAL).await;
    }
}
