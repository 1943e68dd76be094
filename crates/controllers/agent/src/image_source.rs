//! Fetches images from registries, or from other nodes if no registry provides them.

mod architecture;
mod choice;
mod cleanup;
mod keeping;
mod large_files;
mod offers;
mod release;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use async_trait::async_trait;
use futures_util::StreamExt;
use smr_control::{Control, PushedImage, declared_platforms, platform_arch};
use smr_engine::{
    Archive, Container, ContainerEngine, Error, PresentLayers, Progress, PullFailure, PullProgress,
};
use smr_model::{
    ImageOffer, ImageQuery, ImageRequest, ReasonCode, RegistryAuth, ReplicaKey, annotations,
    copy_name, registry_of,
};
use smr_reconcile::{ActionError, ActionErrorKind};
use tokio::{sync::OnceCell, time::Instant};

pub use self::offers::image_offers;
use self::{
    architecture::{Abilities, emulated_architectures, fill_in},
    choice::{Choice, choose},
};
use crate::{
    convert::{action_error, error_chain},
    engine_disk::EngineDisk,
    image_digests::ImageDigestCache,
};

/// The repository for copies of images that were requested by id.
const UNNAMED_REPOSITORY: &str = "smr.invalid/image";

/// A node that has images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageHolder {
    /// The node's id.
    pub id: u64,
    /// The node's name.
    pub name: String,
}

/// The images that match a query, by node.
type Offers = Vec<(ImageHolder, Vec<ImageOffer>)>;

/// Access to the images of other nodes.
#[async_trait]
pub trait OtherNodesImages: Send + Sync {
    /// Returns the matching images of all nodes that respond.
    async fn find(&self, query: &ImageQuery) -> Vec<(ImageHolder, Vec<ImageOffer>)>;

    /// Streams an image from a node as an archive.
    async fn open(&self, node: u64, request: &ImageRequest) -> Result<Archive<io::Error>, String>;
}

/// An image that a replica needs.
pub(crate) struct NeededImage<'a> {
    pub(crate) replica: &'a ReplicaKey,
    pub(crate) image: &'a str,
    /// Credentials from the definition.
    pub(crate) auth: Option<RegistryAuth>,
    /// Whether pulling from a registry is allowed.
    pub(crate) from_registry: bool,
}

/// The result of asking other nodes for an image.
enum CopyOutcome {
    /// This node has the image now.
    Copied,
    /// No node has it.
    Missing,
    /// They have it only for other architectures, as this message says.
    WrongPlatform(String),
}

/// The image fetcher of a node.
pub(crate) struct ImageSource {
    control: Control,
    engine: Arc<dyn ContainerEngine>,
    others: Option<Arc<dyn OtherNodesImages>>,
    /// Serializes copies, because the replicas of an object all need the same image.
    copy_lock: tokio::sync::Mutex<()>,
    /// Image warnings by replica, kept until the container is created.
    warnings: Mutex<BTreeMap<ReplicaKey, String>>,
    /// Replicas whose next container uses this tag as it is, because its image cannot be recorded or
    /// the recorded one is unavailable.
    plain_tags: Mutex<BTreeSet<(ReplicaKey, String)>>,
    /// Other nodes' recent answers, by tag.
    recent_offers: tokio::sync::Mutex<BTreeMap<String, (Instant, Offers)>>,
    /// Containers that were found on the engine, until their images are recorded.
    unrecorded: Mutex<BTreeMap<ReplicaKey, Vec<Container>>>,
    digests: ImageDigestCache,
    /// The engine's architecture.
    machine: OnceCell<String>,
    disk: EngineDisk,
    /// Serializes cleanups.
    cleanup_lock: tokio::sync::Mutex<()>,
}

impl ImageSource {
    pub(crate) fn new(
        control: Control,
        engine: Arc<dyn ContainerEngine>,
        peers: Option<Arc<dyn OtherNodesImages>>,
    ) -> Self {
        Self {
            control,
            engine,
            others: peers,
            copy_lock: tokio::sync::Mutex::default(),
            warnings: Mutex::default(),
            plain_tags: Mutex::default(),
            recent_offers: tokio::sync::Mutex::default(),
            unrecorded: Mutex::default(),
            digests: ImageDigestCache::default(),
            machine: OnceCell::new(),
            disk: EngineDisk::default(),
            cleanup_lock: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn with_disk(self, disk: EngineDisk) -> Self {
        Self { disk, ..self }
    }

    /// Takes the pending image warning, if any, once the replica's container is created.
    pub(crate) fn take_warning(&self, replica: &ReplicaKey) -> Option<String> {
        self.plain_tags
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|it| it.0 != *replica);
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).remove(replica)
    }

    fn warn(&self, replica: &ReplicaKey, warning: String) {
        self.warnings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(replica.clone(), warning);
    }

    fn allow_tag(&self, needed: &NeededImage<'_>) {
        let entry = (needed.replica.clone(), needed.image.to_owned());
        self.plain_tags.lock().unwrap_or_else(PoisonError::into_inner).insert(entry);
    }

    fn uses_tag(&self, replica: &ReplicaKey, tag: &str) -> bool {
        let entry = (replica.clone(), tag.to_owned());
        self.plain_tags.lock().unwrap_or_else(PoisonError::into_inner).contains(&entry)
    }

    /// Fetches exactly the given reference from its registry or from another node.
    async fn fetch(
        &self,
        needed: &NeededImage<'_>,
        progress: Progress<'_>,
    ) -> Result<(), ActionError> {
        let image = needed.image;
        let object = needed.replica.object();
        if self.control.images().is_build(&object, image) {
            return self.copy_exactly(&object, image, progress).await.map_err(|why| ActionError {
                kind: ActionErrorKind::ImageMissing,
                code: ReasonCode::ImageMissing,
                message: format!("the build `{image}` is unavailable: {why}; `smrctl apply --build` sends it again"),
            });
        }

        let existing =
            local_name(&*self.engine, image).await.map_err(|error| action_error(&error))?;
        // As on a single engine, a Docker client needs no login to run an image that is present.
        let is_from_docker = self.is_from_docker(needed.replica).await;
        let tagged = self.control.images().tagged_image(image).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the push record of image `{image}`");
            None
        });
        let tagged = tagged.filter(|it| is_from_docker || it.registry_digest.is_empty());
        let pushed = tagged.as_ref().filter(|it| it.registry_digest.is_empty());

        let from_registry = needed.from_registry && !is_image_id(image);
        let may_copy = |error: &Error| is_from_docker || may_copy_from_peers(image, error);
        let mut pull_error = None;
        if from_registry && pushed.is_none() {
            match self.pull(needed, progress).await {
                Ok(()) => return Ok(()),
                // Do not try other nodes if this pull only checked for a newer version, or if the
                // error rules it out.
                Err(error) if existing.is_some() || !may_copy(&error) => {
                    return Err(action_error(&error));
                }
                Err(error) => pull_error = Some(action_error(&error)),
            }
        }

        let mut wrong_platform = None;
        let why = match self.copy(needed, tagged.as_ref(), progress).await {
            Ok(CopyOutcome::Copied) => return Ok(()),
            Ok(CopyOutcome::Missing) => String::new(),
            Ok(CopyOutcome::WrongPlatform(message)) => {
                format!("; {}", wrong_platform.insert(message))
            }
            Err(why) => format!("; copying it from another node failed: {why}"),
        };

        let Some(mut pull_error) = pull_error else {
            if from_registry && self.pull(needed, progress).await.is_ok() {
                return Ok(());
            }
            let Some(message) = wrong_platform else {
                return Err(missing_image_error(image, pushed, &why));
            };
            let (kind, code) = (ActionErrorKind::ImageMissing, ReasonCode::WrongPlatform);
            return Err(ActionError { kind, code, message });
        };
        pull_error.message.push_str(&why);
        Err(pull_error)
    }

    pub(crate) async fn is_from_docker(&self, replica: &ReplicaKey) -> bool {
        let object = self.control.object(&replica.object()).await.ok().flatten();
        object.is_some_and(|it| it.definition.meta.annotations.contains_key(annotations::DOCKER_ID))
    }

    async fn credentials(&self, needed: &NeededImage<'_>) -> Option<RegistryAuth> {
        match &needed.auth {
            Some(auth) => Some(auth.clone()),
            None => self.control.images().registry_auth(needed.image).await,
        }
    }

    /// Copies an image that this node can run from another node.
    async fn copy(
        &self,
        needed: &NeededImage<'_>,
        pushed: Option<&PushedImage>,
        progress: Progress<'_>,
    ) -> Result<CopyOutcome, String> {
        let Some(peers) = &self.others else { return Ok(CopyOutcome::Missing) };
        let _turn = self.copy_lock.lock().await;
        let image = &*with_repository(needed.image);
        if local_name(&*self.engine, image).await.map_err(|error| error_chain(&error))?.is_some() {
            return Ok(CopyOutcome::Copied);
        }

        let ReplicaKey { group, name, .. } = needed.replica;
        let query = ImageQuery {
            image: image.to_owned(),
            group: group.clone(),
            name: name.clone(),
            among: Vec::new(),
        };
        let mut found = peers.find(&query).await;
        if let Some(pushed) = pushed {
            fill_in(&mut found, &pushed.digest, &pushed.arch);
        }
        let is_held = pushed.is_some() && !self.is_from_docker(needed.replica).await;
        let pushed = pushed.map(PushedImage::pinned_digest);

        let failed = |error: Error| error_chain(&error);
        let machine = self.engine.info().await.map_err(failed)?.arch;
        let object = self.control.object(&needed.replica.object()).await.ok().flatten();
        let declared = object.as_ref().map_or(&[][..], |it| declared_platforms(&it.definition));
        let emulated =
            emulated_architectures(&self.control.images().node_architectures().unwrap_or_default());
        let abilities =
            Abilities { machine: &machine, emulated: &emulated, declared_platforms: declared };

        'choose: while let Some(Choice { holders, warning }) =
            choose(image, &abilities.usable(&found), pushed)
        {
            let mut failures = Vec::new();
            let before = self.prepare_fetch().await;
            for (holder, offer) in holders {
                // Older versions do not report an image's architecture, so check it after the copy.
                // If this node cannot run it, leave it untagged and return the architecture.
                let copied = async {
                    let id = self.copy_from(peers.as_ref(), &holder, &offer, progress).await?;
                    if offer.arch.is_empty()
                        && let Some(copy) = self.engine.image_content(&id).await.map_err(failed)?
                        && !abilities.can_run(&copy.arch)
                    {
                        return Ok(Some(copy.arch));
                    }
                    self.tag(&id, image, &offer, pushed).await.map_err(failed)?;
                    if is_held {
                        self.disk.hold(&*self.engine, &id, image).await.map_err(failed)?;
                    }
                    Ok::<_, String>(None)
                };

                match copied.await {
                    Ok(None) => {
                        self.record_fetch(image, before, false).await;
                        tracing::info!(replica = %needed.replica, image, node = %holder.name,
                            "image `{image}` was copied from node `{}`", holder.name);
                        if let Some(warning) = warning {
                            self.warn(needed.replica, warning);
                        }
                        return Ok(CopyOutcome::Copied);
                    }
                    Ok(Some(arch)) => {
                        fill_in(&mut found, &offer.digest, &arch);
                        continue 'choose;
                    }
                    Err(why) => {
                        self.note_failed_copy(image, offer.size).await;
                        failures.push(format!("node `{}`: {why}", holder.name));
                    }
                }
            }
            return Err(failures.join("; "));
        }

        let Some(foreign) = architecture::all(&found).next() else {
            return Ok(CopyOutcome::Missing);
        };
        Ok(CopyOutcome::WrongPlatform(format!(
            "image `{}` on other nodes is for {:.16}, and this node is {}",
            needed.image,
            foreign.arch.replace(char::is_control, ""),
            platform_arch(&machine)
        )))
    }

    async fn copy_from(
        &self,
        peers: &dyn OtherNodesImages,
        holder: &ImageHolder,
        offer: &ImageOffer,
        progress: Progress<'_>,
    ) -> Result<String, String> {
        let failed = |error: Error| error_chain(&error);
        let engine = &*self.engine;
        // The image may already be here under another name, or none.
        if let Some(existing) = engine.image_content(&offer.id).await.map_err(failed)? {
            return Ok(existing.id);
        }
        let skip = engine.layers_present(&offer.layers).await.map_err(failed)?;
        match self.transfer(peers, holder, offer, &skip, progress).await {
            // A skipped layer may have been deleted, or be stored where the engine does not look.
            Err(why) if skip.count() > 0 => {
                tracing::debug!(image = %offer.id, %why, "retrying the copy with all image layers");
                self.transfer(peers, holder, offer, &PresentLayers::default(), progress).await
            }
            sent => sent,
        }
    }

    /// Streams an image from `holder` into the engine and returns its local id.
    async fn transfer(
        &self,
        peers: &dyn OtherNodesImages,
        holder: &ImageHolder,
        offer: &ImageOffer,
        skip: &PresentLayers,
        progress: Progress<'_>,
    ) -> Result<String, String> {
        let request = ImageRequest {
            id: offer.id.clone(),
            without: u32::try_from(skip.lowest).unwrap_or(0),
            blobs: skip.blobs.clone(),
        };
        let archive = peers.open(holder.id, &request).await?;
        let (bytes, stream_error) = (Arc::new(AtomicU64::new(0)), Arc::new(Mutex::new(None)));
        let (counter, error_slot) = (Arc::clone(&bytes), Arc::clone(&stream_error));
        let archive = archive.inspect(move |chunk| match chunk {
            Ok(chunk) => {
                counter.fetch_add(chunk.len() as u64, Relaxed);
            }
            Err(error) => {
                let mut error_slot = error_slot.lock().unwrap_or_else(PoisonError::into_inner);
                *error_slot = Some(error_chain(error));
            }
        });
        let layers = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let report = || {
            let bytes_done = bytes.load(Relaxed);
            let expected = if skip.count() == 0 { offer.size } else { 0 };
            progress(PullProgress {
                layers_done: layers(skip.count()),
                layers_total: layers(offer.layers.len()),
                bytes_done,
                bytes_total: bytes_done.max(expected),
            });
        };
        let mut load = std::pin::pin!(self.engine.load_image(archive.boxed()));
        let mut ticker = tokio::time::interval(super::actions::PROGRESS_INTERVAL);
        let loaded = loop {
            tokio::select! {
                loaded = &mut load => break loaded,
                _ = ticker.tick() => report(),
            }
        };
        loaded.map_err(|error| {
            // If the stream broke, report that instead of the engine's resulting error.
            let stream_error = stream_error.lock().unwrap_or_else(PoisonError::into_inner).take();
            stream_error.unwrap_or_else(|| error_chain(&error))
        })
    }

    /// Tags a copied image with the names it is looked up by.
    async fn tag(
        &self,
        id: &str,
        image: &str,
        offer: &ImageOffer,
        pushed: Option<&str>,
    ) -> Result<(), Error> {
        let (name, digest) = match image.split_once('@') {
            Some((name, digest)) => (name, Some(digest)),
            None => (image, None),
        };
        // For a pinned image, keep an existing local tag, which may refer to another image. The
        // last pushed image always gets the tag.
        let has_tag = digest.is_none() || digest == pushed;
        if name != UNNAMED_REPOSITORY && (has_tag || !self.engine.image_present(name).await?) {
            self.engine.tag_image(id, name).await?;
        }
        // The two image stores give one image different ids, so keep the original one in a tag.
        let digest = digest.unwrap_or(&offer.digest);
        if digest != id
            && let Some(copy) = copy_name(&format!("{name}@{digest}"))
        {
            self.engine.tag_image(id, &copy).await?;
        }
        Ok(())
    }
}

/// Returns whether a reference is an image id, as in `docker run sha256:...`.
pub(crate) fn is_image_id(image: &str) -> bool {
    image.starts_with("sha256:")
}

/// Turns an image id into a reference with a digest, which can be looked up and copied like a pinned
/// image.
fn with_repository(image: &str) -> Cow<'_, str> {
    if is_image_id(image) { format!("{UNNAMED_REPOSITORY}@{image}").into() } else { image.into() }
}

/// Returns the name under which the engine has an image, or `None`. Images copied from other nodes
/// cannot be found by their registry digest.
pub(crate) async fn local_name(
    engine: &dyn ContainerEngine,
    image: &str,
) -> Result<Option<String>, Error> {
    if engine.image_present(image).await? {
        return Ok(Some(image.to_owned()));
    }
    let image = &*with_repository(image);
    let Some((name, digest)) = image.split_once('@') else { return Ok(None) };
    if engine.image_content(name).await?.is_some_and(|found| found.id == digest) {
        return Ok(Some(name.to_owned()));
    }
    for other in [Some(digest.to_owned()), copy_name(image)].into_iter().flatten() {
        if engine.image_present(&other).await? {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// Returns whether other nodes may be asked for an image after this pull error. A denied tag is reported, so that
/// a wrong login does not release a stale image; but Docker Hub also denies images that do not exist. A digest
/// belongs to a release, which must fail over after its token has expired.
fn may_copy_from_peers(image: &str, error: &Error) -> bool {
    match error {
        Error::PullFailed { failure, .. } => match failure {
            PullFailure::NotFound | PullFailure::Network | PullFailure::Busy => true,
            PullFailure::Denied => image.contains('@') || registry_of(image) == "docker.io",
            PullFailure::Untrusted | PullFailure::DiskFull => false,
        },
        _ => false,
    }
}

/// Returns the error for an image that no node or registry provides.
fn missing_image_error(image: &str, pushed: Option<&PushedImage>, why: &str) -> ActionError {
    let message = match pushed {
        Some(pushed) => format!(
            "image `{image}` was pushed to node `{}`, but no reachable node has it; push it again, or run `smrctl \
             image forget {}` to use the image from its registry",
            pushed.node, pushed.image
        ),
        None if is_image_id(image) || image.contains('@') => {
            format!("no reachable node has image `{image}`")
        }
        None => format!("image `{image}` is not on this node and pullPolicy is Never"),
    };
    let (kind, code) = (ActionErrorKind::ImageMissing, ReasonCode::ImageMissing);
    ActionError { kind, code, message: message + why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_that_a_registry_denies_is_not_copied_from_another_node() {
        let failed = |image: &str, failure| {
            let source = "no".into();
            may_copy_from_peers(
                image,
                &Error::PullFailed { image: image.to_owned(), failure, source },
            )
        };
        assert!(failed("r.io/app:1", PullFailure::NotFound));
        assert!(failed("r.io/app:1", PullFailure::Network));
        assert!(!failed("r.io/app:1", PullFailure::Denied));
        assert!(failed("web:dev", PullFailure::Denied), "that is how Docker Hub says it has none");
        assert!(failed("r.io/app:1@sha256:0", PullFailure::Denied));
        assert!(!failed("web:dev", PullFailure::DiskFull));
    }
}
