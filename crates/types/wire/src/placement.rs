//! Placement: why replicas are where they are, and where they would go.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ObjectKey, Reason};

use crate::Warning;

/// Why the replicas of an object are, or are not, on each node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacementExplanation {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The object.
    pub key: ObjectKey,
    /// Placement of its replicas, or of just the requested replica.
    pub replicas: Vec<PlacedReplica>,
    /// Generated name of the replica that the remaining fields describe: the requested one, else
    /// the first with a problem, else the first.
    pub about: String,
    /// Description of the deciding rule, such as `strategy binpack`.
    pub rule: String,
    /// All nodes: eligible ones by rank, then the rejected ones.
    pub nodes: Vec<NodeVerdict>,
}

/// A replica and its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacedReplica {
    /// Generated name.
    pub name: String,
    /// Id of its node; absent if no node is eligible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// Name of its node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Why it has no node, or waits for the one it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
}

/// The scheduler's evaluation of one node for a replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeVerdict {
    /// Id of the node.
    pub id: u64,
    /// Name of the node.
    pub name: String,
    /// Whether the replica is on this node or will be placed there.
    pub chosen: bool,
    /// Whether the node passes all filters.
    pub fits: bool,
    /// Number of the object's replicas currently on the node.
    pub replicas: u32,
    /// The filters that reject the node, with details.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<FilterRefusal>,
    /// The node's ranking score, if it is eligible.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub score: String,
}

/// A filter that rejects a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilterRefusal {
    /// Name of the filter: `constraint`, `memory`, `port`, ...
    pub filter: String,
    /// The requirement and the node's actual value.
    pub message: String,
}

/// The planned action for one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PlanAction {
    /// It would be created.
    Create,
    /// It would stay where it is.
    Keep,
    /// It would be updated in place.
    Change,
    /// It would move to another node.
    Move,
    /// It would be removed.
    Remove,
}

/// The planned action and node for one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedReplica {
    /// The object.
    pub key: ObjectKey,
    /// Generated name.
    pub name: String,
    /// The planned action.
    pub action: PlanAction,
    /// Id of the node it would be on; absent if no node is eligible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// Name of the node it would be on.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Name of the node it is on now, if it is on one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// Why it would have no node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
}

/// Where the replicas of definitions would go. Nothing was changed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacementPlan {
    /// Keyspace revision that the plan is based on.
    pub revision: u64,
    /// Whether the plan used the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The replicas of the definitions, and all others that would move.
    pub replicas: Vec<PlannedReplica>,
    /// Warnings about the documents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}
