//! The record of a copy of volumes on another node.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{CopiedVolume, GoDuration, MaskedText, ReplicaKey, VolumeData};

/// What a copy is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyState {
    /// The target of a move that has not switched.
    Incoming,
    /// A standby before its first complete update.
    Seeding,
    /// It always has one complete moment.
    Standby,
    /// The data has all that it has, or something newer. A later copy may use it as its base.
    Old,
    /// It may have the only trace of writes that a failover or restore has lost.
    Diverged,
    /// It is the data, once its node has applied its journal and deleted the record.
    Promoted,
    /// Its node deletes it, and then the record.
    Discarded,
}

impl CopyState {
    /// Returns the name for users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Incoming | Self::Seeding => "incoming",
            Self::Standby => "standby",
            Self::Old => "old",
            Self::Diverged => "diverged",
            Self::Promoted => "promoted",
            Self::Discarded => "discarded",
        }
    }

    /// Returns whether its node accepts passes for it, and so may soon run its replicas.
    pub fn receives(self) -> bool {
        matches!(self, Self::Incoming | Self::Seeding | Self::Standby)
    }

    /// Returns whether a schedule updates it.
    pub fn is_updated(self) -> bool {
        matches!(self, Self::Seeding | Self::Standby)
    }
}

/// The copy of a [`DataSet`] on one node. Its key has the set's first replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeCopy {
    /// What it is good for.
    pub state: CopyState,
    /// When it was recorded. It tells this copy from an earlier one of the same volumes.
    pub since: Timestamp,
    /// The moment that it has, if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Timestamp>,
    /// The sources whose files on that node are known to be this copy's. The others must be empty.
    #[serde(default)]
    pub owned: Vec<String>,
    /// The `failoverAfter` that the sender knew at its last update. Only then does it stop itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_after: Option<GoDuration>,
    /// What it is a copy of.
    pub set: DataSet,
    /// The volumes of its last complete update, if those of `set` have changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_volumes: Option<Vec<CopiedVolume>>,
    /// By source, the id of the data that it is a copy of. Older versions record none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, String>,
    /// After a rename, the replica under whose name its node keeps the journal until the next update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<ReplicaKey>,
    /// The last request to fail over to it. Its node also stores a failed one for an update that it cannot apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<FailoverCheck>,
    /// The volumes that its node has seen deleted. The leader takes them out of the record.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted: BTreeSet<String>,
}

/// A failover before its switch. The standby may have been pruned or changed, so its node verifies it first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverCheck {
    /// When it was requested.
    pub since: Timestamp,
    /// The user or leader that requested it.
    pub by: String,
    /// How far it has got.
    pub state: CheckState,
}

/// The state of a [`FailoverCheck`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckState {
    /// The node has yet to apply the journal and verify the files.
    Requested,
    /// The leader may switch.
    Passed,
    /// Nothing was switched, for this reason.
    Failed(MaskedText),
}

impl VolumeCopy {
    /// Returns the record once its node has all of the set's volumes.
    #[must_use]
    pub fn completed(self, state: CopyState, as_of: Timestamp) -> Self {
        let mut copy = Self::begun(state, self.set.clone(), Some(self), as_of);
        copy.owned.extend(copy.set.sources().map(str::to_owned));
        copy.owned.sort_unstable();
        copy.owned.dedup();
        Self { since: as_of, as_of: Some(as_of), ..copy }
    }

    /// Returns the record for copying `set` over what `before` describes, or onto a blank node.
    pub fn begun(state: CopyState, set: DataSet, before: Option<Self>, now: Timestamp) -> Self {
        let since = before.as_ref().map_or(now, |it| it.since);
        let (owned, ids) = before.map(|it| (it.owned, it.ids)).unwrap_or_default();
        Self {
            state,
            since,
            as_of: None,
            owned,
            failover_after: None,
            set,
            former_volumes: None,
            ids,
            renamed_from: None,
            check: None,
            deleted: BTreeSet::new(),
        }
    }

    /// Returns the record for updating this standby to `set`. It keeps its moment until that is complete.
    #[must_use]
    pub fn with_set(self, set: DataSet) -> Self {
        let former = self.former_volumes.unwrap_or(self.set.volumes);
        Self { former_volumes: (former != set.volumes).then_some(former), set, ..self }
    }

    /// Returns the record as it was at its last complete update, if that had other volumes.
    pub fn before_change(&self) -> Option<Self> {
        let volumes = self.former_volumes.clone()?;
        Some(self.clone().with_set(DataSet { volumes, ..self.set.clone() }))
    }

    /// Returns whether its moment includes this volume.
    pub fn has_volume(&self, source: &str) -> bool {
        let was_copied = |former: &Vec<CopiedVolume>| former.iter().any(|it| it.source == source);
        self.set.has_source(source) && self.former_volumes.as_ref().is_none_or(was_copied)
    }

    /// Returns whether it has other data than this under the same name. It must then not be overwritten.
    pub fn has_other_data(&self, source: &str, data: &VolumeData) -> bool {
        self.ids.get(source).is_some_and(|id| *id != data.id)
    }

    /// Returns whether a failover to it has begun.
    pub fn is_taking_over(&self) -> bool {
        self.state == CopyState::Standby && self.check.is_some() && self.failover_error().is_none()
    }

    /// Returns why the last failover to it did not happen, or why its last update is not applied.
    pub fn failover_error(&self) -> Option<&MaskedText> {
        match &self.check.as_ref()?.state {
            CheckState::Failed(error) => Some(error),
            CheckState::Requested | CheckState::Passed => None,
        }
    }

    /// Returns whether its node accepts passes for it now.
    pub fn accepts_passes(&self) -> bool {
        self.state.receives() && !self.is_taking_over()
    }

    /// Returns what identifies this copy's right to a volume that its node must find empty at first.
    pub fn claim(&self, volume: &CopiedVolume) -> Option<String> {
        (!self.owned.contains(&volume.source)).then(|| format!("{} {}", self.since, volume.source))
    }
}

/// Volumes and their replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DataSet {
    /// The replicas; first those with a `standby`.
    pub members: Vec<SetMember>,
    /// What they write to, sorted.
    pub volumes: Vec<CopiedVolume>,
    /// The host paths that they only read. The target must have its own.
    pub read_paths: Vec<String>,
    /// The `usernsMode` of the first replica, which decides what the owners of files mean.
    pub userns_mode: String,
}

/// A replica of a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMember {
    /// The replica.
    pub key: ReplicaKey,
    /// The uid of its object.
    pub uid: String,
    /// The generation of its object.
    pub generation: u64,
}

impl DataSet {
    /// Returns the names and paths of its volumes.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().map(|it| it.source.as_str())
    }

    /// Returns whether it has the volume with this name or path.
    pub fn has_source(&self, source: &str) -> bool {
        self.sources().any(|own| own == source)
    }

    /// Returns whether a replica belongs to it.
    pub fn has(&self, replica: &ReplicaKey) -> bool {
        self.members.iter().any(|it| it.key == *replica)
    }

    /// Returns whether a path is below one of its directories.
    pub fn encloses(&self, path: &str) -> bool {
        self.sources().any(|directory| is_inside(path, directory))
    }

    /// Returns whether one of its volumes is this one, or a directory above or below it.
    pub fn overlaps(&self, source: &str) -> bool {
        self.sources().any(|own| own == source || is_inside(own, source) || is_inside(source, own))
    }
}

fn is_inside(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}
