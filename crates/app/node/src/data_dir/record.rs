//! The node's identity outside the store: its ID, its cluster and its epoch.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use smr_pki::{read_private, write_private};

use crate::data_dir::damage::repair_advice;

/// Name of the file in the data directory.
pub(crate) const RECORD_FILE: &str = "node.json";

/// A node's identity record. It is written before the node takes part in the cluster, so an
/// interrupted join continues with the same identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// Id in the cluster.
    pub(crate) id: u64,
    /// Name in the cluster.
    pub(crate) name: String,
    /// Id of the cluster; empty until the founder has made it.
    #[serde(default)]
    pub(crate) cluster: String,
    /// Whether the node joined an existing cluster rather than founding one.
    #[serde(default)]
    pub(crate) joined: bool,
    /// Number of times the data directory has been opened. The cluster records the highest epoch it
    /// has seen: a directory with a lower one is an old copy, and one with the same is a clone.
    #[serde(default)]
    pub(crate) epoch: u64,
    /// Set by a restore or recovery: all other managers are permanently gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) alone: bool,
    /// Set with `alone` by a restore: the restricted workers that it does not admit again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restored_without: Option<Vec<u64>>,
    /// Whether the node is a restricted worker, which has a mirror in place of the store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) worker: bool,
    /// The last known addresses of the other members, for use while the store is empty or corrupt.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) members: BTreeMap<u64, String>,
}

impl NodeRecord {
    fn path(data: &Path) -> PathBuf {
        data.join(RECORD_FILE)
    }

    /// Reads the record of a data directory, if there is one.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub(crate) fn load(data: &Path) -> anyhow::Result<Option<Self>> {
        let path = Self::path(data);
        let Some(bytes) = read_private(&path)? else { return Ok(None) };
        let record = serde_json::from_slice(&bytes)
            .with_context(|| format!("`{}` is damaged; {}", path.display(), repair_advice(data)))?;
        Ok(Some(record))
    }

    /// Replaces the list of members in the record of a data directory.
    ///
    /// # Errors
    /// The record cannot be read or written.
    pub(crate) fn remember_members(
        data: &Path,
        members: BTreeMap<u64, String>,
    ) -> anyhow::Result<()> {
        match Self::load(data)? {
            Some(record) if record.members != members => Self { members, ..record }.save(data),
            _ => Ok(()),
        }
    }

    /// Writes the record durably.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub(crate) fn save(&self, data: &Path) -> anyhow::Result<()> {
        let text =
            serde_json::to_vec_pretty(self).expect("a node record always serializes to JSON");
        write_private(&Self::path(data), &text)?;
        Ok(())
    }

    /// Increments the epoch and saves the record.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub(crate) fn increment_epoch(mut self, data: &Path) -> anyhow::Result<Self> {
        self.epoch += 1;
        self.save(data)?;
        Ok(self)
    }
}

/// Returns the record of a data directory, or `None` if it is missing or unreadable.
pub(crate) fn read_if_intact(data: &Path) -> Option<NodeRecord> {
    serde_json::from_slice(&read_private(&NodeRecord::path(data)).ok()??).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_is_counted_and_the_record_round_trips() {
        let dir = tempfile::TempDir::new().unwrap();
        assert_eq!(NodeRecord::load(dir.path()).unwrap(), None);
        let record = NodeRecord {
            id: 3,
            name: "n3".to_owned(),
            cluster: "c".to_owned(),
            joined: true,
            epoch: 0,
            alone: false,
            restored_without: None,
            worker: false,
            members: BTreeMap::new(),
        };
        let first = record.increment_epoch(dir.path()).unwrap();
        assert_eq!(NodeRecord::load(dir.path()).unwrap().unwrap(), first);
        assert_eq!(first.increment_epoch(dir.path()).unwrap().epoch, 2);
        std::fs::write(NodeRecord::path(dir.path()), "{").unwrap();
        assert!(NodeRecord::load(dir.path()).unwrap_err().to_string().contains("is damaged"));
    }
}
