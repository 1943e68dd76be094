//! The image digests that a generation pins.

use std::collections::BTreeMap;

use smr_model::{Definition, Spec};
use smr_placement::TagImages;

/// Digests by image reference.
pub(crate) type Digests = BTreeMap<String, String>;

/// Platforms, such as `linux/amd64`, by image reference.
pub(crate) type Platforms = BTreeMap<String, Vec<String>>;

/// The digests and platforms of a definition's images, resolved from pushes and registries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// The digest of each image reference.
    pub digests: Digests,
    /// Has no entry for an image whose platforms are unknown.
    pub platforms: Platforms,
    /// The digests that are builds, each with its time.
    pub(crate) built: BTreeMap<String, jiff::Timestamp>,
    /// Tags that were rebuilt on a node, with the images that replace the previous ones.
    pub rebuilt: BTreeMap<String, TagImages>,
}

/// Returns the image references of a definition.
pub fn images(definition: &Definition) -> Vec<String> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    let init = init.iter().map(|init| init.image_reference());
    std::iter::once(spec.image_reference()).chain(init).collect()
}
