//! Binary versions and upgrades of nodes.

use std::sync::OnceLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

static VERSION: OnceLock<&'static str> = OnceLock::new();
static COMMIT: OnceLock<Option<&'static str>> = OnceLock::new();

/// Sets the version of this binary. Call it first at startup; later calls have no effect.
pub fn set_program_version(version: &'static str, commit: Option<&'static str>) {
    let _ = VERSION.set(version);
    let _ = COMMIT.set(commit.filter(|commit| !commit.is_empty()));
}

/// Returns the version of this binary, such as `0.1.0`. The node and its CLI share it.
pub fn program_version() -> &'static str {
    VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// Returns the abbreviated Git commit that this binary was built from, if the build knew it.
pub fn program_commit() -> Option<&'static str> {
    COMMIT.get().copied().flatten()
}

/// Formats a version for people, such as `v0.1.0 (6f08f85)`. Builds between two releases share a version.
pub fn version_label(version: &str, commit: Option<&str>) -> String {
    match commit {
        Some(commit) => format!("v{version} ({commit})"),
        None => format!("v{version}"),
    }
}

/// The binary that a node runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ProgramInfo {
    /// Name of the node.
    pub node: String,
    /// Version of smr it runs.
    pub version: String,
    /// Git commit that the binary was built from; absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// CPU architecture of the binary, for example `x86_64`.
    pub machine: String,
    /// Path of the binary on the node.
    pub path: String,
    /// SHA-256 of the running binary, 64 hexadecimal digits.
    pub sha256: String,
    /// Why this node cannot be upgraded; `None` if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// A note to read before upgrading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The version that the node rolls back to unless the current one is confirmed in time; `None`
    /// if no binary is on trial.
    #[serde(rename = "former", skip_serializing_if = "Option::is_none")]
    pub previous_version: Option<String>,
    /// Outcome of the last upgrade, if it was rolled back and there has been none since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<String>,
}

/// Parameters of a binary upload; the body is the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProgramQuery {
    /// SHA-256 of the file, 64 hexadecimal digits.
    pub sha256: String,
    /// Seconds until the node rolls back to its previous binary unless the new one is confirmed; 10
    /// to 3600, 120 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<u64>,
}

/// How the trial of a new binary ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TrialEnd {
    /// The node keeps the new binary.
    Confirm,
    /// The node rolls back to the previous binary.
    Undo,
}

impl TrialEnd {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Confirm => "confirm",
            Self::Undo => "undo",
        }
    }
}
