//! Keeps a replica on the node that alone has one of its single mounted files, while that node is up.

use smr_keyspace::Row;
use smr_model::{FileRecord, ReplicaKey};

use crate::{Controller, controller::Scope};

impl Controller {
    /// Follows a row of `REPLICA_FILES`.
    pub(crate) fn apply_replica_files(&mut self, replica: &ReplicaKey, row: Row<FileRecord>) {
        let node = match row {
            Row::Present(record) => record.outgrown_on,
            Row::Deleted => None,
            Row::Unreadable(_) => return,
        };
        let before = match node {
            Some(node) => self.outgrown_files.insert(replica.clone(), node),
            None => self.outgrown_files.remove(replica),
        };
        if before != node {
            self.mark(replica.service(), Scope::Placement);
        }
    }

    /// Marks the objects with such a file on a node that may have gone down, or returned.
    pub(crate) fn mark_outgrown_on(&mut self, node: u64) {
        let there = self.outgrown_files.iter().filter(|(_, on)| **on == node);
        self.dirty.extend(there.map(|(replica, _)| (replica.service(), Scope::Placement)));
    }

    /// Returns the node that such a file pins a replica to. One that has failed over does not return.
    pub(crate) fn outgrown_on(&self, replica: &ReplicaKey, assigned: Option<u64>) -> Option<u64> {
        let node = *self.outgrown_files.get(replica)?;
        (self.nodes.is_reachable(node) && assigned.is_none_or(|it| it == node)).then_some(node)
    }
}
