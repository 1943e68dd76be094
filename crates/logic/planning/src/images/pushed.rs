//! Image tags that were pushed to the cluster, and so mean one image on all nodes.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_keyspace::{ImageName, RowKey, Table};
use smr_model::full_image_name;

use crate::{Error, Planner, Resolved};

/// The pushed tags.
pub const IMAGES: Table<ImageName, PushedImage> = smr_keyspace::IMAGES.view();

/// An image pushed or pulled to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PushedImage {
    /// Its name, as it was pushed.
    pub image: String,
    /// Its identity: the image id on the engine that it was pushed to.
    pub digest: String,
    /// Its digest in the registry if it was pulled, otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub registry_digest: String,
    /// Its architecture, such as `amd64`. Empty if it was pulled, or pushed before nodes recorded it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub arch: String,
    /// Time of the push.
    pub time: Timestamp,
    /// Name of the node that it was pushed to.
    pub node: String,
    /// Name of the user who pushed it.
    pub by: String,
}

impl PushedImage {
    /// Returns the digest that containers are pinned to. With a registry's digest, each node can
    /// pull the image for its own platform.
    pub fn pinned_digest(&self) -> &str {
        if self.registry_digest.is_empty() { &self.digest } else { &self.registry_digest }
    }

    /// Resolves `image` to this one.
    pub fn resolve(&self, image: String, resolved: &mut Resolved) {
        resolved.set_platforms(&image, vec![format!("linux/{}", self.arch)]);
        resolved.digests.insert(image, self.pinned_digest().to_owned());
    }
}

/// Returns the key of a tag's row, however the tag is spelt.
pub fn pushed_key(image: &str) -> RowKey<PushedImage> {
    IMAGES.key(full_image_name(image))
}

impl Planner<'_> {
    /// Returns the pushed image for a tag, from the local copy.
    pub fn pushed_image(&self, image: &str) -> Result<Option<PushedImage>, Error> {
        self.row(&pushed_key(image))
    }
}
