//! What would not survive the loss of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::ServiceKey;

/// The projects that the loss of one node would interrupt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SurvivalList {
    /// Keyspace revision of the read.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// By name. Empty unless two nodes are up and not drained.
    pub items: Vec<ProjectSurvival>,
}

/// What the loss of a node would do to a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectSurvival {
    /// Its group, or the project of `docker compose`.
    pub project: String,
    /// The risks and their remedies, in one line.
    pub summary: String,
    /// Never empty.
    pub risks: Vec<SurvivalRisk>,
}

/// A service that would be down without a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SurvivalRisk {
    /// The name of the node.
    pub node: String,
    /// The service, as `GROUP/NAME`.
    #[schemars(with = "String")]
    pub service: ServiceKey,
    /// How many of its replicas run on that node.
    pub replicas: usize,
    /// Why it would be down.
    pub cause: RiskCause,
}

/// Why a service would be down, the longest outages first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum RiskCause {
    /// Its data is only on that node.
    Data,
    /// The same, and several replicas use that data.
    SharedData,
    /// The same, and it looks like a member of a cluster without being declared as one.
    UndeclaredMembers,
    /// The same, and it is the only member of its set.
    OneMember,
    /// Several members of its set are on that node, and no majority is elsewhere.
    MembersTogether,
    /// It asks for a standby, and has none that could take over.
    StandbyMissing,
    /// Its standby takes over only by hand.
    ManualFailover,
    /// The cluster would lose its quorum, so nothing would be replaced.
    NoQuorum,
    /// It may not move, or no other node fits.
    NoOtherNode,
    /// All of its replicas are on that node. It is down until they have moved.
    ReplicasTogether,
    /// It has visitors and one replica. It is down until that has moved.
    OneReplica,
    /// A cause of a newer version.
    #[serde(other)]
    Unknown,
}

impl SurvivalRisk {
    /// Returns whether the service has several replicas, and all run on that node.
    pub fn has_replicas_together(&self) -> bool {
        let is_about_set =
            matches!(self.cause, RiskCause::MembersTogether | RiskCause::UndeclaredMembers);
        self.replicas > 1 && !is_about_set
    }
}
