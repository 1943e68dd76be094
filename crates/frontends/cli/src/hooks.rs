//! The node operations that this crate needs, injected so that it does not depend on the node
//! crate.

use std::{
    error::Error as StdError,
    path::{Path, PathBuf},
};

use smr_config::Config;
use smr_pki::SecretString;
use smr_wire::BackupInfo;

/// An error from the node, with its cause chain.
pub type Failure = Box<dyn StdError + Send + Sync>;

/// The node-side implementations of the local commands.
#[derive(Debug, Clone, Copy)]
pub struct Hooks {
    /// Runs a node until it is stopped.
    pub start: fn(Config) -> Result<(), Failure>,
    /// Returns whether a backup contains the data key, encrypted with a passphrase.
    pub has_encrypted_key: fn(&Path) -> Result<bool, Failure>,
    /// Reads a backup in full and verifies it.
    pub verify: fn(&Path, BackupKeys<'_>) -> Result<BackupInfo, Failure>,
    /// Restores the stopped node from a backup.
    pub restore: fn(&Path, &Config, RestoreOptions<'_>) -> Result<Restored, Failure>,
    /// Reads the stopped node's state from disk.
    pub read_stored_state: fn(&Config) -> Result<StoredNodeState, Failure>,
    /// Works like `survey`, but reads what it can from damaged data. Returns `None` if there was no
    /// node.
    pub last_known_cluster: fn(&Config) -> Result<Option<StoredNodeState>, Failure>,
    /// Makes the stopped node the only manager of its cluster. Returns the path where its previous
    /// log is kept.
    pub recover: fn(&Config) -> Result<PathBuf, Failure>,
    /// Removes the stopped node's network setup from this machine.
    pub purge: fn(&Config) -> Result<(), Failure>,
    /// Removes the stopped node from this machine.
    pub uninstall: fn(&Config, UninstallOptions) -> Result<UninstalledVolumes, Failure>,
}

/// Options for uninstalling a node.
#[derive(Debug, Clone, Copy, Default)]
pub struct UninstallOptions {
    /// Whether to also delete the volumes of its containers.
    pub volumes: bool,
    /// Whether to uninstall a node that is still a member of a multi-node cluster.
    pub force: bool,
}

/// The volumes of an uninstalled node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UninstalledVolumes {
    /// Volumes that were kept, with their data.
    pub kept: Vec<String>,
    /// Volumes that were deleted.
    pub removed: Vec<String>,
}

/// The keys that can authenticate a backup.
#[derive(Debug, Clone, Copy, Default)]
pub struct BackupKeys<'a> {
    /// A data directory, which may contain the cluster's data key.
    pub data: Option<&'a Path>,
    /// The passphrase the backup was made with.
    pub passphrase: Option<&'a SecretString>,
}

/// Options for restoring a backup.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions<'a> {
    /// The passphrase the backup was made with.
    pub passphrase: Option<&'a SecretString>,
    /// The new name of the node.
    pub name: Option<&'a str>,
    /// Whether to move existing state aside.
    pub replace: bool,
    /// Whether to accept a backup that cannot be checked for tampering.
    pub allow_unverified: bool,
    /// The names of workers to leave out.
    pub without: &'a [String],
}

/// A backup that was restored, and the names of the workers that stay members.
type Restored = (BackupInfo, Vec<String>);

/// The on-disk state of a stopped node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredNodeState {
    /// Id of the node.
    pub id: u64,
    /// Name of the node.
    pub name: String,
    /// Id of its cluster.
    pub cluster: String,
    /// Number of times the node was started.
    pub epoch: u64,
    /// Latest term the node took part in.
    pub term: u64,
    /// Term of its last log entry.
    pub last_log_term: u64,
    /// Index of its last log entry.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Ids of the voters.
    pub voters: Vec<u64>,
    /// All members.
    pub members: Vec<StoredMember>,
}

/// A member and its peer address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMember {
    /// The node id.
    pub id: u64,
    /// `host:port`; may be empty.
    pub address: String,
}
