//! A cache of node records, kept current by the placement controller's watch.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_keyspace::{CLUSTER_SETTINGS, HEALTH, MEMBERS, NODE_SETTINGS, NODES, REMOVED, Row};
use smr_model::{Availability, Health, Member, NodeHealth, NodeSettings, NodeStatus};
use smr_scheduler::Node;
use smr_state::{KeyValue, Revision};
use smr_wire::ClusterSettings;

use crate::VolumeNode;

/// Key prefixes of node records.
pub const NODE_PREFIXES: [&str; 6] = [
    MEMBERS.prefix(),
    REMOVED.prefix(),
    HEALTH.prefix(),
    NODE_SETTINGS.prefix(),
    NODES.prefix(),
    CLUSTER_SETTINGS.as_str(),
];

/// All node records, by id.
#[derive(Debug, Clone, Default)]
pub struct Nodes {
    /// Whether the initial load is complete.
    pub is_loaded: bool,
    /// Members.
    pub members: BTreeMap<u64, Member>,
    /// Members that were removed.
    pub removed: BTreeSet<u64>,
    /// Health records with their revisions.
    pub health: BTreeMap<u64, (NodeHealth, Revision)>,
    settings: BTreeMap<u64, NodeSettings>,
    statuses: BTreeMap<u64, NodeStatus>,
    /// Settings of the cluster.
    pub cluster: ClusterSettings,
}

/// The subject of a changed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changed {
    /// This node.
    Node(u64),
    /// The settings of the cluster.
    Settings,
}

impl Nodes {
    /// Applies a put, or a delete if `kv` is `None`. Returns `None` if the key does not concern
    /// nodes.
    pub fn apply(&mut self, key: &str, kv: Option<&KeyValue>) -> Option<Changed> {
        if key == CLUSTER_SETTINGS.as_str() {
            match Row::new(kv) {
                Row::Unreadable(_) => {}
                row => self.cluster = row.readable().unwrap_or_default(),
            }
            return Some(Changed::Settings);
        }
        if let Some((id, row)) = MEMBERS.row(key, kv) {
            row.update(&mut self.members, id);
            return Some(Changed::Node(id));
        }
        if let Some((id, row)) = HEALTH.row(key, kv) {
            // An unreadable record is not replaced: that write would compare with revision 0.
            match row.readable().zip(kv.map(|kv| kv.mod_revision)) {
                Some(health) => self.health.insert(id, health),
                None => self.health.remove(&id),
            };
            return Some(Changed::Node(id));
        }
        if let Some((id, row)) = NODE_SETTINGS.row(key, kv) {
            row.update(&mut self.settings, id);
            return Some(Changed::Node(id));
        }
        if let Some((id, row)) = NODES.row(key, kv) {
            row.update(&mut self.statuses, id);
            return Some(Changed::Node(id));
        }
        let id = REMOVED.parse(key)?;
        if kv.is_some() {
            self.removed.insert(id)
        } else {
            self.removed.remove(&id)
        };
        Some(Changed::Node(id))
    }

    /// Returns the scheduler's view of a node, or `None` if it is not a member.
    pub fn node(&self, id: u64) -> Option<Node> {
        let member = self.members.get(&id).filter(|_| !self.removed.contains(&id))?;
        let health = self.health.get(&id).map(|(health, _)| health);
        Some(Node::from_records(member, self.statuses.get(&id), self.settings.get(&id), health))
    }

    /// Returns whether a node is marked down.
    pub fn is_down(&self, id: u64) -> bool {
        self.health.get(&id).is_some_and(|(health, _)| health.state == Health::Down)
    }

    /// Returns when a node's health last changed.
    pub(crate) fn available_since(&self, id: u64) -> Timestamp {
        self.health.get(&id).map(|(health, _)| health.since).unwrap_or_default()
    }

    /// Returns whether a node was permanently removed. A node that is merely down may be
    /// restarting, and its volumes return with it.
    pub fn is_removed(&self, id: u64) -> bool {
        !self.members.contains_key(&id) || self.removed.contains(&id)
    }

    /// Returns whether a node is down only because of its engine. It still responds and votes.
    pub fn is_down_by_engine(&self, id: u64) -> bool {
        self.health.get(&id).is_some_and(|(health, _)| health.is_down_by_engine())
    }

    /// Returns whether the node reports an unresponsive engine.
    pub fn is_engine_down(&self, id: u64) -> bool {
        self.statuses.get(&id).is_some_and(|status| !status.engine_ready)
    }

    /// Returns a node's settings.
    pub fn settings(&self, id: u64) -> NodeSettings {
        self.settings.get(&id).cloned().unwrap_or_default()
    }

    pub(crate) fn is_drained(&self, id: u64) -> bool {
        self.settings.get(&id).is_some_and(|it| it.availability == Availability::Drain)
    }

    /// Returns whether a node is drained because its machine shuts down, which cannot be refused.
    pub fn is_shutting_down(&self, id: u64) -> bool {
        self.settings.get(&id).is_some_and(|it| it.shutdown.is_some())
    }

    /// Returns the drained members with their names.
    pub fn drained(&self) -> BTreeMap<u64, String> {
        let members = self
            .members
            .iter()
            .filter(|(id, _)| self.is_drained(**id) && !self.removed.contains(id));
        members.map(|(id, member)| (*id, member.name.clone())).collect()
    }

    /// Returns whether the node is a member that is up, so that its replicas' statuses are current.
    pub fn is_reachable(&self, id: u64) -> bool {
        self.members.contains_key(&id) && !self.removed.contains(&id) && !self.is_down(id)
    }

    /// Returns the members that may have volumes. Those that joined but never started are not
    /// waited for.
    pub fn volume_nodes(&self) -> Vec<VolumeNode> {
        let members = self.members.iter();
        let members = members.filter(|(id, member)| member.epoch > 0 && !self.removed.contains(id));
        let node = |(id, member): (&u64, &Member)| {
            let status = self.statuses.get(id);
            VolumeNode {
                id: *id,
                name: member.name.clone(),
                is_up: !self.is_down(*id) && status.is_some_and(|it| it.engine_ready),
            }
        };
        members.map(node).collect()
    }

    /// Returns a node's name for messages, or its id if it is not a member.
    pub fn name_of(&self, id: u64) -> String {
        self.members.get(&id).map_or_else(|| format!("node {id}"), |member| member.name.clone())
    }

    /// Returns the first member, which is the home of objects stored without one.
    pub fn first_member(&self) -> u64 {
        self.members.keys().next().copied().unwrap_or(1)
    }
}
