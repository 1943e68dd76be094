//! The variables that the cluster stores for a Compose project.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// The stored variables of a project.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectVariables {
    /// Grows with each change; 0 if there are no variables.
    pub version: u64,
    /// The variables, in the order in which they were added.
    pub items: Vec<ProjectVariable>,
}

impl ProjectVariables {
    /// Returns the names with their values.
    pub fn pairs(&self) -> Vec<(String, String)> {
        let pair =
            |it: &ProjectVariable| Some((it.name.clone(), it.value.as_ref()?.expose().to_owned()));
        self.items.iter().filter_map(pair).collect()
    }
}

/// A stored variable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectVariable {
    /// Its name.
    pub name: String,
    /// When it got its value.
    #[schemars(with = "String")]
    pub changed: Timestamp,
    /// Its value; absent in a list of names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Secret>,
}

/// A variable to store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VariableAssignment {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: Secret,
}

/// A change of a project's variables. All of it is stored, or nothing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VariablesPatch {
    /// The variables to store.
    pub set: Vec<VariableAssignment>,
    /// Whether `set` leaves a variable alone that is already stored.
    pub keep_existing: bool,
    /// The names of the variables to remove.
    pub remove: Vec<String>,
}

/// The result of a change of variables.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VariablesChanged {
    /// The names of the variables that were added, changed or removed.
    pub changed: Vec<String>,
    /// Whether the project has objects.
    pub is_deployed: bool,
}
