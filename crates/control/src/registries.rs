//! The registry lookups that the node provides to the object API.

use futures_util::future::BoxFuture;
use smr_model::RegistryAuth;

/// A client for image registries.
pub trait Registries: Send + Sync {
    /// Returns the image's current digest at its registry with the platforms listed there, such as
    /// `linux/amd64`, or an error message.
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), String>>;
}
