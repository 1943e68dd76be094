//! Images: digests from registries, builds, pushed images, and the nodes that keep them.
//!
//! Here belongs what asks a registry or an engine about an image, or records the answer.

pub(crate) mod builds;
pub(crate) mod checks;
pub(crate) mod keepers;
pub(crate) mod platforms;
pub(crate) mod pushed;
pub(crate) mod queries;
pub(crate) mod recorded;
pub(crate) mod registries;
pub(crate) mod replacements;
pub(crate) mod resolve;
pub(crate) mod updates;
pub(crate) mod users;
mod withdrawn;

use crate::Control;

/// Resolves and records images. [`Control::images`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ImagesHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for digests, builds and pushed images.
    pub fn images(&self) -> ImagesHandle<'_> {
        ImagesHandle { control: self }
    }
}
