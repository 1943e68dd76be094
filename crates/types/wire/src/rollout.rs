//! Rollout status and definition history.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, ReplicaState, Rollout};

use crate::{FieldChange, Warning};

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
    /// The leader's verdict on `generation`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<smr_model::ReleaseStatus>,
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
    /// Whether it only scales or restarts the replicas of its predecessor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
    /// How its rollout ended; absent while it is in progress, and if it was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<ReleaseOutcome>,
    /// If a rollback stored it, the generation that it is a copy of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
}

/// How the rollout of a generation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseOutcome {
    /// Its replicas became ready.
    Completed,
    /// Its replicas crashed or did not become ready.
    Failed,
    /// Another generation replaced it before its rollout ended.
    Superseded,
    /// A user rolled it back.
    RolledBack,
}

impl ReleaseOutcome {
    /// Returns the name used in tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Superseded => "superseded",
            Self::RolledBack => "rolled back",
        }
    }
}

/// An action on a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RolloutAction {
    /// Stop updating further replicas.
    Pause,
    /// Continue a paused rollout.
    Resume,
    /// Like `resume`, and replace members even while others of their set are not ready.
    Force,
    /// Accept the canary and update all replicas.
    Promote,
    /// Roll back to a previous definition.
    Undo,
}

impl RolloutAction {
    /// All actions.
    pub const ALL: [Self; 5] = [Self::Pause, Self::Resume, Self::Force, Self::Promote, Self::Undo];

    /// Returns the name used in URL paths.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Force => "force",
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
    /// Notes on what `undo` did not roll back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// A request to return objects to an earlier release. All of them change, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RollbackRequest {
    /// The `containers` objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<ObjectKey>,
    /// Projects or groups, each standing for the objects that its last apply changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<String>,
    /// The generation of a single object to return to, or the release of a single project; the last good
    /// release when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// Only report what would change.
    pub dry_run: bool,
    /// The revision of a dry run. The request fails if one of the objects has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The result of a rollback.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RollbackResponse {
    /// The resulting revision.
    pub revision: u64,
    /// The objects that were rolled back. Those that already were are left out.
    pub results: Vec<RollbackResult>,
    /// The release that this makes in each Compose project.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<crate::AppliedRelease>,
    /// What changes in the services of those projects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<crate::ChangedService>,
    /// What the objects have now, and lack in the generations that they return to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<crate::Loss>,
    /// Notes on what was not rolled back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// The rollback of one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackResult {
    /// The object.
    pub key: ObjectKey,
    /// The generation that it returns to.
    pub restores: u64,
    /// The new generation, which is a copy of that one.
    pub generation: u64,
    /// The fields, images and referenced objects that change. Confidential values are masked.
    pub changes: Vec<FieldChange>,
}

/// The result of erasing the earlier versions of a secret, configuration or resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PurgeResponse {
    /// The resulting revision.
    pub revision: u64,
    /// The number of erased versions.
    pub versions: u64,
}
