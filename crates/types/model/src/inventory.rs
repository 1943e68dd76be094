//! Per-node status of networks and volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Kind, ObjectKey};

/// State of a `network` or `volume` object on one node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum MadeState {
    /// It exists in the engine and matches the definition.
    #[default]
    Ready,
    /// No replica on the node needs it yet.
    Unused,
    /// It exists in the engine but differs from the definition.
    Differs,
    /// It is being created.
    Making,
    /// It is waiting for a prerequisite.
    Waiting,
    /// The engine failed to create it, or the node rejected it.
    Failed,
    /// The object was deleted, but the network or volume still exists in the engine.
    Removing,
}

impl MadeState {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Unused => "unused",
            Self::Differs => "differs",
            Self::Making => "making",
            Self::Waiting => "waiting",
            Self::Failed => "failed",
            Self::Removing => "removing",
        }
    }

    /// Returns whether the network or volume is usable, or not needed on this node.
    pub fn is_done(self) -> bool {
        matches!(self, Self::Ready | Self::Unused | Self::Differs)
    }
}

/// Status of one object on one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Made {
    /// The object.
    pub object: ObjectKey,
    /// Its state.
    pub state: MadeState,
    /// The reason and a suggested fix.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A node's report on all networks and volumes as of a revision. Objects that are not listed are
/// ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Inventory {
    /// Keyspace revision up to which the node has processed objects.
    pub revision: u64,
    /// If later than `revision`: the revision up to which it has processed all but removals. The engine lists no
    /// volumes while it deletes a large one.
    #[serde(rename = "createdRevision", skip_serializing_if = "Option::is_none")]
    pub created_revision: Option<u64>,
    /// Objects in any state other than ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<Made>,
    /// The recovery of the cluster for which the node has determined `kept`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub recovery: String,
    /// The volumes that have no object because they are newer than a restored state. They are not removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
}

impl Inventory {
    /// Returns the state and message of an object last modified at `revision`.
    pub fn state_of(&self, object: &ObjectKey, revision: u64) -> (MadeState, &str) {
        let found = self.items.iter().find(|it| it.object == *object);
        match found.filter(|it| it.state != MadeState::Removing) {
            _ if self.created_revision.unwrap_or(self.revision) < revision => {
                (MadeState::Making, "")
            }
            Some(it) => (it.state, &it.message),
            None => (MadeState::Ready, ""),
        }
    }

    /// Returns why an object deleted at `revision` still exists on the node, or `None` if it is
    /// gone.
    pub fn leftover_reason(&self, object: &ObjectKey, revision: u64) -> Option<&str> {
        if self.revision < revision {
            return Some("");
        }
        let is_it = |it: &&Made| {
            it.state == MadeState::Removing
                && it.object.kind == object.kind
                && engine_name(&it.object) == engine_name(object)
        };
        self.items.iter().find(is_it).map(|it| it.message.as_str())
    }
}

/// Returns the object's name in the engine. After a restart, a node can identify leftovers only by
/// this name.
fn engine_name(object: &ObjectKey) -> String {
    match object.kind {
        Kind::Volume => format!("{}-{}", object.group, object.name),
        _ => object.name.clone(),
    }
}
