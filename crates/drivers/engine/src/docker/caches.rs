//! The driver's caches, which avoid repeated requests to the engine.

use std::{collections::HashMap, sync::Mutex};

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
}
