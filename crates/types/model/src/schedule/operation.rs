//! Work on a replica's data. Each operation is a run of a job with a reserved name, and so gets a
//! claim, a history, a log, cancellation and alerts from there.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BackupMode, spec::is_default};

/// The jobs that work on the data of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataJob {
    /// Makes a snapshot.
    Backup,
    /// Tries a restore.
    Check,
    /// Replaces the data by a snapshot.
    Restore,
    /// Lists the snapshots. Without a [`DataTask`], it tries a new or changed target.
    Snapshots,
    /// Brings the data to another node.
    Move,
    /// Updates the standby copy.
    Standby,
}

impl DataJob {
    /// Those of an object with `backup`.
    pub const OF_BACKUP: [Self; 4] = [Self::Backup, Self::Check, Self::Restore, Self::Snapshots];

    /// Returns its name among the jobs of its object. A user's job has no dot.
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "volume.backup",
            Self::Check => "volume.check",
            Self::Restore => "volume.restore",
            Self::Snapshots => "volume.snapshots",
            Self::Move => "volume.move",
            Self::Standby => "volume.standby",
        }
    }

    /// Returns the job with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::OF_BACKUP.into_iter().chain([Self::Move, Self::Standby]).find(|it| it.name() == name)
    }
}

/// What a user has asked of a restore, a listing or a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataTask {
    /// Id of the node that carries it out.
    pub node: u64,
    /// `GROUP/NAME` of the object whose repository is read; its own when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// Id of the snapshot to restore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub snapshot: String,
    /// A new volume to fill instead of the replica's own.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub into: String,
    /// Set for a move.
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub transfer: Option<super::MoveTask>,
}

/// A snapshot that can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Snapshot {
    /// The start of restic's id.
    pub id: String,
    /// When it was begun.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// The name of its replica.
    pub replica: String,
    /// How it was made.
    pub mode: BackupMode,
    /// Identifies the cluster and the object that made it.
    pub origin: String,
    /// Whether it has what a restore replaced. It is neither chosen nor removed automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub before_restore: bool,
    /// The size of its files.
    pub bytes: u64,
}

impl Snapshot {
    /// The most snapshots that a listing has.
    pub const MAX_LISTED: usize = 300;
}
