//! Transfer of images between engines without a registry, and the disk space that they take.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use sha2::{Digest as _, Sha256};
use smr_model::DiskSpace;

use crate::{error::Error, types::Image};

/// The layers and metadata of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageContent {
    /// Id on this engine, `sha256:...`.
    pub id: String,
    /// Digests of its uncompressed layers, lowest first.
    pub layers: Vec<String>,
    /// Size in bytes.
    pub size: u64,
    /// The architecture in Docker's notation, such as `amd64`.
    pub arch: String,
    /// What containers inherit from it, as JSON without empty fields.
    pub configuration: String,
}

impl ImageContent {
    /// Returns a digest of everything that a container gets from the image. Unlike the id, it does
    /// not depend on the time of the build or on the image store.
    pub fn content_digest(&self) -> String {
        let content = serde_json::json!([self.arch, self.layers, self.configuration]);
        format!("sha256:{}", hex::encode(Sha256::digest(content.to_string())))
    }
}

/// The layers that an archive for an engine may omit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PresentLayers {
    /// The number of lowest layers, in whatever form the archive has them.
    pub lowest: usize,
    /// Paths in the archive. The containerd store needs each layer in the image's own compression.
    pub blobs: Vec<String>,
}

impl PresentLayers {
    /// Returns their number.
    pub fn count(&self) -> usize {
        self.lowest + self.blobs.len()
    }
}

/// An archive of an image, as `docker load` reads it. It may be compressed.
pub type Archive<E> = BoxStream<'static, Result<Bytes, E>>;

/// Export, import and removal of an engine's images.
#[async_trait]
pub trait ImageStore: Send + Sync {
    /// Returns an image by reference or id, or `None` if it does not exist.
    async fn image_content(&self, reference: &str) -> Result<Option<ImageContent>, Error>;

    /// Returns the names of an image by reference or id, or `None` if it does not exist.
    async fn image(&self, reference: &str) -> Result<Option<Image>, Error>;

    /// Returns which of an image's `layers` this engine has.
    async fn layers_present(&self, layers: &[String]) -> Result<PresentLayers, Error>;

    /// Exports the image with this id, without its tags and the layers to `skip`. Layers that the
    /// engine cannot omit are included.
    async fn save_image(&self, id: &str, skip: &PresentLayers) -> Result<Archive<Error>, Error>;

    /// Imports the single image in an archive and returns its id. Fails if a layer is neither in
    /// the archive nor on the engine.
    async fn load_image(&self, archive: Archive<io::Error>) -> Result<String, Error>;

    /// Tags an image, moving the tag from any other image.
    async fn tag_image(&self, id: &str, reference: &str) -> Result<(), Error>;

    /// Removes an image with the names that it was listed with, and returns whether it is gone. An
    /// image that a container of any owner uses, running or not, is left as it is.
    async fn remove_unused_image(&self, image: &Image) -> Result<bool, Error>;

    /// Measures the disk that holds images and containers, without judging its state. Returns `None`
    /// if this process cannot see that disk.
    async fn disk_space(&self) -> Option<DiskSpace>;
}
