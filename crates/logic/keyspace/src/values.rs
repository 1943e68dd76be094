//! Stored values that are part of neither the model nor the API.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::ObjectKey;
use smr_state::Revision;

/// The Compose project that has a group.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectName {
    /// The project's name.
    pub name: String,
    /// Its objects.
    pub objects: BTreeSet<ObjectKey>,
    /// The places that it was applied from, oldest first. An unknown one is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<String>,
}

/// A node's progress in applying its peers' WireGuard keys.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct KeysApplied {
    /// The revision up to which it has applied them.
    pub revision: Revision,
}

/// A request to rotate a node's WireGuard key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RotationRequest {
    /// Name of the user who asked.
    pub by: String,
}

/// Tombstone of a removed member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemovedMember {
    /// Its id, which is never used again.
    pub id: u64,
    /// Its name, which may be reused.
    pub name: String,
    /// Id of its public key.
    #[serde(default)]
    pub key_id: String,
    /// When it was removed.
    pub at: Timestamp,
    /// Name of the user who removed it.
    pub by: String,
}
