//! Reading the members of the cluster and their health. `smr-cluster-admin` adds and removes members.

use std::collections::BTreeMap;

use smr_keyspace::{REMOVED, RemovedMember};
use smr_model::{Member, NodeHealth};

use crate::{ClusterError, Error, NodesHandle};

impl NodesHandle<'_> {
    /// Returns the node health records from the local copy.
    pub fn node_health(self) -> Result<BTreeMap<u64, NodeHealth>, Error> {
        Ok(self.control.planner().node_health()?)
    }

    /// Returns all members in id order, from the local copy.
    pub fn members(self) -> Result<Vec<Member>, Error> {
        Ok(self.control.planner().members()?)
    }

    /// Returns a member by id, from the local copy.
    pub fn member(self, id: u64) -> Result<Option<Member>, Error> {
        Ok(self.control.planner().member(id)?)
    }

    /// Returns the names of all known nodes.
    pub fn node_names(self) -> Result<BTreeMap<u64, String>, Error> {
        Ok(self.control.planner().node_names()?)
    }

    /// Returns a removed member's tombstone from the local copy. Peers use it to reject that node.
    pub fn removed(self, id: u64) -> Result<Option<RemovedMember>, Error> {
        self.control.row(&REMOVED.key(id))
    }

    /// Finds a member by id or name.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`].
    pub fn find_member(self, id_or_name: &str) -> Result<Member, Error> {
        let members = self.members()?;
        // Names come first: a node may be called `2`.
        let by_name = members.iter().find(|member| member.name == id_or_name);
        let by_id = || members.iter().find(|member| member.id.to_string() == id_or_name);
        let found = by_name.or_else(by_id).cloned();
        Ok(found.ok_or_else(|| ClusterError::NoNode {
            node: id_or_name.to_owned(),
            known: members.iter().map(|member| member.name.clone()).collect(),
        })?)
    }

    /// Returns whether the local copy marks a node as removed.
    pub fn is_removed(self, node: u64) -> bool {
        self.control.has_row(&REMOVED.key(node)).unwrap_or(false)
    }
}
