//! Drains nodes before their machines stop, and restores their availability afterwards.

use std::time::Duration;

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_model::Availability;
use smr_wire::{NodePatch, NodeView};

use crate::{host::poll, node_api::Api, quorum::Survey, ssh::printable};

/// The label that holds a node's previous availability. It is set in the same request as the drain,
/// so any client can undo the drain after an interruption. A drain that an administrator started is
/// recognizable too, and is not undone.
const RESUME_LABEL: &str = "io.smr.machine.resume";

/// Drains nodes and stops the replicas that cannot move. Returns `false` without draining if no
/// other node can take replicas, because a drain would only stop them earlier than necessary.
pub(crate) fn drain(
    settings: &Settings,
    api: &Api,
    survey: &Survey,
    ids: &[u64],
    timeout: Duration,
) -> Result<bool, Error> {
    let (mut leaving, others): (Vec<_>, Vec<_>) =
        api.nodes()?.into_iter().partition(|node| ids.contains(&node.status.id));
    let can_take_over = |node: &NodeView| {
        survey.up.contains(&node.status.id)
            && node.availability == Availability::Active
            && node.status.engine_ready
    };
    if !others.iter().any(can_take_over) {
        return Ok(false);
    }
    // Mark all nodes first, so that no replica moves to a node that is about to be drained.
    mark_drained(api, ids, true, timeout)?;
    leaving.retain(|node| survey.up.contains(&node.status.id));
    for node in leaving {
        let (id, name) = (node.status.id.to_string(), printable(&node.status.name));
        settings.printer.note(format_args!("{name}: draining"));
        api.call(async |client| {
            smr_ctl::nodes::drain(settings, &client, &id, true, Some(timeout)).await
        })?;
    }
    Ok(true)
}

/// Drains nodes without waiting, in a way that [`resume`] undoes. `stop` is as in [`NodePatch`].
pub(crate) fn mark_drained(
    api: &Api,
    ids: &[u64],
    stop: bool,
    timeout: Duration,
) -> Result<(), Error> {
    for node in api.nodes()?.iter().filter(|node| ids.contains(&node.status.id)) {
        patch(api, node.status.id, &NodePatch { stop, ..drain_patch(node) }, timeout)?;
    }
    Ok(())
}

/// Restores the availability that a node had before [`drain`]. Returns the resulting availability.
pub(crate) fn resume(api: &Api, id: u64, timeout: Duration) -> Result<Availability, Error> {
    let read = &mut || Ok(api.call(async |client| client.node(&id.to_string()).await));
    let mut node = poll(timeout, read)?;
    for change in resume_patches(&node) {
        node = patch(api, id, &change, timeout)?;
    }
    Ok(node.availability)
}

/// Returns whether a node was drained by [`drain`] and has not been resumed yet.
pub(crate) fn awaits_resume(node: &NodeView) -> bool {
    node.availability == Availability::Drain && node.effective_labels.contains_key(RESUME_LABEL)
}

/// Patches a node. Retries transient errors, such as those during a leader election.
pub(crate) fn patch(
    api: &Api,
    id: u64,
    change: &NodePatch,
    timeout: Duration,
) -> Result<NodeView, Error> {
    poll(timeout, &mut || match api
        .call(async |client| client.patch_node(&id.to_string(), change).await)
    {
        Err(Error::Client(err)) if !err.is_transient() => Err(err.into()),
        result => Ok(result),
    })
}

fn to(availability: Availability) -> NodePatch {
    NodePatch { availability: Some(availability), ..NodePatch::default() }
}

fn drain_patch(node: &NodeView) -> NodePatch {
    let mut change = to(Availability::Drain);
    if !awaits_resume(node) {
        change.labels.insert(RESUME_LABEL.to_owned(), node.availability.as_str().to_owned());
    }
    change
}

fn resume_patches(node: &NodeView) -> Vec<NodePatch> {
    let Some(previous) = node.effective_labels.get(RESUME_LABEL) else { return Vec::new() };
    let last = |change| NodePatch { remove_labels: vec![RESUME_LABEL.to_owned()], ..change };
    match previous.as_str() {
        // An administrator has changed the availability since the drain: keep their choice.
        _ if node.availability != Availability::Drain => vec![last(NodePatch::default())],
        "active" => vec![last(to(Availability::Active))],
        // The node was already drained. Pause it briefly, because the replicas that `drain` stopped
        // restart only when the node leaves the drained state.
        "drain" => vec![to(Availability::Pause), last(to(Availability::Drain))],
        _ => vec![last(to(Availability::Pause))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_api::tests::node;

    fn apply(node: &mut NodeView, changes: Vec<NodePatch>) {
        for change in changes {
            node.availability = change.availability.unwrap_or(node.availability);
            node.effective_labels.retain(|name, _| !change.remove_labels.contains(name));
            node.effective_labels.extend(change.labels);
        }
    }

    #[test]
    fn a_node_gets_its_previous_availability_even_after_a_repeated_drain() {
        for availability in [Availability::Active, Availability::Pause, Availability::Drain] {
            let before = NodeView { availability, ..node(1, "a", "") };
            assert_eq!(resume_patches(&before), [], "an administrator's own choice stays");
            let mut node = before.clone();
            for _ in 0..2 {
                let change = drain_patch(&node);
                apply(&mut node, vec![change]);
                assert_eq!(node.availability, Availability::Drain);
            }
            let changes = resume_patches(&node);
            apply(&mut node, changes);
            assert_eq!(node, before);
        }
    }

    #[test]
    fn a_cordon_during_the_stop_is_kept() {
        let mut node = node(1, "a", "");
        let change = drain_patch(&node);
        apply(&mut node, vec![change, to(Availability::Pause)]);
        let changes = resume_patches(&node);
        apply(&mut node, changes);
        assert_eq!((node.availability, node.effective_labels.len()), (Availability::Pause, 0));
    }
}
