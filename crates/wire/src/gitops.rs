//! GitOps: what a repository says, what the cluster has, and what was done about it.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, Reason};

use crate::FieldChange;

/// What is known of the repository of one `gitops` object. The leader writes it; every node has it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GitopsStatus {
    /// Where it stands.
    pub state: GitopsState,
    /// Since when.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Why it does not go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Mistakes in the definitions: file, line, field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mistakes: Vec<String>,
    /// What is said of the files and changes nothing: fields without a meaning here, and the like. The first 20.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The branch that is followed; empty for a tag or a commit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub branch: String,
    /// The newest commit that was fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<GitCommit>,
    /// The last sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub synced: Option<GitopsSync>,
    /// Syncs before it, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<GitopsSync>,
    /// The objects of the repository beside those of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<GitopsObject>,
    /// When the repository was asked last.
    #[schemars(with = "Option<String>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub polled: Option<Timestamp>,
    /// When it is asked again.
    #[schemars(with = "Option<String>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_poll: Option<Timestamp>,
    /// Generation of the definition that this is about.
    #[serde(skip_serializing_if = "is_none")]
    pub generation: u64,
    /// Failures in a row.
    #[serde(skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// The key that the SSH server has shown first.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_key: String,
    /// The address that is meant by `host_key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn is_none(generation: &u64) -> bool {
    *generation == 0
}

/// Where a `gitops` object stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GitopsState {
    /// Nothing was asked yet.
    #[default]
    Created,
    /// The repository is being asked.
    Cloning,
    /// What it says is being applied.
    Syncing,
    /// The cluster has what the repository says.
    #[serde(rename = "insync")]
    InSync,
    /// The cluster differs from the repository, or was never synced.
    Drifted,
    /// The repository cannot be read.
    GitInvalid,
    /// Its definitions cannot be applied.
    DefinitionsInvalid,
    /// What belongs to it is being removed.
    PendingDelete,
}

impl GitopsState {
    /// The name that tables and events have.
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

    /// Whether something is wrong that somebody has to look at.
    pub fn is_trouble(self) -> bool {
        matches!(self, Self::GitInvalid | Self::DefinitionsInvalid)
    }

    /// Whether this state with this reason usually ends by itself: the server is busy, slow or unreachable.
    pub fn is_transient(self, reason: &Reason) -> bool {
        self == Self::GitInvalid && matches!(reason.code.as_str(), "Unreachable" | "TimedOut")
    }
}

/// One commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GitCommit {
    /// Its id.
    pub id: String,
    /// Who wrote it.
    pub author: String,
    /// When.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// The first line of its message.
    pub subject: String,
}

impl GitCommit {
    /// The begin of its id, as people write it.
    pub fn short(&self) -> &str {
        self.id.get(..7).unwrap_or(&self.id)
    }
}

/// One time that a repository became what is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GitopsSync {
    /// What was applied.
    pub commit: GitCommit,
    /// When.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Who asked for it; empty when it happened by itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Objects that were made.
    pub created: u32,
    /// Objects that were changed.
    pub changed: u32,
    /// Objects that were removed.
    pub removed: u32,
    /// Generation of the `gitops` object that it was made by; 0 in what older versions wrote.
    #[serde(skip_serializing_if = "is_none")]
    pub generation: u64,
}

/// One object of a repository.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsObject {
    /// The object.
    pub key: ObjectKey,
    /// The file that defines it, from the top of the repository; empty when none does any more.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// How the cluster's object compares.
    pub state: GitopsObjectState,
    /// More about that.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// What a sync would change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
}

/// How an object of the cluster compares with the repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GitopsObjectState {
    /// It is the same.
    Synced,
    /// The cluster does not have it.
    Missing,
    /// It differs.
    Drifted,
    /// The repository does not have it any more; a sync removes it.
    Extra,
    /// The repository does not have it any more, and it stays.
    Kept,
    /// It belongs to something else.
    NotOwner,
}

impl GitopsObjectState {
    /// The name that tables have.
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

/// A `gitops` object with everything that is known of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitopsView {
    /// The object.
    pub key: ObjectKey,
    /// Address of the repository.
    pub repository: String,
    /// Branch, tag or commit, as the definition has it.
    pub revision: String,
    /// Directory in the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// Whether changes are applied without being asked for.
    pub automatic_sync: bool,
    /// Replicas of its objects that are ready.
    pub ready: u32,
    /// Replicas that its objects are to have.
    pub replicas: u32,
    /// What was asked for and is not done yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requested: Vec<GitopsAction>,
    /// How the repository and the cluster compare.
    pub status: GitopsStatus,
}

/// Every `gitops` object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsList {
    /// Revision of the keyspace this is of.
    pub revision: u64,
    /// Whether it was answered from the node's own copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// In order of their keys.
    pub items: Vec<GitopsView>,
}

/// Objects with this label and the value `false` stay when their repository, or its `gitops` object, is gone.
pub const PRUNE_LABEL: &str = "simplecontainer.io/prune";

/// What can be asked of a `gitops` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GitopsAction {
    /// Look for a new commit now.
    Refresh,
    /// Look for a new commit and apply it.
    Sync,
}

impl GitopsAction {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Refresh, Self::Sync];

    /// The word for it in addresses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refresh => "refresh",
            Self::Sync => "sync",
        }
    }
}

/// An action that was asked for and is not done yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsRequest {
    /// Who asks.
    pub by: String,
    /// When.
    #[schemars(with = "String")]
    pub time: Timestamp,
}

/// The answer to an action: it will be done once the keyspace is past this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsRequested {
    /// Revision of the request.
    pub revision: u64,
}

/// A change to be committed to the repository.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsCommit {
    /// The object whose definition is to be changed.
    pub object: ObjectKey,
    /// What to change: a merge patch (RFC 7396) of its definition.
    pub patch: serde_json::Value,
    /// Message of the commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// What was committed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GitopsCommitted {
    /// The new commit.
    pub commit: GitCommit,
    /// The file that was changed.
    pub file: String,
}
