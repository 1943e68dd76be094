//! Objects: apply, list, get, delete.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use smr_model::ObjectKey;

/// An object as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    /// Identity.
    pub key: ObjectKey,
    /// The definition in canonical form; confidential values are `******` unless revealed.
    pub definition: Value,
    /// Counts changes of the definition, from 1.
    pub generation: u64,
    /// Keyspace revision of the last change.
    pub revision: u64,
    /// Creation time.
    #[schemars(with = "String")]
    pub created: Timestamp,
    /// When it was last changed.
    #[schemars(with = "String")]
    pub updated: Timestamp,
    /// Virtual addresses of a `containers` object, by network name. Omitted in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_addresses: BTreeMap<String, String>,
}

/// Objects at one revision.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectList {
    /// Keyspace revision of the list; watch from `revision + 1`.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The objects, in key order.
    pub items: Vec<Object>,
}

/// Query parameters common to all reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReadQuery {
    /// Read the node's local copy, which may be behind, without contacting other nodes. This is the
    /// only way to read without a quorum.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// Which objects to list.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ObjectQuery {
    /// Only this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only this prefix; all prefixes when absent in lists, the default one otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Label selector: `a=b,c!=d,e,!f`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Show confidential values; administrators only.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reveal: bool,
    /// Omit the definitions (`definition` is null), to list only names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub names: bool,
}

/// Options of an apply.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApplyQuery {
    /// Name of the file the body came from, for messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Validate and compare only; nothing is changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Wait until the node has processed the change, so that later status reads reflect the new
    /// definitions. The wait is limited to a few seconds; the change is made either way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub settle: bool,
    /// Move objects without placement rules to the responding node. Otherwise they stay where they
    /// were applied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub here: bool,
    /// The definitions mount directories of the responding node's machine. Rejected for objects
    /// that stay on another node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub mounts_here: bool,
    /// The definitions are a complete Compose project. The response lists objects that are no
    /// longer part of it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub project: bool,
    /// With `project`: its directory has another, usual Compose file, so this one may describe other services.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub further_file: bool,
    /// Without `project`: the `containers` objects that are services of Compose files, as `GROUP/NAME` separated by commas.
    /// New ones get a virtual address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub compose_services: String,
    /// The names of the Compose projects among the definitions, separated by commas. A project is
    /// refused if another one has its group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub projects: String,
    /// The pushed builds to release: a JSON list of objects with `group`, `image`, `digest` and `arch`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub builds: String,
    /// With `project`: remove the objects that are no longer part of it, once the release is ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_orphans: bool,
    /// With `project`: its services whose profiles are inactive, separated by commas. They are not removed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub inactive: String,
    /// For an edit: the object that was read and its revision, as `KIND/GROUP/NAME@REVISION`. The apply fails with
    /// `conflict` if the object has another revision by now.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub if_unchanged: String,
    /// The Git commit of the files, which the release records.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The `confirmation` of a dry run. The apply is refused if it takes away anything else.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub confirmed: String,
    /// With `project`: the name of the backup that was made first, which the release records.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup: String,
    /// If a registry gives no digest for an image, warn and keep that image instead of failing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_pull_failures: bool,
}

/// The action taken for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ApplyAction {
    /// It was created.
    Created,
    /// It was changed.
    Updated,
    /// It already matched; nothing was written.
    Unchanged,
}

/// A change of one field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FieldChange {
    /// `add`, `remove` or `replace`.
    pub op: String,
    /// Path of the field, for example `spec.tag`.
    pub path: String,
    /// Previous value, masked if confidential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Value>,
    /// New value, masked if confidential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<Value>,
}

/// The result for one document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyResult {
    /// The object.
    pub key: ObjectKey,
    /// The action taken, or that a dry run would take.
    pub action: ApplyAction,
    /// The resulting generation.
    pub generation: u64,
    /// Changed fields of an update.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
}

/// A problem that did not fail the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// Location and description, in one line.
    pub message: String,
}

/// The result of an apply. Results are in the order of the documents.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyResponse {
    /// The resulting revision.
    pub revision: u64,
    /// One result per document.
    pub results: Vec<ApplyResult>,
    /// Other `containers` objects that look up a changed object. Their replicas are updated by a
    /// normal rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<ApplyResult>,
    /// The services of Compose projects that are created, changed or removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<crate::ChangedService>,
    /// What the apply takes away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<crate::Loss>,
    /// In a dry run: the value for `confirmed` that accepts its `losses` and `displaced`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub confirmation: String,
    /// Warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Objects from a previous apply of the Compose project that are no longer part of it. They
    /// stay, unless they are in `removed` or among the orphans of a release. Volumes are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<ObjectKey>,
    /// Other objects that lose a published port on the nodes that run the applied ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<ObjectKey>,
    /// The orphans that the apply itself removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<ObjectKey>,
    /// The current release of each Compose project among the documents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<crate::AppliedRelease>,
}

/// Packs to apply. The node verifies and renders them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PackApply {
    /// The packs as stored in their registries: `reference`, `manifest` and `files` (both in
    /// base64), and `signatures`, a list of the attached signatures.
    pub packs: Vec<serde_json::Value>,
    /// Their variables: `KEY=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set: Vec<String>,
    /// Other YAML or JSON documents, applied atomically with the packs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub documents: String,
}

/// Options of a patch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PatchQuery {
    /// Prefix of the object; the default one when absent.
    pub prefix: Option<String>,
    /// Validate and compare only; nothing is changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(!skip_serializing_if)]
    pub dry_run: bool,
    /// Ignored; patches have no file.
    pub source: Option<String>,
}

/// Options of a delete.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeleteQuery {
    /// Prefix of the object; the default one when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Name of the file the body came from, for messages (`remove` of documents).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The names of the Compose projects among the documents, separated by commas. A project is
    /// refused if another one has its group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub projects: String,
    /// The documents only identify the one project in `projects`. All its objects are deleted, whichever
    /// version of its files created them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_project: bool,
    /// Also delete the `volume` objects among the documents, and the volumes that only the images of these
    /// `containers` objects declare, with their data. The objects may have been deleted before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub volumes: bool,
}

/// The result of a delete.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DeleteResponse {
    /// The resulting revision.
    pub revision: u64,
    /// Objects that were deleted.
    pub deleted: Vec<ObjectKey>,
    /// Objects of the request that did not exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<ObjectKey>,
    /// The `volume` objects among the documents that stay with their data, because `volumes` was not set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<ObjectKey>,
    /// Warnings, for example that an owner will recreate an object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}
