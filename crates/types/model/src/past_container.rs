//! The containers that a replica had before its current one.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A container that was removed, and why.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PastContainer {
    /// Position among the replica's containers on this node, from 1.
    pub number: u32,
    /// Container id.
    pub container_id: String,
    /// The generation that it ran.
    pub generation: u64,
    /// How it ended.
    pub end: ContainerEnd,
    /// Exit code of its main process, if that exited by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i64>,
    /// The cause of a failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When it ended.
    #[schemars(with = "String")]
    pub ended_at: Timestamp,
}

impl PastContainer {
    /// How many a status keeps.
    pub const KEPT: usize = 4;
}

/// How a container ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ContainerEnd {
    /// It was stopped, for example by an update.
    #[default]
    Stopped,
    /// Its main process exited with code 0.
    Completed,
    /// Its main process exited with an error, or a check failed.
    Failed,
    /// The engine did not start it.
    Rejected,
}
