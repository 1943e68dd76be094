//! The images of an object's generations, which determine the platforms its replicas can run on.

mod recorded;

use smr_model::Assignment;

pub use self::recorded::{RecordedImage, RecordedImages, ReplicaNode, TagImages};
use crate::object::Object;

/// The images of one generation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GenerationImages {
    /// The reference of each image, with its digest if the generation pins one.
    pub references: Vec<(String, Option<String>)>,
    /// The platforms that all of the images support; empty if unknown.
    pub platforms: Vec<String>,
}

impl GenerationImages {
    /// Returns whether the images definitely differ. An unpinned image may be identical to a pinned
    /// one, in which case the container is kept, so digests count only if both sides have one.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.references.len() != other.references.len()
            || self.references.iter().zip(&other.references).any(|(one, other)| {
                one.0 != other.0 || (one.1.is_some() && other.1.is_some() && one.1 != other.1)
            })
    }
}

impl Object {
    /// Returns the images of a generation, or the current images if that generation is not stored.
    fn images(&self, generation: u64) -> Option<&GenerationImages> {
        let previous = self.previous.get(&generation).and_then(Option::as_ref);
        previous.map(|it| &it.images).or(self.current().map(|it| &it.images))
    }

    /// Returns the platforms of a generation's images. An empty list allows any platform.
    pub(crate) fn image_platforms(&self, generation: u64) -> &[String] {
        self.images(generation).map_or(&[], |it| &it.platforms)
    }

    /// Returns whether the replica's node has yet to run the images of `generation`.
    pub(crate) fn starts_new_image(
        &self,
        index: u32,
        assignment: &Assignment,
        generation: u64,
    ) -> bool {
        let status = assignment.node.and_then(|node| self.statuses.get(&index)?.get(&node));
        let is_refused = status.is_some_and(|it| it.is_wrong_platform);
        // A `global` replica cannot move. Removing it instead would let an image for the wrong
        // platform take down every replica without failing the rollout.
        if self.current().is_some_and(|it| it.replicas.is_none()) {
            return is_refused && status.is_some_and(|it| !it.has_container);
        }
        let images = self.images(assignment.generation).zip(self.images(generation));
        is_refused || images.is_some_and(|(before, after)| before.differs_from(after))
    }
}
