//! Replicas that have finished: they keep a record on their node but no longer run.

use smr_keyspace::{ASSIGNMENTS, STATUSES};
use smr_model::{ReplicaKey, ReplicaStatus};

use crate::{Error, ReplicasHandle};

impl ReplicasHandle<'_> {
    /// Returns whether a replica has finished on `node` and is still assigned to it. It is not
    /// rerun elsewhere, so its record stays when the node is drained or removed.
    pub fn has_finished_on(self, replica: &ReplicaKey, node: u64) -> Result<bool, Error> {
        if !self.status_on(replica, node)?.is_some_and(|it| it.is_at_rest()) {
            return Ok(false);
        }
        Ok(self.control.row(&ASSIGNMENTS.key(replica))?.is_some_and(|it| it.node == Some(node)))
    }

    /// Returns whether a drain of `node` need not wait for a replica: it has finished there, or its
    /// kept container was stopped.
    pub fn is_drained_from(self, replica: &ReplicaKey, node: u64) -> Result<bool, Error> {
        Ok(self.status_on(replica, node)?.is_some_and(|it| it.is_left_behind())
            || self.has_finished_on(replica, node)?)
    }

    fn status_on(self, replica: &ReplicaKey, node: u64) -> Result<Option<ReplicaStatus>, Error> {
        self.control.row(&STATUSES.key((replica, node)))
    }
}
