//! Images on nodes: offered to other nodes, fetched from them, pushed by users.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _, future::join_all, stream, stream::BoxStream,
};
use smr_agent::{EngineDisk, ImageHolder, OtherNodesImages, image_offers};
use smr_control::{Actor, Control, Images, PushedImage, platform_arch, runs_natively};
use smr_engine::{Archive, ContainerEngine, ImageContent, PresentLayers};
use smr_model::{ImageOffer, ImageQuery, ImageRequest, copied_digest, copy_name, full_image_name};
use smr_peer::{ImageStream, PeerError, Peers, Refusal, ServiceError};
use smr_wire::{
    ApiError, Code, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed, StoredImage,
    StoredImageList,
};
use tokio::sync::Semaphore;

/// Maximum concurrent image exports. Each makes the engine write a copy to disk.
const MAX_EXPORTS: usize = 2;
/// Idle timeout while receiving an image.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// Maximum size of a pushed image.
const MAX_IMAGE_BYTES: u64 = 64 << 30;

/// This node's images, as served to other nodes.
pub struct OwnImages {
    engine: Arc<dyn ContainerEngine>,
    disk: EngineDisk,
    export_permits: Arc<Semaphore>,
}

impl OwnImages {
    /// Creates a source for the images in `engine`.
    pub fn new(engine: Arc<dyn ContainerEngine>, disk: EngineDisk) -> Self {
        Self { engine, disk, export_permits: Arc::new(Semaphore::new(MAX_EXPORTS)) }
    }

    /// Returns the images that match a query.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn offers(&self, query: &ImageQuery) -> Result<Vec<ImageOffer>, ServiceError> {
        let mut offers = image_offers(&*self.engine, query).await.map_err(service_error)?;
        self.disk.mark_removable(&mut offers);
        Ok(offers)
    }

    /// Streams an image, first waiting for a free export slot.
    ///
    /// # Errors
    /// Fails if the image is missing, the engine is unreachable or the node is stopping.
    pub async fn open(&self, request: &ImageRequest) -> Result<ImageStream, ServiceError> {
        let permit = Arc::clone(&self.export_permits).acquire_owned().await;
        let permit = permit.map_err(|_| ServiceError("the node is stopping".to_owned()))?;
        let skip = PresentLayers { lowest: request.without as usize, blobs: request.blobs.clone() };
        let chunks = self.engine.save_image(&request.id, &skip).await.map_err(service_error)?;
        Ok(chunks
            .map(move |chunk| {
                let _held = &permit;
                chunk.map_err(|error| io::Error::other(error.full_message()))
            })
            .boxed())
    }
}

fn service_error(error: smr_engine::Error) -> ServiceError {
    ServiceError(error.full_message())
}

/// Access to the images of other nodes.
pub struct PeerImages {
    /// The cluster state.
    pub control: Control,
    /// The connections to other nodes.
    pub peers: Peers,
}

impl PeerImages {
    /// Queries the other managers, and `with_workers` the restricted workers too. A member that does
    /// not respond gives `None`.
    async fn query_all(
        &self,
        query: &ImageQuery,
        with_workers: bool,
    ) -> Vec<(ImageHolder, Option<Vec<ImageOffer>>)> {
        let mut members = self.control.nodes().members().unwrap_or_default();
        members.retain(|member| with_workers || !member.restricted);
        let others = members.into_iter().filter(|member| member.id != self.control.node_id());
        let query_member = |member: smr_model::Member| async move {
            let holder = ImageHolder { id: member.id, name: member.name };
            let offers = match self.peers.images(holder.id, query).await {
                Ok(offers) => Some(offers),
                // A node of the previous release cannot serve images.
                Err(PeerError::Refused { refusal: Refusal::Path, .. }) => Some(Vec::new()),
                Err(error) => {
                    tracing::debug!(node = %holder.name, error = error.report(), "failed to list the node's images");
                    None
                }
            };
            (holder, offers)
        };
        join_all(others.map(query_member)).await
    }
}

#[async_trait]
impl OtherNodesImages for PeerImages {
    async fn find(&self, query: &ImageQuery) -> Vec<(ImageHolder, Vec<ImageOffer>)> {
        // A restricted worker could offer any image under any name.
        let found = self.query_all(query, false).await.into_iter();
        found.filter_map(|(holder, offers)| Some((holder, offers?))).collect()
    }

    async fn open(&self, node: u64, request: &ImageRequest) -> Result<Archive<io::Error>, String> {
        let chunks = self.peers.image(node, request).await.map_err(|error| error.report())?;
        Ok(with_idle_timeout(chunks))
    }
}

/// Wraps a stream with an idle timeout.
fn with_idle_timeout(chunks: ImageStream) -> Archive<io::Error> {
    let next = |chunks: Option<ImageStream>| async move {
        let mut chunks = chunks?;
        match tokio::time::timeout(IDLE_TIMEOUT, chunks.next()).await {
            Ok(chunk) => Some((chunk?, Some(chunks))),
            Err(_) => {
                let text = format!("no data received for {} s", IDLE_TIMEOUT.as_secs());
                Some((Err(io::Error::new(io::ErrorKind::TimedOut, text)), None))
            }
        }
    };
    stream::unfold(Some(chunks), next).boxed()
}

/// The image operations of the control API.
pub struct NodeImages {
    /// The cluster state.
    pub control: Control,
    /// The engine that holds this node's images.
    pub engine: Arc<dyn ContainerEngine>,
    /// The images of other nodes.
    pub others: PeerImages,
    /// The engine's disk.
    pub disk: EngineDisk,
}

impl NodeImages {
    /// Finds an image by the digest of its build, or by its id on the user's engine, which may have
    /// another image store.
    async fn find(
        &self,
        name: &str,
        id: &str,
        build: Option<&str>,
    ) -> Result<Option<ImageContent>, ApiError> {
        let copy = |digest: &str| copy_name(&format!("{name}@{digest}"));
        let names = [build.and_then(copy), Some(id.to_owned()), copy(id)];
        for name in names.iter().flatten().filter(|it| !it.is_empty()) {
            if let Some(found) = self.engine.image_content(name).await.map_err(unavailable)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

#[async_trait]
impl Images for NodeImages {
    async fn stored(&self) -> Result<StoredImageList, ApiError> {
        let query = ImageQuery::default();
        let (own, others) =
            tokio::join!(image_offers(&*self.engine, &query), self.others.query_all(&query, true));
        let name = self.control.node_name().to_owned();
        let own = own.map_err(|error| tracing::warn!(%error, "failed to list the engine's images"));
        let nodes = std::iter::once((name, own.ok()));
        let nodes = nodes.chain(others.into_iter().map(|(node, offers)| (node.name, offers)));
        let pushed = self.control.images().pushed_images()?;
        Ok(stored(nodes.collect(), &pushed))
    }

    async fn plan(&self, push: &ImagePush) -> Result<ImagePushPlan, ApiError> {
        check_name(&push.image)?;
        if push.size > MAX_IMAGE_BYTES {
            let message = format!(
                "`{}` is {} GB, which exceeds the limit of {} GB",
                push.image,
                push.size / 1_000_000_000,
                MAX_IMAGE_BYTES / 1_000_000_000
            );
            return Err(ApiError::new(Code::TooLarge, message).hint("push it to a registry"));
        }

        // Earlier versions released a build by its id, and another digest would restart its containers.
        let build = match &push.build {
            Some(_) if self.control.images().is_released_build(&push.id)? => Some(push.id.clone()),
            digest => digest.clone(),
        };
        let existing = self.find(&push.image, &push.id, build.as_deref()).await?;
        let layers = match existing {
            Some(_) => PresentLayers { lowest: push.layers.len(), blobs: Vec::new() },
            None => self.engine.layers_present(&push.layers).await.map_err(unavailable)?,
        };
        let mut machines = self.control.images().node_architectures()?;
        machines.insert(self.engine.info().await.map_err(unavailable)?.arch);
        let previous = self.control.images().pushed_image(&push.image)?.map(|it| it.arch);
        Ok(ImagePushPlan {
            node: self.control.node_name().to_owned(),
            present: existing.is_some(),
            layers: u32::try_from(layers.lowest).unwrap_or(0),
            blobs: layers.blobs,
            build,
            warning: arch_warning(
                &push.image,
                &push.arch,
                &previous.unwrap_or_default(),
                &machines,
            ),
        })
    }

    async fn push(
        &self,
        query: &ImagePushQuery,
        actor: &Actor,
        archive: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ImagePushed, ApiError> {
        check_name(&query.image)?;
        let id = match &query.present {
            Some(id) => {
                let found = self.find(&query.image, id, query.build.as_deref()).await?;
                let missing = || {
                    let message = format!("`{id}` is no longer on this node");
                    ApiError::new(Code::Conflict, message).hint("push it again")
                };
                found.ok_or_else(missing)?.id
            }
            None => {
                let mut bytes = 0;
                let chunks = archive.map_err(|error| io::Error::other(error.message));
                let chunks = chunks.map(move |chunk| {
                    let chunk = chunk?;
                    bytes += chunk.len() as u64;
                    let too_large = || io::Error::other("the archive is too large");
                    if bytes > MAX_IMAGE_BYTES { Err(too_large()) } else { Ok(chunk) }
                });
                self.engine.load_image(chunks.boxed()).await.map_err(load_error)?
            }
        };
        let digest = query.build.clone().unwrap_or_else(|| id.clone());
        self.disk
            .hold(&*self.engine, &id, &format!("{}@{digest}", query.image))
            .await
            .map_err(unavailable)?;
        if query.build.is_some() {
            tracing::info!(image = %query.image, digest, by = %actor.name, "a build was pushed");
            let node = self.control.node_name().to_owned();
            return Ok(ImagePushed {
                image: query.image.clone(),
                digest,
                node,
                outdated: Vec::new(),
            });
        }
        self.engine.tag_image(&id, &query.image).await.map_err(unavailable)?;
        let arch =
            self.engine.image_content(&id).await.map_err(unavailable)?.unwrap_or_default().arch;
        let pushed =
            self.control.images().record_pushed_image(&query.image, &id, &arch, actor).await?;
        tracing::info!(image = %query.image, digest = %id, by = %actor.name, "an image was pushed");
        let outdated = self.control.images().outdated_by(&pushed).await?;
        Ok(ImagePushed {
            image: pushed.image,
            digest: pushed.digest,
            node: pushed.node,
            outdated: outdated.iter().map(ToString::to_string).collect(),
        })
    }
}

fn unavailable(error: smr_engine::Error) -> ApiError {
    ApiError::new(Code::Unavailable, error.full_message())
        .hint("`smrctl health` shows whether the node's container engine is responding")
}

fn load_error(error: smr_engine::Error) -> ApiError {
    ApiError::new(Code::Unavailable, format!("failed to load the image: {}", error.full_message()))
}

/// Rejects anything but an image name with a tag, such as a digest or an ID.
fn check_name(image: &str) -> Result<(), ApiError> {
    let hint = "write it as `smrctl ps` shows it: `web:dev` or `registry.example.com/web:dev`";
    if image.is_empty() || image.contains('@') || image.starts_with("sha256:") {
        let message = format!("`{image}` is not an image name with a tag");
        return Err(ApiError::new(Code::Invalid, message).hint(hint));
    }
    Ok(())
}

/// Returns a warning if no node has an image's architecture, or if the image replaces one of the
/// architecture `previous` that other nodes need. `machines` are the architectures of the nodes.
fn arch_warning(
    image: &str,
    arch: &str,
    previous: &str,
    machines: &BTreeSet<String>,
) -> Option<String> {
    let (able, unable): (Vec<&str>, Vec<&str>) =
        machines.iter().map(String::as_str).partition(|machine| runs_natively(machine, arch));
    if able.is_empty() {
        return Some(format!(
            "`{image}` is built for {arch}, which no node is; rebuild it with `docker build --platform linux/{}`, \
             or set `placement.platforms` to nodes that emulate {arch}",
            platform_arch(unable.first()?)
        ));
    }
    let is_needed = !previous.is_empty() && unable.iter().any(|it| runs_natively(it, previous));
    is_needed.then(|| {
        format!(
            "`{image}` was for {previous} and will be for {arch} only; use one tag per architecture, or a registry \
             for a multi-platform image"
        )
    })
}

/// Lists the images by name, each with the nodes that have it.
fn stored(
    nodes: Vec<(String, Option<Vec<ImageOffer>>)>,
    pushed: &BTreeMap<String, PushedImage>,
) -> StoredImageList {
    let mut list = StoredImageList::default();
    let mut items: BTreeMap<(String, String), StoredImage> = BTreeMap::new();
    for (node, offers) in nodes {
        let Some(offers) = offers else {
            list.silent.push(node);
            continue;
        };
        for offer in offers {
            // Builds and earlier pushes have only the tags from their digests, and are listed by repository.
            let (copies, mut tags): (Vec<_>, Vec<_>) =
                offer.references.iter().cloned().partition(|name| copied_digest(name).is_some());
            if tags.is_empty() {
                let known = |repository: &str| {
                    let is_it = |it: &&PushedImage| {
                        it.digest == offer.digest && it.image.starts_with(repository)
                    };
                    pushed
                        .values()
                        .find(is_it)
                        .map_or_else(|| repository.to_owned(), |it| it.image.clone())
                };
                tags.extend(copies.iter().filter_map(|it| Some(known(it.rsplit_once(':')?.0))));
                tags.dedup();
            }
            for name in &tags {
                let item = items.entry((name.clone(), offer.digest.clone())).or_insert_with(|| {
                    let known = pushed.get(&full_image_name(name));
                    StoredImage {
                        image: name.clone(),
                        digest: offer.digest.clone(),
                        size: offer.size,
                        nodes: Vec::new(),
                        pushed: known.filter(|it| it.digest == offer.digest).map(|it| it.time),
                    }
                });
                item.nodes.push(node.clone());
            }
        }
    }
    list.items = items.into_values().collect();
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_listed_once_with_the_nodes_that_have_them() {
        let offer = |id: &str, names: &[&str]| ImageOffer {
            id: id.to_owned(),
            digest: id.to_owned(),
            references: names.iter().map(|it| (*it).to_owned()).collect(),
            ..ImageOffer::default()
        };
        let copy = format!("web:sha256-{}", "ab".repeat(32));
        let nodes = vec![
            ("n1".to_owned(), Some(vec![offer("a", &["web:dev"]), offer("b", &["db:1"])])),
            ("n2".to_owned(), Some(vec![offer("a", &["web:dev", &copy]), offer("c", &["db:1"])])),
            ("n3".to_owned(), None),
        ];
        let list = stored(nodes, &BTreeMap::new());
        let reported = list
            .items
            .iter()
            .map(|it| format!("{} {} {}", it.image, it.digest, it.nodes.join("+")));
        assert_eq!(reported.collect::<Vec<_>>(), ["db:1 b n1", "db:1 c n2", "web:dev a n1+n2"]);
        assert_eq!(list.silent, ["n3"]);
    }

    #[test]
    fn pushing_an_image_for_another_architecture_is_reported() {
        let warning = |arch, previous, machines: &str| {
            let machines = machines.split(' ').map(str::to_owned).collect();
            arch_warning("web:dev", arch, previous, &machines).unwrap_or_default()
        };
        assert_eq!(warning("amd64", "arm64", "x86_64"), "");
        assert_eq!(warning("", "", "x86_64"), "");
        assert_eq!(warning("arm64", "", "aarch64 x86_64"), "");
        assert_eq!(warning("arm64", "arm64", "aarch64 x86_64"), "");
        assert!(warning("arm64", "", "x86_64").contains("--platform linux/amd64"));
        assert!(warning("arm64", "amd64", "aarch64 x86_64").contains("will be for arm64 only"));
    }

    #[test]
    fn only_tags_are_pushed() {
        assert!(check_name("r.io:5000/web:dev").is_ok());
        for name in ["", "sha256:ab", "web@sha256:ab"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
