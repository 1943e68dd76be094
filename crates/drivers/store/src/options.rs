//! Options for opening a store.

use std::{path::PathBuf, sync::Arc, time::Duration};

use crate::{NoPeers, NodeId, Transport};

/// Settings of a store. [`Options::new`] provides defaults for a single node.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// Data directory; created with mode 0700 when missing.
    pub dir: PathBuf,
    /// ID of this member.
    pub node_id: NodeId,
    /// The address at which other members reach this one. Passed to their transport uninterpreted.
    pub address: String,
    /// Whether to initialize a new directory as a single-voter cluster. False for a joining member.
    pub bootstrap: bool,
    /// Revisions of history kept; older ones are compacted automatically by the leader.
    pub keep_revisions: u64,
    /// Log bytes after which a snapshot is taken and the log is purged.
    pub snapshot_log_bytes: u64,
    /// Log entries after which a snapshot is taken and the log is purged.
    pub snapshot_log_entries: u64,
    /// Entries retained in the log after a snapshot covers them, for slightly lagging members.
    pub keep_entries: u64,
    /// Size of one log file, in bytes. Files are allocated in full before use.
    pub segment_bytes: u64,
    /// Free space below which writes are rejected, in bytes.
    pub min_free_bytes: u64,
    /// Cache size of the applied state, in bytes.
    pub cache_bytes: u64,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Time without a leader before a voter starts an election, randomized up to twice this value.
    pub election_timeout: Duration,
    /// Timeout after which a write fails with [`Error::Unknown`](crate::Error::Unknown).
    pub propose_timeout: Duration,
    /// The transport to the other members.
    pub transport: Arc<dyn Transport>,
}

impl Options {
    /// Returns defaults for a single node with its data in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            node_id: 1,
            address: String::new(),
            bootstrap: true,
            keep_revisions: 10_000,
            snapshot_log_bytes: 32 * 1024 * 1024,
            snapshot_log_entries: 10_000,
            keep_entries: 1_000,
            segment_bytes: 8 * 1024 * 1024,
            min_free_bytes: 32 * 1024 * 1024,
            cache_bytes: 4 * 1024 * 1024,
            heartbeat: Duration::from_millis(250),
            election_timeout: Duration::from_secs(1),
            propose_timeout: Duration::from_secs(10),
            transport: Arc::new(NoPeers),
        }
    }
}
