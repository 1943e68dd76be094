//! The wait until nothing is left of deleted objects. The server says what the nodes still have.

use std::{collections::BTreeSet, time::Duration};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::ObjectKey;
use smr_wire::{AwaitedRemoval, DeleteResponse, VerdictList, VerdictRequest};
use tokio::time::{sleep, timeout_at};

use super::{RECONNECT_DELAY, Screen};
use crate::inventory::POLL_INTERVAL;

/// What a wait does about replicas on nodes that are down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownNodes {
    /// It names them in a warning.
    Skip,
    /// It waits for them, because something else is about to use their data.
    Await,
}

/// Waits for the deleted objects, and for those that the leader has `pruned` with them. Returns whether
/// it has skipped no replica.
pub(crate) async fn removed(
    settings: &Settings,
    client: &Client,
    responses: &[DeleteResponse],
    pruned: Vec<ObjectKey>,
    limit: Duration,
    down_nodes: DownNodes,
) -> Result<bool, Error> {
    let deleted = responses
        .iter()
        .flat_map(|response| response.deleted.iter().map(|key| (key, response.revision)));
    let removals = (deleted.chain(pruned.iter().map(|key| (key, 0))))
        .map(|(key, revision)| AwaitedRemoval { key: key.clone(), revision })
        .collect();

    let deadline = sleep(limit).deadline();
    let mut screen = Screen::new(settings.printer);
    let mut missing = Vec::new();
    let following = follow(client, removals, down_nodes, &mut missing, &mut screen);
    let outcome = timeout_at(deadline, following).await;
    screen.clear();

    match outcome {
        Ok(skipped) => {
            let skipped = skipped?;
            for line in &skipped {
                settings.printer.note(format_args!("warning: {line}"));
            }
            Ok(skipped.is_empty())
        }
        Err(_) => {
            Err(Error::WaitTimeout { what: "gone".to_owned(), seconds: limit.as_secs(), missing })
        }
    }
}

/// Asks until nothing is left, and keeps the last answer in `missing`. Returns a line for each replica
/// that it has skipped.
async fn follow(
    client: &Client,
    removals: Vec<AwaitedRemoval>,
    down_nodes: DownNodes,
    missing: &mut Vec<String>,
    screen: &mut Screen,
) -> Result<Vec<String>, smr_client::Error> {
    let mut request = VerdictRequest { removals, ..VerdictRequest::default() };

    loop {
        let VerdictList { leftovers, unreachable, .. } = match client.verdicts(&request).await {
            Err(error) if error.is_transient() => {
                *missing = vec![error.to_string()];
                sleep(RECONNECT_DELAY).await;
                continue;
            }
            answer => answer?,
        };
        let skipped: Vec<String> = unreachable.iter().map(ToString::to_string).collect();
        if leftovers.is_empty() && (skipped.is_empty() || down_nodes == DownNodes::Skip) {
            return Ok(skipped);
        }

        let mut remaining: BTreeSet<_> = leftovers.iter().map(|it| it.key.clone()).collect();
        remaining.extend(unreachable.iter().map(|it| it.key.object()));
        request.removals.retain(|removal| remaining.contains(&removal.key));

        *missing = leftovers.into_iter().map(|it| it.status.message).chain(skipped).collect();
        if screen.redraws {
            screen.draw(missing);
        }
        sleep(POLL_INTERVAL).await;
    }
}
