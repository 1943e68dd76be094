//! The containers that are not the cluster's, and their move into it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use smr_model::{Neighbour, ObjectKey};

use crate::Warning;

/// The containers on all engines that are not the cluster's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NeighbourList {
    /// One for each node.
    pub items: Vec<NodeNeighbours>,
}

/// The containers on one engine that are not the cluster's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeNeighbours {
    /// The node's id.
    pub node_id: u64,
    /// Its name.
    pub node: String,
    /// The id of its engine in a Docker Swarm; empty if it is in none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub swarm_node_id: String,
    /// The containers, running or not.
    pub containers: Vec<Neighbour>,
    /// Why they are unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A request to replace the containers of Compose or Swarm with replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct TakeOverRequest {
    /// The definitions, as in an apply.
    pub documents: String,
    /// How long the replicas may take to become ready before the old containers return.
    pub timeout_seconds: u64,
    /// What to remove from a Swarm. Without it, the documents are a Compose project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm: Option<SwarmServices>,
    /// The user for whom a node forwards the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub on_behalf_of: String,
}

/// The part of a Swarm that is taken over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct SwarmServices {
    /// The id of a node whose engine is a manager of the Swarm.
    pub manager: u64,
    /// The specs from which the services can be created again.
    pub specs: Vec<Value>,
    /// The names of finished jobs. They are removed too, and never created again.
    pub jobs: Vec<String>,
}

/// What the node that carries out a take-over tells the node of the old containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TakeOverLease {
    /// The record of the take-over. Its phase decides whether the lease is renewed or ended.
    pub record: Value,
    /// The revision at which the record was last stored.
    pub revision: u64,
    /// Whether the cluster may have the definitions.
    pub may_be_applied: bool,
}

/// The answer to a [`TakeOverLease`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TakeOverLeaseState {
    /// Whether the lease has expired, so that the node has brought the old containers back.
    pub undone: bool,
}

/// Options of a hand-back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HandBackQuery {
    /// Check and describe only; nothing is changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// How far a take-over has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TakeOverPhase {
    /// Images are pulled while the old containers still run.
    #[default]
    Preparing,
    /// The old containers are stopped and set aside.
    Parking,
    /// The definitions are applied, and their replicas start.
    Starting,
    /// The replicas are ready, and the old containers are removed.
    Finishing,
    /// The replicas run.
    Done,
    /// The replicas are removed again.
    Removing,
    /// The old containers are started again.
    Restoring,
    /// The old containers run.
    Undone,
    /// The way back has failed, and needs a user.
    Failed,
}

impl TakeOverPhase {
    /// Returns whether a node is still working on it.
    pub fn is_active(self) -> bool {
        !matches!(self, Self::Done | Self::Undone | Self::Failed)
    }
}

/// A take-over, or its plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TakeOverView {
    /// Its name: the group of a Compose project, or `swarm.` and the first Swarm service.
    pub name: String,
    /// How far it has got.
    pub phase: TakeOverPhase,
    /// What has gone wrong, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
    /// The objects that it creates.
    pub objects: Vec<ObjectKey>,
    /// What stays and what changes, as lines of text. Only the answer to the request has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// The warnings about the definitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}
