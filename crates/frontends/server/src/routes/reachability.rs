//! Node health without a quorum.
//!
//! Without a leader, health is not updated, and the stored values would show all nodes as ready
//! just when the user needs to know which are missing. This node therefore reports which nodes it
//! can reach.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_control::Control;
use smr_model::{DownCause, Health, NodeHealth};
use smr_wire::{ClusterStatus, NodeView};

use crate::api::Api;

/// The reachability of other nodes, for stale reads while there is no leader.
pub(super) struct Reachability {
    own_id: u64,
    /// The connection error for each other node; empty if it is reachable.
    others: BTreeMap<u64, String>,
}

impl Reachability {
    /// Checks reachability, or returns `None` if the stored health is current.
    pub(super) async fn probe(api: &Api, control: &Control) -> Option<Self> {
        if !control.is_stale() || control.nodes().leader().is_some() {
            return None;
        }
        Some(Self { own_id: control.node_id(), others: api.runtime.node.ping_members().await })
    }

    pub(super) fn set_member_health(&self, status: &mut ClusterStatus) {
        for info in &mut status.members {
            info.health = self.health_of(info.member.id).map(|(state, _)| state);
        }
    }

    pub(super) fn set_node_health(&self, nodes: &mut [NodeView]) {
        for node in nodes {
            let stored = node.health.take();
            node.health = self.health_of(node.status.id).map(|(state, message)| NodeHealth {
                state,
                since: stored
                    .filter(|stored| stored.state == state)
                    .map_or_else(Timestamp::now, |stored| stored.since),
                cause: (state == Health::Down).then_some(DownCause::Silence),
                message,
            });
        }
    }

    /// Returns a node's health and the reason, or `None` if it is unknown.
    fn health_of(&self, id: u64) -> Option<(Health, String)> {
        if id == self.own_id {
            return Some((Health::Ready, String::new()));
        }
        let why = self.others.get(&id)?;
        let state = if why.is_empty() { Health::Ready } else { Health::Down };
        Some((state, why.clone()))
    }
}
