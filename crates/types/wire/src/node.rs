//! Nodes, health, versions, backups.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{Availability, Inventory, MachineAccess, Member, NodeHealth, NodeRole, NodeStatus};

use crate::CertificateInfo;

/// Known nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeList {
    /// The nodes, in id order.
    pub items: Vec<NodeView>,
}

/// A node's role in Raft.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum RaftRole {
    /// It votes.
    Voter,
    /// It has a full copy of the keyspace but does not vote.
    Learner,
}

impl RaftRole {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        }
    }
}

/// A node's self-reported status, its state in the cluster, and its load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeView {
    /// The status that the node reports. The version is empty for a member that has not started
    /// yet.
    #[serde(flatten)]
    pub status: NodeStatus,
    /// Its member record; `None` for a standalone node that never formed a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
    /// Its health; `None` until the leader has determined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<NodeHealth>,
    /// Scheduling availability.
    #[serde(default)]
    pub availability: Availability,
    /// When an administrator cordoned or drained it, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub availability_since: Option<jiff::Timestamp>,
    /// Its Raft role; `None` while it is not a Raft member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftRole>,
    /// Whether it is the leader.
    #[serde(default)]
    pub leader: bool,
    /// Number of log entries it is behind the leader; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Labels from its configuration (`labels`), overridden by those set by administrators.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub effective_labels: BTreeMap<String, String>,
    /// Number of replicas assigned to it, plus those that were reassigned but still exist on it.
    #[serde(default)]
    pub replicas: u64,
    /// Number of replicas that keep running on it during a drain because no other node can run
    /// them. They are not counted in `replicas` and do not block the drain.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub staying: u64,
    /// Whether its drain waits for `http.address_hook` to lead visitors to other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_address_hook: bool,
    /// CPU reserved by its replicas, in millicores.
    #[serde(default)]
    pub requested_cpu_millis: u64,
    /// Memory reserved by its replicas, in bytes.
    #[serde(default)]
    pub requested_memory: u64,
    /// Status of its networks and volumes; `None` if the node does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
    /// How to reach its machine over SSH; `None` unless `smrctl machine` added it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineAccess>,
}

impl NodeView {
    /// Returns whether a drain of this node has nothing left to wait for.
    pub fn is_vacated(&self) -> bool {
        self.replicas == 0 && !self.awaits_address_hook
    }

    /// Creates a view from a node's own status alone.
    pub fn new(status: NodeStatus) -> Self {
        let effective_labels = status.labels.clone();
        Self {
            status,
            member: None,
            health: None,
            availability: Availability::Active,
            availability_since: None,
            raft: None,
            leader: false,
            lag: None,
            effective_labels,
            replicas: 0,
            staying: 0,
            awaits_address_hook: false,
            requested_cpu_millis: 0,
            requested_memory: 0,
            inventory: None,
            machine: None,
        }
    }
}

/// A change to a node. Absent fields are left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct NodePatch {
    /// Scheduling availability.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
    /// With `drain`: also stops replicas that no other node can run, in preparation for powering
    /// off. They restart when the node is `active` again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
    /// With `drain`: also moves the volumes that pin replicas to the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub move_volumes: bool,
    /// With `drain`: members leave or stop even while others of their set are not ready, and so do steps that run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Labels to add or replace.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Administrator-set labels to remove. Any values from the node's configuration apply again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove_labels: Vec<String>,
    /// Whether the node is eligible to vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<NodeRole>,
    /// How to reach its machine over SSH.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineAccess>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Options for removing a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeRemoveQuery {
    /// Remove the node even if it is ready.
    pub force: bool,
}

/// The last state of a removed node, and the outcome for its local admin certificates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeRemoved {
    /// The node.
    #[serde(flatten)]
    pub node: NodeView,
    /// The node's local admin certificates, which are now revoked. Contexts exported on that
    /// machine use the same certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<CertificateInfo>,
    /// The local admin certificate used for this request, which remains valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<CertificateInfo>,
    /// Only for a restricted worker: the confidential objects that its replicas used last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Vec<String>>,
}

/// Health of one component of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthCheck {
    /// Name of the component: `store`, `engine`, `certificates`, ...
    pub name: String,
    /// Whether it is healthy.
    pub ok: bool,
    /// Description of the problem, or other details.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Health of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Whether the node works. A full disk fails only its own check, because the node still serves
    /// its running replicas.
    pub ok: bool,
    /// Health of each component.
    pub checks: Vec<HealthCheck>,
    /// The store.
    pub store: StoreInfo,
    /// What an administrator should know about the cluster's protection. None of it is an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Status of the replicated store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreInfo {
    /// Current revision.
    pub revision: u64,
    /// Oldest revision kept.
    pub compacted: u64,
    /// Id of the leader, if known.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Index of the last applied log entry.
    pub applied: u64,
}

/// Versions of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Version {
    /// Version of smr, for example `0.1.0`.
    pub version: String,
    /// Git commit that smr was built from; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Name of the node.
    pub node: String,
    /// Engine and version.
    #[serde(default)]
    pub engine: String,
}

/// Metadata of a backup file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupInfo {
    /// Revision of the keyspace.
    pub revision: u64,
    /// Number of keys.
    pub keys: u64,
    /// Size of the file in bytes.
    pub bytes: u64,
    /// Creation time, as Unix time in seconds.
    #[serde(default)]
    pub created: u64,
    /// Id of the cluster; empty if the file does not record it.
    #[serde(default)]
    pub cluster: String,
    /// Name of the node it was taken on; empty if the file does not record it.
    #[serde(default)]
    pub node: String,
    /// Whether the file contains the data key, protected by a passphrase.
    #[serde(default)]
    pub has_key: bool,
    /// Whether the file was verified to be unmodified.
    #[serde(default)]
    pub authentic: bool,
}
