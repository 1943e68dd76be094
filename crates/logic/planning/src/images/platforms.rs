//! The platforms of a generation's images.
//!
//! They are stored beside its digests, but are no input of its containers: learning them starts no generation.

use smr_model::Definition;
use smr_placement::GenerationImages;

use crate::{GenerationInputs, Resolved, images};

/// Maximum number of platforms of an image. A longer list counts as unknown.
const MAX_PLATFORMS: usize = 32;

/// Maximum length of an architecture's name.
const MAX_ARCH_BYTES: usize = 16;

impl Resolved {
    /// Records the platforms that a registry or an engine names for an image. Entries for other
    /// systems, such as the `unknown/unknown` of attestations, are dropped.
    pub fn set_platforms(&mut self, image: &str, mut platforms: Vec<String>) {
        let is_name = |arch: &str| {
            (1..=MAX_ARCH_BYTES).contains(&arch.len())
                && arch.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
        };
        platforms.retain(|it| it.strip_prefix("linux/").is_some_and(is_name));
        platforms.sort_unstable();
        platforms.dedup();
        if (1..=MAX_PLATFORMS).contains(&platforms.len()) {
            self.platforms.insert(image.to_owned(), platforms);
        }
    }
}

impl GenerationInputs {
    /// Stores resolved digests and platforms.
    pub fn learn(&mut self, resolved: &Resolved) {
        // The platforms of the previous digest say nothing about a new one.
        let is_kept = |image: &String| {
            resolved.digests.get(image).is_none_or(|it| self.images.get(image) == Some(it))
        };
        self.platforms.retain(|image, _| is_kept(image));
        self.built.retain(|image, _| is_kept(image));
        self.built.extend(resolved.built.clone());
        self.platforms.extend(resolved.platforms.clone());
        self.images.extend(resolved.digests.clone());
        self.images.retain(|image, _| !resolved.rebuilt.contains_key(image));
        self.recorded.0.extend(resolved.rebuilt.clone());
    }

    /// Returns the platforms that all images of a definition are built for. It is empty if they are
    /// unknown or have none in common.
    pub fn common_platforms(&self, definition: &Definition) -> Vec<String> {
        let images = images(definition);
        let mut lists = images.iter().filter_map(|image| self.platforms.get(image));
        let mut common = lists.next().cloned().unwrap_or_default();
        for list in lists {
            common.retain(|platform| list.contains(platform));
        }
        common
    }

    /// Returns what placement needs to know about the images of a definition.
    pub fn generation_images(&self, definition: &Definition) -> GenerationImages {
        let with_digest = |image| {
            let digest = self.images.get(&image).cloned();
            (image, digest)
        };
        let references = images(definition).into_iter().map(with_digest).collect();
        GenerationImages { references, platforms: self.common_platforms(definition) }
    }
}
