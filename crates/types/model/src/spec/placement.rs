//! Placement, rescheduling and update policies.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::GoDuration;

/// Rules for choosing nodes. Without these and without `spread`, replicas run on the node that
/// received the apply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Placement {
    /// How eligible nodes are ranked; `binpack` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
    /// Node constraints, for example `node.labels.zone==eu`, `node.platform.arch!=arm64`,
    /// `node.cpus>4`, `node.hostname==web*`, `node.labels.disk==/ssd|nvme/`. A `~` after the
    /// operator (`==~ssd`) makes it a preference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<String>,
    /// Replicas that must, or must not, run on the same node: `containers/shop/db`,
    /// `label.tier==cache`, `!containers/shop/web`. A leading `~` makes it a preference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub affinity: Vec<String>,
    /// Node attributes over whose values replicas are spread evenly, for example `node.labels.zone`;
    /// at most 4, from the widest to the narrowest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spread_over: Vec<String>,
    /// Maximum number of the object's replicas per node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_per_node: Option<u32>,
    /// Platforms the image runs on, for example `linux/amd64`; any when empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
    /// Reserves `cpus` and `memory` on the node, unless `cpuReservation` or `memoryReservation` is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reserve_limits: bool,
    /// With `keepContainer`: lets a drain move the running replica, which then starts without the
    /// files that its container wrote.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub move_on_drain: bool,
    /// An object of the same group that this one is about to replace. While that exists, its node is
    /// preferred, and its host ports and reservations count as free.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub replaces: String,
}

/// How eligible nodes are ranked.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Strategy {
    /// Fill the fullest node first.
    #[default]
    Binpack,
    /// Take the emptiest node first.
    Spread,
    /// One replica on every node that satisfies the constraints and platforms. `replicas` is
    /// ignored, and a replica's index is its node's id.
    Global,
    /// Any eligible node, chosen deterministically from the object and index.
    Random,
}

/// When a replica may move to another node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Reschedule {
    /// When the node is lost or drained.
    #[default]
    OnNodeFailure,
    /// Also when the node is no longer eligible, or to rebalance load.
    Always,
    /// Only when the definition changes.
    Never,
}

/// How changes are rolled out to the replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UpdatePolicy {
    /// Number of replicas updated at once; 0 means all. 1 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parallelism: Option<u32>,
    /// Pause between two steps; none when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<GoDuration>,
    /// Whether the new container starts before the old one stops. When absent: `start-first` if the
    /// replica binds no host port and writes to no volume, otherwise `stop-first`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<UpdateOrder>,
    /// How long an updated replica must stay ready before the next one is updated. When absent, the
    /// next one follows immediately, and each is monitored for 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor: Option<GoDuration>,
    /// Fraction of updated replicas that may fail, 0 to 1; 0 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failure_ratio: Option<f64>,
    /// Action when `maxFailureRatio` is exceeded; `pause` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<FailureAction>,
    /// Updates only this many replicas, then waits for `rollout promote`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<u32>,
}

/// Order in which a replica's container is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    /// The old one stops, then the new one starts.
    StopFirst,
    /// The new one becomes ready, then the old one stops.
    StartFirst,
}

/// Action when a rollout fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    /// The rollout pauses until a user intervenes.
    Pause,
    /// Updated replicas revert to the previous definition. If that fails too, ready replicas are
    /// kept and the rollout pauses until a user intervenes.
    Rollback,
    /// The rollout continues.
    Continue,
}

impl UpdatePolicy {
    /// Returns how long an updated replica is monitored after it becomes ready.
    pub fn monitor_time(&self) -> std::time::Duration {
        self.monitor.map_or(std::time::Duration::from_secs(5), |monitor| monitor.0)
    }
}
