//! What the keyspace says about nodes, kept up to date by the watch of the placement controller.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use smr_model::{Availability, Health, Member, NodeHealth, NodeSettings, NodeStatus, keyspace};
use smr_scheduler::Node;
use smr_state::{KeyValue, Revision};
use smr_wire::ClusterSettings;

use crate::VolumeNode;

/// Where records about nodes lie.
pub const NODE_PREFIXES: [&str; 6] = [
    keyspace::MEMBERS,
    keyspace::REMOVED,
    keyspace::HEALTH,
    keyspace::NODE_SETTINGS,
    keyspace::NODES,
    keyspace::CLUSTER_SETTINGS,
];

/// Everything about nodes, by id.
#[derive(Debug, Clone, Default)]
pub struct Nodes {
    /// Whether the keyspace was read.
    pub is_loaded: bool,
    /// Members.
    pub members: BTreeMap<u64, Member>,
    /// Members that were removed.
    pub removed: BTreeSet<u64>,
    /// Verdicts, with the revision of the record.
    pub health: BTreeMap<u64, (NodeHealth, Revision)>,
    settings: BTreeMap<u64, NodeSettings>,
    statuses: BTreeMap<u64, NodeStatus>,
    /// Settings of the cluster.
    pub cluster: ClusterSettings,
}

/// What a record was about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Touched {
    /// This node.
    Node(u64),
    /// The settings of the cluster.
    Settings,
}

impl Nodes {
    /// Applies a record that was written, or removed when `value` is `None`; `None` when it is not
    /// about nodes.
    pub fn apply(&mut self, key: &str, kv: Option<&KeyValue>) -> Option<Touched> {
        if key == keyspace::CLUSTER_SETTINGS {
            self.cluster = kv.and_then(parse).unwrap_or_default();
            return Some(Touched::Settings);
        }
        let id = |prefix: &str| keyspace::parse_id(prefix, key);
        if let Some(id) = id(keyspace::MEMBERS) {
            put(&mut self.members, id, kv);
            return Some(Touched::Node(id));
        }
        if let Some(id) = id(keyspace::HEALTH) {
            match kv.and_then(|kv| Some((parse(kv)?, kv.mod_revision))) {
                Some(health) => self.health.insert(id, health),
                None => self.health.remove(&id),
            };
            return Some(Touched::Node(id));
        }
        if let Some(id) = id(keyspace::NODE_SETTINGS) {
            put(&mut self.settings, id, kv);
            return Some(Touched::Node(id));
        }
        if let Some(id) = id(keyspace::NODES) {
            put(&mut self.statuses, id, kv);
            return Some(Touched::Node(id));
        }
        let id = id(keyspace::REMOVED)?;
        if kv.is_some() {
            self.removed.insert(id)
        } else {
            self.removed.remove(&id)
        };
        Some(Touched::Node(id))
    }

    /// The node for the scheduler; `None` when it is no member.
    pub fn node(&self, id: u64) -> Option<Node> {
        let member = self.members.get(&id).filter(|_| !self.removed.contains(&id))?;
        let health = self.health.get(&id).map(|(health, _)| health);
        Some(Node::from_records(member, self.statuses.get(&id), self.settings.get(&id), health))
    }

    /// Whether the verdict on a node is that it is down.
    pub fn is_down(&self, id: u64) -> bool {
        self.health.get(&id).is_some_and(|(health, _)| health.state == Health::Down)
    }

    /// When the verdict on a node changed last.
    pub(crate) fn available_since(&self, id: u64) -> Timestamp {
        self.health.get(&id).map(|(health, _)| health.since).unwrap_or_default()
    }

    /// Whether a node was removed with everything on it. One that is down may only be restarting, and its volumes come back with it.
    pub fn is_removed(&self, id: u64) -> bool {
        !self.members.contains_key(&id) || self.removed.contains(&id)
    }

    /// Whether that verdict is about its engine: it answers, and votes like any other.
    pub fn is_down_by_engine(&self, id: u64) -> bool {
        self.health.get(&id).is_some_and(|(health, _)| health.is_down_by_engine())
    }

    /// Whether the node says that its engine does not answer.
    pub fn is_engine_away(&self, id: u64) -> bool {
        self.statuses.get(&id).is_some_and(|status| !status.engine_ready)
    }

    /// What administrators say about a node.
    pub fn settings(&self, id: u64) -> NodeSettings {
        self.settings.get(&id).cloned().unwrap_or_default()
    }

    /// Members that everything is to be moved away from.
    pub fn drained(&self) -> BTreeMap<u64, String> {
        let drains = |id: &u64| {
            self.settings.get(id).is_some_and(|it| it.availability == Availability::Drain)
        };
        let members =
            self.members.iter().filter(|(id, _)| drains(id) && !self.removed.contains(id));
        members.map(|(id, member)| (*id, member.name.clone())).collect()
    }

    /// Whether a replica on this node can be heard of.
    pub fn is_reachable(&self, id: u64) -> bool {
        self.members.contains_key(&id) && !self.removed.contains(&id) && !self.is_down(id)
    }

    /// The members that may have volumes. Who was admitted and never started has said nothing, and is not waited for.
    pub fn volume_nodes(&self) -> Vec<VolumeNode> {
        let members = self.members.iter();
        let members = members.filter(|(id, member)| member.epoch > 0 && !self.removed.contains(id));
        let node = |(id, member): (&u64, &Member)| {
            let status = self.statuses.get(id);
            VolumeNode {
                id: *id,
                name: member.name.clone(),
                is_up: !self.is_down(*id) && status.is_some_and(|it| it.engine_ready),
                lists: status.is_none_or(|it| it.lists_volumes),
            }
        };
        members.map(node).collect()
    }

    /// Whether the versions of all members list their volumes, and record each one before they use it.
    pub(crate) fn all_list_volumes(&self) -> bool {
        self.members.keys().filter_map(|id| self.statuses.get(id)).all(|it| it.lists_volumes)
    }

    /// The name of a node for messages, or its number.
    pub fn name_of(&self, id: u64) -> String {
        self.members.get(&id).map_or_else(|| format!("node {id}"), |member| member.name.clone())
    }

    /// The member for which objects of old count as applied.
    pub fn first(&self) -> u64 {
        self.members.keys().next().copied().unwrap_or(1)
    }
}

fn put<T: DeserializeOwned>(map: &mut BTreeMap<u64, T>, id: u64, kv: Option<&KeyValue>) {
    match kv.map(|kv| parse(kv)) {
        Some(Some(value)) => drop(map.insert(id, value)),
        // What cannot be read stays as it was last known.
        Some(None) => {}
        None => drop(map.remove(&id)),
    }
}

/// Reads a record; one that cannot be read is logged.
pub fn parse<T: DeserializeOwned>(kv: &KeyValue) -> Option<T> {
    serde_json::from_slice(&kv.value)
        .inspect_err(|error| tracing::error!(key = %kv.key, %error, "record cannot be read"))
        .ok()
}
