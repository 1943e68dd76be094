//! Reads only the missing layers of an image from the containerd store, by pushing it to a [`Receiver`].

use std::{collections::BTreeSet, io, time::Duration};

use bollard::query_parameters::{
    InspectImageOptionsBuilder, PushImageOptionsBuilder, RemoveImageOptionsBuilder,
    TagImageOptionsBuilder,
};
use futures_util::TryStreamExt as _;

use super::{
    layout::{Layout, blob_digest},
    receiver::{Blobs, Known, Receiver},
};
use crate::{
    docker::{
        DockerEngine,
        client::{Api, Endpoint},
        failure::OperationContext,
    },
    error::Error,
};

/// The repository of the tag that an image has during the push.
const REPOSITORY: &str = "smr-transfer";
/// A push reads little, from the local disk. One that takes longer is unlikely to reach the receiver.
const LIMIT: Duration = Duration::from_secs(15);

/// Returns whether this is the name that an image has during a push.
pub(in crate::docker) fn is_temporary_name(reference: &str) -> bool {
    let path = reference.strip_prefix("127.0.0.1:").and_then(|it| it.split_once('/'));
    path.is_some_and(|(_, path)| path.split([':', '@']).next() == Some(REPOSITORY))
}

impl DockerEngine {
    /// Returns the paths of an image's layers in its archive, if a push can tell them.
    pub(super) async fn pushed_layer_paths(&self, id: &str) -> Result<Option<Vec<String>>, Error> {
        // The store also names blobs that it has never downloaded, and this push reads none.
        let context = OperationContext::image("inspect", id);
        let inspect = self.connection.call(&context, self.connection.limits.read, |api| {
            let options = InspectImageOptionsBuilder::new().manifests(true).build();
            async move { api.docker.inspect_image(id, Some(options)).await }
        });
        let manifests = inspect.await?.manifests.unwrap_or_default();
        if manifests.is_empty() || manifests.iter().any(|it| !it.available) {
            return Ok(None);
        }

        let read = |id: &str, blobs| Ok(Layout::read(id, &blobs)?.layer_paths());
        self.read_push(id, Known::All, read).await
    }

    /// Returns the archive of an image without these paths, if a push can deliver the rest.
    pub(super) async fn pushed_archive(
        &self,
        id: &str,
        left_out: &BTreeSet<String>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let omitted: BTreeSet<_> = left_out.iter().filter_map(|it| blob_digest(it)).collect();
        if omitted.is_empty() {
            return Ok(None);
        }

        let known = Known::Digests(omitted.clone());
        let read = move |id: &str, blobs| Layout::read(id, &blobs)?.archive(blobs, &omitted);
        self.read_push(id, known, read).await
    }

    /// Returns `None` if the push is too large, or the engine has another loopback, as in Docker Desktop.
    async fn read_push<T: Send + 'static>(
        &self,
        id: &str,
        known: Known,
        read: impl FnOnce(&str, Blobs) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        // The classic store exports quickly, and would compress each layer for a push.
        if !matches!(self.connection.endpoint, Endpoint::Unix(_)) || !self.keeps_blobs().await? {
            return Ok(None);
        }
        // An image without another tag would be removed with the temporary one.
        if self.image_by_name(id).await?.is_none_or(|it| it.references.is_empty()) {
            return Ok(None);
        }

        // As a task, it removes its tag even if the caller gives up.
        let (api, id) = (self.connection.api().await?, id.to_owned());
        let task = tokio::spawn(async move {
            let blobs = push(&api, &id, known).await?;
            tokio::task::spawn_blocking(move || read(&id, blobs)).await?
        });
        let read = task.await.unwrap_or_else(|error| Err(error.into()));
        Ok(read.inspect_err(|error| tracing::debug!(%error, "exporting the whole image")).ok())
    }
}

async fn push(api: &Api, id: &str, known: Known) -> io::Result<Blobs> {
    let receiver = Receiver::bind(known).await?;
    let name = format!("{}/{REPOSITORY}", receiver.address()?);

    let pushed = receiver.during(async {
        let tag = TagImageOptionsBuilder::new().repo(&name).tag("latest").build();
        api.docker.tag_image(id, Some(tag)).await.map_err(io::Error::other)?;

        let options = PushImageOptionsBuilder::new().tag("latest").build();
        let progress = api.docker.push_image(&name, Some(options), None);
        progress.try_for_each(async |_| Ok(())).await.map_err(io::Error::other)
    });
    let pushed = tokio::time::timeout(LIMIT, pushed).await;

    let options = RemoveImageOptionsBuilder::new().noprune(true).build();
    let removed = tokio::time::timeout(LIMIT, api.docker.remove_image(&name, Some(options), None));
    if !matches!(removed.await, Ok(Ok(_))) {
        tracing::debug!(%name, "cannot remove the temporary tag of an image");
    }
    pushed?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_push_is_temporary() {
        assert!(is_temporary_name("127.0.0.1:4711/smr-transfer:latest"));
        assert!(is_temporary_name("127.0.0.1:4711/smr-transfer@sha256:ab"));
        assert!(!is_temporary_name("127.0.0.1:5000/smr-transfers:latest"));
        assert!(!is_temporary_name("smr-transfer:latest"));
    }
}
