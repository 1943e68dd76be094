//! Emits one event when a drain completes, that is, when the node has only replicas left that no
//! other node can run.

use std::{collections::BTreeSet, time::Duration};

use smr_keyspace::{ASSIGNMENTS, NODE_SETTINGS, STATUSES};
use smr_model::{NodeSettings, ReplicaKey};
use smr_store::Revision;
use smr_wire::EventQuery;

use crate::{error::ControllerError, term::Term};

/// Polling interval while a node is draining.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of replicas named in the event.
const MAX_LISTED_REPLICAS: usize = 10;
/// The type of the event.
const DRAINED_EVENT: &str = "drain_success";

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    // Nodes whose event was emitted, for as long as they stay drained.
    let mut recorded: BTreeSet<u64> = BTreeSet::new();
    loop {
        let known = nodes.borrow_and_update().clone();
        let drained = known.drained();
        recorded.retain(|id| drained.contains_key(id));
        for (id, name) in &drained {
            let settings = known.settings(*id);
            if settings.moves_volumes || settings.moves_to_standbys {
                recorded.remove(id);
                let step = async {
                    let duties = term.control().data().data_plan().duties_of_drain(*id)?;
                    term.control().data().perform(duties).await
                };
                if let Err(error) = step.await {
                    tracing::warn!(node.name = name, %error, "cannot move the volumes of a drained node, retrying");
                }
                continue;
            }
            if !recorded.contains(id)
                && !term.control().nodes().visited_nodes()?.contains(id)
                && let Some(remaining) = remaining_if_drained(&term, *id, &settings)?
            {
                if !was_recorded(&term, *id, name).await? {
                    term.record_event(DRAINED_EVENT, name, message(&remaining)).await;
                }
                recorded.insert(*id);
            }
        }
        let is_draining = recorded.len() < drained.len();
        tokio::select! {
            changed = nodes.changed() => if changed.is_err() { return Ok(()) },
            () = tokio::time::sleep(POLL_INTERVAL), if is_draining => {}
        }
    }
}

fn message(remaining: &BTreeSet<ReplicaKey>) -> String {
    if remaining.is_empty() {
        return "no replicas remain on the node".to_owned();
    }
    let names: Vec<String> =
        remaining.iter().take(MAX_LISTED_REPLICAS).map(ReplicaKey::generated_name).collect();
    let more = if remaining.len() > MAX_LISTED_REPLICAS { ", ..." } else { "" };
    format!("only replicas that cannot run on another node remain: {}{more}", names.join(", "))
}

/// Returns the replicas that stay on the node because they cannot move, or `None` while any other
/// replica is still assigned to it or present on it. Stopped containers are ignored.
fn remaining_if_drained(
    term: &Term,
    id: u64,
    settings: &NodeSettings,
) -> Result<Option<BTreeSet<ReplicaKey>>, ControllerError> {
    let assignments = term.store().range(&ASSIGNMENTS.query())?;
    let (mut remaining, mut assigned) = (BTreeSet::new(), BTreeSet::new());
    for (replica, assignment, _) in ASSIGNMENTS.readable(&assignments.kvs) {
        if assignment.node == Some(id) {
            let stays = assignment.stays_on_drained(settings);
            (if stays { &mut remaining } else { &mut assigned }).insert(replica);
        }
    }
    let statuses = term.store().range(&STATUSES.query().keys_only())?;
    let reported = STATUSES.keys(&statuses.kvs).into_iter();
    for (replica, _) in reported.filter(|(_, node)| *node == id) {
        if remaining.contains(&replica) {
            continue;
        }
        if !term.control().replicas().is_drained_from(&replica, id)? {
            return Ok(None);
        }
        assigned.remove(&replica);
    }
    Ok(assigned.is_empty().then_some(remaining))
}

/// Returns whether a previous leader already emitted the event since the node's settings last
/// changed.
async fn was_recorded(term: &Term, id: u64, name: &str) -> Result<bool, ControllerError> {
    let settings = term.control().raw_row(&NODE_SETTINGS.key(id))?;
    let since: Revision = settings.map_or(0, |kv| kv.mod_revision);
    let query = EventQuery { from: Some(since), ..EventQuery::default() };
    let events = term.control().events().list(&query).await?.items;
    Ok(events.iter().any(|event| event.kind == DRAINED_EVENT && event.object.name == name))
}
