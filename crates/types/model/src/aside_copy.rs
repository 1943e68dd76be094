//! The record of a diverged copy that has made way for a standby.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{CopiedVolume, DataSet, MaskedText, ReplicaKey};

/// The files of a diverged copy, in volumes with other names on the same node. Only a user deletes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AsideCopy {
    /// How far it has got.
    pub state: AsideState,
    /// The first replica of the diverged copy.
    pub first: ReplicaKey,
    /// The [`since`](crate::VolumeCopy::since) of that copy.
    pub since: Timestamp,
    /// The moment that it has.
    pub as_of: Timestamp,
    /// Its volumes, in the order of that copy.
    pub volumes: Vec<AsideVolume>,
    /// See [`DataSet::userns_mode`].
    #[serde(default)]
    pub userns_mode: String,
}

/// A volume of an [`AsideCopy`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AsideVolume {
    /// Where the files were.
    pub from: CopiedVolume,
    /// The name of the volume that gets them.
    pub name: String,
    /// Whether an empty `from` may be a mount point without its disk, which has the real files.
    pub may_be_unmounted: bool,
}

/// The state of an [`AsideCopy`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AsideState {
    /// Its node has yet to copy the files.
    Requested,
    /// The last attempt has failed, at this time and for this reason. It has left nothing behind.
    Failed(Timestamp, MaskedText),
    /// It is complete. The leader has yet to let a standby overwrite the original.
    Copied,
    /// It stays until a user discards it.
    Kept,
    /// Its node deletes it, and then the record.
    Discarded,
}

impl AsideCopy {
    /// The most that a node keeps of one volume. A further diverged copy stays where it is.
    pub const MAX: usize = 3;

    /// Returns whether the files are still only in the diverged copy.
    pub fn is_pending(&self) -> bool {
        matches!(self.state, AsideState::Requested | AsideState::Failed(..))
    }

    /// Returns the volumes of the diverged copy.
    pub fn originals(&self) -> DataSet {
        self.set_of(|it| it.from.clone())
    }

    /// Returns its own volumes.
    pub fn targets(&self) -> DataSet {
        self.set_of(|it| CopiedVolume { source: it.name.clone(), is_directory: false })
    }

    fn set_of(&self, volume: fn(&AsideVolume) -> CopiedVolume) -> DataSet {
        let volumes = self.volumes.iter().map(volume).collect();
        DataSet { volumes, userns_mode: self.userns_mode.clone(), ..DataSet::default() }
    }
}
