//! Work on a replica's data. Each operation is a run of a job with a reserved name, and so gets a
//! claim, a history, a log, cancellation and alerts from there.

use std::time::Duration;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BackupMode, CopiedVolume, spec::is_default};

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

/// What a run does. It is stored as the name of its job and a [`DataTask`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `DataTask` and `MoveTask`")]
pub enum Task {
    /// Runs a command of the user.
    Command,
    /// Makes a snapshot.
    Backup,
    /// Tries a restore of a snapshot, or else of the latest.
    Check { snapshot: String },
    /// Replaces the replica's data by a snapshot.
    Restore { from: String, snapshot: String, skips_save: bool, mode: RestoreMode },
    /// Fills a copy on another node with a snapshot, which then becomes the replica's data.
    RestoreElsewhere { from: String, snapshot: String, to: u64, skips_save: bool },
    /// Fills a new volume with a snapshot.
    RestoreInto { from: String, snapshot: String, into: String },
    /// Lists the snapshots.
    List { from: String },
    /// Tries a new or changed backup target.
    ProbeTarget,
    /// Brings the data to another node.
    Move { to: u64, max_stop: Duration, drain: u64 },
    /// Estimates how long a move would stop the replica.
    Estimate { volumes: Vec<CopiedVolume> },
    /// Updates the standby.
    Standby,
    /// A restore or move without its arguments.
    Invalid,
}

impl Task {
    pub(super) fn decode(job: &str, stored: Option<&DataTask>) -> Self {
        let Some(job) = DataJob::named(job) else { return Self::Command };
        let DataTask { from, snapshot, into, transfer, fills_copy, skips_save, mode, node, .. } =
            stored.cloned().unwrap_or_default();
        match job {
            DataJob::Backup => Self::Backup,
            DataJob::Check => Self::Check { snapshot },
            DataJob::Standby => Self::Standby,
            DataJob::Snapshots if stored.is_none() => Self::ProbeTarget,
            DataJob::Snapshots => Self::List { from },
            DataJob::Restore if snapshot.is_empty() => Self::Invalid,
            DataJob::Restore if fills_copy => {
                Self::RestoreElsewhere { from, snapshot, to: node, skips_save }
            }
            DataJob::Restore if into.is_empty() => {
                Self::Restore { from, snapshot, skips_save, mode }
            }
            DataJob::Restore => Self::RestoreInto { from, snapshot, into },
            DataJob::Move => match transfer {
                Some(task) if task.estimates.is_empty() => {
                    Self::Move { to: task.to, max_stop: task.max_stop.0, drain: task.drain }
                }
                Some(task) => Self::Estimate { volumes: task.estimates },
                None => Self::Invalid,
            },
        }
    }

    /// Returns whether its success brings the data to another node.
    pub fn relocates(&self) -> bool {
        matches!(self, Self::Move { .. } | Self::RestoreElsewhere { .. })
    }

    /// Returns whether it sends data to another node.
    pub fn is_copy(&self) -> bool {
        matches!(self, Self::Move { .. } | Self::Standby)
    }
}

/// What a restore starts from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RestoreMode {
    /// The present files. A dump is loaded into a copy of them.
    #[default]
    Present,
    /// Nothing: a dump is loaded into empty volumes, and files are restored even if they may not fit.
    Fresh,
    /// The running replica, which loads the dump while it has its network and its clients.
    Online,
}

impl RestoreMode {
    /// Returns whether it is the default.
    pub fn is_present(&self) -> bool {
        *self == Self::Present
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
    /// Whether the snapshot is only checked.
    #[serde(skip_serializing_if = "is_default")]
    pub is_check: bool,
    /// Whether a restore fills a copy first, while the data stays on its node.
    #[serde(skip_serializing_if = "is_default")]
    pub fills_copy: bool,
    /// Whether a restore replaces the present data without making a snapshot of it.
    #[serde(skip_serializing_if = "is_default")]
    pub skips_save: bool,
    /// What a restore starts from.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: RestoreMode,
    /// Set for a move.
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub transfer: Option<super::MoveTask>,
}

impl DataTask {
    /// Returns the job under which a new request is stored.
    pub fn job(&self) -> DataJob {
        match &self.transfer {
            Some(_) => DataJob::Move,
            None if self.is_check => DataJob::Check,
            None if self.snapshot.is_empty() => DataJob::Snapshots,
            None => DataJob::Restore,
        }
    }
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
    /// The image that the replica ran; empty for the snapshots of earlier versions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Whether it has what a restore replaced. It is neither chosen nor removed automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub before_restore: bool,
    /// Whether it was made after the volume had lost its files. It is not chosen automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub doubted: bool,
    /// Whether it is later than the last backup of its series that this cluster knows of, as those of a
    /// cloned server are. It is not chosen automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub foreign: bool,
    /// The name of the project's backup that it is a part of.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub moment: String,
    /// The replicas of all parts of that backup, such as `app+db+db:2`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub with: String,
    /// The size of its files.
    pub bytes: u64,
}

impl Snapshot {
    /// The most snapshots that a listing has.
    pub const MAX_LISTED: usize = 300;
}
