//! Store status for operators.

use smr_state::Revision;

use crate::NodeId;

/// State and counters of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// ID of this member.
    pub node_id: NodeId,
    /// The leader as far as this node knows.
    pub leader: Option<NodeId>,
    /// Current Raft term.
    pub term: u64,
    /// Current revision of the local copy.
    pub revision: Revision,
    /// Newest revision dropped from history.
    pub compacted: Revision,
    /// Last entry in the log.
    pub last_log_index: u64,
    /// Last entry applied to the local copy.
    pub applied_index: u64,
    /// Last entry covered by a snapshot.
    pub snapshot_index: u64,
    /// `fdatasync` calls on the log since the store was opened.
    pub syncs: u64,
    /// Log entries appended since the store was opened.
    pub appended: u64,
    /// Voting members.
    pub voters: Vec<NodeId>,
    /// Non-voting members.
    pub learners: Vec<NodeId>,
    /// Number of open watches.
    pub watches: usize,
    /// The reason consensus stopped, if it did: a disk failure or a shutdown.
    pub fault: Option<String>,
}
