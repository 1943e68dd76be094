//! The releases of projects, and the verdicts that a wait asks for.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{
    ObjectKey, ProjectRelease, ReleaseState, ReleaseStatus, ReplicaKey, ReplicaStatus,
    RolloutState, Serving,
};

/// The release that a project has after an apply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppliedRelease {
    /// The project's group.
    pub group: String,
    /// The number of the release.
    pub number: u64,
    /// If it is a rollback: the release that it returns to, or 0 if that is not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
    /// The names of its `pre_start` steps.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub steps: BTreeSet<String>,
    /// The objects that are removed once it is ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub orphans: Vec<ObjectKey>,
    /// By service, the steps and services that its new generation waits for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waits: BTreeMap<String, BTreeSet<String>>,
    /// By service, the orphans that stop just before it starts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<String, Vec<ObjectKey>>,
    /// The directories, as the file has them, that become a new volume without any files.
    #[serde(rename = "emptyDirectories", skip_serializing_if = "BTreeSet::is_empty")]
    pub empty_directories: BTreeSet<String>,
}

impl AppliedRelease {
    /// Summarizes the release of a group.
    pub fn new(group: &str, release: &ProjectRelease) -> Self {
        let mut applied = Self {
            group: group.to_owned(),
            number: release.number,
            restores: release.restores,
            steps: release.steps.clone(),
            ..Self::default()
        };

        for (name, gate) in release.gates.iter().filter(|it| release.services.contains_key(it.0)) {
            let steps = release.steps.iter().filter(|_| gate.awaits_steps);
            for awaited in steps.chain(&gate.after) {
                applied.waits.entry(name.clone()).or_default().insert(awaited.clone());
            }
        }

        for orphan in &release.orphans {
            applied.orphans.push(orphan.key.clone());
            for name in orphan.successors.iter().filter(|_| !orphan.is_displaced) {
                applied.stops.entry(name.clone()).or_default().push(orphan.key.clone());
            }
        }
        applied
    }
}

/// The Compose projects of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectList {
    /// The newest release of each.
    pub items: Vec<AppliedRelease>,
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
    pub releases: Vec<ProjectRelease>,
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
    /// Deleted objects, whose containers, networks and volumes have to go.
    pub removals: Vec<AwaitedRemoval>,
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
    /// Whether its removal fails the wait. Some jobs remove themselves.
    #[serde(default, rename = "required")]
    pub is_required: bool,
}

/// A deleted object in a wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AwaitedRemoval {
    /// The object.
    pub key: ObjectKey,
    /// The revision in the response to its deletion.
    pub revision: u64,
}

/// The verdict on one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectVerdict {
    /// The object.
    pub key: ObjectKey,
    /// The verdict.
    pub status: ReleaseStatus,
}

/// The answer to a [`VerdictRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VerdictList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Always true. A client of 0.6 takes its absence for a leader that stores no verdicts.
    pub is_judged: bool,
    /// One for each service, and then one for each replica.
    pub items: Vec<ServiceVerdict>,
    /// The objects that the releases have yet to remove.
    pub orphans: Vec<ObjectKey>,
    /// One for each replica, network or volume that a node still has of the `removals`, and for each
    /// replica beyond the count of a service that is up. Nodes that are down do not count.
    pub leftovers: Vec<ObjectVerdict>,
    /// The replicas that have to go, but whose node is down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<UnreachableReplica>,
}

/// A replica that is no longer wanted, and may still run on a node that is down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnreachableReplica {
    /// The replica.
    pub key: ReplicaKey,
    /// The name of its node.
    pub node: String,
    /// Whether it has data there.
    pub has_data: bool,
}

impl std::fmt::Display for UnreachableReplica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} is down, and stops `{}` when it returns", self.node, self.key)
    }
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
    /// While the verdict is that all replicas are ready, those that do not work now. A node of 0.6 does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<Vec<BrokenReplica>>,
}

/// A replica that has become ready, and does not work now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BrokenReplica {
    /// The replica.
    pub key: ReplicaKey,
    /// What is wrong.
    pub reason: smr_model::Reason,
}

impl ServiceVerdict {
    /// Creates a verdict that says nothing about the present state yet.
    pub fn new(key: ObjectKey, status: ReleaseStatus) -> Self {
        Self { key, status, rollout: None, monitor_millis: None, restarts: 0, broken: None }
    }

    /// Adds whether the replicas work now. The wait continues while one is still starting.
    pub fn add_present_state<'a>(
        &mut self,
        replicas: impl IntoIterator<Item = &'a ReplicaStatus>,
        now: Timestamp,
    ) {
        let broken = self.broken.insert(Vec::new());
        if !self.status.state.is_up() {
            return;
        }

        for replica in replicas {
            match replica.serving_state(now) {
                Serving::Yes | Serving::Finished | Serving::Stopped => {}
                Serving::Starting | Serving::Unknown => {
                    self.status.state = ReleaseState::Progressing
                }
                Serving::Retrying { reason } => {
                    let message = format!("replica {}: {}", replica.key.index, reason.message);
                    self.status = ReleaseStatus::new(ReleaseState::Progressing, message);
                }
                Serving::Impaired { reason } | Serving::Failed { reason } => {
                    broken.push(BrokenReplica { key: replica.key.clone(), reason });
                }
            }
        }
    }

    /// Adds whether a ready service's set of `members` has the primary that its clients need. The change at
    /// `updated` may have removed the previous one.
    pub fn add_election(&mut self, members: &[&ReplicaStatus], updated: Timestamp, now: Timestamp) {
        let election = smr_model::Election::of(members).filter(|it| it.primaries == 0);
        let Some(mut election) = election.filter(|_| self.status.state.is_up()) else { return };
        election.since = election.since.max(updated);
        if now < election.deadline() {
            let message = "waiting for a member to pass the `primary` check";
            self.status = ReleaseStatus::new(ReleaseState::Progressing, message);
            return;
        }

        let own = members.iter().find(|it| it.key.name == self.key.name && it.ready);
        self.broken.get_or_insert_default().extend(own.map(|member| {
            let group = &member.key.group;
            let message = format!(
                "{}; `smrctl events {group} --no-follow` shows how it fails",
                election.fault()
            );
            let reason = smr_model::Reason::new(smr_model::ReasonCode::NoPrimary, message);
            BrokenReplica { key: member.key.clone(), reason }
        }));
    }
}
