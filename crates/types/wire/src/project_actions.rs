//! What a user does to a project as a whole, and the plan that precedes it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ReplicaStatus, ServiceKey};

use crate::VariablesPatch;

/// An action on all services of a project.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum ProjectAction {
    /// Stop its services, each after those that depend on it have ended. The node continues after its response.
    Stop,
    /// Start the services that are stopped.
    Start,
    /// Store and remove variables.
    Variables {
        /// The change.
        patch: VariablesPatch,
    },
    /// Back up its services together.
    Backup,
    /// Have the nodes read the project's backups from their target.
    ListBackups,
    /// Replace its data.
    Restore {
        /// The id of a backup that was listed.
        backup: String,
    },
}

/// A request to plan an action, or to carry it out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProjectActionRequest {
    /// What to do.
    pub action: ProjectAction,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `digest` of a plan. The request fails if the project or the plan has changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<String>,
}

/// What an action does, in sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectPlan {
    /// Identifies this plan and the state of the project that it was made for.
    pub digest: String,
    /// What happens; empty if nothing does.
    pub steps: Vec<String>,
    /// What it takes away, or leaves out.
    pub losses: Vec<String>,
    /// What else to know.
    pub notes: Vec<String>,
}

/// The backups that the nodes have last listed for a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProjectBackupList {
    /// Whether a listing has yet to end. There are no items until then.
    pub is_pending: bool,
    /// Those that can be restored, the newest first.
    pub items: Vec<ListedBackup>,
}

/// A backup of a project, or a snapshot that one of its services has made alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedBackup {
    /// The name of the backup, or the id of the snapshot.
    pub id: String,
    /// The argument of `smrctl volume restore`: the project, or a replica.
    pub subject: String,
    /// When it was made.
    #[schemars(with = "String")]
    pub time: jiff::Timestamp,
    /// How its parts belong together.
    pub consistency: String,
    /// The names of its services.
    pub services: Vec<String>,
    /// Its size.
    pub bytes: u64,
}

/// Returns the services of these replicas, each after those that it depends on.
pub fn in_start_order<'a>(
    replicas: impl IntoIterator<Item = &'a ReplicaStatus>,
) -> Vec<ServiceKey> {
    let mut pending: BTreeMap<String, &ReplicaStatus> =
        replicas.into_iter().map(|it| (dependency_name(&it.key.service()), it)).collect();
    let mut ordered = Vec::new();

    loop {
        let is_free =
            |name: &&String| pending[*name].dependencies.iter().all(|it| !pending.contains_key(it));
        // Of a cycle, any may go first.
        let next = pending.keys().find(is_free).or(pending.keys().next()).cloned();
        let Some(status) = next.and_then(|name| pending.remove(&name)) else { return ordered };
        ordered.push(status.key.service());
    }
}

/// Returns how the `dependencies` of a status name a service.
pub fn dependency_name(service: &ServiceKey) -> String {
    format!("{}.{}", service.group, service.name)
}
