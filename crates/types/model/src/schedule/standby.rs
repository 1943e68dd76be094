//! A second copy of a replica's volumes, and the records of a copy in progress.

use std::time::Duration;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_values::quantity::GoDuration;

use super::{Mistake, Overlap, Schedule, backup::that_apply, spec::is_default};

/// Keeps a copy of each replica's volumes on another node. A failover loses all later writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Standby {
    /// The name of the node for the copy; any that could run the replica when absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The interval of its updates; 5m when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<GoDuration>,
    /// An older copy raises an alert, and does not take over by itself; three intervals, and at least
    /// 15m, when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_loss: Option<GoDuration>,
    /// The copy takes over once the replica's node has been down this long; only by hand when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover_after: Option<GoDuration>,
    /// The services of a group that have this, and their data on one node, share one standby of one
    /// moment. They also move and fail over together.
    #[serde(skip_serializing_if = "is_default")]
    pub together: bool,
}

impl Standby {
    /// Returns the time between two updates.
    pub fn interval(&self) -> Duration {
        self.every.map_or(Duration::from_mins(5), |it| it.0)
    }

    /// Returns the greatest age of the copy that is acceptable.
    pub fn loss_limit(&self) -> Duration {
        self.max_loss
            .map_or(self.interval().saturating_mul(3).max(Duration::from_mins(15)), |it| it.0)
    }

    /// Returns when the copy is updated.
    pub fn schedule(&self) -> Schedule {
        let interval = Some(self.interval());
        let cron = format!("every {}", GoDuration(self.interval()));
        Schedule { cron, interval, overlap: Overlap::Wait, history: Some(3), ..Schedule::default() }
    }

    /// Returns its mistakes.
    pub fn mistakes(&self) -> impl Iterator<Item = Mistake> {
        let intervals = Duration::from_secs(10)..=Duration::from_hours(24);
        that_apply([
            (
                !intervals.contains(&self.interval()),
                ("every", "is out of range", "allowed: 10s to 24h"),
            ),
            (
                self.loss_limit() <= self.interval(),
                (
                    "maxLoss",
                    "must be longer than `every`",
                    "the copy is that old before each update",
                ),
            ),
            (
                self.failover_after.is_some_and(|it| it.0 < Duration::from_mins(1)),
                ("failoverAfter", "must be at least 1m", "a reboot should not lose writes"),
            ),
        ])
    }
}

/// A volume or host directory that is copied.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase", default)]
pub struct CopiedVolume {
    /// Its name in the engine, or its path.
    pub source: String,
    /// Whether it is a host directory.
    #[serde(skip_serializing_if = "is_default")]
    pub is_directory: bool,
}

/// What a user has asked of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveTask {
    /// Id of the target.
    pub to: u64,
    /// The longest stop that it may expect. It gives up after twice that.
    pub max_stop: GoDuration,
    /// The revision of the node's settings, if it is part of a drain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drain: u64,
    /// The volumes to look at, if it only estimates the stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub estimates: Vec<CopiedVolume>,
}

impl MoveTask {
    /// The default of [`Self::max_stop`].
    pub const MAX_STOP: GoDuration = GoDuration(Duration::from_secs(30));
}

/// The sender's report that a copy is complete. The leader acts on it, and ends the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Copied {
    /// Id of the node that has it.
    pub node: u64,
    /// It has every write up to this time.
    #[schemars(with = "String")]
    pub as_of: Timestamp,
}
