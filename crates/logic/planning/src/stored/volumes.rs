//! Where replicas have their data, and which volumes the nodes report.

use std::collections::BTreeMap;

use smr_keyspace::{LOCATIONS, VOLUMES};
use smr_model::{NodeVolumes, ReplicaKey, ReplicaVolumes};

use crate::{Error, Planner};

impl Planner<'_> {
    /// Returns every node's volume list from the local copy.
    pub fn node_volumes(&self) -> Result<BTreeMap<u64, NodeVolumes>, Error> {
        self.table(&VOLUMES)
    }

    /// Returns the volume records of all replicas from the local copy. Unreadable ones are logged
    /// and skipped.
    pub fn replica_volumes(&self) -> Result<BTreeMap<ReplicaKey, ReplicaVolumes>, Error> {
        let found = self.scan(LOCATIONS.query())?;
        Ok(LOCATIONS.readable(&found.kvs).map(|(replica, it, _)| (replica, it)).collect())
    }
}
