//! Replicas that have finished: they keep a record on their node but no longer run.

use smr_model::{Assignment, ReplicaKey, ReplicaStatus};
use smr_state::KeyValue;

use crate::{Control, Error, keyspace};

impl Control {
    /// Returns whether a replica has finished on `node` and is still assigned to it. It is not
    /// rerun elsewhere, so its record stays when the node is drained or removed.
    pub fn has_finished_on(&self, replica: &ReplicaKey, node: u64) -> Result<bool, Error> {
        if !self.status_on(replica, node)?.is_some_and(|it| it.is_at_rest()) {
            return Ok(false);
        }
        let assignment = self.inner.store.get(&keyspace::assignment(replica))?;
        let assignment: Option<Assignment> = assignment.map(read).transpose()?;
        Ok(assignment.is_some_and(|it| it.node == Some(node)))
    }

    /// Returns whether a drain of `node` need not wait for a replica: it has finished there, or its
    /// kept container was stopped.
    pub fn is_drained_from(&self, replica: &ReplicaKey, node: u64) -> Result<bool, Error> {
        Ok(self.status_on(replica, node)?.is_some_and(|it| it.is_left_behind())
            || self.has_finished_on(replica, node)?)
    }

    fn status_on(&self, replica: &ReplicaKey, node: u64) -> Result<Option<ReplicaStatus>, Error> {
        self.inner.store.get(&keyspace::status(replica, node))?.map(read).transpose()
    }
}

fn read<T: serde::de::DeserializeOwned>(kv: KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value).map_err(|source| Error::Damaged { key: kv.key, source })
}
