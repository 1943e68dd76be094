//! What makes the backups or restores of a project's services one operation.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::is_default;
use crate::ReplicaKey;

/// How far a part has got. No part goes beyond a stage before all have reached it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum PartStage {
    /// It has reported nothing yet.
    #[default]
    Begun,
    /// A backup has made its first pass, and a restore has verified its snapshot.
    Prepared,
    /// Its writers are stopped, or can be paused at once.
    Ready,
    /// The present data is in a snapshot, and a restore can switch.
    Saved,
    /// Only the tags of a backup, or the start after a restore, remain.
    Done,
}

/// The share of one run in a backup or a restore of its project. Its node only reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ProjectPart {
    /// The name of the snapshots that the parts make, such as `20270104T031200Z`.
    pub name: String,
    /// The replicas of all parts, such as `app+db+db:2`.
    pub with: String,
    /// For a restore, the name of the backup that it brings back, or `latest`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub restores: String,
    /// Whether its service has other parts. They are backed up one after another, before the rest.
    #[serde(skip_serializing_if = "is_default")]
    pub takes_turn: bool,
    /// The last stage that the leader lets it pass.
    pub passed: PartStage,
    /// Why the parts no longer wait for each other.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub broken: String,
}

impl ProjectPart {
    /// The most parts, because one transaction writes them all.
    pub const MAX: usize = 50;
    /// Stands for the newest snapshot of each replica, in place of a name.
    pub const LATEST: &'static str = "latest";

    /// Returns the name of the snapshots that are requested or due at this time.
    pub fn name_at(time: Timestamp) -> String {
        time.strftime("%Y%m%dT%H%M%SZ").to_string()
    }

    /// Returns whether a text has the form of such a name.
    pub fn is_name(text: &str) -> bool {
        let fits = |(at, byte): (usize, u8)| match at {
            8 => byte == b'T',
            15 => byte == b'Z',
            _ => byte.is_ascii_digit(),
        };
        text.len() == 16 && text.bytes().enumerate().all(fits)
    }

    /// Returns the value of [`with`](Self::with) for these replicas.
    pub fn list(replicas: &[ReplicaKey]) -> String {
        let label = |replica: &ReplicaKey| match replica.index {
            1 => replica.name.clone(),
            index => format!("{}:{index}", replica.name),
        };
        replicas.iter().map(label).collect::<Vec<_>>().join("+")
    }

    /// Reads what [`list`](Self::list) has returned.
    pub fn replicas(group: &str, with: &str) -> Vec<ReplicaKey> {
        let replica = |label: &str| {
            let (name, index) = label.split_once(':').unwrap_or((label, "1"));
            ReplicaKey::new(group, name, index.parse().unwrap_or_default())
        };
        with.split_terminator('+').map(replica).collect()
    }

    /// Returns whether the leader has yet to see all parts done, or one fail.
    pub fn is_open(&self) -> bool {
        self.passed != PartStage::Done && self.broken.is_empty()
    }
}

/// Keeps all containers of a project stopped, from the stop of its restore until its data is whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProjectRestore {
    /// When the last restore began to stop them.
    pub since: Timestamp,
    /// The replicas whose volumes a restore was allowed to change.
    pub switched: Vec<ReplicaKey>,
    /// The name of the snapshots with the data from before that, unless it was not saved.
    pub saved: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_lists_of_parts_are_read_as_they_were_written() {
        let name = ProjectPart::name_at("2027-01-04T04:12:00.5+01:00".parse().unwrap());
        assert_eq!(name, "20270104T031200Z");
        assert!(ProjectPart::is_name(&name) && !ProjectPart::is_name("2027010403120000"));

        let replicas = [("app", 1), ("db-2", 1), ("db", 2)];
        let replicas = replicas.map(|(name, index)| ReplicaKey::new("shop", name, index));
        assert_eq!(ProjectPart::list(&replicas), "app+db-2+db:2");
        assert_eq!(ProjectPart::replicas("shop", "app+db-2+db:2"), replicas);
    }
}
