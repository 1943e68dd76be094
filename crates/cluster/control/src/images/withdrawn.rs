//! Refuses a rollback to an image that its registry has deleted, and that no node has.
//!
//! Such a rollback would wait for ever. A rollback is urgent, so any doubt lets it pass.

use futures_util::future::join_all;
use smr_model::Spec;
use smr_planning::DecryptedObject;
use tokio::time::timeout;

use super::{keepers::LIST_TIMEOUT, users::digests};
use crate::{Error, ImagesHandle};

impl ImagesHandle<'_> {
    pub(super) async fn check_pulled_image(
        self,
        original: &DecryptedObject,
        current: &DecryptedObject,
    ) -> Result<(), Error> {
        let Some(registries) = self.control.inner.registries.get() else { return Ok(()) };
        let Spec::Containers(spec, _) = &original.definition.spec else { return Ok(()) };
        let (tag, members) = (spec.image_reference(), self.control.nodes().members()?);
        let wanted = digests(original, &tag);

        // A restricted worker does not say what it has.
        let is_shipped =
            original.inputs.built.contains_key(&tag) || self.pushed_image(&tag)?.is_some();
        if is_shipped || tag.contains('@') || members.iter().any(|it| it.restricted) {
            return Ok(());
        }
        let Some(digest) = wanted.first().filter(|_| wanted.is_disjoint(&digests(current, &tag)))
        else {
            return Ok(());
        };

        let image = format!("{tag}@{digest}");
        let ask = |id| timeout(LIST_TIMEOUT, registries.node_images(id, vec![image.clone()]));
        let answers = join_all(members.iter().map(|it| ask(it.id))).await;
        if !answers.iter().all(|it| matches!(it, Ok(Some(offers)) if offers.is_empty())) {
            return Ok(());
        }

        let lookup = registries.digest(image.clone(), self.registry_auth(&image).await);
        match timeout(LIST_TIMEOUT, lookup).await {
            // Docker Hub also says that of a private image, to a request without the service's own login.
            Ok(Err(failure)) if failure.is_missing && spec.registry_auth.is_empty() => Err(Error::Rollback {
                problem: format!(
                    "generation {} of `{}` cannot be restored: neither a node nor its registry has `{image}`",
                    original.generation,
                    original.key()
                ),
                hint: "nothing was changed; push that image to the registry again, or deploy another version"
                    .to_owned(),
            }),
            _ => Ok(()),
        }
    }
}
