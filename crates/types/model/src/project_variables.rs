//! The variables of a Compose project: those that the cluster stores, and what an apply has made of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The start of the line that carries a [`VariableUse`] in a request. Older nodes skip it as a comment.
const COMMENT: &str = "# smr-variables: ";

/// The stored variables of a project, as their row has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedVariables {
    /// Grows with each change, and is never 0. The row's revision would also change with the data key.
    pub version: u64,
    /// The names and values, encrypted.
    pub sealed: String,
}

/// How the variables of a project's files were filled in. It has no values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VariableUse {
    /// The project's group.
    pub group: String,
    /// The version of the stored variables that were read; 0 if there were none.
    pub version: u64,
    /// The variables that the files refer to, and that are not empty.
    pub given: BTreeSet<String>,
    /// The references that have neither a value nor a default.
    pub unset: Vec<UnsetVariable>,
    /// The references that fall to their default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub defaulted: Vec<UnsetVariable>,
    /// Unset variables of services that are not applied.
    pub inactive: BTreeSet<String>,
}

/// A reference to a variable without a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnsetVariable {
    /// The variable.
    pub name: String,
    /// The file, line and column of the reference.
    pub position: String,
    /// The object name of the service that has it; `None` if it may concern any object.
    pub service: Option<String>,
    /// The entry of `environment` that has it.
    pub key: Option<String>,
    /// Whether the name follows a bare `$` in an `env_file`, where it may be the rest of a password.
    pub is_doubtful: bool,
    /// Whether a default that is not empty takes its place.
    pub is_filled: bool,
}

/// What the last apply of a project has made of its variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedVariables {
    /// As [`VariableUse::version`].
    pub version: u64,
    /// The variables that had a value.
    pub given: BTreeSet<String>,
}

impl VariableUse {
    /// Returns the line that carries it in a request.
    pub fn to_comment(&self) -> String {
        format!("{COMMENT}{}\n", serde_json::json!(self))
    }

    /// Returns those in the comments of a request, one for each project.
    pub fn from_comments(body: &str) -> Vec<Self> {
        let comments = body.lines().filter_map(|line| line.strip_prefix(COMMENT));
        comments.filter_map(|text| serde_json::from_str(text).ok()).collect()
    }

    /// Returns what an apply records. The services of an inactive profile keep running with their values.
    pub fn applied_after(&self, before: &AppliedVariables) -> AppliedVariables {
        let kept = before.given.intersection(&self.inactive);
        let given = self.given.iter().chain(kept).cloned().collect();
        AppliedVariables { version: self.version, given }
    }
}
