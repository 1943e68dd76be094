//! The members, with their names, features and machines.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use serde::Deserialize;
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, NODES, decode};
use smr_model::{
    Definition, Feature, Member, NodeFeatures, NodeHealth, NodeRole, NodeStatus, OlderNode, Support,
};
use smr_scheduler::Node;
use smr_state::KeyValue;

use crate::{Error, Planner};

impl Planner<'_> {
    /// Returns all members as scheduler nodes. If there are no members yet, uses the node statuses.
    pub fn scheduler_nodes(&self) -> Result<Vec<Node>, Error> {
        let statuses = self.table(&NODES)?;
        let settings = self.table(&NODE_SETTINGS)?;
        let health = self.table(&HEALTH)?;
        let mut members = self.table(&MEMBERS)?;
        if members.is_empty() {
            members.extend(statuses.values().map(|status| (status.id, standalone_member(status))));
        }
        let node = |member: &Member| {
            let id = &member.id;
            Node::from_records(member, statuses.get(id), settings.get(id), health.get(id))
        };
        Ok(members.values().map(node).collect())
    }

    /// Returns all members in id order, from the local copy.
    pub fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.table(&MEMBERS)?.into_values().collect())
    }

    /// Returns a member by id, from the local copy.
    pub fn member(&self, id: u64) -> Result<Option<Member>, Error> {
        self.row(&MEMBERS.key(id))
    }

    /// Returns the node health records from the local copy.
    pub fn node_health(&self) -> Result<BTreeMap<u64, NodeHealth>, Error> {
        self.table(&HEALTH)
    }

    /// Returns the name of a member that lacks `feature`, if any, from the local copy.
    pub fn older_node(&self, feature: Feature) -> Result<Option<String>, Error> {
        Ok(self.rows.nodes()?.support.require(feature).err().map(|OlderNode(name)| name))
    }

    /// Rejects definitions with fields that a member would ignore.
    pub fn check_new_fields(&self, definitions: &[Definition]) -> Result<(), Error> {
        let Some(node) = self.older_node(Feature::SafeDefaults)? else { return Ok(()) };

        let mut all = definitions.iter().map(|it| (it, it.fields_requiring(Feature::SafeDefaults)));
        match all.find(|(_, fields)| !fields.is_empty()) {
            Some((it, fields)) => Err(Error::OlderNode { key: Box::new(it.key()), fields, node }),
            None => Ok(()),
        }
    }

    /// Returns those architectures by node id.
    pub fn node_machines(&self) -> Result<BTreeMap<u64, String>, Error> {
        #[derive(serde::Deserialize)]
        struct Brief {
            arch: String,
        }
        let table = NODES.view::<Brief>();
        let nodes = self.scan(table.query())?.kvs;
        Ok(table.readable(&nodes).map(|(id, it, _)| (id, it.arch)).collect())
    }
}

/// Builds a member record for a standalone node.
fn standalone_member(status: &NodeStatus) -> Member {
    Member {
        id: status.id,
        name: status.name.clone(),
        peer: status.peer.clone(),
        api: String::new(),
        role: NodeRole::Voter,
        restricted: false,
        key_id: String::new(),
        epoch: 0,
        joined: status.started_at,
    }
}

/// The names and features of all nodes.
#[derive(Clone, Default)]
pub struct KnownNodes {
    /// Their feature levels.
    pub support: Support,
    /// The names in the nodes' statuses.
    pub(crate) reported: BTreeMap<u64, String>,
    /// The names in the member records.
    pub(crate) members: BTreeMap<u64, String>,
    /// Both together, once someone has asked.
    pub(crate) names: OnceLock<Arc<BTreeMap<u64, String>>>,
}

impl KnownNodes {
    /// Takes over a row of the statuses or members, or its deletion.
    pub fn set(&mut self, kv: &KeyValue, exists: bool) {
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }
        let (names, id) = match (NODES.key_of(kv), MEMBERS.key_of(kv)) {
            (Some(id), _) => {
                let features = || decode(kv).unwrap_or_else(|_| NodeFeatures::unreadable());
                self.support.set(id, exists.then(features));
                (&mut self.reported, id)
            }
            (None, Some(id)) => (&mut self.members, id),
            (None, None) => return,
        };
        self.names.take();
        names.remove(&id);
        names.extend(
            exists.then(|| {
                (id, decode(kv).map_or_else(|_| format!("node-{id}"), |it: Named| it.name))
            }),
        );
    }
}
