//! The replicated, persistent keyspace: openraft and sled around `smr-state`.
//!
//! Start reading at [`Store`]. A write goes to the proposer, which batches concurrent commands. A
//! follower forwards a batch to the leader in one message (`forward`), and the leader turns it into
//! one log entry. The log thread appends and syncs the entry while it is being replicated. Once
//! committed, it is applied to sled and dispatched to the watches, and then the writer gets its
//! response. Linearizable reads ask the leader which index to wait for (`read_index`). openraft
//! elects the leader, but this crate decides when to start an election (`election`) and implements
//! leadership transfer (`transfer`).
//!
//! A restricted worker is no Raft member. Its [`Store`] reads a [`Mirror`] instead.
//!
//! Out of scope: command semantics (`smr-state`) and networking (the caller provides a
//! [`Transport`]).
//!
//! Invariants: a member does not acknowledge, apply or report an entry as committed until
//! `fdatasync` of the log has returned on a quorum and on that member; sled never holds the only
//! copy of any data; corruption and newer formats are reported with file and offset, and nothing is
//! modified.
//!
//! # How it works
//!
//! **Consensus** uses openraft 0.9.25. Version 0.10 has pre-vote and leadership transfer but is
//! only available as an alpha, so both are implemented here:
//!
//! - Pre-vote: openraft's election timer is disabled. A voter that hears from no leader for 1 to 2
//!   s asks all voters whether they would vote for it, and raises its term only if a majority would
//!   (`election.rs`).
//! - Check-quorum: a leader that has not heard from a quorum for 2 s (twice `election_timeout`)
//!   rejects writes and stops sending heartbeats (`cluster.rs`).
//! - Transfer: the leader pauses proposals, waits for the target to catch up and tells it to start
//!   an election (`transfer.rs`). A node that is stopping transfers leadership first.
//!
//! A member whose disk was reverted to an older copy is caught up again (openraft's
//! `loosen-follower-log-revert`).

mod applied;
mod backup;
mod batch;
mod clean_shutdown;
mod cluster;
#[cfg(test)]
mod conformance;
mod dir;
mod disk_space;
mod election;
mod error;
mod forward;
mod handle;
mod housekeeping;
mod hub;
mod leadership;
mod leases;
mod local_copy;
mod log_storage;
mod membership;
mod mirror;
mod open;
mod options;
mod proposer;
#[expect(clippy::result_large_err, reason = "openraft defines the errors of its calls")]
mod raft_network;
mod read_index;
mod recovery;
mod snapshots;
mod stall;
mod state_machine;
mod status;
mod store;
mod transfer;
mod transport;
mod wal;
mod watch;

pub use backup::{BackupInfo, backup_rows, restore_backup, restore_backup_as, verify_backup};
pub use error::{BackupError, Error, OpenError};
pub use hub::WatchBatch;
pub use leadership::{Leadership, MemberStatus, SnapshotProgress};
pub use mirror::{Mirror, Upstream};
pub use options::Options;
pub use recovery::{Inspection, RecoverInfo, inspect, recover};
pub use smr_state::{
    CmpOp, Command, Compare, Event, EventKind, KeyRange, KeyValue, Lease, LeaseId, Op, OpResponse,
    Put, RangeOutcome, RangeQuery, Refusal, Response, Revision, Sort, SortOrder, SortTarget,
    Target, Txn, TxnOutcome,
};
pub use status::StoreStatus;
pub use store::Store;
pub use transport::{Member, NoPeers, NotSent, Rpc, RpcKind, Transport, TransportError};
pub use watch::Watch;

/// The ID of a cluster member: small, stable and never reused.
pub type NodeId = u64;
