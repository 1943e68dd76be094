//! What the cluster knows about a project's files in the places where services can change them.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// Ends the name of a volume with the files that smr has replaced although it had not written them.
pub const KEPT_SUFFIX: &str = ".smr.kept";

/// Whose version of a file counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FileSide {
    /// The version that was applied.
    Project,
    /// The version that the service has.
    Service,
}

/// The record of the project's files in one volume or host path, or in the containers of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FileRecord {
    /// The versions of each file, which only the node with the files reads. They are encrypted,
    /// because a digest reveals a weak password. Empty until that node has written them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sealed: String,
    /// Whether a replica has written to its copies of single files, which two containers would fork.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_writes: bool,
    /// The node that alone has such a copy, because that is too large for this record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outgrown_on: Option<u64>,
    /// The services that have the files, as `GROUP/NAME`.
    pub services: BTreeSet<String>,
    /// The paths at which they have another version than the project.
    pub differences: BTreeSet<String>,
    /// What users have chosen for some of those, until the node has carried it out.
    pub decisions: BTreeMap<String, FileSide>,
    /// The earlier moment that the data has returned to, until the node has taken note.
    pub rewound_to: Option<Timestamp>,
}

impl FileRecord {
    /// What [`Self::sealed`] is bound to. It is not the row's key, which changes when the data moves.
    pub const BINDING: &str = "/smr/project-files";
    /// The largest record that a worker may store, as JSON.
    pub const MAX_BYTES: usize = 3 << 20;

    /// Returns whether its node has something to carry out.
    pub fn has_requests(&self) -> bool {
        !self.decisions.is_empty() || self.rewound_to.is_some()
    }

    /// Notes that the data is that of `moment`.
    pub fn rewind(&mut self, moment: Timestamp) {
        self.rewound_to = Some(self.rewound_to.map_or(moment, |earlier| earlier.min(moment)));
    }

    /// Chooses a side for the differences at or below `path`, or for all with `.`. Returns those.
    pub fn decide(&mut self, path: &str, side: FileSide) -> Vec<String> {
        let path = path.trim_start_matches("./").trim_matches('/');
        let is_meant = |it: &&String| path == "." || std::path::Path::new(it).starts_with(path);
        let meant: Vec<String> = self
            .differences
            .iter()
            .filter(|it| !path.is_empty() && is_meant(it))
            .cloned()
            .collect();

        self.decisions.extend(meant.iter().map(|it| (it.clone(), side)));
        meant
    }
}

/// What a node's own directory or file had when the project was applied on that machine.
///
/// Without it, the first apply from another machine could not tell its edits from the service's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LocalFiles {
    /// The path on the host.
    pub source: String,
    /// The [`file_digest`] of each file. The path of a single mounted file is empty.
    pub digests: BTreeMap<String, String>,
}

impl LocalFiles {
    /// The field with a path's digests, oldest first, in the decrypted [`FileRecord::sealed`].
    const FIELD: &str = "applied";
    const MAX_VERSIONS: usize = 20;

    /// Adds the digests to a decrypted record. The other fields of a path are the node's.
    pub fn add_to(&self, record: &mut BTreeMap<String, Map<String, Value>>) {
        // A directory that has outgrown the limits of an upload has no digests.
        if !self.digests.is_empty() {
            record.retain(|path, fields| {
                self.digests.contains_key(path) || fields.keys().any(|it| it != Self::FIELD)
            });
        }

        for (path, digest) in &self.digests {
            let fields = record.entry(path.clone()).or_default();
            let mut versions: Vec<Value> =
                fields.get(Self::FIELD).and_then(Value::as_array).cloned().unwrap_or_default();
            versions.retain(|it| it.as_str() != Some(digest.as_str()));
            versions.push(Value::from(digest.as_str()));

            let last = versions.split_off(versions.len().saturating_sub(Self::MAX_VERSIONS));
            fields.insert(Self::FIELD.to_owned(), Value::Array(last));
        }
    }
}

/// Returns the digest by which records know a version of a file: the first 16 hex digits of its SHA-256.
pub fn file_digest(bytes: &[u8]) -> String {
    let start =
        Sha256::digest(bytes).iter().take(8).fold(0_u64, |all, it| (all << 8) | u64::from(*it));
    format!("{start:016x}")
}

/// How far the project's files have reached a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FileSync {
    /// The generations of the objects that this is about, by `KIND/GROUP/NAME`.
    pub inputs: BTreeMap<String, u64>,
    /// Whether its node is still copying their files.
    pub is_pending: bool,
    /// Whether that has failed.
    pub has_failed: bool,
    /// Messages about files that both the project and the service have changed.
    pub conflicts: Vec<String>,
}

/// What a sync has left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// Messages about files that need no decision.
    pub warnings: Vec<String>,
    /// See [`FileSync::conflicts`].
    pub conflicts: Vec<String>,
}

/// Returns whether a file only makes Git keep its directory.
pub fn is_placeholder_file(path: &str) -> bool {
    matches!(path.rsplit('/').next(), Some(".gitkeep" | ".keep" | ".gitignore"))
}

/// Returns whether a file is named like a database or a log, which belong to the service.
pub fn is_data_file(path: &str) -> bool {
    let Some((_, extension)) = path.rsplit_once('.') else { return false };
    let extension = extension.trim_end_matches("-wal").trim_end_matches("-shm");
    ["db", "sqlite", "sqlite3", "log"].contains(&extension)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_covers_a_file_a_directory_or_everything() {
        let differences = ["a", "ab", "dir/b", "dir/c"].map(str::to_owned).into();
        let record = FileRecord { differences, ..FileRecord::default() };
        let meant = |path| record.clone().decide(path, FileSide::Project).join(" ");

        let expected = ["a", "dir/b dir/c", "a ab dir/b dir/c", "", ""];
        assert_eq!(["./a", "dir/", ".", "b", ""].map(meant), expected);
    }
}
