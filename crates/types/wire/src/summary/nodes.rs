//! The state of a node, and what a drain has left on it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use smr_model::{Availability, Health, ReplicaStatus};

use super::{Level, Standing, SummaryInput, standing::Problems};
use crate::NodeView;

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeSummary {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// That of [`NodeView::state`], or `unknown` without a quorum.
    pub state: &'static str,
    /// Its state; if that is `ready`, its worst problem.
    pub standing: Standing,
    /// The replicas that it has, also those that stay during a drain.
    pub replicas: u64,
    /// Those of them that have been assigned to another node, and that it has yet to remove.
    pub moved: u64,
}

impl NodeView {
    /// Returns `down`, `not ready`, `ready`, `cordoned` or `drained`.
    pub fn state(&self) -> &'static str {
        match self.availability {
            _ if self.is_down() => "down",
            _ if !self.status.engine_ready => "not ready",
            Availability::Active => "ready",
            Availability::Pause => "cordoned",
            Availability::Drain => "drained",
        }
    }

    fn is_down(&self) -> bool {
        self.health.as_ref().is_some_and(|it| it.state == Health::Down)
    }
}

pub(super) fn summarize(input: &SummaryInput<'_>, problems: &Problems) -> Vec<NodeSummary> {
    let mut by_node = BTreeMap::<u64, Vec<&ReplicaStatus>>::new();
    for &status in &input.replicas {
        by_node.entry(status.node_id).or_default().push(status);
    }

    let summary = |node: &&NodeView| {
        let here = by_node.get(&node.status.id).map_or(&[][..], Vec::as_slice);
        let replicas = node.replicas + node.staying;
        let (state, standing) = if input.is_current {
            (node.state(), standing(node, here, problems.of_node(&node.status.name)))
        } else {
            ("unknown", Standing::new(Level::Busy, "unknown"))
        };
        NodeSummary {
            id: node.status.id,
            name: node.status.name.clone(),
            state,
            standing,
            replicas,
            moved: replicas.saturating_sub(here.len() as u64),
        }
    };
    input.nodes.iter().map(summary).collect()
}

fn standing(node: &NodeView, here: &[&ReplicaStatus], problem: Option<Standing>) -> Standing {
    // A node under maintenance has no problem, even while it is off.
    let level = problem.as_ref().map_or(Level::Warn, |it| it.level);
    let own = |level, text: &str, since| Standing {
        text: text.to_owned(),
        since,
        ..Standing::new(level, node.state())
    };

    match (&node.health, node.availability) {
        (Some(health), _) if node.is_down() => own(level, &health.message, Some(health.since)),
        _ if node.status.version.is_empty() => own(Level::Busy, &node.status.engine_message, None),
        _ if !node.status.engine_ready => own(level, &node.status.engine_message, None),
        (_, Availability::Active) => problem.unwrap_or_else(|| own(Level::Good, "", None)),
        (_, Availability::Pause) => own(level, "it gets no new replicas", node.availability_since),
        (_, Availability::Drain) => own(level, &drain_text(node, here), node.availability_since),
    }
}

fn drain_text(node: &NodeView, here: &[&ReplicaStatus]) -> String {
    let mut parts = Vec::new();
    match node.replicas {
        0 => {}
        1 => parts.push("1 replica has yet to leave".to_owned()),
        count => parts.push(format!("{count} replicas have yet to leave")),
    }
    if node.awaits_address_hook {
        parts.push("visitors may still be led here".to_owned());
    }

    // The list does not tell those that stay from those that have yet to leave.
    let running = here.iter().filter(|it| node.replicas == 0 && !it.state.is_inactive());
    let names: BTreeSet<String> = running.map(|it| format!("`{}`", it.key.service())).collect();
    let colon = if names.is_empty() { "" } else { ": " };
    let names = Vec::from_iter(names).join(", ");
    match node.staying {
        0 => {}
        1 => parts.push(format!("1 replica stays, as no other node can run it{colon}{names}")),
        count => {
            parts.push(format!(
                "{count} replicas stay, as no other node can run them{colon}{names}"
            ));
        }
    }

    if parts.is_empty() { "no replica runs here".to_owned() } else { parts.join("; ") }
}
