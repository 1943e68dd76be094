//! Garbage collection of the keyspace.

use std::time::Duration;

use jiff::Timestamp;
use smr_placement::{Nodes, Removal, garbage};
use smr_store::Error;
use tokio::time::MissedTickBehavior;

use crate::{error::ControllerError, term::Term};

/// Delay after a deletion before collecting, so that several deletions are handled together.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let mut tick = tokio::time::interval(term.options.settings.gc_interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = term.gc_trigger.notified() => tokio::time::sleep(DEBOUNCE).await,
        }
        let known = nodes.borrow().clone();
        match collect_garbage(&term, &known).await {
            Ok(0) | Err(Error::Unknown { .. } | Error::NoQuorum) => {}
            Ok(count) => tracing::info!(count, "removed unused records"),
            Err(error) => return Err(error.into()),
        }

        if let Err(error) = term.control().projects().end_abandoned_one_offs().await {
            tracing::debug!(%error, "cannot remove the temporary services of commands yet");
        }

        let data = term.control().data();
        if !known.removed.is_empty()
            && let Err(error) =
                data.store_decision("files", |plan| plan.collect_file_records()).await
        {
            tracing::debug!(%error, "cannot remove the file records of removed nodes yet");
        }
    }
}

/// Deletes all garbage and returns the number of deletions.
async fn collect_garbage(term: &Term, nodes: &Nodes) -> Result<usize, Error> {
    let control = term.control();
    let read = |query: &_| term.store().range(query);
    // An unreadable status may be all that prevents a rerun.
    let has_ended =
        |replica: &_, node| control.replicas().has_finished_on(replica, node).unwrap_or(true);
    let mut removals = garbage(nodes, Timestamp::now(), read, has_ended)?;
    let of_network = control.network().network_of_removed(&nodes.removed)?;
    removals.extend(of_network.into_iter().map(|(id, key)| Removal::of_node(id, &key)));
    let mut removed = 0;
    for txn in Removal::transactions(removals) {
        let count = txn.then.len();
        if term.write(txn).await?.succeeded {
            removed += count;
        }
    }
    Ok(removed)
}
