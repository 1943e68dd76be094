//! Replicas: statuses, logs, restarts, images.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use smr_model::{Event, ImageState, ReplicaKey, ReplicaStatus};

use crate::Warning;

/// Restricts a list to one group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupQuery {
    /// Only this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

impl GroupQuery {
    /// Returns whether the list includes a group.
    pub fn includes(&self, group: &str) -> bool {
        self.group.as_ref().is_none_or(|it| it == group)
    }
}

/// Which replicas to list.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicaQuery {
    /// Only this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only replicas of this object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Replica statuses at one revision.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaList {
    /// Keyspace revision of the list.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// Statuses in natural order.
    pub items: Vec<ReplicaStatus>,
    /// Virtual addresses of the replicas' objects, by object (`shop/web`) and network name.
    #[serde(default, rename = "serviceAddresses", skip_serializing_if = "BTreeMap::is_empty")]
    pub service_addresses: BTreeMap<String, BTreeMap<String, String>>,
}

/// Details of one replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaDetail {
    /// Its status.
    pub status: ReplicaStatus,
    /// The definition of its object, confidential values masked.
    pub definition: Value,
    /// Its last events, newest last.
    pub events: Vec<Event>,
    /// Virtual addresses of its object, network name to IP address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_addresses: BTreeMap<String, String>,
}

/// Parameters of a log request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogQuery {
    /// `main` (default) or `init`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// Show the log of the previous container, or of one that has exited and is waiting to be
    /// replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub previous: bool,
    /// Show the logs of all removed containers instead, each followed by how it ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// Keep streaming new output.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
    /// Only this many lines from the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
    /// Only output after this time, as Unix time in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Only output up to this time, as Unix time in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// Only lines that match this regular expression, among those selected by the other parameters.
    /// A leading `(?i)` ignores case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub find: Option<String>,
    /// Prefix each line with a timestamp.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub timestamps: bool,
    /// Read the log of the scheduled run with this number instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
    /// The job of that run; the object's own schedule by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
}

/// Parameters of a request for files.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FilesQuery {
    /// The file or directory to read, or the directory in which to unpack the archive.
    pub path: String,
}

/// Parameters of a connection to a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PortQuery {
    /// The TCP port in the container.
    pub port: u16,
}

/// Replicas that will restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RestartResponse {
    /// Revision after the request was stored.
    pub revision: u64,
    /// Generated names.
    pub replicas: Vec<String>,
    /// The generation that performs a rolling restart, following the definition's `update` policy;
    /// absent if all restart at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Warnings about registries that did not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// Replicas that will be stopped or started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StopResponse {
    /// Revision after the request was stored.
    pub revision: u64,
    /// The selected replicas.
    pub replicas: Vec<ReplicaKey>,
    /// `false` if the same request had already been made.
    pub changed: bool,
}

/// Options of a stop.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StopQuery {
    /// Text that the object's routes show, with status 503, until it is started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Options of a restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestartQuery {
    /// Resolve the object's image tags again, and restart with the new images only if any changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull: bool,
    /// With `pull`: if a registry gives no digest for an image, warn and keep that image instead of failing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_pull_failures: bool,
    /// Restart a single member even while another one of its set is not ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// An image used by a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// `containers/<group>/<generated name>`.
    pub container: String,
    /// Reference with tag or digest.
    pub image: String,
    /// Its state on the replica's node.
    pub state: ImageState,
}

/// Images of replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ImageList {
    /// Keyspace revision of the list.
    #[serde(default)]
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// One entry per replica.
    pub items: Vec<Image>,
}
