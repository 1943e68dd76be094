//! Registry lookups through the container engine, which knows the mirrors, proxies and CAs.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_control::Registries;
use smr_engine::ContainerEngine;
use smr_model::RegistryAuth;

/// Registry access through this node's engine.
pub struct EngineRegistries(pub Arc<dyn ContainerEngine>);

impl Registries for EngineRegistries {
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), String>> {
        let engine = Arc::clone(&self.0);
        Box::pin(async move {
            let digest = engine.registry_digest(&image, auth.as_ref()).await;
            digest.map_err(|error| error.full_message())
        })
    }
}
