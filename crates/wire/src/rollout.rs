//! Rollout status and definition history.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, ReplicaState, Rollout};

/// Rollout status and history of one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutView {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The object.
    pub key: ObjectKey,
    /// Generation of the stored definition.
    pub generation: u64,
    /// The current or most recent rollout; absent if there has been none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// The replicas, in order of their index.
    pub replicas: Vec<RolloutReplica>,
    /// Definitions that are kept, newest first.
    pub history: Vec<HistoryEntry>,
}

/// One replica in a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutReplica {
    /// Generated name.
    pub name: String,
    /// Index of the replica, from 1.
    pub index: u32,
    /// Name of its assigned node; empty if no node is eligible.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Generation it should run.
    pub wanted: u64,
    /// Generation that its node reports; 0 before the first report.
    pub generation: u64,
    /// Its lifecycle state.
    pub state: ReplicaState,
    /// Whether it is ready.
    pub ready: bool,
}

/// One kept definition of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    /// Its generation, as accepted by `undo --to`.
    pub generation: u64,
    /// When it was applied.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Name of the user who applied it; empty if unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Paths of the changed fields; empty for the oldest entry.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether this is the current definition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub current: bool,
}

/// An action on a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RolloutAction {
    /// Stop updating further replicas.
    Pause,
    /// Continue a paused rollout.
    Resume,
    /// Accept the canary and update all replicas.
    Promote,
    /// Roll back to a previous definition.
    Undo,
}

impl RolloutAction {
    /// All actions.
    pub const ALL: [Self; 4] = [Self::Pause, Self::Resume, Self::Promote, Self::Undo];

    /// Returns the name used in URL paths.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Promote => "promote",
            Self::Undo => "undo",
        }
    }
}

/// Parameters of a rollout action.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RolloutQuery {
    /// Target generation for `undo`; the previous one when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}

/// The result of a rollout action.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutResponse {
    /// The resulting revision.
    pub revision: u64,
    /// The resulting generation of the definition; `undo` creates a new one.
    pub generation: u64,
    /// The resulting rollout. After `undo`, which starts a new rollout, it is present only if a
    /// user had paused the previous one; the new one is then paused too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}
