//! Gives all replicas of a generation the same image for a tag that is not pinned to a digest.
//!
//! The node that creates the first container records the image that the tag means there. The write
//! is conditional, so if several nodes start at once, one wins and the others fetch its image.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError},
    time::Duration,
};

use smr_control::{DecryptedObject, RecordedImage, TagImages, platform_arch};
use smr_engine::{Container, Error, Progress, Role};
use smr_keyspace::ASSIGNMENTS;
use smr_model::{
    DataMount, ImageQuery, Mobility, ReplicaKey, Spec, VolumeFacts, full_image_name,
    spec::{ContainersSpec, PullPolicy},
};
use smr_reconcile::{ActionError, ActionErrorKind};
use tokio::time::{Instant, timeout};

use super::{ImageSource, NeededImage, is_image_id, local_name};
use crate::convert::action_error;

/// Timeout for asking other nodes or the registry about an image that this node could already run.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other nodes' answers about a tag are reused, so that a large apply asks once.
const OFFER_LIFETIME: Duration = Duration::from_secs(2);

/// An unpinned tag in the generation of a replica.
struct ReleaseTag<'a> {
    replica: &'a ReplicaKey,
    tag: &'a str,
    object: DecryptedObject,
    /// This node's architecture.
    arch: &'a str,
    images: TagImages,
}

impl ReleaseTag<'_> {
    fn recorded(&self) -> Option<&RecordedImage> {
        self.images.for_replica(self.arch, self.replica.index)
    }

    /// Returns the containers that use the tag.
    fn specs(&self) -> Vec<&ContainersSpec> {
        let Spec::Containers(main, init) = &self.object.definition.spec else { return Vec::new() };
        let all = init.iter().chain([main]).map(AsRef::as_ref);
        all.filter(|it: &&ContainersSpec| it.image_reference() == self.tag).collect()
    }

    fn has_policy(&self, policy: PullPolicy) -> bool {
        self.specs().iter().any(|it| it.pull_policy == policy)
    }
}

impl ImageSource {
    /// Returns the reference from which a replica's container must be created: `image` itself if
    /// that means the generation's image on this node. Without `generation`, the assigned one counts.
    ///
    /// Fails as a missing image if [`get`](Self::get) has to decide first.
    pub(crate) async fn release_image(
        &self,
        replica: &ReplicaKey,
        generation: Option<u64>,
        image: &str,
    ) -> Result<String, ActionError> {
        let failed = |error: Error| action_error(&error);
        let release = self.release_tag(replica, generation, image).await.map_err(failed)?;
        let Some(mut release) = release.filter(|_| !self.uses_tag(replica, image)) else {
            return Ok(image.to_owned());
        };
        let local = self.engine.image_content(image).await.map_err(failed)?;
        if let (None, Some(local)) = (release.recorded(), &local) {
            let found = self.describe(image, &local.id, release.arch).await;
            if release.images.registry_digest().is_some()
                || self.may_be_stale(&release, &found).await
            {
                return Err(failed(Error::ImageMissing { image: image.to_owned(), source: None }));
            }
            self.record(&mut release, &found).await;
        }
        let is_other = |it: &&RecordedImage| local.as_ref().is_none_or(|local| local.id != it.id);
        let Some(recorded) = release.recorded().filter(is_other) else {
            return Ok(image.to_owned());
        };
        let Some(name) = self.name_of(image, recorded).await.map_err(failed)? else {
            return Ok(format!("{image}@{}", recorded.identity()));
        };
        // Engines of different kinds have different ids for one image.
        let content = self.engine.image_content(&name).await.map_err(failed)?;
        let is_tagged = content.zip(local).is_some_and(|(one, other)| one.id == other.id);
        Ok(if is_tagged { image.to_owned() } else { name })
    }

    /// Returns whether this node has the image that `image` means for a replica.
    pub(crate) async fn is_present(
        &self,
        replica: &ReplicaKey,
        image: &str,
    ) -> Result<bool, ActionError> {
        smr_engine::inspecting_images_once(Box::pin(async {
            let reference = match self.release_image(replica, None, image).await {
                Err(error) if error.kind == ActionErrorKind::ImageMissing => return Ok(false),
                reference => reference?,
            };
            let name = local_name(&*self.engine, &reference).await;
            Ok(name.map_err(|error| action_error(&error))?.is_some())
        }))
        .await
    }

    /// Fetches the image that a replica needs onto this node.
    pub(crate) async fn get(
        &self,
        needed: &NeededImage<'_>,
        progress: Progress<'_>,
    ) -> Result<(), ActionError> {
        let failed = |error: Error| action_error(&error);
        let release = self.release_tag(needed.replica, None, needed.image).await.map_err(failed)?;
        let Some(mut release) = release else { return self.fetch(needed, progress).await };
        if release.recorded().is_none() {
            let first = self.first_image(&release, needed, progress).await?;
            self.record(&mut release, &first).await;
        }
        let Some(recorded) = release.recorded() else {
            self.allow_tag(needed);
            return Ok(());
        };
        let Err(mut error) = self.fetch_recorded(needed, recorded, progress).await else {
            return Ok(());
        };
        if !matches!(error.kind, ActionErrorKind::ImageMissing | ActionErrorKind::PullFailed) {
            return Err(error);
        }
        let (tag, key) = (needed.image, needed.replica.object());
        let hint = format!(
            "to release another image, run `smrctl restart --pull {key}`, or `smrctl image push {tag}` and apply"
        );
        if !self.fetch_substitute(&release, needed, progress).await {
            error.message =
                format!("the image of this release is unavailable: {}; {hint}", error.message);
            return Err(error);
        }
        if self.name_of(tag, recorded).await.map_err(failed)?.is_none() {
            self.allow_tag(needed);
            self.warn(needed.replica, format!(
                "this replica runs another `{tag}` than its release, whose image is unavailable: {}; {hint}",
                error.message
            ));
        }
        Ok(())
    }

    /// Records the images of existing containers for generations that have none, such as those of
    /// older versions. Waits for a leader in the background.
    pub(crate) fn record_running(self: &Arc<Self>, containers: &[Container]) {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for container in containers {
            let Some(owner) = &container.ownership else { continue };
            found.entry(owner.replica.clone()).or_default().push(container.clone());
        }
        let replicas: Vec<ReplicaKey> = found.keys().cloned().collect();
        *self.unrecorded.lock().unwrap_or_else(PoisonError::into_inner) = found;
        let source = Arc::clone(self);
        tokio::spawn(async move {
            let mut leadership = source.control.store().leadership();
            for replica in &replicas {
                let _ = leadership.wait_for(|it| it.leader.is_some()).await;
                source.record_containers(replica).await;
            }
        });
    }

    /// Records what [`record_running`](Self::record_running) found for a replica, if that is pending.
    async fn record_containers(&self, replica: &ReplicaKey) {
        let unrecorded = || self.unrecorded.lock().unwrap_or_else(PoisonError::into_inner);
        let containers = unrecorded().get(replica).filter(|_| self.can_record()).cloned();
        for container in containers.iter().flatten() {
            self.record_container(container).await;
        }
        unrecorded().remove(replica);
    }

    async fn record_container(&self, container: &Container) -> Option<()> {
        let owner = container.ownership.as_ref().filter(|_| !container.image_id.is_empty())?;
        let key = owner.replica.object();
        let object = &match self.control.objects().object_at(&key, owner.generation).await.ok()? {
            Some(object) => object,
            // A container outlives the history if only the replica count changes.
            None => {
                let kept = self.control.objects().history(&key).await.ok()?;
                kept.into_iter().find(|it| it.generation > owner.generation)?
            }
        };
        let tag = match (&object.definition.spec, owner.role) {
            (Spec::Containers(main, _), Role::Main) => main.image_reference(),
            (Spec::Containers(_, init), Role::Init) => init.as_ref()?.image_reference(),
            _ => return None,
        };
        // Engines list a container's image by its id once the tag has moved.
        let is_from_tag = container.image == tag || is_image_id(&container.image);
        if !is_from_tag || !records(object, &tag) {
            return None;
        }
        let arch = self.arch().await.ok()?;
        let known = object.inputs.recorded.0.get(&tag);
        let known = known.and_then(|it| it.for_replica(arch, owner.replica.index));
        if known.is_some_and(|it| it.id == container.image_id && it.replicas.is_empty()) {
            return None;
        }
        let found = self.describe(&tag, &container.image_id, arch).await;
        let found = RecordedImage { time: container.created_at, ..found };
        let add = |images: &mut TagImages| images.add_running(&found, owner.replica.index);
        let recorded = self.control.images().record_image(&key, object.generation, &tag, add).await;
        recorded.inspect_err(|error| log_failure(&owner.replica, error)).ok().map(drop)
    }

    /// Looks up a tag in a replica's generation. Returns `None` if nothing is recorded for such an
    /// image, or the generation cannot be read.
    async fn release_tag<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        generation: Option<u64>,
        tag: &'a str,
    ) -> Result<Option<ReleaseTag<'a>>, Error> {
        // A container that has exited is about to be replaced, and its successor needs its image.
        self.record_containers(replica).await;
        let assigned = || Some(self.control.row(&ASSIGNMENTS.key(replica)).ok()??.generation);
        let Some(generation) = generation.or_else(assigned) else { return Ok(None) };
        let key = replica.object();
        let object = self.control.objects().object_at(&key, generation).await.ok().flatten();
        let Some(object) = object.filter(|it| records(it, tag)) else { return Ok(None) };
        let images = match object.inputs.recorded.0.get(tag) {
            Some(images) => images.clone(),
            None if !self.can_record() => TagImages::default(),
            None => self
                .control
                .images()
                .record_image(&key, generation, tag, |_| ())
                .await
                .unwrap_or_default(),
        };
        Ok(Some(ReleaseTag { replica, tag, object, arch: self.arch().await?, images }))
    }

    /// Records `image`, unless another node was faster. Containers must also start without a quorum,
    /// so a failure only leaves the tag unrecorded.
    async fn record(&self, release: &mut ReleaseTag<'_>, image: &RecordedImage) {
        let has_leader = self.control.store().leadership().borrow().leader.is_some();
        if let Some(manager) = self.control.nodes().manager().filter(|_| has_leader) {
            manager.record_image(release.replica, release.tag, image).await;
            let object = self
                .control
                .objects()
                .object_at(&release.replica.object(), release.object.generation)
                .await;
            let images =
                object.ok().flatten().and_then(|mut it| it.inputs.recorded.0.remove(release.tag));
            release.images = images.unwrap_or_default();
        }
        if !self.can_record() {
            return;
        }
        let image = &RecordedImage { time: Some(jiff::Timestamp::now()), ..image.clone() };
        let (key, generation) = (release.replica.object(), release.object.generation);
        match self
            .control
            .images()
            .record_image(&key, generation, release.tag, |it| it.add_first(image))
            .await
        {
            Ok(images) => release.images = images,
            Err(error) => log_failure(release.replica, &error),
        }
    }

    /// Chooses the image for the first container of this architecture.
    async fn first_image(
        &self,
        release: &ReleaseTag<'_>,
        needed: &NeededImage<'_>,
        progress: Progress<'_>,
    ) -> Result<RecordedImage, ActionError> {
        let (tag, arch) = (release.tag, release.arch);
        let failed = |error: Error| action_error(&error);
        let in_registry =
            |digest| RecordedImage { arch: arch.to_owned(), digest, ..RecordedImage::default() };
        if let Some(digest) = release.images.registry_digest() {
            let shared = in_registry(digest.to_owned());
            if self.fetch_recorded(needed, &shared, progress).await.is_ok()
                && let Some(name) = self.name_of(tag, &shared).await.map_err(failed)?
                && let Some(content) = self.engine.image_content(&name).await.map_err(failed)?
                && content.arch == arch
            {
                return Ok(RecordedImage { id: content.id, ..shared });
            }
        }
        let is_present = self.engine.image_present(tag).await.map_err(failed)?;
        let is_cached = is_present && !release.has_policy(PullPolicy::Always);
        if !is_cached && let Err(error) = self.fetch(needed, progress).await {
            if !is_present {
                return Err(error);
            }
            // The apply has pinned no digest, so the image is in no registry, or the user has accepted that.
            let warning = format!("this replica runs the node's `{tag}`: {}", error.message);
            self.warn(needed.replica, warning);
        }
        let missing = || failed(Error::ImageMissing { image: tag.to_owned(), source: None });
        let local = self.engine.image_content(tag).await.map_err(failed)?.ok_or_else(missing)?;
        let found = self.describe(tag, &local.id, arch).await;
        if is_cached && self.may_be_stale(release, &found).await {
            let auth = self.credentials(needed).await;
            let current =
                timeout(QUERY_TIMEOUT, self.engine.registry_digest(tag, auth.as_ref())).await;
            if let Ok(Ok((digest, _))) = current
                && digest != found.digest
            {
                return Ok(in_registry(digest));
            }
        }
        Ok(found)
    }

    /// Returns whether `image` came from a registry, and the node of another replica lacks it. A node
    /// that pulled the tag long ago starts first, and would otherwise give its image to all replicas.
    async fn may_be_stale(&self, release: &ReleaseTag<'_>, image: &RecordedImage) -> bool {
        let Some(peers) = &self.others else { return false };
        if image.digest.is_empty() || release.has_policy(PullPolicy::Never) {
            return false;
        }
        let ReplicaKey { group, name, .. } = release.replica;
        let query = ASSIGNMENTS.of_service(group, name).query();
        let assignments = self.control.store().range(&query).map(|it| it.kvs).unwrap_or_default();
        let nodes = ASSIGNMENTS.readable(&assignments).filter_map(|(_, it, _)| it.node);
        let nodes: BTreeSet<u64> = nodes.filter(|it| *it != self.control.node_id()).collect();
        if nodes.is_empty() {
            return false;
        }
        let mut recent = self.recent_offers.lock().await;
        recent.retain(|_, (asked, _)| asked.elapsed() < OFFER_LIFETIME);
        if !recent.contains_key(release.tag) {
            let query = ImageQuery { image: release.tag.to_owned(), ..ImageQuery::default() };
            let found = timeout(QUERY_TIMEOUT, peers.find(&query)).await.unwrap_or_default();
            recent.insert(release.tag.to_owned(), (Instant::now(), found));
        }
        let mut others = recent[release.tag].1.iter().filter(|(node, _)| nodes.contains(&node.id));
        others.any(|(_, offers)| offers.iter().all(|it| it.id != image.id && it.digest != image.id))
    }

    /// Fetches a recorded image, and gives it the tag if that is free on this node.
    async fn fetch_recorded(
        &self,
        needed: &NeededImage<'_>,
        recorded: &RecordedImage,
        progress: Progress<'_>,
    ) -> Result<(), ActionError> {
        let (tag, failed) = (needed.image, |error: Error| action_error(&error));
        if self.name_of(tag, recorded).await.map_err(failed)?.is_some() {
            return Ok(());
        }
        let image = &format!("{tag}@{}", recorded.identity());
        let from_registry = needed.from_registry && !recorded.digest.is_empty();
        let auth = needed.auth.clone();
        self.fetch(&NeededImage { replica: needed.replica, image, auth, from_registry }, progress)
            .await?;
        if !self.engine.image_present(tag).await.map_err(failed)?
            && let Some(content) = self.engine.image_content(image).await.map_err(failed)?
        {
            self.engine.tag_image(&content.id, tag).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Fetches what the tag means now, and returns whether the replica may run that instead of its
    /// unavailable image. This keeps a service up when the only node with its image fails. It is
    /// never done after a rollback, or if another version could damage data.
    async fn fetch_substitute(
        &self,
        release: &ReleaseTag<'_>,
        needed: &NeededImage<'_>,
        progress: Progress<'_>,
    ) -> bool {
        let specs = release.specs();
        let mut mounts = specs.iter().flat_map(|it| &it.volumes);
        let has_data = mounts.any(|it| !it.read_only && it.may_hold_data());
        let is_step = release.object.definition.step_of().is_some();
        let is_scratch = |path: &String| {
            is_step
                || specs.iter().all(|it| {
                    it.mobility(DataMount::Image(path), VolumeFacts::NEW) == Mobility::NoData
                })
        };
        !has_data
            && !release.images.0.iter().any(|it| it.is_restored)
            && (self.engine.image_present(release.tag).await.unwrap_or(false)
                || self.fetch(needed, progress).await.is_ok())
            && self
                .engine
                .image_volumes(release.tag)
                .await
                .is_ok_and(|it| it.iter().all(is_scratch))
    }

    /// Returns the name under which the engine has a recorded image, if it does.
    async fn name_of(&self, tag: &str, recorded: &RecordedImage) -> Result<Option<String>, Error> {
        let known: BTreeSet<_> = [&recorded.digest, &recorded.id].into();
        for digest in known.into_iter().filter(|it| !it.is_empty()) {
            if let Some(name) = local_name(&*self.engine, &format!("{tag}@{digest}")).await? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Describes the local image with this id, which `tag` means or meant.
    async fn describe(&self, tag: &str, id: &str, arch: &str) -> RecordedImage {
        let digests = self.digests.refresh(&*self.engine, id).await;
        RecordedImage {
            arch: arch.to_owned(),
            digest: repository_digest(tag, &digests).unwrap_or_default().to_owned(),
            id: id.to_owned(),
            node: Some(self.control.node_id()),
            ..RecordedImage::default()
        }
    }

    async fn arch(&self) -> Result<&str, Error> {
        let machine = async || Ok::<_, Error>(self.engine.info().await?.arch);
        Ok(platform_arch(self.machine.get_or_try_init(machine).await?))
    }

    /// A restricted worker records nothing: it would choose the image of other nodes' replicas.
    fn can_record(&self) -> bool {
        let has_leader = self.control.store().leadership().borrow().leader.is_some();
        has_leader && !self.control.is_restricted_worker()
    }
}

/// Returns whether the image of `tag` is recorded. A container that is removed when it exits, as with
/// `docker run --rm`, is not worth the write.
fn records(object: &DecryptedObject, tag: &str) -> bool {
    let is_single_use = matches!(&object.definition.spec,
        Spec::Containers(spec, _) if spec.keep_container && spec.remove_when_done);
    !is_single_use && object.unpinned_tags().iter().any(|it| it == tag)
}

/// Returns the digest that one of `digests` (`repository@sha256:...`) has in the repository of `tag`.
fn repository_digest<'a>(tag: &str, digests: &'a [String]) -> Option<&'a str> {
    let repository =
        |name: &str| full_image_name(name).rsplit_once(':').map(|(it, _)| it.to_owned());
    let mut digests = digests.iter().filter_map(|it| it.split_once('@'));
    digests.find(|(name, _)| repository(name) == repository(tag)).map(|(_, digest)| digest)
}

fn log_failure(replica: &ReplicaKey, error: &smr_control::Error) {
    tracing::warn!(%replica, %error, "failed to record the image of {replica}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_digest_from_the_repository_of_the_tag_can_be_pulled() {
        let digests = ["r.io:5000/web@sha256:a", "web@sha256:b", "@sha256:c"].map(str::to_owned);
        assert_eq!(repository_digest("docker.io/library/web:1", &digests), Some("sha256:b"));
        assert_eq!(repository_digest("r.io:5000/web:1", &digests), Some("sha256:a"));
        assert_eq!(repository_digest("other:1", &digests), None);
    }
}
