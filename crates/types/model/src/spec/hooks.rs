//! Commands that run in a container after its start and before its stop.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::containers::is_default;

/// A command that runs in the replica's container.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Hook {
    /// The program and its arguments, run without a shell.
    pub command: Vec<String>,
    /// Further variables, each `KEY=VALUE`. Templates are not rendered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub envs: Vec<String>,
    /// The user; the container's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Working directory; the container's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Grants the command all capabilities.
    #[serde(skip_serializing_if = "is_default")]
    pub privileged: bool,
}

impl fmt::Debug for Hook {
    /// Omits the command and the variables, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hook").finish_non_exhaustive()
    }
}
