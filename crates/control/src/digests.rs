//! The image digests that a generation pins.

use std::collections::BTreeMap;

use smr_model::{Definition, Spec};

/// Digests by image reference.
pub(crate) type Digests = BTreeMap<String, String>;

/// Returns the image references of a definition.
pub(crate) fn images(definition: &Definition) -> Vec<String> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    let init = init.iter().map(|init| init.image_reference());
    std::iter::once(spec.image_reference()).chain(init).collect()
}
