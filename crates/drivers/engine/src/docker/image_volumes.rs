//! Recognizes the volumes that an image declares with `VOLUME`.

use crate::{ownership::IMAGE_VOLUME, types::Volume};

/// Returns whether a volume exists only because an image declares it. Such volumes have no owner
/// labels, because an owned volume without an object would be garbage-collected.
pub(super) fn is_image_declared(volume: &Volume) -> bool {
    smr_model::is_anonymous_volume(&volume.name) || volume.labels.contains_key(IMAGE_VOLUME)
}
