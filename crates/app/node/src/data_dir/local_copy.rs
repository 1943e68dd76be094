//! The cluster state that is stored in a stopped node's data directory.

/// The cluster state on the disk of a stopped node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalCopy {
    /// Id of the node.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Id of its cluster.
    pub cluster: String,
    /// Number of times it has been started.
    pub epoch: u64,
    /// Newest term it took part in.
    pub term: u64,
    /// Term of its last log entry.
    pub last_log_term: u64,
    /// Index of its last log entry.
    pub last_log_index: u64,
    /// Last entry it knows to be committed.
    pub committed_index: u64,
    /// IDs of the voters, including this node if it is one.
    pub voters: Vec<u64>,
    /// All members as of its last log entry.
    pub members: Vec<MemberAddress>,
}

/// A member and its peer address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAddress {
    /// Its id.
    pub id: u64,
    /// `host:port`; may be empty.
    pub address: String,
}
