//! Leadership and member status, as exposed to other crates.

use std::time::Duration;

use crate::NodeId;

/// This node's view of the leadership. See [`Store::leadership`](crate::Store::leadership).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The leader; `None` during an election, after losing contact, and on a leader without a
    /// quorum.
    pub leader: Option<NodeId>,
    /// The Raft term, to pass to [`Store::txn_local`](crate::Store::txn_local).
    pub term: u64,
    /// Whether this node is the leader.
    pub is_me: bool,
    /// Whether this node is the leader and has applied all entries up to the start of its term.
    /// Local reads then include every write acknowledged by earlier leaders.
    pub ready: bool,
}

/// The replication status of a member. See [`Store::members_status`](crate::Store::members_status).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's ID.
    pub id: NodeId,
    /// The member's address.
    pub address: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// Last log index known to be replicated to it. Available only on the leader.
    pub matched: Option<u64>,
    /// Number of entries it is behind. Available only on the leader.
    pub lag: Option<u64>,
    /// Time since it last answered this node; zero for this node itself.
    pub last_contact: Option<Duration>,
    /// Progress of a snapshot transfer to it.
    pub snapshot: Option<SnapshotProgress>,
}

/// Progress of a snapshot transfer to another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// Bytes sent.
    pub sent: u64,
    /// Total bytes, if known.
    pub total: Option<u64>,
}
