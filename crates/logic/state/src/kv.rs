//! The data model of the keyspace: key-value pairs, events and leases.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A global, gapless sequence number of keyspace changes. An empty keyspace is at revision 1.
pub type Revision = u64;

/// A lease ID; 0 means no lease.
pub type LeaseId = u64;

/// One key with its value at some revision.
#[derive(Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key, a UTF-8 path such as `/smr/object/...`.
    pub key: String,
    /// The value, opaque to the keyspace.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Revision at which the key was most recently created.
    pub create_revision: Revision,
    /// Revision of the last change of the key.
    pub mod_revision: Revision,
    /// Number of writes since creation; 1 on creation, 0 in delete events.
    pub version: u64,
    /// The lease the key is attached to, or 0.
    pub lease: LeaseId,
}

/// Prints only the length of the value, which may be a plaintext or encrypted secret.
impl fmt::Debug for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyValue")
            .field("key", &self.key)
            .field("value_bytes", &self.value.len())
            .field("create_revision", &self.create_revision)
            .field("mod_revision", &self.mod_revision)
            .field("version", &self.version)
            .field("lease", &self.lease)
            .finish()
    }
}

/// Whether a key was written or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EventKind {
    /// The key was created or its value replaced.
    Put,
    /// The key was deleted, explicitly or because its lease ended.
    Delete,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The type of change.
    pub kind: EventKind,
    /// The key after the change. In a delete only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The key before the change, absent when it did not exist.
    pub prev: Option<KeyValue>,
}

/// A lease. Keys attached to it are deleted when it is revoked or expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Lease ID, never 0.
    pub id: LeaseId,
    /// TTL in seconds, counted from the grant or the latest renewal.
    pub ttl_seconds: u64,
    /// Number of renewals. An expiry command carries the count it observed, so a renewal that is
    /// committed first cancels it.
    pub renewals: u64,
}
