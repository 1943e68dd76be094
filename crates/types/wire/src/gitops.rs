//! GitOps: repository status, drift and syncs.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, Reason, ReasonCode};

use crate::{FieldChange, Loss};

/// Status of a `gitops` object's repository. Written by the leader and replicated to all nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GitopsStatus {
    /// Current state.
    pub state: GitopsState,
    /// Time of the last state change.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Why it cannot proceed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Errors in the definitions, with file, line and field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mistakes: Vec<String>,
    /// The first 20 informational notes about the files, such as fields that have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The tracked branch; empty for a tag or a commit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub branch: String,
    /// The newest commit that was fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<GitCommit>,
    /// The last sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub synced: Option<GitopsSync>,
    /// Earlier syncs, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<GitopsSync>,
    /// The repository's objects, compared with those in the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<GitopsObject>,
    /// Time of the last poll.
    #[schemars(with = "Option<String>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub polled: Option<Timestamp>,
    /// Time of the next poll.
    #[schemars(with = "Option<String>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_poll: Option<Timestamp>,
    /// Generation of the definition that this status describes.
    #[serde(skip_serializing_if = "is_none")]
    pub generation: u64,
    /// Number of consecutive failures.
    #[serde(skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// The SSH host key seen on first use.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_key: String,
    /// The repository URL that `host_key` belongs to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn is_none(generation: &u64) -> bool {
    *generation == 0
}

/// State of a `gitops` object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GitopsState {
    /// The repository has not been fetched yet.
    #[default]
    Created,
    /// The repository is being fetched.
    Cloning,
    /// Its definitions are being applied.
    Syncing,
    /// The cluster matches the repository.
    #[serde(rename = "insync")]
    InSync,
    /// The cluster differs from the repository, or was never synced.
    Drifted,
    /// The repository cannot be read.
    GitInvalid,
    /// Its definitions cannot be applied.
    DefinitionsInvalid,
    /// Its objects are being removed.
    PendingDelete,
}

impl GitopsState {
    /// Returns the name used in tables and events.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Cloning => "cloning",
            Self::Syncing => "syncing",
            Self::InSync => "insync",
            Self::Drifted => "drifted",
            Self::GitInvalid => "git_invalid",
            Self::DefinitionsInvalid => "definitions_invalid",
            Self::PendingDelete => "pending_delete",
        }
    }

    /// Returns whether the state indicates a problem that needs attention.
    pub fn needs_attention(self) -> bool {
        matches!(self, Self::GitInvalid | Self::DefinitionsInvalid)
    }

    /// Returns whether the failure usually resolves by itself: the server is busy, slow or
    /// unreachable.
    pub fn is_transient(self, reason: &Reason) -> bool {
        self == Self::GitInvalid
            && matches!(reason.code, ReasonCode::Unreachable | ReasonCode::TimedOut)
    }
}

/// One commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GitCommit {
    /// Its id.
    pub id: String,
    /// Its author.
    pub author: String,
    /// Time of the commit.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// The first line of its message.
    pub subject: String,
}

impl GitCommit {
    /// Returns the abbreviated commit id.
    pub fn short(&self) -> &str {
        self.id.get(..7).unwrap_or(&self.id)
    }
}

/// One sync of a repository to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GitopsSync {
    /// The applied commit.
    pub commit: GitCommit,
    /// Time of the sync.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Name of the user who requested it; empty for an automatic sync.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Number of objects created.
    pub created: u32,
    /// Number of objects changed.
    pub changed: u32,
    /// Number of objects removed.
    pub removed: u32,
    /// What it took away; the first 20.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
    /// Generation of the `gitops` object at the time of the sync; 0 in records from older versions.
    #[serde(skip_serializing_if = "is_none")]
    pub generation: u64,
}

/// One object of a repository.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsObject {
    /// The object.
    pub key: ObjectKey,
    /// The defining file, relative to the repository root; empty if no file defines it any more.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// How the cluster's object compares.
    pub state: GitopsObjectState,
    /// Human-readable details.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The changes that a sync would make.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
    /// What a sync would take away from it; the first 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}

/// How an object of the cluster compares with the repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GitopsObjectState {
    /// It matches the repository.
    Synced,
    /// The cluster does not have it.
    Missing,
    /// It differs.
    Drifted,
    /// It is no longer in the repository; a sync removes it.
    Extra,
    /// It is no longer in the repository, but is not pruned.
    Kept,
    /// It has another owner.
    NotOwner,
}

impl GitopsObjectState {
    /// Returns the name used in tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Synced => "synced",
            Self::Missing => "missing",
            Self::Drifted => "drifted",
            Self::Extra => "extra",
            Self::Kept => "kept",
            Self::NotOwner => "not_owner",
        }
    }
}

/// A `gitops` object with its status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitopsView {
    /// The object.
    pub key: ObjectKey,
    /// URL of the repository.
    pub repository: String,
    /// Branch, tag or commit, as given in the definition.
    pub revision: String,
    /// Directory in the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// Whether changes are applied automatically.
    pub automatic_sync: bool,
    /// Number of replicas of its objects that work now.
    pub ready: u32,
    /// Number of replicas of its objects that are meant to run.
    pub replicas: u32,
    /// Pending requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requested: Vec<GitopsAction>,
    /// How the repository and the cluster compare.
    pub status: GitopsStatus,
}

/// A list of `gitops` objects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The objects, in key order.
    pub items: Vec<GitopsView>,
}

/// Label that, when set to `false`, keeps an object after it leaves its repository or its `gitops`
/// object is deleted.
pub const PRUNE_LABEL: &str = "simplecontainer.io/prune";

/// An action that can be requested on a `gitops` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GitopsAction {
    /// Fetch the repository now.
    Refresh,
    /// Fetch the repository and apply it.
    Sync,
}

impl GitopsAction {
    /// All actions.
    pub const ALL: [Self; 2] = [Self::Refresh, Self::Sync];

    /// Returns the name used in URL paths.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refresh => "refresh",
            Self::Sync => "sync",
        }
    }
}

/// A pending request for an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsRequest {
    /// Name of the requesting user.
    pub by: String,
    /// Time of the request.
    #[schemars(with = "String")]
    pub time: Timestamp,
}

/// The response to an action request, which the leader processes asynchronously after this
/// revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsRequested {
    /// Revision of the request.
    pub revision: u64,
}

/// A change to be committed to the repository.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsCommit {
    /// The object whose definition to change.
    pub object: ObjectKey,
    /// A merge patch (RFC 7396) for its definition.
    pub patch: serde_json::Value,
    /// Message of the commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The result of a commit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsCommitted {
    /// The new commit.
    pub commit: GitCommit,
    /// The file that was changed.
    pub file: String,
}
