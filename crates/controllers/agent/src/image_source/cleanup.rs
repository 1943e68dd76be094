//! Removes images that this node fetched and that nothing needs, before they fill the engine's disk.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_engine::{Error, Image, Progress, PullFailure};
use smr_model::{ImageQuery, Kind, Spec, copied_digest, full_image_name};
use tokio::time::{Instant, timeout};

use super::{ImageSource, NeededImage, Offers, local_name};
use crate::{convert::error_chain, engine_disk::FetchedImage};

/// Interval between measurements of the disk.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between cleanups that no fetch asked for. Each reads all kept releases.
const CLEANUP_INTERVAL: Duration = Duration::from_mins(1);
/// Timeout for asking other nodes for their images.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// One of this many periodic cleanups also looks for old builds.
const BUILD_CLEANUP_TICKS: u64 = 15;
/// How long a build may wait for the apply that releases it, and how long on a disk that lacks space.
const BUILD_GRACE: SignedDuration = SignedDuration::from_hours(1);
const SHORT_BUILD_GRACE: SignedDuration = SignedDuration::from_mins(5);

/// How much a cleanup removes of what nothing needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Until the disk is within its limits.
    ToLimit,
    /// That, and all builds and pushes.
    OldBuilds,
    All,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl ImageSource {
    /// Measures the disk periodically, cleans up, and fetches the images that this node keeps. Never returns.
    pub(crate) async fn monitor_disk(self: Arc<Self>) {
        let measure = async {
            loop {
                self.disk.measure(&*self.engine).await;
                tokio::time::sleep(MEASURE_INTERVAL).await;
            }
        };
        let clean = async {
            let mut ticks =
                tokio::time::interval_at(Instant::now() + MEASURE_INTERVAL, CLEANUP_INTERVAL);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            for tick in 0..u64::MAX {
                ticks.tick().await;
                self.clean_up(if tick % BUILD_CLEANUP_TICKS == 0 {
                    Extent::OldBuilds
                } else {
                    Extent::ToLimit
                })
                .await;
            }
        };
        tokio::select! {
            () = measure => {}
            () = clean => {}
            () = self.keep_images() => {}
        }
    }

    /// Pulls an image. If it does not fit, removes all that can be removed and tries once more.
    pub(super) async fn pull(
        &self,
        needed: &NeededImage<'_>,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let (image, auth) = (needed.image, self.credentials(needed).await);
        let has_no_space = |result: &Result<(), Error>| {
            matches!(result, Err(Error::PullFailed { failure: PullFailure::DiskFull, .. }))
        };
        let before = self.prepare_fetch().await;
        let mut result = self.engine.pull(image, auth.as_ref(), progress).await;
        if has_no_space(&result) && self.clean_up(Extent::All).await {
            result = self.engine.pull(image, auth.as_ref(), progress).await;
        }
        if result.is_ok() {
            self.record_fetch(image, before, true).await;
        } else if has_no_space(&result) {
            self.disk.note_pull(image, false);
        }
        self.disk.measure(&*self.engine).await;
        result
    }

    /// Makes room for the next attempt if a copy of `size` bytes cannot have fit. The engine holds the
    /// archive while it unpacks it, so it needs twice the size.
    pub(super) async fn note_failed_copy(&self, image: &str, size: u64) {
        let is_too_large = self.engine.disk_space().await.is_some_and(|it| it.free / 2 < size);
        if is_too_large && !self.clean_up(Extent::All).await {
            self.disk.note_pull(image, false);
            self.disk.measure(&*self.engine).await;
        }
    }

    /// Makes room for an image, and returns those that the engine has. Returns `None` if the disk
    /// cannot be measured, because nothing is ever removed then.
    pub(super) async fn prepare_fetch(&self) -> Option<Vec<Image>> {
        self.engine.disk_space().await?;
        self.clean_up(Extent::ToLimit).await;
        self.disk.list_images(&*self.engine).await.ok()
    }

    /// Records that `image` was fetched. `before` is the result of [`Self::prepare_fetch`].
    pub(super) async fn record_fetch(
        &self,
        image: &str,
        before: Option<Vec<Image>>,
        is_from_registry: bool,
    ) {
        self.disk.note_pull(image, true);
        if let Some(before) = before
            && let Ok(Some(name)) = local_name(&*self.engine, image).await
            && let Ok(Some(content)) = self.engine.image_content(&name).await
        {
            let names = [full_image_name(image)].into();
            self.disk.record(
                FetchedImage { id: content.id, names, is_from_registry, shipped: None },
                &before,
            );
        }
    }

    /// Removes images, oldest first. Returns whether any was removed.
    async fn clean_up(&self, extent: Extent) -> bool {
        let _turn = self.cleanup_lock.lock().await;
        let count = self.disk.fetched().len();
        if count > 0
            && let Err(error) = self.remove_images(extent).await
        {
            tracing::warn!(error = error_chain(&*error), "failed to remove unused images");
        }
        self.disk.fetched().len() < count
    }

    async fn remove_images(&self, extent: Extent) -> Result<(), Failure> {
        let mut lacks_space = self.lacks_space(extent == Extent::All).await;
        let is_due = |it: &FetchedImage, lacks_space| {
            self.disk.limits.is_some() && is_due(it, extent, lacks_space, Timestamp::now())
        };
        if !self.disk.fetched().iter().any(|it| is_due(it, lacks_space)) {
            return Ok(());
        }
        let images = self.disk.list_images(&*self.engine).await?;
        let needed = self.needed_images().await?;
        let mut elsewhere = None;
        for fetched in self.disk.fetched() {
            let image = images.iter().find(|it| it.id == fetched.id);
            let Some(image) = image
                .filter(|it| is_due(&fetched, lacks_space) && is_unneeded(it, &fetched, &needed))
            else {
                continue;
            };
            if !fetched.is_from_registry && fetched.shipped.is_none() {
                if elsewhere.is_none() {
                    elsewhere = Some(self.images_of_other_nodes().await);
                }
                let node = self.control.node_id();
                if !elsewhere.as_ref().is_some_and(|it| is_kept_elsewhere(image, node, it)) {
                    continue;
                }
            }
            let name = fetched.names.first().unwrap_or(&image.id);
            match self.engine.remove_unused_image(image).await {
                Ok(true) => {
                    tracing::info!(id = %image.id, "removed unused image `{name}` to free disk space");
                    self.disk.forget(&image.id);
                }
                Ok(false) => continue,
                // One image that cannot be removed must not keep all newer ones.
                Err(error) => tracing::warn!(
                    error = error_chain(&error),
                    "failed to remove unused image `{name}`"
                ),
            }
            lacks_space = self.lacks_space(extent == Extent::All).await;
        }
        Ok(())
    }

    async fn lacks_space(&self, needs_all: bool) -> bool {
        let Some(limits) = self.disk.limits else { return false };
        let space = self.disk.measure(&*self.engine).await;
        space.is_some_and(|it| needs_all || it.is_used_above(limits.percent, limits.enough_free))
    }

    async fn images_of_other_nodes(&self) -> Offers {
        let Some(peers) = &self.others else { return Offers::new() };
        timeout(QUERY_TIMEOUT, peers.find(&ImageQuery::default())).await.unwrap_or_default()
    }

    /// Returns the digests, ids and fully qualified tags of the images of all kept releases, on
    /// whichever node they run, and of the cluster's pushed and pulled tags.
    async fn needed_images(&self) -> Result<BTreeSet<String>, Failure> {
        let stored = self.control.objects().snapshot().await?;
        if let Some(key) = stored.unreadable.iter().find(|it| it.kind == Kind::Containers) {
            return Err(format!("`{key}` cannot be read, and may need any of them").into());
        }
        let mut needed = BTreeSet::new();
        for object in stored.objects.iter().filter(|it| it.key().kind == Kind::Containers) {
            for release in self.control.objects().kept_generations(object)? {
                let Spec::Containers(main, init) = &release.definition.spec else { continue };
                for reference in init.iter().chain([main]).map(|it| it.image_reference()) {
                    needed.insert(match reference.split_once('@') {
                        Some((_, digest)) => digest.to_owned(),
                        None if super::is_image_id(&reference) => reference,
                        None => full_image_name(&reference),
                    });
                }
                needed.extend(release.inputs.images.into_values());
                let recorded = release.inputs.recorded.0.into_values().flat_map(|it| it.0);
                needed.extend(recorded.flat_map(|it| [it.digest, it.id]));
            }
        }
        needed.extend(self.control.images().large_image_digests()?);
        let tagged = self.control.images().tagged_images()?.into_values();
        needed.extend(tagged.flat_map(|it| [it.digest, it.registry_digest]));
        Ok(needed)
    }
}

fn is_due(image: &FetchedImage, extent: Extent, lacks_space: bool, now: Timestamp) -> bool {
    match image.shipped.map(|it| now.duration_since(it)) {
        None => lacks_space,
        Some(age) if lacks_space => age > SHORT_BUILD_GRACE,
        Some(age) => extent == Extent::OldBuilds && age > BUILD_GRACE,
    }
}

/// Returns the ids by which nodes know an image. Engines of different kinds give it different ones.
fn ids(image: &Image) -> impl Iterator<Item = String> {
    image.references.iter().filter_map(|it| copied_digest(it)).chain([image.id.clone()])
}

/// Returns whether `needed` does not name an image, and nobody has given it a tag of their own.
fn is_unneeded(image: &Image, fetched: &FetchedImage, needed: &BTreeSet<String>) -> bool {
    let tags =
        image.references.iter().filter(|it| !it.contains('@') && copied_digest(it).is_none());
    let digests = image.digests.iter().filter_map(|it| Some(it.split_once('@')?.1.to_owned()));
    tags.map(|it| full_image_name(it))
        .all(|it| fetched.names.contains(&it) && !needed.contains(&it))
        && ids(image).chain(digests).all(|it| !needed.contains(&it))
}

/// Returns whether another node keeps an image if `node` removes it. Two nodes that clean up at once
/// would each rely on the other, so a removable copy counts only on a node with a lower id.
fn is_kept_elsewhere(image: &Image, node: u64, others: &Offers) -> bool {
    others.iter().any(|(holder, offers)| {
        let mut kept = offers.iter().filter(|it| !it.removable || holder.id < node);
        kept.any(|offer| ids(image).any(|id| id == offer.id || id == offer.digest))
    })
}

#[cfg(test)]
mod tests {
    use smr_model::ImageOffer;

    use super::*;
    use crate::ImageHolder;

    fn image(references: &[&str]) -> Image {
        Image {
            id: "sha256:a".to_owned(),
            references: references.iter().map(|it| (*it).to_owned()).collect(),
            digests: vec!["web@sha256:b".to_owned()],
            ..Image::default()
        }
    }

    #[test]
    fn an_image_is_kept_for_any_of_its_names_and_for_a_tag_of_the_user() {
        let fetched =
            FetchedImage { names: [full_image_name("web:1")].into(), ..FetchedImage::default() };
        let copied = format!("sha256:{}", "cd".repeat(32));
        let own = image(&["web:1", &format!("web:{}", copied.replace(':', "-"))]);
        assert!(is_unneeded(&own, &fetched, &[full_image_name("web:2")].into()));
        for name in ["sha256:a", "sha256:b", &copied, &full_image_name("web:1")] {
            assert!(!is_unneeded(&own, &fetched, &[name.to_owned()].into()), "{name}");
        }
        assert!(!is_unneeded(&image(&["web:1", "web:keep"]), &fetched, &BTreeSet::new()));
    }

    #[test]
    fn a_build_has_time_for_its_apply_and_then_goes_even_from_an_empty_disk() {
        let due = |shipped, lacks_space| {
            let image = FetchedImage { shipped, ..FetchedImage::default() };
            [1, 10, 61].map(|it| {
                is_due(
                    &image,
                    Extent::OldBuilds,
                    lacks_space,
                    Timestamp::UNIX_EPOCH + SignedDuration::from_mins(it),
                )
            })
        };
        assert_eq!(due(Some(Timestamp::UNIX_EPOCH), false), [false, false, true]);
        assert_eq!(due(Some(Timestamp::UNIX_EPOCH), true), [false, true, true]);
        assert_eq!(due(None, false), [false; 3]);
    }

    #[test]
    fn of_two_removable_copies_one_stays() {
        let on = |id, removable| {
            let offer =
                ImageOffer { id: "sha256:a".to_owned(), removable, ..ImageOffer::default() };
            vec![(ImageHolder { id, name: String::new() }, vec![offer])]
        };
        assert!(!is_kept_elsewhere(&image(&[]), 1, &Offers::new()));
        assert!(!is_kept_elsewhere(&image(&[]), 1, &on(2, true)));
        assert!(is_kept_elsewhere(&image(&[]), 2, &on(1, true)));
        assert!(is_kept_elsewhere(&image(&[]), 1, &on(2, false)));
    }
}
