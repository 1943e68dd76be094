//! Replicas that have finished: they keep a record on their node but no longer run.

use smr_model::{Assignment, ReplicaKey, ReplicaStatus};
use smr_state::KeyValue;

use crate::{Control, Error, keyspace};

impl Control {
    /// Returns whether a replica has finished on `node` and is still assigned to it. It is not
    /// rerun elsewhere, so its record stays when the node is drained or removed.
    pub fn has_finished_on(&self, replica: &ReplicaKey, node: u64) -> Result<bool, Error> {
        let store = &self.inner.store;
        let Some(status) = store.get(&keyspace::status(replica, node))? else { return Ok(false) };
        let status: ReplicaStatus = read(status)?;
        if !status.is_at_rest() {
            return Ok(false);
        }
        let assignment = store.get(&keyspace::assignment(replica))?;
        let assignment: Option<Assignment> = assignment.map(read).transpose()?;
        Ok(assignment.is_some_and(|it| it.node == Some(node)))
    }
}

fn read<T: serde::de::DeserializeOwned>(kv: KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value).map_err(|source| Error::Damaged { key: kv.key, source })
}
