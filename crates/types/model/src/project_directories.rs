//! The directories that a Compose project mounts by a relative path, such as `./data`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What the directories of a project have become, by [`DirectoryMount::path`].
pub type ProjectDirectories = BTreeMap<String, DirectorySource>;

/// Where the data of a directory is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DirectorySource {
    /// In the `volume` object of this name.
    Volume(String),
    /// In a directory of a node.
    Host {
        /// The node's id.
        node: u64,
        /// The `hostPath` of its mounts.
        path: String,
    },
}

/// The directory behind one mount of a converted service, which its definition does not tell.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DirectoryMount {
    /// The group of the service.
    pub group: String,
    /// The name of its `containers` object.
    pub service: String,
    /// The path in the container.
    pub mount_point: String,
    /// The normalized path from the project's directory: `data`, `../data`, `~/data` or `.`.
    pub path: String,
    /// The path as the file has it.
    pub written: String,
    /// `FILE:LINE:COLUMN` of the mount, for messages.
    pub position: String,
    /// The patterns of the `.gitignore` files above it, in order, rewritten to begin at it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
    /// Whether it has files on the machine that converted the project.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Its executable files, unless all are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub executable: Vec<String>,
    /// Its files that not everybody can read. The service has one of its `resources` for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub private: Vec<String>,
    /// Its user and group on that machine, if the service could do with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<(u32, u32)>,
    /// Its files, if the receiving node mounts it in place. Only its first mount has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<crate::LocalFiles>,
}

/// A definition has no field for them, and a URL is too short for a large project.
/// The mounts therefore travel as comments in the body of a request.
const COMMENT: &str = "# smr-directory: ";

impl DirectoryMount {
    /// Returns the line that carries it in a request.
    pub fn to_comment(&self) -> String {
        format!("{COMMENT}{}\n", serde_json::json!(self))
    }

    /// Returns the mounts in the comments of a request.
    pub fn from_comments(body: &str) -> Vec<Self> {
        let comments = body.lines().filter_map(|line| line.strip_prefix(COMMENT));
        comments.filter_map(|text| serde_json::from_str(text).ok()).collect()
    }
}
