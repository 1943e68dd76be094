//! Locations of a replica's data. The record lives as long as the data, whether or not a container
//! exists.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::mobility::VolumeFacts;

/// The volumes a replica writes to, each with the node that has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaVolumes {
    /// Volumes in order of first use.
    pub volumes: Vec<LocatedVolume>,
}

/// A volume and its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocatedVolume {
    /// Origin of the volume.
    #[serde(rename = "type")]
    pub kind: VolumeOrigin,
    /// Volume name in the engine, or host path.
    pub source: String,
    /// Path in the container.
    pub mount_point: String,
    /// Name in the definition, if it differs from the name in the engine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Id of the node that holds the volume.
    pub node: u64,
    /// Time the location was recorded.
    pub since: Timestamp,
    /// Whether a user asked to delete this image-declared volume with its object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_discarded: bool,
    /// What its node has found out about it.
    #[serde(default, skip_serializing_if = "VolumeFacts::is_empty")]
    pub facts: VolumeFacts,
}

/// Where a volume is declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeOrigin {
    /// A bind mount in the definition.
    Bind,
    /// A named volume in the definition.
    Volume,
    /// A `VOLUME` of the image.
    Image,
}

/// A claim on a volume, made before a replica writes to it on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    /// The volume on the claiming node.
    pub volume: LocatedVolume,
    /// Whether data on another node may be abandoned.
    pub movable: bool,
}

impl LocatedVolume {
    /// Returns whether this record makes a claim of the same volume unnecessary. A discarded volume
    /// that is used again must be claimed again, or the next removal would delete it unasked.
    pub fn covers(&self, claimed: &Self) -> bool {
        self.node == claimed.node
            && self.source == claimed.source
            && !self.is_discarded
            && (self.facts.has_files.is_some() || claimed.facts.has_files.is_none())
    }

    /// Returns the record as that of an ordinary volume, which stays listed but is not mounted again.
    #[must_use]
    pub fn detached(self) -> Self {
        Self { kind: VolumeOrigin::Volume, is_discarded: false, ..self }
    }

    /// Returns whether both refer to the same volume of a replica, regardless of node. Image
    /// volumes are compared by mount point because their engine names differ between nodes.
    pub fn is_same(&self, other: &Self) -> bool {
        self.kind == other.kind
            && match self.kind {
                VolumeOrigin::Image => self.mount_point == other.mount_point,
                VolumeOrigin::Bind | VolumeOrigin::Volume => self.source == other.source,
            }
    }
}

impl ReplicaVolumes {
    /// Returns whether no volume is recorded.
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    /// Returns the record for the same volume, if any.
    pub fn find(&self, volume: &LocatedVolume) -> Option<&LocatedVolume> {
        self.volumes.iter().find(|known| known.is_same(volume))
    }

    /// Records all claims atomically and returns whether anything changed.
    ///
    /// # Errors
    ///
    /// Returns the conflicting record if a volume is on another node and is not movable.
    pub fn claim(&mut self, claims: &[VolumeClaim]) -> Result<bool, LocatedVolume> {
        let elsewhere = claims.iter().find_map(|claim| {
            let known = self.find(&claim.volume).filter(|known| known.node != claim.volume.node);
            known.filter(|known| !claim.movable || known.facts.is_held)
        });
        if let Some(elsewhere) = elsewhere {
            return Err(elsewhere.clone());
        }
        let mut changed = false;
        for VolumeClaim { volume, .. } in claims {
            match self.volumes.iter_mut().find(|known| known.is_same(volume)) {
                Some(known) if known.covers(volume) => {}
                Some(known) => {
                    let replaced = std::mem::replace(known, volume.clone());
                    known.facts.rule = replaced.facts.rule;
                    known.facts.has_files = known.facts.has_files.max(replaced.facts.has_files);
                    // An image-declared volume that gave way to a new one still has its data.
                    if replaced.source != volume.source {
                        self.volumes.push(replaced.detached());
                    }
                    changed = true;
                }
                None => {
                    self.volumes.push(volume.clone());
                    changed = true;
                }
            }
        }
        Ok(changed)
    }
}
