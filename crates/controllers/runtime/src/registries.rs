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
use smr_registry::{Client, Credential, Error as RegistryError, Options, Reference};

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
        let answer = self.tag_digest(image, auth);
        Box::pin(async move { answer.await?.ok() })
    }

    fn tag_digest(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'static, Option<Result<String, LookupFailure>>> {
        let engine = Arc::clone(&self.engine);
        Box::pin(async move {
            let reference: Reference = full_image_name(&image).parse().ok()?;
            let mut answer = head(&reference, auth.as_ref(), false).await;
            if allows_plain_http(&*engine, &reference, answer.as_ref().err()).await {
                answer = head(&reference, auth.as_ref(), true).await;
            }
            match answer {
                Ok(Some(digest)) => Some(Ok(digest)),
                Ok(None) => {
                    let message = "the registry has no such tag".to_owned();
                    Some(Err(LookupFailure { message, is_missing: true }))
                }
                // The engine would be refused too, and its request would count against the limit.
                Err(
                    error @ (RegistryError::Busy { .. }
                    | RegistryError::Unauthorized { .. }
                    | RegistryError::Forbidden { .. }),
                ) => Some(Err(LookupFailure::unanswered(error.to_string()))),
                Err(_) => None,
            }
        })
    }

    fn tags(
        &self,
        image: String,
        auth: Option<RegistryAuth>,
        limit: usize,
    ) -> BoxFuture<'static, Result<(Vec<String>, bool), LookupFailure>> {
        let engine = Arc::clone(&self.engine);
        Box::pin(async move {
            let Ok(reference) = full_image_name(&image).parse::<Reference>() else {
                return Err(LookupFailure::unanswered("the name is invalid"));
            };
            let mut answer = first_tags(&reference, auth.as_ref(), false, limit).await;
            if allows_plain_http(&*engine, &reference, answer.as_ref().err()).await {
                answer = first_tags(&reference, auth.as_ref(), true, limit).await;
            }
            answer.map_err(|error| LookupFailure::unanswered(error.to_string()))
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

/// Like the engine, the node tries TLS first, and sends a password without it only where the engine would.
async fn allows_plain_http(
    engine: &dyn ContainerEngine,
    reference: &Reference,
    error: Option<&RegistryError>,
) -> bool {
    matches!(error, Some(RegistryError::Tls { .. }))
        && engine.is_insecure_registry(&reference.registry).await.unwrap_or(false)
}

fn client(
    reference: &Reference,
    auth: Option<&RegistryAuth>,
    is_plain: bool,
) -> Result<Client, RegistryError> {
    let credential = auth.map(|auth| Credential {
        username: auth.username.clone(),
        password: auth.password.clone().into(),
    });
    let plain_http = Vec::from_iter(is_plain.then(|| reference.registry.clone()));

    // Viewers read these errors, and a registry may repeat the login in its own.
    let options = Options { plain_http, quotes_errors: false, ..Options::default() };
    Client::new(&reference.registry, credential, &options)
}

async fn head(
    reference: &Reference,
    auth: Option<&RegistryAuth>,
    is_plain: bool,
) -> Result<Option<String>, RegistryError> {
    let Some(version) = &reference.version else { return Ok(None) };
    let client = client(reference, auth, is_plain)?;
    Ok(client.manifest_digest(&reference.repository, version).await?.map(String::from))
}

async fn first_tags(
    reference: &Reference,
    auth: Option<&RegistryAuth>,
    is_plain: bool,
    limit: usize,
) -> Result<(Vec<String>, bool), RegistryError> {
    client(reference, auth, is_plain)?.first_tags(&reference.repository, limit).await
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
