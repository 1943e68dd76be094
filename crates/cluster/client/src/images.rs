//! Methods for listing node images and pushing images to the cluster.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use smr_wire::{
    ImageForget, ImageForgotten, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed,
    KeptImageList, StoredImageList, endpoints,
};

use crate::{Client, Error};

/// Timeout for requests that query the engines.
const ENGINE_QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for asking the registries of all images, some of which may not answer.
const CHECK_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for uploading an image to a node and loading it into the engine.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(6);

impl Client {
    /// Lists the images of all nodes that respond.
    pub async fn stored_images(&self) -> Result<StoredImageList, Error> {
        let client = self.with_response_timeout(ENGINE_QUERY_TIMEOUT);
        client.call(&endpoints::LIST_STORED_IMAGES, [], &(), ()).await
    }

    /// Lists the images of releases that are in no registry.
    pub async fn kept_images(&self) -> Result<KeptImageList, Error> {
        let client = self.with_response_timeout(ENGINE_QUERY_TIMEOUT);
        client.call(&endpoints::LIST_KEPT_IMAGES, [], &(), ()).await
    }

    /// Asks the registries for newer images and tags of a group's services, or of all.
    pub async fn check_images(
        &self,
        group: Option<&str>,
    ) -> Result<smr_wire::ImageCheckList, Error> {
        let query = smr_wire::ImageCheckQuery { group: group.map(str::to_owned) };
        let client = self.with_response_timeout(CHECK_TIMEOUT);
        client.call(&endpoints::CHECK_IMAGES, [], &query, ()).await
    }

    /// Lists the images that were built for a project.
    pub async fn builds(&self, group: &str) -> Result<smr_wire::BuildList, Error> {
        let query = smr_wire::BuildQuery { group: group.to_owned() };
        self.call(&endpoints::LIST_BUILDS, [], &query, ()).await
    }

    /// Returns which layers of an image the node already has, before a push.
    pub async fn plan_image_push(&self, push: &ImagePush) -> Result<ImagePushPlan, Error> {
        let client = self.with_response_timeout(ENGINE_QUERY_TIMEOUT);
        client.call(&endpoints::PLAN_IMAGE_PUSH, [], &(), push).await
    }

    /// Pushes an image to the node, as an archive.
    pub async fn push_image<E>(
        &self,
        query: &ImagePushQuery,
        archive: BoxStream<'static, Result<Bytes, E>>,
    ) -> Result<ImagePushed, Error>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        let client = self.with_response_timeout(UPLOAD_TIMEOUT);
        client.call(&endpoints::PUSH_IMAGE, [], query, reqwest::Body::wrap_stream(archive)).await
    }

    /// Forgets a pushed tag, so that it resolves through its registry again.
    pub async fn forget_image(&self, image: &str) -> Result<ImageForgotten, Error> {
        let query = ImageForget { image: image.to_owned() };
        self.call(&endpoints::FORGET_IMAGE, [], &query, ()).await
    }
}
