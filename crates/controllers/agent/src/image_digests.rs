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
    /// Fetches the digests of those images of `containers` that are not cached yet.
    pub(crate) async fn fetch_digests(
        &self,
        engine: &dyn ContainerEngine,
        containers: &[Container],
    ) {
        for container in containers.iter().filter(|it| !it.image_id.is_empty()) {
            self.fetch(engine, &container.image_id).await;
        }
    }

    /// Returns an image's digests, fetching them if they are not cached.
    async fn fetch(&self, engine: &dyn ContainerEngine, id: &str) -> Vec<String> {
        if let Some(known) = self.digests(id) {
            return known;
        }
        self.refresh(engine, id).await
    }

    /// Fetches an image's digests anew. It gains one with each repository that it is pulled from.
    pub(crate) async fn refresh(&self, engine: &dyn ContainerEngine, id: &str) -> Vec<String> {
        // On failure, the next call retries.
        let Ok(image) = engine.image(id).await else { return Vec::new() };

        // An image that did not come from a registry is identified by its id. A deleted one has none.
        let by_id = (image.is_some() && id.starts_with("sha256:")).then(|| format!("@{id}"));
        let digests: Vec<_> = image.into_iter().flat_map(|it| it.digests).chain(by_id).collect();
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(id.to_owned(), digests.clone());
        digests
    }

    /// Returns an image's digests, or `None` if they have not been fetched yet.
    pub(crate) fn digests(&self, id: &str) -> Option<Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
    }
}
