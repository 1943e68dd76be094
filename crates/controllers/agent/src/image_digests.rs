//! A cache of the digests of local images.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use smr_engine::{Container, ContainerEngine};

/// Digests (`repository@sha256:...`) by image id. An id always refers to the same content.
#[derive(Default)]
pub(crate) struct ImageDigestCache(Mutex<BTreeMap<String, Vec<String>>>);

impl ImageDigestCache {
    /// Fetches the digests from the engine if any container's image is not cached yet.
    pub(crate) async fn fetch_digests(
        &self,
        engine: &dyn ContainerEngine,
        containers: &[Container],
    ) {
        let is_new =
            |it: &Container| !it.image_id.is_empty() && self.digests(&it.image_id).is_none();
        if containers.iter().any(is_new) {
            self.refresh(engine, containers).await;
        }
    }

    /// Returns an image's digests, fetching them if they are not cached.
    pub(crate) async fn fetch(&self, engine: &dyn ContainerEngine, id: &str) -> Vec<String> {
        if self.digests(id).is_none() {
            self.refresh(engine, &[]).await;
        }
        self.digests(id).unwrap_or_default()
    }

    async fn refresh(&self, engine: &dyn ContainerEngine, containers: &[Container]) {
        // On failure, the next call retries.
        let Ok(images) = engine.images().await else { return };
        let images = images.into_iter().map(|image| {
            let mut digests = image.digests;
            // An image that did not come from a registry is identified by its id.
            if image.id.starts_with("sha256:") {
                digests.push(format!("@{}", image.id));
            }
            (image.id, digests)
        });
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.extend(images);
        for container in containers {
            // The container's image may have been deleted; cache an empty entry.
            known.entry(container.image_id.clone()).or_default();
        }
    }

    /// Returns an image's digests, or `None` if they have not been fetched yet.
    pub(crate) fn digests(&self, id: &str) -> Option<Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
    }
}
