//! Files that `containers` get from other objects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::containers::is_default;
use crate::mode::FileMode;

/// Owner and mode of files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FileInfo {
    /// User id.
    pub owner: Option<u32>,
    /// Group id.
    pub group: Option<u32>,
    /// Mode.
    #[schemars(with = "Option<FileMode>")]
    pub permissions: Option<u32>,
}

/// One key of a `resource` object, placed as a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceMount {
    /// Group of the resource object.
    pub group: String,
    /// Name of the resource object.
    pub name: String,
    /// Key within the object's `data` or `binaryData`.
    pub key: String,
    /// Absolute path of the file in the container.
    pub mount_point: String,
    /// Owner and mode of the file; root and 0644 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
    /// Writes the content unchanged, without rendering templates.
    #[serde(skip_serializing_if = "is_default")]
    pub raw: bool,
    /// Absolute path of the file that this was copied from, on the node that the definition was
    /// applied at. That node mounts the file instead while it exists, so changes are visible on
    /// both sides.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_path: String,
    /// The container cannot write to the file. Setting it on a copy replaces no container; the next
    /// one gets it.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// What a container writes to the file passes to the next container, up to 1 MiB per replica.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_changes: bool,
    /// The file belongs to the `seed` of the volume that it is in, and is synced like its files.
    #[serde(skip_serializing_if = "is_default")]
    pub in_seed: bool,
    /// With `hostPath`: SELinux relabeling, as for `volumes`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub selinux: String,
}

/// Owner and mode of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Permissions {
    /// User id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<u32>,
    /// Group id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
    /// Mode, for example `0644`.
    #[schemars(with = "Option<FileMode>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<u32>,
}

/// One key of a `secret` object, mounted as a read-only file that exists only in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SecretMount {
    /// Group of the secret object.
    pub group: String,
    /// Name of the secret object.
    pub name: String,
    /// Key within the object's `data` or `binaryData`.
    pub key: String,
    /// Absolute path of the file in the container; `/run/secrets/<key>` when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mount_point: String,
    /// Owner and mode of the file; root and 0444 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
    /// What a changed value does: `restart` (default) recreates the containers in a rolling update,
    /// and `rewrite` changes the file in the running containers.
    #[serde(skip_serializing_if = "is_default")]
    pub on_change: SecretChange,
    /// With `onChange: rewrite`: signal that the main process gets afterwards, for example `SIGHUP`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub signal: String,
}

impl SecretMount {
    /// Returns the path of the file in the container.
    pub fn path(&self) -> String {
        match self.mount_point.as_str() {
            "" => format!("/run/secrets/{}", self.key),
            path => path.to_owned(),
        }
    }
}

/// What happens to running containers when a mounted secret changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SecretChange {
    /// They are recreated in a rolling update.
    #[default]
    Restart,
    /// They keep running, and the file is rewritten.
    Rewrite,
}
