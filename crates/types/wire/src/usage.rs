//! CPU and memory usage of nodes and replicas.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Parameters of a usage query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsageQuery {
    /// Only the responding node.
    pub local: bool,
    /// Include samples from the last few minutes. Samples are collected only while clients keep
    /// querying.
    pub history: bool,
    /// `nodes` for nodes only, or `GROUP/NAME` for the replicas of one workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of: Option<String>,
}

/// One usage sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageSample {
    /// Time of the sample.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Average CPU usage since the previous sample, in millicores.
    pub cpu_millis: u64,
    /// Memory usage in bytes, excluding cache.
    pub memory: u64,
}

/// Usage of a node's whole machine, including its containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// Its name.
    pub node: String,
    /// CPU capacity in millicores.
    pub cpu_millis: u64,
    /// Memory capacity in bytes.
    pub memory: u64,
    /// CPU reserved by its replicas, in millicores.
    pub reserved_cpu_millis: u64,
    /// Memory reserved by its replicas, in bytes.
    pub reserved_memory: u64,
    /// Samples, oldest first.
    pub samples: Vec<UsageSample>,
}

/// Usage of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaUsage {
    /// The replica, `containers/GROUP/NAME-INDEX`.
    pub replica: String,
    /// Name of its node.
    pub node: String,
    /// CPU reservation in millicores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_cpu_millis: Option<u64>,
    /// Memory reservation in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_memory: Option<u64>,
    /// CPU limit in millicores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_cpu_millis: Option<u64>,
    /// Memory limit in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_memory: Option<u64>,
    /// Samples, oldest first.
    pub samples: Vec<UsageSample>,
}

/// Usage of nodes and replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageList {
    /// Nodes, sorted by name.
    pub nodes: Vec<NodeUsage>,
    /// Running replicas, sorted by node and name.
    pub replicas: Vec<ReplicaUsage>,
    /// Nodes that did not respond, each with the error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<SilentNode>,
}

/// A node that did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SilentNode {
    /// Its name.
    pub node: String,
    /// The error.
    pub message: String,
}
