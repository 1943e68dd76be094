//! The registry lookups that the node provides to the object API.

use futures_util::future::BoxFuture;
use smr_model::RegistryAuth;

/// A client for image registries.
pub trait Registries: Send + Sync {
    /// Returns the image's current digest and its platforms, such as `linux/amd64`, as the registry
    /// reports them. Returns an error message on failure.
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), String>>;
}
