//! Volumes with replica data, and their nodes.

use std::collections::BTreeSet;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Warning;

/// Response of `GET` [`crate::routes::VOLUMES`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The volumes, sorted by replica.
    pub items: Vec<VolumeView>,
    /// The copies of volumes on other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<CopyView>,
    /// Ids of the drained nodes whose volumes are still being moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub emptying: Vec<u64>,
}

impl VolumeList {
    /// Returns the volumes of a group that none of these replicas has, as words for a message.
    pub fn beside(
        &self,
        group: &str,
        replicas: &BTreeSet<smr_model::ReplicaKey>,
    ) -> BTreeSet<String> {
        let names: BTreeSet<String> =
            replicas.iter().map(smr_model::ReplicaKey::generated_name).collect();
        let volumes = self.items.iter().filter(|it| it.group == group);
        let (own, others): (Vec<_>, Vec<_>) = volumes.partition(|it| names.contains(&it.replica));

        let beside = others.iter().filter(|it| {
            !own.iter().any(|own| (own.node_id, &own.source) == (it.node_id, &it.source))
        });
        beside.map(|it| format!("`{}` of {}/{}", it.source, it.group, it.replica)).collect()
    }
}

/// A copy of the volumes that move together. No replica mounts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyView {
    /// Group of the first replica that uses them.
    pub group: String,
    /// Its name.
    pub replica: String,
    /// Their names in the engine, or their host paths.
    pub sources: Vec<String>,
    /// Id of the node that has the copy.
    pub node_id: u64,
    /// Its name.
    pub node: String,
    /// `incoming`, `standby`, `old`, `diverged`, `aside`, `promoted` or `discarded`. `removing` is a volume that its
    /// node has yet to delete, and has no replica.
    pub state: String,
    /// The moment that it has, if it is complete.
    #[schemars(with = "Option<String>")]
    pub as_of: Option<Timestamp>,
    /// Whether its node is verifying it for a failover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub taking_over: bool,
    /// Why the last failover to it did not happen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

/// A request to use or delete a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CopyRequest {
    /// What to do.
    pub action: CopyAction,
    /// Only check the request.
    #[serde(default)]
    pub dry_run: bool,
}

/// What to do with a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CopyAction {
    /// Make the standby of a replica its data.
    Failover(smr_model::ReplicaKey),
    /// Delete the copy that has a volume.
    Discard(VolumePlace),
}

/// A volume that a replica writes to. It pins the replica to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    /// Group of the replica.
    pub group: String,
    /// Generated name of the replica.
    pub replica: String,
    /// `volume`, `bind` (a directory of the host) or `image` (declared by the image only).
    #[serde(rename = "type")]
    pub origin: String,
    /// Volume name in the engine, or host path.
    pub source: String,
    /// Path in the container.
    pub mount_point: String,
    /// Id of the node that has it.
    pub node_id: u64,
    /// Name of that node; empty when it is not known any more.
    pub node: String,
    /// When it was first used there.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Its latest backup by any replica; absent if no object that mounts it has `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::BackupState>,
    /// What is wrong with its data or its backups, and the ways out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<smr_model::Reason>,
    /// Whether its replica runs only on this node, and waits if the node is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pins: bool,
}

impl VolumeView {
    /// Returns whether its node is down, or has been removed.
    pub fn is_unreachable(&self, nodes: &[crate::NodeView]) -> bool {
        let node = nodes.iter().find(|it| it.status.id == self.node_id);
        node.is_none_or(|it| {
            it.health.as_ref().is_some_and(|it| it.state == smr_model::Health::Down)
        })
    }
}

/// Body of `POST` [`crate::routes::VOLUMES`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumePlace {
    /// Name of the volume on the engine, or path on the host.
    pub volume: String,
    /// Id or name of the node that has its data.
    pub node: String,
    /// Whether the volume is sometimes empty, like a spool, so that this raises no doubt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_empty: bool,
}

/// Response of `POST` [`crate::routes::VOLUMES`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumePlaced {
    /// Revision of the keyspace afterwards.
    pub revision: u64,
    /// The updated volume records, one per affected replica.
    pub items: Vec<VolumeView>,
}

/// A choice between the project's and the service's version of files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FileResolve {
    /// A file or directory as the conflict names it, or `.` for all.
    pub path: String,
    /// The version to use.
    pub side: smr_model::FileSide,
}

/// Response to a [`FileResolve`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FileResolved {
    /// The files that now have that version.
    pub resolved: Vec<String>,
    /// Those whose node has yet to answer. The choice is stored.
    pub pending: Vec<String>,
    /// Those that stay as they are, because they could not be saved first.
    pub refused: Vec<String>,
}

/// Parameters of `DELETE` [`crate::routes::VOLUMES_OF`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumeForget {
    /// Only this volume, by its name on the engine, its path on the host, or its mount point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
}

/// Response of `DELETE` [`crate::routes::VOLUMES_OF`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeForgotten {
    /// Revision of the keyspace afterwards.
    pub revision: u64,
    /// The volumes that no longer pin their replicas. They still exist on their nodes.
    pub items: Vec<VolumeView>,
    /// Warnings that suggest alternatives.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}
