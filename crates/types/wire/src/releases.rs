//! The releases of projects, and the verdicts that a wait asks for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, Release, ReleaseStatus, ReplicaKey, RolloutState};

/// The release that a project has after an apply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppliedRelease {
    /// The project's group.
    pub group: String,
    /// The number of the release.
    pub number: u64,
    /// The objects that are removed once it is ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub orphans: Vec<ObjectKey>,
}

impl AppliedRelease {
    /// Summarizes the release of a group.
    pub fn new(group: &str, release: &Release) -> Self {
        let orphans = release.orphans.iter().map(|orphan| orphan.key.clone()).collect();
        Self { group: group.to_owned(), number: release.number, orphans }
    }
}

/// A Compose project with its releases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectView {
    /// Its name.
    pub name: String,
    /// Its group.
    pub group: String,
    /// Its objects.
    pub objects: Vec<ObjectKey>,
    /// Its last releases, newest first. Older versions recorded none.
    pub releases: Vec<Release>,
}

/// What a client waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VerdictRequest {
    /// Whole services.
    pub services: Vec<AwaitedService>,
    /// Single replicas, at whichever generation they have.
    pub replicas: Vec<ReplicaKey>,
    /// The releases that the services belong to.
    pub releases: Vec<AppliedRelease>,
    /// The revision of the previous answer. The node then waits a moment for a newer verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

/// A service in a wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AwaitedService {
    /// The `containers` object.
    pub key: ObjectKey,
    /// The generation that the client has stored; 0 for whichever is current.
    pub generation: u64,
}

/// The answer to a [`VerdictRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VerdictList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether the leader stores verdicts. It does not while a member is older.
    pub is_judged: bool,
    /// One for each service, and then one for each replica.
    pub items: Vec<ServiceVerdict>,
    /// The objects that the releases have yet to remove.
    pub orphans: Vec<ObjectKey>,
}

/// The verdict on a service or on one of its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceVerdict {
    /// The `containers` object.
    pub key: ObjectKey,
    /// The verdict.
    pub status: ReleaseStatus,
    /// The state of its last rollout, if it has had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutState>,
    /// How long its containers must stay up. Absent if they have a readiness check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor_millis: Option<u64>,
    /// For a replica, how often it has exited. A change shows a crash between two answers.
    #[serde(default)]
    pub restarts: u32,
}
