//! Keeps a Compose service that is being renamed until its successor has an image, as Compose does.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use smr_model::{Definition, Kind, ObjectKey, full_image_name};
use smr_planning::images;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{Error, ImagesHandle, images::resolve::REGISTRY_TIMEOUT};

impl ImagesHandle<'_> {
    /// Returns the images of the services among `definitions` that do not exist yet.
    pub fn images_of_new<'d>(
        self,
        definitions: impl IntoIterator<Item = &'d Definition>,
    ) -> BTreeSet<String> {
        self.control.planner().images_of_new(definitions)
    }

    /// Returns why the `removed` services should stay: neither a node nor a registry has one of the `new` images.
    pub async fn missing_replacement(
        self,
        mut new: BTreeSet<String>,
        removed: &[ObjectKey],
    ) -> Result<Option<String>, Error> {
        let service = removed.iter().find(|it| it.kind == Kind::Containers);
        let Some((service, registries)) = service.zip(self.control.inner.registries.get()) else {
            return Ok(None);
        };
        for object in removed.iter().filter_map(|it| self.control.stored_object(it).ok()?) {
            new.retain(|it| !images(&object.definition).contains(it));
        }
        let nodes = self.control.nodes().node_names()?.into_keys().filter(|_| !new.is_empty());
        let offers = join_all(nodes.map(|it| {
            timeout(REGISTRY_TIMEOUT, registries.node_images(it, Vec::from_iter(new.clone())))
        }))
        .await;
        let present: BTreeSet<_> = offers
            .into_iter()
            .filter_map(|answer| answer.ok()?)
            .flatten()
            .flat_map(|it| it.references)
            .map(|it| full_image_name(&it))
            .collect();
        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        for image in new {
            if present.contains(&full_image_name(&image)) || self.pushed_image(&image)?.is_some() {
                continue;
            }
            let query = registries.digest(image.clone(), self.registry_auth(&image).await);
            if let Err(why) = timeout_at(deadline, query)
                .await
                .unwrap_or_else(|it| Err(crate::LookupFailure::unanswered(it.to_string())))
            {
                return Ok(Some(format!(
                    "`{service}` is kept, because the image `{image}` of a new service is not available: {why}; correct that, \
                     or remove the service in a separate step"
                )));
            }
        }
        Ok(None)
    }
}
