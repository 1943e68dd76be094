//! Errors of commands and reads.

use serde::{Deserialize, Serialize};

use crate::{LeaseId, Revision};

/// The reason a command or read was rejected. The keyspace is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The requested revision has been compacted.
    #[error("revision `{requested}` is compacted, history starts at revision `{compacted}`")]
    Compacted {
        /// Requested revision.
        requested: Revision,
        /// Newest revision that was compacted away; reads at it still work.
        compacted: Revision,
    },
    /// The requested revision is newer than the current one.
    #[error("revision `{requested}` is in the future, current revision is `{current}`")]
    FutureRevision {
        /// Requested revision.
        requested: Revision,
        /// Current revision.
        current: Revision,
    },
    /// A key is empty.
    #[error("key is empty")]
    EmptyKey,
    /// A key is too long.
    #[error("key is `{bytes}` bytes long, at most `{limit}` are allowed")]
    KeyTooLong {
        /// Length in bytes.
        bytes: usize,
        /// Maximum length in bytes.
        limit: usize,
    },
    /// The transaction is too large.
    #[error("transaction has `{bytes}` bytes, at most `{limit}` are allowed")]
    TooLarge {
        /// Total size of keys and values in bytes.
        bytes: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// The transaction has too many operations or compares.
    #[error("transaction has `{count}` operations or compares, at most `{limit}` are allowed")]
    TooManyOps {
        /// Number of operations or compares.
        count: usize,
        /// Maximum number.
        limit: usize,
    },
    /// A transaction writes a key twice, or writes and deletes it.
    #[error("key `{key}` is changed twice in one transaction")]
    DuplicateKey {
        /// The key.
        key: String,
    },
    /// A put that keeps the value or lease refers to a missing key.
    #[error("key `{key}` does not exist")]
    KeyNotFound {
        /// The key.
        key: String,
    },
    /// The lease is unknown, expired or revoked.
    #[error("lease `{lease}` does not exist")]
    LeaseNotFound {
        /// The lease.
        lease: LeaseId,
    },
    /// A lease with this ID already exists.
    #[error("lease `{lease}` already exists")]
    LeaseExists {
        /// The lease.
        lease: LeaseId,
    },
    /// The lease TTL is zero or above the limit.
    #[error("lease TTL must be between 1 and `{limit}` seconds")]
    LeaseTtl {
        /// Maximum TTL in seconds.
        limit: u64,
    },
}

/// An error from a read or command: a rejection or a storage failure.
#[derive(Debug, thiserror::Error)]
pub enum Error<E: std::error::Error + 'static> {
    /// The request was rejected.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The underlying storage failed.
    #[error("cannot read the stored keyspace")]
    View {
        /// The storage error.
        source: E,
    },
    /// A stored record cannot be decoded.
    #[error("stored record `{key}` is corrupt")]
    Corrupt {
        /// Storage key of the record, printable form.
        key: String,
    },
}
