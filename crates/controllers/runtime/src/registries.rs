//! Registry lookups through the container engine, which knows the mirrors, proxies and CAs.
//!
//! The engine has no request that only sends a `HEAD`, so the node sends that itself. If it fails, the engine is asked.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_agent::image_offers;
use smr_control::{LookupFailure, Registries};
use smr_engine::{ContainerEngine, Error, PullFailure};
use smr_model::{ImageOffer, ImageQuery, RegistryAuth, full_image_name};
use smr_peer::Peers;
use smr_registry::{Client, Credential, Options, Reference};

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
    ) -> BoxFuture<'static, Result<(String, Vec<String>), LookupFailure>> {
        let engine = Arc::clone(&self.engine);
        Box::pin(async move {
            let digest = engine.registry_digest(&image, auth.as_ref()).await;
            digest.map_err(|error| lookup_failure(&image, auth.is_some(), error))
        })
    }

    fn head_digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Option<String>> {
        let engine = Arc::clone(&self.engine);
        Box::pin(async move {
            let reference: Reference = full_image_name(&image).parse().ok()?;
            match head(&reference, auth.as_ref(), Vec::new()).await {
                // Like the engine, try TLS first, and send a password without it only where the engine would.
                Err(smr_registry::Error::Tls { .. })
                    if engine.is_insecure_registry(&reference.registry).await.ok()? =>
                {
                    head(&reference, auth.as_ref(), vec![reference.registry.clone()]).await.ok()?
                }
                answer => answer.ok()?,
            }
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

async fn head(
    reference: &Reference,
    auth: Option<&RegistryAuth>,
    plain_http: Vec<String>,
) -> Result<Option<String>, smr_registry::Error> {
    let Some(version) = &reference.version else { return Ok(None) };
    let credential = auth.map(|auth| Credential {
        username: auth.username.clone(),
        password: auth.password.clone().into(),
    });

    let options = Options { plain_http, ..Options::default() };
    let client = Client::new(&reference.registry, credential, &options)?;
    Ok(client.manifest_digest(&reference.repository, version).await?.map(String::from))
}

fn lookup_failure(image: &str, has_login: bool, error: Error) -> LookupFailure {
    let Error::PullFailed { failure, source, .. } = error else {
        return LookupFailure::unanswered(error.full_message());
    };

    // Docker Hub denies access to a repository that does not exist, such as that of a local build.
    // Its official images are public, so a login cannot be the cause there.
    let name = full_image_name(image);
    let may_deny_missing =
        name.starts_with(if has_login { "docker.io/library/" } else { "docker.io/" });
    let is_missing =
        failure == PullFailure::NotFound || (failure == PullFailure::Denied && may_deny_missing);
    LookupFailure { message: format!("{failure}: {source}"), is_missing }
}
