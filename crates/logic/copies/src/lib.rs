//! Which volumes are copied together ([`DataSet`]), the record of a copy on another node
//! ([`VolumeCopy`]), and when that becomes the data ([`verdict`], [`Failover`]).
//!
//! Out of scope: copying (`smr-copier`, `smr-agent`), and storing a decision (`smr-control`).
//!
//! Invariants: no replica starts on a recorded copy. A move switches only after its sender has reported
//! a last pass, and that sender starts nothing until it knows that the run has ended.

mod decide;
mod set;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::{CopiedVolume, GoDuration, ReplicaKey};

pub use crate::{
    decide::{Failover, NextPass, Verdict, may_still_switch, next_pass, verdict},
    set::{Candidate, DataSet, Member, Refusal, data_set},
};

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
}

impl VolumeCopy {
    /// Returns the record of a node that has all of a set's volumes.
    pub fn complete(state: CopyState, set: DataSet, as_of: Timestamp) -> Self {
        let owned = set.sources().map(str::to_owned).collect();
        Self { state, since: as_of, as_of: Some(as_of), owned, failover_after: None, set }
    }

    /// Returns the record for copying `set` over what `before` describes, or onto a blank node.
    pub fn begun(state: CopyState, set: DataSet, before: Option<Self>, now: Timestamp) -> Self {
        let (since, owned) = before.map_or((now, Vec::new()), |it| (it.since, it.owned));
        Self { state, since, as_of: None, owned, failover_after: None, set }
    }

    /// Returns what identifies this copy's right to a volume that its node must find empty at first.
    pub fn claim(&self, volume: &CopiedVolume) -> Option<String> {
        (!self.owned.contains(&volume.source)).then(|| format!("{} {}", self.since, volume.source))
    }
}

/// A sender's request to the node that has, or gets, a copy. All else comes from the records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PassRequest {
    /// The first replica of the set.
    pub replica: ReplicaKey,
    /// The number and the job of the run.
    pub run: (u64, String),
    /// Id of the sender. A manager passes on the requests between restricted workers.
    pub from: u64,
    /// Id of the receiver.
    pub to: u64,
    /// Set for the first request of a run, which has no body. Each other one has a pass.
    pub opening: Option<Opening>,
}

/// The start of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Opening {
    /// The id of the sender's last update.
    pub update: String,
    /// The positions of the volumes that have a driver or options, and so cannot be created by name.
    pub special: Vec<usize>,
}
