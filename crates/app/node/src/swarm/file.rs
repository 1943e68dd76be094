//! `swarm.json`: what `docker swarm` has changed about this node.

use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use smr_pki::{read_private, write_private};

use super::addresses::Addresses;

/// Name of the file in the data directory.
pub(crate) const SWARM_FILE: &str = "swarm.json";

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SwarmFile {
    /// The addresses that replace the defaults of the configuration.
    pub(super) addresses: Option<Addresses>,
    /// The change to roll back if the node fails to start.
    pub(super) trial: Option<Trial>,
    /// Whether the node has left a cluster and has not run `init` or `join` since.
    pub(super) has_left: bool,
    /// The subdirectory that holds the previous state.
    pub(super) previous: String,
    /// The cluster and node ids of previous identities whose containers may still exist.
    pub(super) leftovers: Vec<(String, u64)>,
}

/// A provisional change, which becomes final once the node has started and is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Trial {
    /// `init` has set the addresses.
    Addresses,
    /// `join` has replaced the state.
    Membership,
}

impl SwarmFile {
    pub(super) fn load(data: &Path) -> anyhow::Result<Option<Self>> {
        let path = data.join(SWARM_FILE);
        let Some(bytes) = read_private(&path)? else { return Ok(None) };
        serde_json::from_slice(&bytes).with_context(|| {
            format!(
                "`{}` is damaged; remove it, and set `node.ips`, `api.listen` and `cluster.listen` in smr.toml",
                path.display()
            )
        })
    }

    pub(super) fn save(&self, data: &Path) -> anyhow::Result<()> {
        Ok(write_private(&data.join(SWARM_FILE), &serde_json::to_vec_pretty(self)?)?)
    }

    /// Changes the file, creating it if there is none.
    pub(super) fn update(data: &Path, change: &dyn Fn(&mut Self)) -> anyhow::Result<()> {
        let mut file = Self::load(data)?.unwrap_or_default();
        change(&mut file);
        file.save(data)
    }
}
