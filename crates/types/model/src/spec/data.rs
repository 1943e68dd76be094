//! Kinds that hold a map of strings: configuration, resource, secret.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::LargeFile;

/// A map of strings. Keys may contain dots, but no `:`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataSpec {
    /// The entries. In `configuration` and `resource`, values may contain templates; in `secret`
    /// they are literal.
    #[serde(default)]
    pub data: BTreeMap<String, String>,
    /// `resource` and `secret`: binary files, in base64. They are never rendered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub binary_data: BTreeMap<String, String>,
    /// `resource`: the large files of a Compose project, which its apply has sent to the nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub large_data: BTreeMap<String, LargeFile>,
}

impl fmt::Debug for DataSpec {
    /// Shows only the keys, because this type also holds secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let small = self.data.keys().chain(self.binary_data.keys());
        let keys: Vec<_> = small.chain(self.large_data.keys()).collect();
        f.debug_struct("DataSpec").field("keys", &keys).finish()
    }
}
