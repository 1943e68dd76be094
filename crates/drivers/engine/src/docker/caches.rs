//! The driver's caches, which avoid repeated requests to the engine.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use tokio::time::Instant;

use crate::types::Container;

/// A cached inspection result, valid while the container's start mark is unchanged.
#[derive(Debug, Clone)]
pub(super) struct CachedInspection {
    pub(super) fingerprint: Vec<String>,
    pub(super) container: Container,
}

/// The file volume of each container.
#[derive(Debug, Default)]
pub(super) struct FileVolumes {
    pub(super) by_container: HashMap<String, String>,
    pub(super) last_sweep: Option<Instant>,
}

/// A cache of the immutable layer lists of images, by id.
#[derive(Debug, Default)]
pub(super) struct LayerCache {
    pub(super) layers: Mutex<HashMap<String, Vec<String>>>,
    /// The paths of the layers in each image's archive, once determined.
    pub(super) paths: Mutex<HashMap<String, Vec<String>>>,
    /// The ids of the last listing and of the images that were seen since, newest first.
    known_images: Mutex<Option<Vec<String>>>,
}

impl LayerCache {
    /// Most of a longer list would be images that were removed since.
    const MAX_KNOWN_IMAGES: usize = 512;

    pub(super) fn known_images(&self) -> Option<Vec<String>> {
        self.known_images.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_known_images(&self, ids: Vec<String>) {
        *self.known_images.lock().unwrap_or_else(PoisonError::into_inner) = Some(ids);
    }

    pub(super) fn note_image(&self, id: &str) {
        let mut known = self.known_images.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(ids) = known.as_mut().filter(|ids| ids.iter().all(|it| it != id)) {
            ids.insert(0, id.to_owned());
            ids.truncate(Self::MAX_KNOWN_IMAGES);
        }
    }
}
