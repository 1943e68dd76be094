//! The per-node state of networks and volumes, shown by `ps` and `inspect` and awaited by `apply`.

use std::time::Duration;

use serde::Serialize;
use smr_cli_runtime::{
    args::{Output, PsArgs},
    error::Error,
    output::{CellColour, Table},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Health, Kind, MadeState, ObjectKey, natural_cmp};
use smr_wire::{NodeView, Object, ObjectQuery};
use tokio::time::Instant;

use super::{DONE, Outcome};

/// Poll interval for node states.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a failure must persist before the wait gives up, since the node's retry may succeed.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Returns whether nodes create objects of this kind in their engines.
pub(super) fn is_engine_resource(kind: Kind) -> bool {
    matches!(kind, Kind::Network | Kind::Volume)
}

/// Returns whether `ps` should show per-node states rather than a plain list.
pub(super) fn shows_node_states(args: &PsArgs) -> bool {
    is_engine_resource(args.resource.kind)
        && matches!(args.view.output.output, Output::Table | Output::Wide)
}

/// The state of an object on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct OnNode {
    node: String,
    state: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip)]
    paint: CellColour,
}

/// An object with its per-node states.
#[derive(Serialize)]
pub(super) struct WithNodes<'a> {
    #[serde(flatten)]
    pub(super) object: &'a Object,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) nodes: Vec<OnNode>,
}

pub(super) fn is_down(node: &NodeView) -> bool {
    node.health.as_ref().is_some_and(|health| health.state == Health::Down)
}

/// Returns the per-node states of an object last changed at `revision`. Nodes without an inventory
/// are omitted.
pub(super) fn node_states(object: &ObjectKey, revision: u64, nodes: &[NodeView]) -> Vec<OnNode> {
    let on = |node: &NodeView| {
        let inventory = node.inventory.as_ref()?;
        let name = node.status.name.clone();
        if is_down(node) {
            let message = "the node is down".to_owned();
            return Some(OnNode {
                node: name,
                state: "unavailable",
                message,
                paint: CellColour::Bad,
            });
        }
        let (state, message) = inventory.state_of(object, revision);
        let paint = match state {
            MadeState::Ready | MadeState::Unused => CellColour::Good,
            MadeState::Making | MadeState::Waiting | MadeState::Removing => CellColour::Busy,
            MadeState::Differs | MadeState::Failed => CellColour::Bad,
        };
        let (state, message) = (state.as_str(), message.to_owned());
        Some(OnNode { node: name, state, message, paint })
    };
    nodes.iter().filter_map(on).collect()
}

/// Prints the table of `ps network` or `ps volume`.
pub(crate) async fn list(settings: &Settings, kind: Kind) -> Outcome {
    let client = settings.client()?;
    let query = ObjectQuery {
        kind: Some(kind.as_str().to_owned()),
        group: settings.only_group.clone(),
        names: true,
        ..ObjectQuery::default()
    };
    let mut objects = client.objects(&query).await?;
    objects.items.sort_by(|a, b| {
        natural_cmp(&a.key.group, &b.key.group).then_with(|| natural_cmp(&a.key.name, &b.key.name))
    });
    let nodes = fetch_nodes(&client).await?.unwrap_or_default();
    settings.printer.table(&table(&objects.items, &nodes))?;
    settings.note_stale(&client, Some(objects.revision));
    Ok(DONE)
}

fn table(objects: &[Object], nodes: &[NodeView]) -> Table {
    let mut table = Table::new(["RESOURCE", "NODE", "STATE", "REASON"]);
    for object in objects {
        let on = node_states(&object.key, object.revision, nodes);
        if on.is_empty() {
            table.plain_row([object.key.to_string(), "-".into(), "-".into(), "-".into()]);
        }
        for it in on {
            let reason = if it.message.is_empty() { "-".to_owned() } else { it.message };
            table.row([
                (object.key.to_string(), CellColour::Plain),
                (it.node, CellColour::Plain),
                (it.state.to_owned(), it.paint),
                (reason, CellColour::Plain),
            ]);
        }
    }
    table
}

/// Fetches all nodes. Returns `None` while the contacted node is unreachable.
pub(super) async fn fetch_nodes(client: &Client) -> Result<Option<Vec<NodeView>>, Error> {
    match client.nodes().await {
        Ok(nodes) => Ok(Some(nodes.items)),
        Err(error) if error.is_unreachable() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The progress of the nodes in creating a set of objects.
#[derive(Debug, Default, PartialEq, Eq)]
struct Progress {
    /// Objects that are not created yet, one line each.
    missing: Vec<String>,
    /// The subset of `missing` whose creation failed.
    failed: Vec<String>,
    /// Objects that exist but differ from their definition.
    drifted: Vec<String>,
}

fn progress(objects: &[(ObjectKey, u64)], nodes: &[NodeView]) -> Progress {
    let mut found = Progress::default();
    for node in nodes.iter().filter(|node| !is_down(node)) {
        let Some(inventory) = &node.inventory else { continue };
        for (object, revision) in objects {
            let (state, message) = inventory.state_of(object, *revision);
            let on = &node.status.name;
            let line = match message {
                "" => format!("{object} on `{on}`: {}", state.as_str()),
                why => format!("{object} on `{on}`: {}: {why}", state.as_str()),
            };
            if state == MadeState::Differs {
                found.drifted.push(line);
            } else if !state.is_done() {
                found.failed.extend((state == MadeState::Failed).then(|| line.clone()));
                found.missing.push(line);
            }
        }
    }
    found
}

/// Waits until the nodes have created the networks and volumes, or one of them fails.
pub(super) async fn wait_until_created(
    settings: &Settings,
    client: &Client,
    applied: impl Iterator<Item = &ObjectKey>,
    timeout: Duration,
) -> Result<(), Error> {
    let applied: Vec<&ObjectKey> = applied.filter(|key| is_engine_resource(key.kind)).collect();
    if applied.is_empty() {
        return Ok(());
    }
    let [networks, volumes] = [Kind::Network, Kind::Volume].map(|kind| ObjectQuery {
        kind: Some(kind.as_str().to_owned()),
        names: true,
        ..ObjectQuery::default()
    });
    let (networks, volumes, first_response) =
        tokio::join!(client.objects(&networks), client.objects(&volumes), fetch_nodes(client));
    let (networks, volumes, mut response) = (networks?, volumes?, first_response?);

    let stored = networks
        .items
        .into_iter()
        .chain(volumes.items)
        .filter(|object| applied.contains(&&object.key));
    let objects: Vec<_> = stored.map(|object| (object.key, object.revision)).collect();

    let started = Instant::now();
    let (mut failing, mut now) = (None, Progress::default());
    loop {
        let responded = response.is_some();
        if let Some(nodes) = response {
            now = progress(&objects, &nodes);
        }
        if responded && now.missing.is_empty() {
            for line in &now.drifted {
                settings.printer.note(format_args!("warning: {line}"));
            }
            return Ok(());
        }

        let since = if now.failed.is_empty() {
            failing.take()
        } else {
            Some(*failing.get_or_insert_with(Instant::now))
        };
        if since.is_some_and(|since| since.elapsed() >= FAILURE_GRACE_PERIOD)
            && !now.failed.is_empty()
        {
            return Err(Error::CreationFailed { failed: now.failed });
        }
        if started.elapsed() >= timeout {
            let seconds = timeout.as_secs();
            return Err(Error::WaitTimeout {
                what: "ready".to_owned(),
                seconds,
                missing: now.missing,
            });
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        response = fetch_nodes(client).await?;
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Inventory, Made, NodeHealth, NodeStatus};

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(Kind::Network, "shop", name)
    }

    fn node(name: &str, inventory: Option<Inventory>) -> NodeView {
        let status: NodeStatus = serde_json::from_value(serde_json::json!({
            "id": 1, "name": name, "addresses": [], "version": "1", "engine": "", "engineReady": true,
            "startedAt": Timestamp::UNIX_EPOCH,
        }))
        .unwrap();
        NodeView { inventory, ..NodeView::new(status) }
    }

    fn says(state: MadeState, message: &str) -> Option<Inventory> {
        let made = Made { object: key("back"), state, message: message.to_owned() };
        Some(Inventory { revision: 5, items: vec![made], ..Inventory::default() })
    }

    #[test]
    fn each_reporting_node_is_listed_and_silent_ones_are_omitted() {
        let nodes = [
            node("n1", says(MadeState::Failed, "no room")),
            node("n2", Some(Inventory { revision: 5, ..Inventory::default() })),
            node("n3", None),
        ];
        let on = node_states(&key("back"), 5, &nodes);
        let texts: Vec<String> = on.iter().map(|it| format!("{} {}", it.node, it.state)).collect();
        assert_eq!(texts, ["n1 failed", "n2 ready"]);
        let found = progress(&[(key("back"), 5)], &nodes);
        assert_eq!(found.failed, ["network/shop/back on `n1`: failed: no room"]);
        assert_eq!(
            progress(&[(key("back"), 6)], &nodes).missing.len(),
            2,
            "both have not looked yet"
        );
    }

    #[test]
    fn a_down_node_is_not_waited_for() {
        let mut down = node("n1", says(MadeState::Removing, "in use"));
        assert_eq!(progress(&[(key("back"), 5)], &[down.clone()]), Progress::default());
        let health: NodeHealth = serde_json::from_value(serde_json::json!({
            "state": "down", "since": Timestamp::UNIX_EPOCH,
        }))
        .unwrap();
        down.health = Some(health);
        assert_eq!(node_states(&key("back"), 5, &[down])[0].state, "unavailable");
    }
}
