//! Reading the members of the cluster and their health. `smr-cluster-admin` adds and removes members.

use std::collections::BTreeMap;

use smr_keyspace::{HEALTH, MEMBERS, REMOVED, RemovedMember};
use smr_model::{Member, NodeHealth};

use crate::{ClusterError, Control, Error};

impl Control {
    /// Returns all members in id order, from the local copy.
    pub fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.rows(&MEMBERS)?.into_values().collect())
    }

    /// Returns a member by id, from the local copy.
    pub fn member(&self, id: u64) -> Result<Option<Member>, Error> {
        self.row(&MEMBERS.key(id))
    }

    /// Returns a removed member's tombstone from the local copy. Peers use it to reject that node.
    pub fn removed(&self, id: u64) -> Result<Option<RemovedMember>, Error> {
        self.row(&REMOVED.key(id))
    }

    /// Finds a member by id or name.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`].
    pub fn find_member(&self, id_or_name: &str) -> Result<Member, Error> {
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

    /// Returns the node health records from the local copy.
    pub fn node_health(&self) -> Result<BTreeMap<u64, NodeHealth>, Error> {
        self.rows(&HEALTH)
    }

    /// Returns whether the local copy marks a node as removed.
    pub fn is_removed(&self, node: u64) -> bool {
        self.has_row(&REMOVED.key(node)).unwrap_or(false)
    }
}
