//! Methods for listing node images and pushing images to the cluster.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::{Method, header};
use smr_wire::{
    ImageForget, ImageForgotten, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed,
    StoredImageList, routes,
};

use crate::{Client, Error};

/// Timeout for requests that query the engines.
const ENGINE_QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for uploading an image to a node and loading it into the engine.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(6);

impl Client {
    /// Lists the images of all nodes that respond.
    pub async fn stored_images(&self) -> Result<StoredImageList, Error> {
        self.with_response_timeout(ENGINE_QUERY_TIMEOUT).get(routes::IMAGES_STORED, &()).await
    }

    /// Returns which layers of an image the node already has, before a push.
    pub async fn plan_image_push(&self, push: &ImagePush) -> Result<ImagePushPlan, Error> {
        let request = self.request(Method::POST, routes::IMAGES_PUSHED).json(push);
        self.with_response_timeout(ENGINE_QUERY_TIMEOUT).json(request).await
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
        let request = self.request(Method::PUT, routes::IMAGES_PUSHED).query(query);
        let request = request.header(header::CONTENT_TYPE, "application/x-tar");
        let client = self.with_response_timeout(UPLOAD_TIMEOUT);
        client.json(request.body(reqwest::Body::wrap_stream(archive))).await
    }

    /// Forgets a pushed tag, so that it resolves through its registry again.
    pub async fn forget_image(&self, image: &str) -> Result<ImageForgotten, Error> {
        let query = ImageForget { image: image.to_owned() };
        self.json(self.request(Method::DELETE, routes::IMAGES_PUSHED).query(&query)).await
    }
}
