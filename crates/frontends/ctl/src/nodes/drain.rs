//! Draining a node and waiting for its replicas to move. Replicas that cannot run elsewhere stay
//! and are reported.

use std::time::Duration;

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{Availability, Health, NodeRole};
use smr_wire::{NodePatch, NodeView, ReplicaQuery};

use super::evacuation::Evacuation;
use crate::{waiting, with_progress_note};

/// Drains a node and, if `wait` is set, waits until it is empty. With `stop`, replicas that cannot
/// run elsewhere are also stopped, in preparation for a power-off.
pub async fn drain(
    settings: &Settings,
    client: &Client,
    node: &str,
    stop: bool,
    wait: Option<Duration>,
) -> Result<(NodeView, Option<Evacuation>), Error> {
    let id = client.node(node).await?.status.id;
    // List the replicas first: after the drain, moved ones only show their new node.
    let query = ReplicaQuery::default();
    let before = if wait.is_some() { client.replicas(&query).await?.items } else { Vec::new() };
    let change =
        NodePatch { availability: Some(Availability::Drain), stop, ..NodePatch::default() };
    let changing = client.patch_node(node, &change);
    let view = with_progress_note(settings, "updating the node", changing).await?;
    let Some(timeout) = wait else { return Ok((view, None)) };
    wait_for_handover(settings, client, id).await;
    let mut evacuation = Evacuation::new(id, before);
    waiting::evacuated(settings, client, &mut evacuation, timeout).await?;
    crate::image::wait_for_keepers(settings, client, &|_| true, timeout).await;
    for replica in client.replicas(&query).await?.items {
        evacuation.record(replica);
    }
    for line in evacuation.staying() {
        settings.printer.note(format_args!("note: not moved: {line}"));
    }
    for line in evacuation.unscheduled() {
        settings.printer.note(format_args!("warning: {line}"));
    }
    Ok((view, Some(evacuation)))
}

/// Waits until a drained node that was the only voter has handed its vote over, if another node can take it.
async fn wait_for_handover(settings: &Settings, client: &Client, id: u64) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    const POLL_INTERVAL: Duration = Duration::from_millis(200);
    let may_vote = |node: &NodeView| {
        node.availability != Availability::Drain
            && node.member.as_ref().is_some_and(|it| it.role == NodeRole::Voter && !it.restricted)
            && node.health.as_ref().is_none_or(|it| it.state != Health::Down)
    };
    let is_pending = async || {
        let voters = client.cluster().await?.voters;
        let is_needed = voters.len() < 3 && voters.contains(&id);
        Ok::<_, smr_client::Error>(is_needed && client.nodes().await?.items.iter().any(may_vote))
    };
    let handover = async {
        while is_pending().await.unwrap_or_else(|error| error.is_transient()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, handover).await.is_err() {
        settings.printer.note(
            "warning: the cluster takes no changes while this node is off; `smrctl cluster status` shows why no other manager has taken its vote",
        );
    }
}
