//! Registry lookups through the container engine, which knows the mirrors, proxies and CAs.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_agent::image_offers;
use smr_control::Registries;
use smr_engine::ContainerEngine;
use smr_model::{ImageOffer, ImageQuery, RegistryAuth};
use smr_peer::Peers;

/// Access to registries through this node's engine, and to the images of all nodes.
pub struct EngineRegistries {
    /// This node's id.
    pub node: u64,
    /// This node's engine.
    pub engine: Arc<dyn ContainerEngine>,
    /// The connections to other nodes.
    pub peers: Peers,
}

impl Registries for EngineRegistries {
    fn digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Result<(String, Vec<String>), String>> {
        let engine = Arc::clone(&self.engine);
        Box::pin(async move {
            let digest = engine.registry_digest(&image, auth.as_ref()).await;
            digest.map_err(|error| error.full_message())
        })
    }

    fn node_images(
        &self,
        node: u64,
        references: Vec<String>,
    ) -> BoxFuture<'static, Option<Vec<ImageOffer>>> {
        let (engine, peers) = (Arc::clone(&self.engine), self.peers.clone());
        let is_own = node == self.node;
        Box::pin(async move {
            let query = ImageQuery { among: references, ..ImageQuery::default() };
            if is_own {
                image_offers(&*engine, &query).await.ok()
            } else if peers.is_worker(node) {
                // What it has under a tag must not become the image of other nodes.
                Some(Vec::new())
            } else {
                peers.images(node, &query).await.ok()
            }
        })
    }
}
