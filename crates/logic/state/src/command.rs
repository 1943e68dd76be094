//! The commands stored in the Raft log. Every change to the keyspace is one of them.

use serde::{Deserialize, Serialize};

use crate::{Lease, LeaseId, Refusal, Revision, Txn, TxnOutcome};

/// A change to the keyspace. Add new variants at the end: the encoding uses the variant index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Runs a transaction.
    Txn(Txn),
    /// Creates a lease.
    GrantLease {
        /// Requested lease ID; 0 assigns one automatically.
        id: LeaseId,
        /// TTL in seconds.
        ttl_seconds: u64,
    },
    /// Renews a lease, resetting its TTL.
    KeepAlive {
        /// The lease.
        id: LeaseId,
    },
    /// Revokes a lease and deletes its keys.
    RevokeLease {
        /// The lease.
        id: LeaseId,
    },
    /// Revokes an expired lease, unless it has since been renewed or removed.
    ExpireLease {
        /// The lease.
        id: LeaseId,
        /// The value of [`Lease::renewals`] when the expiry was detected.
        renewals: u64,
    },
    /// Drops history up to and including a revision.
    Compact {
        /// Newest revision to drop.
        revision: Revision,
    },
}

/// The response to an accepted command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Response to [`Command::Txn`].
    Txn(TxnOutcome),
    /// Response to a grant or renewal: the updated lease.
    Lease(Lease),
    /// Response to any other command.
    Done {
        /// Revision of the keyspace after the command.
        revision: Revision,
    },
}

/// The result of a command. A rejected command changes nothing.
pub type CommandResult = Result<Response, Refusal>;
