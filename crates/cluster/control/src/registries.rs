//! The image lookups that the node provides to the object API.

use futures_util::future::BoxFuture;
use smr_model::{ImageOffer, RegistryAuth};

/// A client for image registries and for the images of nodes.
pub trait Registries: Send + Sync {
    /// Returns the image's current digest and its platforms, such as `linux/amd64`, as the registry
    /// reports them. Returns an error message on failure.
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), String>>;

    /// Returns at least those images on a node that one of `references` names, or `None` if the
    /// node does not respond.
    fn node_images(
        &self,
        _node: u64,
        _references: Vec<String>,
    ) -> BoxFuture<'static, Option<Vec<ImageOffer>>> {
        Box::pin(async { Some(Vec::new()) })
    }
}
