//! The release of a Compose project, and the leader's verdict on it and on each generation.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ObjectKey, Owner, ReplicaState, ReplicaStatus, Rollout, RolloutState};

/// How far a generation or a release has got.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseState {
    /// Some replicas are not ready yet.
    #[default]
    Progressing,
    /// All replicas are ready, but not yet for their monitor time.
    Monitoring,
    /// All replicas are ready, have completed, or were stopped by a user.
    Ready,
    /// The canary replicas wait for `promote`.
    Canary,
    /// A user has paused the rollout.
    Paused,
    /// It will not become ready without a user.
    Failed,
    /// A user or the leader has returned to an earlier release.
    RolledBack,
    /// Another release replaced it before it was ready.
    Superseded,
    /// The service was removed.
    Removed,
}

impl ReleaseState {
    /// Returns the name used in messages and tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Progressing => "progressing",
            Self::Monitoring => "monitoring",
            Self::Ready => "ready",
            Self::Canary => "canary",
            Self::Paused => "paused",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Superseded => "superseded",
            Self::Removed => "removed",
        }
    }

    /// Returns whether all replicas are ready, for however long.
    pub fn is_up(self) -> bool {
        matches!(self, Self::Monitoring | Self::Ready)
    }
}

/// A state with its explanation.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
pub struct ReleaseStatus {
    /// The state.
    pub state: ReleaseState,
    /// What it waits for, or why it has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl ReleaseStatus {
    /// Creates a status.
    pub fn new(state: ReleaseState, message: impl Into<String>) -> Self {
        Self { state, message: message.into() }
    }
}

impl From<ReleaseState> for ReleaseStatus {
    fn from(state: ReleaseState) -> Self {
        Self { state, message: String::new() }
    }
}

/// The leader's verdict on the current generation of a service. A generation without one is
/// progressing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GenerationStatus {
    /// Uid of the service.
    pub uid: String,
    /// The generation that was judged.
    pub generation: u64,
    /// The verdict. It follows the replicas, also after they have been ready.
    pub status: ReleaseStatus,
    /// The newest generation of which a replica has been ready; 0 if none has.
    pub last_started: u64,
    /// The newest generation that has succeeded as a whole; 0 if none has.
    pub last_ready: u64,
}

impl GenerationStatus {
    /// Returns the status that a generation has while `stored` is the leader's last word on its service.
    pub fn implied(stored: Option<&Self>, uid: &str, generation: u64) -> Self {
        let mut status = stored.filter(|stored| stored.uid == uid).cloned().unwrap_or_default();
        if status.generation != generation {
            status.status = ReleaseStatus::default();
        }
        Self { uid: uid.to_owned(), generation, ..status }
    }
}

/// What one apply has released. The apply stores it with its objects, and the leader carries it out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "Release")]
pub struct ProjectRelease {
    /// Counts the releases of the project, from 1.
    pub number: u64,
    /// When it was applied.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Who applied it.
    pub by: String,
    /// The Git commit of its files, if that is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The name of the project's backup that was made just before it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup: String,
    /// The generation of each service and step, by name.
    pub services: BTreeMap<String, u64>,
    /// Those of `services` that are `pre_start` steps.
    pub steps: BTreeSet<String>,
    /// Those of `services` that must become ready: changed by this apply, or by unfinished earlier ones.
    pub changed: BTreeSet<String>,
    /// Those of `changed` that have no earlier release to return to.
    pub created: BTreeSet<String>,
    /// The services whose new generation must not start yet, by name.
    pub gates: BTreeMap<String, Gate>,
    /// The objects that have left the project, and are removed once the release is ready.
    pub orphans: Vec<Orphan>,
    /// Whether the leader has seen it.
    pub is_started: bool,
    /// The leader's verdict. Once it is ready, it stays so.
    pub status: ReleaseStatus,
    /// If it is a rollback: the release that it returns to, or 0 if that is not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    /// The rollbacks between it and the next apply, oldest first. The API lists them as releases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub rollbacks: Vec<ProjectRelease>,
}

/// What the new generation of a service waits for. The leader deletes a gate to open it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Gate {
    /// Whether all steps of the release must have succeeded.
    pub awaits_steps: bool,
    /// Whether it is a step or a migration, whose previous run must not be cut off.
    pub awaits_previous_run: bool,
    /// The services whose new generation must be ready, and the steps that must have succeeded.
    pub after: BTreeSet<String>,
    /// Why it has failed after taking an orphan's place. It then has no replicas until the next apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// An object that a release removes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Orphan {
    /// The object.
    pub key: ObjectKey,
    /// Its uid. An object that is created again under this key is not removed.
    pub uid: String,
    /// Its owner. An object that another owner takes over is not removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// The services that need its volume or host port.
    #[serde(default)]
    pub successors: BTreeSet<String>,
    /// Whether it has made way for them, and has no replicas.
    #[serde(default)]
    pub is_displaced: bool,
}

impl Orphan {
    /// Returns the service that it was renamed to: its only successor.
    pub fn new_name(&self) -> Option<&String> {
        self.successors.first().filter(|_| self.successors.len() == 1)
    }
}

impl ProjectRelease {
    /// Returns its last rollback, or else the release itself.
    pub fn latest(&self) -> &Self {
        self.rollbacks.last().unwrap_or(self)
    }

    /// Returns whether the leader still has something to hold back or to remove.
    pub fn is_pending(&self) -> bool {
        !self.gates.is_empty() || !self.orphans.is_empty()
    }
}

impl Rollout {
    /// Returns the verdict on generation `to`, if the rollout has stopped short of it.
    pub fn stopped_as(&self) -> Option<ReleaseState> {
        match self.state {
            RolloutState::Updating | RolloutState::Completed => None,
            RolloutState::RollingBack | RolloutState::RolledBack => Some(ReleaseState::RolledBack),
            RolloutState::Canary => Some(ReleaseState::Canary),
            RolloutState::Paused if self.failed.is_empty() => Some(ReleaseState::Paused),
            RolloutState::Paused => Some(ReleaseState::Failed),
        }
    }

    /// Returns whether failures have paused it.
    pub fn has_failed(&self) -> bool {
        self.stopped_as() == Some(ReleaseState::Failed)
    }
}

impl ReplicaStatus {
    /// Returns whether clients may get an answer from it, or from its previous container.
    pub fn may_serve(&self) -> bool {
        let has_failed_at_create = self.state == ReplicaState::DaemonFailure
            && self.engine_state == Some(crate::EngineState::Running);
        self.ready || !self.serving.is_empty() || has_failed_at_create
    }

    /// Returns whether a route that has worked now leads to a port that has yet to accept a connection.
    pub fn has_unconfirmed_route(&self) -> bool {
        let mut open = self.open_routes.iter();
        open.any(|(route, port)| self.route_ports.get(route).is_some_and(|now| now != port))
    }
}
