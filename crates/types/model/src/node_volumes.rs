//! The named volumes on a node, and searches for volumes that no replica has used yet.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{CopyState, DataSet, ReplicaKey, VolumeCopy};

/// Network file systems of the `local` driver, on which every node sees the same files.
const NETWORK_FILESYSTEMS: [&str; 6] = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"];

/// The named volumes of one engine. Excludes anonymous volumes, image-declared volumes and host
/// directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeVolumes {
    /// Keyspace revision at which the node listed its volumes; searches up to this revision are
    /// answered. 0 if the node has never listed them and the record holds only `volume forget`
    /// marks.
    pub revision: u64,
    /// The volumes whose data is on this node, by name.
    pub volumes: BTreeMap<String, ListedVolume>,
    /// The names of its volumes on shared storage.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub shared: BTreeSet<String>,
}

/// A volume as reported by its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListedVolume {
    /// Whether the volume contains data. Only checked for volumes that are being searched for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_data: Option<bool>,
    /// Whether a user chose to let the replica start without this volume's data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_forgotten: bool,
}

/// Ends the name of a volume of which each member of a service has its own.
pub const MEMBER_VOLUME_SUFFIX: &str = "-(( .index ))";

/// A user's decision to delete a volume, which its node has yet to carry out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRemoval {
    /// The `volume` object that was deleted.
    pub object: crate::ObjectKey,
    /// The cluster's last recovery before the decision, if it has had one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub recovery: String,
    /// Whether the volume was a copy, or forgotten. If smr may not delete it, it is still nobody's data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// Whether it has the data of one member. The engine creates those, so they lack smr's labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_member: bool,
    /// The record of the copy that the volume was a part of, with its first replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<(ReplicaKey, VolumeCopy)>,
}

impl VolumeRemoval {
    /// Returns the record that keeps replicas off the volume `name`, if that is a copy which smr may not
    /// delete. `stored` is what has remained of the record, or returned with another volume.
    pub fn left_copy(&self, name: &str, stored: Option<VolumeCopy>) -> Option<VolumeCopy> {
        let (_, former) = self.copy.as_ref()?;
        let volume = former.set.volumes.iter().find(|it| it.source == name)?;
        let mut copy = stored.unwrap_or_else(|| {
            let set = DataSet { volumes: Vec::new(), ..former.set.clone() };
            let begun = VolumeCopy::begun(CopyState::Diverged, set, None, former.since);
            VolumeCopy { as_of: former.as_of, ..begun }
        });
        // Its node would empty the volume, or take it for the data.
        if matches!(copy.state, CopyState::Discarded | CopyState::Promoted) {
            return None;
        }

        copy.deleted.remove(name);
        if !copy.set.has_source(name) {
            copy.set.volumes.push(volume.clone());
            copy.set.volumes.sort_by(|one, other| one.source.cmp(&other.source));
            copy.owned.extend(former.owned.iter().filter(|it| *it == name).cloned());
            copy.ids.extend(former.ids.get(name).map(|id| (name.to_owned(), id.clone())));
        }
        Some(copy)
    }
}

/// A cluster-wide search for volumes, so that a replica can be placed where its data is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeSearch {
    /// Start time.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Keyspace revision before the search began. Later node reports count as answers.
    pub revision: u64,
    /// Volume names in the engine.
    pub volumes: Vec<String>,
}

/// Returns whether the engine itself keeps a volume's data, rather than a file server or a plugin.
pub fn is_on_one_node(driver: &str, options: &BTreeMap<String, String>) -> bool {
    let is_remote =
        options.get("type").is_some_and(|it| NETWORK_FILESYSTEMS.contains(&it.as_str()));
    matches!(driver, "" | "local") && !is_remote
}

/// Returns whether a named volume is a bind mount of a host directory.
pub fn is_directory(options: &BTreeMap<String, String>) -> bool {
    options.get("o").is_some_and(|it| it.split(',').any(|it| matches!(it, "bind" | "rbind")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_a_volume_is_follows_from_driver_and_options() {
        let options = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let bind = options(&[("type", "none"), ("o", "rw,bind"), ("device", "/srv")]);
        assert!(is_on_one_node("local", &bind) && is_directory(&bind));
        let nfs = options(&[("type", "nfs"), ("o", "addr=10.0.0.1,rw"), ("device", ":/data")]);
        assert!(!is_on_one_node("", &nfs) && !is_directory(&nfs));
        assert!(!is_on_one_node("rexray", &options(&[])));
        assert!(is_on_one_node("", &options(&[])));
    }

    #[test]
    fn the_stored_form_is_pinned() {
        let text =
            r#"{"revision":7,"volumes":{"a":{},"b":{"hasData":true},"c":{"isForgotten":true}}}"#;
        let read: NodeVolumes = serde_json::from_str(text).unwrap();
        assert_eq!(read.volumes["b"].has_data, Some(true));
        assert_eq!(serde_json::to_string(&read).unwrap(), text);
    }
}
