//! Waits for a removal by watching replicas and inventories, because an older node lists no leftovers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ReplicaStatus};
use smr_wire::{DeleteResponse, NodeView, WatchEvent, WatchKind};
use tokio::time::Instant;

use crate::{
    inventory::{POLL_INTERVAL, fetch_nodes, is_down, is_engine_resource},
    wait_state::line,
    waiting::{Screen, Watch, WatchUpdate},
};

/// Waits until nothing is left of the deleted and the `pruned` objects.
pub(crate) async fn wait_for_removal(
    settings: &Settings,
    client: &Client,
    responses: &[DeleteResponse],
    pruned: Vec<ObjectKey>,
    deadline: Instant,
) -> Result<(), Error> {
    let deleted = responses.iter().flat_map(|response| &response.deleted).cloned();
    let replicas = RemovalWait::new(deleted.chain(pruned));

    wait_for_replicas(settings, client, replicas, deadline - Instant::now()).await?;
    wait_for_inventories(client, responses, deadline - Instant::now()).await
}

/// The state of a wait for replicas to be removed.
#[derive(Debug, Default)]
pub(crate) struct RemovalWait {
    objects: Vec<ObjectKey>,
    seen: BTreeMap<(String, String), ReplicaStatus>,
    synced: bool,
}

impl RemovalWait {
    /// Creates a wait for the removal of these objects' replicas.
    pub(crate) fn new(objects: impl IntoIterator<Item = ObjectKey>) -> Self {
        let objects = objects.into_iter().filter(|key| key.kind == Kind::Containers).collect();
        Self { objects, ..Self::default() }
    }

    /// Returns whether there is nothing to wait for.
    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Clears the observed state when the watch restarts.
    pub(crate) fn restart(&mut self) {
        self.seen.clear();
        self.synced = false;
    }

    /// Applies a watch event.
    pub(crate) fn observe(&mut self, event: WatchEvent) {
        match event.kind {
            WatchKind::Synced => self.synced = true,
            WatchKind::Delete => {
                if let Some(key) = event.key {
                    self.seen.remove(&(key.group, key.name));
                }
            }
            WatchKind::Put => {
                let Some(replica) = event.replica else { return };
                let key = &replica.key;
                if self.objects.iter().any(|o| o.group == key.group && o.name == key.name) {
                    self.seen.insert((key.group.clone(), key.generated_name()), replica);
                }
            }
        }
    }

    /// Returns whether all replicas are removed.
    pub(crate) fn is_done(&self) -> bool {
        self.synced && self.seen.is_empty()
    }

    /// Returns a line for each remaining replica.
    pub(crate) fn missing(&self) -> Vec<String> {
        self.seen.values().map(line).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Waits until all replicas are removed.
async fn wait_for_replicas(
    settings: &Settings,
    client: &Client,
    mut removal: RemovalWait,
    timeout: Duration,
) -> Result<(), Error> {
    if removal.is_empty() {
        return Ok(());
    }
    let mut screen = Screen::new(settings.printer);
    let outcome = tokio::time::timeout(timeout, async {
        let mut watch = Watch::new(client, settings.printer);
        while !removal.is_done() {
            match watch.next().await? {
                WatchUpdate::Restarted => removal.restart(),
                WatchUpdate::Change(event) => removal.observe(*event),
                WatchUpdate::Nothing => {}
            }
            if screen.redraws {
                screen.draw(&removal.missing());
            }
        }
        Ok::<_, Error>(())
    })
    .await;
    screen.clear();
    outcome.map_err(|_| Error::WaitTimeout {
        what: "gone".to_owned(),
        seconds: timeout.as_secs(),
        missing: removal.missing(),
    })?
}

/// Waits until the deleted networks and volumes are gone from the nodes.
async fn wait_for_inventories(
    client: &Client,
    responses: &[DeleteResponse],
    timeout: Duration,
) -> Result<(), Error> {
    // An inventory never reaches the revision of a later request that deleted only other kinds.
    let (mut removed, mut revision) = (Vec::new(), 0);
    for response in responses {
        for key in response.deleted.iter().filter(|key| is_engine_resource(key.kind)) {
            removed.push(key);
            revision = response.revision;
        }
    }
    let started = Instant::now();
    let mut missing = Vec::new();
    while !removed.is_empty() {
        if let Some(nodes) = fetch_nodes(client).await? {
            missing = leftovers(&removed, revision, &nodes);
            if missing.is_empty() {
                break;
            }
        }
        if started.elapsed() >= timeout {
            let seconds = timeout.as_secs();
            return Err(Error::WaitTimeout { what: "gone".to_owned(), seconds, missing });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(crate) fn leftovers(removed: &[&ObjectKey], revision: u64, nodes: &[NodeView]) -> Vec<String> {
    let mut lines = Vec::new();
    for node in nodes.iter().filter(|node| !is_down(node)) {
        let Some(inventory) = &node.inventory else { continue };
        for object in removed {
            let on = &node.status.name;
            match inventory.leftover_reason(object, revision) {
                None => {}
                Some("") => lines.push(format!("{object} on `{on}`: removing")),
                Some(why) => lines.push(format!("{object} on `{on}`: removing: {why}")),
            }
        }
    }
    lines
}
