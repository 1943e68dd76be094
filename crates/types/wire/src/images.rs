//! Images on nodes, and images that are pushed to the cluster.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Description of an image that is about to be pushed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImagePush {
    /// Its name, `web:dev`.
    pub image: String,
    /// Its id on the source engine, `sha256:...`.
    pub id: String,
    /// Digests of the uncompressed layers, base layer first.
    pub layers: Vec<String>,
    /// Size in bytes.
    pub size: u64,
    /// CPU architecture as Docker names it, such as `amd64`.
    pub arch: String,
    /// For a build: a digest of its layers and configuration, which is the same on every builder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
}

/// The parts of an image that a node already has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImagePushPlan {
    /// Name of the node.
    pub node: String,
    /// Whether the node has the whole image, so that an empty archive suffices.
    pub present: bool,
    /// Number of base layers that the archive may omit.
    pub layers: u32,
    /// Paths of further entries that it may omit, for the containerd image store.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blobs: Vec<String>,
    /// For a build: the digest under which to push and release it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// A warning to show before the upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Parameters of an image push. The body is an archive in the format of `docker save`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImagePushQuery {
    /// Its name, `web:dev`.
    pub image: String,
    /// Id of the image if the node already has it; the body is then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub present: Option<String>,
    /// For a build: the digest from the plan. No tag moves, and an apply releases it by that digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
}

/// An image that was pushed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImagePushed {
    /// Its name.
    pub image: String,
    /// Cluster-wide identity: the image's id on that node.
    pub digest: String,
    /// Name of the node that has it.
    pub node: String,
    /// Objects that use the tag and run another image until they are applied again or restarted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<String>,
}

/// A request to forget a pushed tag, so that it resolves through its registry again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageForget {
    /// Name of the image, `web:dev`.
    pub image: String,
}

/// The result of forgetting a pushed tag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageForgotten {
    /// Whether the tag had been pushed.
    pub forgotten: bool,
}

/// An image stored on one or more nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredImage {
    /// Its name, `web:dev`.
    pub image: String,
    /// Cluster-wide identity, `sha256:...`.
    pub digest: String,
    /// Size in bytes.
    pub size: u64,
    /// Names of the nodes that have it.
    pub nodes: Vec<String>,
    /// Time it was pushed to the cluster, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub pushed: Option<Timestamp>,
}

/// The images of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredImageList {
    /// The images, sorted by name.
    pub items: Vec<StoredImage>,
    /// Names of nodes that did not respond.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

/// A build that was pushed, and that an apply releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuiltImage {
    /// The group whose services get it.
    pub group: String,
    /// The reference in their definitions.
    pub image: String,
    /// See [`ImagePushQuery::build`].
    pub digest: String,
    /// CPU architecture as Docker names it.
    pub arch: String,
}

/// Selects the builds of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildQuery {
    /// The project's group.
    pub group: String,
}

/// The builds of a project: for each image name the current one, or else the latest that is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildList {
    /// The builds.
    pub items: Vec<BuiltImage>,
}

/// An image of a release that is in no registry, and that two nodes therefore keep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KeptImage {
    /// The group of the release.
    pub group: String,
    /// Its name and digest, `web:dev@sha256:...`.
    pub image: String,
    /// Names of the nodes that should keep it and lack it.
    pub pending: Vec<String>,
    /// Whether no manager that responds has it.
    pub lost: bool,
}

/// The kept images of all groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KeptImageList {
    /// The images.
    pub items: Vec<KeptImage>,
}
