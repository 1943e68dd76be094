//! Newer images and tags, as registries last reported them.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::ImageNews;

/// Selects the services whose images are checked or listed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageCheckQuery {
    /// Only those of this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The last check of each service's image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageCheckList {
    /// One for each service.
    pub items: Vec<ImageCheckView>,
}

/// The last check of a service's image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageCheckView {
    /// Group of the service.
    pub group: String,
    /// Name of the service.
    pub name: String,
    /// Its image, such as `postgres:17`.
    pub image: String,
    /// When its registry was last asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub checked: Option<Timestamp>,
    /// Why the registry did not answer then.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The digest behind the tag, if another one runs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub newer_digest: String,
    /// When the cluster first saw that digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub seen: Option<Timestamp>,
    /// When an automatic update is expected to release it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub due: Option<Timestamp>,
    /// Why the image is not checked, or the newer one is not released.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// The highest tag that differs only in its numbers, if it is higher.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub newer_tag: String,
    /// Why a higher tag may be missing.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tags_note: String,
    /// The last message of its automatic updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub news: Option<ImageNews>,
}
