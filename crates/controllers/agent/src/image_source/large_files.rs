//! Fetches the images that carry a project's large files.

use std::collections::BTreeMap;

use smr_engine::Progress;
use smr_model::{EngineSpec, ObjectKey, ReasonCode, ReplicaKey, copy_name};
use smr_reconcile::{ActionError, ActionErrorKind};

use super::ImageSource;

/// Returns the images of a container's large files, each with a path that cannot be mounted without it.
/// A seed has none, because its volume may have the files already.
fn images_of(spec: &EngineSpec) -> BTreeMap<String, Option<String>> {
    let mut images = BTreeMap::new();
    for file in spec.seeds.iter().flat_map(|it| &it.files) {
        images.extend(file.large.as_ref().map(|it| (it.reference(), None)));
    }
    for file in &spec.files {
        images.extend(file.large.as_ref().map(|it| (it.reference(), Some(file.path.clone()))));
    }
    for directory in &spec.directories {
        let large = directory.files.iter().filter_map(|it| it.large.as_ref());
        images.extend(large.map(|it| (it.reference(), Some(directory.target.clone()))));
    }
    images
}

impl ImageSource {
    /// Fetches the large files of a service while its previous container still serves. What fails is
    /// reported when the next one is created.
    pub(crate) async fn prefetch_large_files(&self, replica: &ReplicaKey, progress: Progress<'_>) {
        let object = replica.object();
        let images = self.control.images().large_images_of(&object).unwrap_or_default();
        for image in images {
            let _ = self.fetch_large_image(&object, &image, progress).await;
        }
    }

    /// Fetches the large files of a container.
    pub(crate) async fn fetch_large_files(
        &self,
        replica: &ReplicaKey,
        spec: &EngineSpec,
    ) -> Result<(), ActionError> {
        let object = replica.object();
        for (image, path) in images_of(spec) {
            let Err(why) = self.fetch_large_image(&object, &image, &|_| ()).await else { continue };
            let Some(path) = path else {
                tracing::warn!(%replica, image, why, "failed to copy the large files of a volume");
                continue;
            };
            return Err(ActionError {
                kind: ActionErrorKind::Refused,
                code: ReasonCode::ImageMissing,
                message: format!(
                    "the content of `{path}` is unavailable: {why}; `smrctl apply` or `smrctl gitops sync` sends it again"
                ),
            });
        }
        Ok(())
    }

    async fn fetch_large_image(
        &self,
        object: &ObjectKey,
        image: &str,
        progress: Progress<'_>,
    ) -> Result<(), String> {
        // Copies take turns, and what is here must not wait for them.
        if self.engine.image_present(&copy_name(image).unwrap_or_default()).await.unwrap_or(false) {
            return Ok(());
        }
        self.copy_exactly(object, image, progress).await
    }
}
