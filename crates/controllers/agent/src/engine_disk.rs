//! What a node knows about its engine's disk: the space on it, and the images that the node put there.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use smr_engine::{ContainerEngine, Image};
use smr_model::{DiskSpace, DiskState, ImageOffer};
use tokio::{sync::watch, time::Instant};

/// How long the disk counts as low after an image did not fit.
const PULL_FAILURE_LIFETIME: Duration = Duration::from_mins(10);

/// When unused images are removed.
#[derive(Debug, Clone, Copy)]
pub struct CleanupLimits {
    /// The disk usage above which they are; 100 for never.
    pub percent: u8,
    /// The free bytes that are enough, whatever the usage.
    pub enough_free: u64,
}

/// An image that this node pulled or copied, and that the engine did not have before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct FetchedImage {
    pub(crate) id: String,
    /// The fully qualified names under which it was fetched.
    pub(crate) names: BTreeSet<String>,
    pub(crate) is_from_registry: bool,
    /// When it last arrived as a build or a push. No node has to keep such an image beyond its releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shipped: Option<jiff::Timestamp>,
}

/// A handle to the state of the engine's disk. The default removes no images and stores nothing.
#[derive(Debug, Clone, Default)]
pub struct EngineDisk {
    /// `None` if the cleanup is off.
    pub(crate) limits: Option<CleanupLimits>,
    file: Option<Arc<PathBuf>>,
    /// Oldest first.
    fetched: Arc<Mutex<Vec<FetchedImage>>>,
    /// The last image that did not fit, and when.
    failed_pull: Arc<Mutex<Option<(String, Instant)>>>,
    space: watch::Sender<Option<DiskSpace>>,
}

impl EngineDisk {
    /// Loads the list of fetched images from `file`. If it is lost, those images are never removed.
    pub fn open(file: PathBuf, limits: CleanupLimits) -> Self {
        let fetched = fs::read(&file).ok().and_then(|it| serde_json::from_slice(&it).ok());
        Self {
            limits: Some(limits).filter(|it| it.percent < 100),
            file: Some(Arc::new(file)),
            fetched: Arc::new(Mutex::new(fetched.unwrap_or_default())),
            ..Self::default()
        }
    }

    /// Subscribes to the last measurement, which is `None` while the space is unknown. Receivers wake
    /// only when the state changes.
    pub fn space(&self) -> watch::Receiver<Option<DiskSpace>> {
        self.space.subscribe()
    }

    /// Marks the images that this node may remove, so that no other node relies on them.
    pub fn mark_removable(&self, offers: &mut [ImageOffer]) {
        let fetched = self.fetched();
        for offer in offers {
            offer.removable = self.limits.is_some() && fetched.iter().any(|it| it.id == offer.id);
        }
    }

    /// Measures the disk and publishes the result.
    pub(crate) async fn measure(&self, engine: &dyn ContainerEngine) -> Option<DiskSpace> {
        let mut now = engine.disk_space().await;
        let failed = self.failed_pull.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.space.send_if_modified(|last| {
            let before = last.map(|it| it.state);
            if let Some(now) = &mut now {
                now.pull_failed = failed.is_some_and(|it| it.1.elapsed() < PULL_FAILURE_LIFETIME);
                now.state = now.state_after(before.unwrap_or_default());
                if now.state > before.unwrap_or_default() {
                    let state = if now.state == DiskState::Full { "full" } else { "low on space" };
                    tracing::warn!("the engine's disk is {state}: {now}");
                }
            }
            if now.is_some() || last.is_some() {
                record_metrics(now);
            }
            *last = now;
            now.map(|it| it.state) != before
        });
        now
    }

    /// Notes whether the pull of an image had enough space.
    pub(crate) fn note_pull(&self, image: &str, has_fit: bool) {
        let mut failed = self.failed_pull.lock().unwrap_or_else(PoisonError::into_inner);
        if has_fit {
            failed.take_if(|it| it.0 == image);
        } else {
            *failed = Some((image.to_owned(), Instant::now()));
        }
    }

    pub(crate) fn fetched(&self) -> Vec<FetchedImage> {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records a fetch, unless the image was among those `before` it and someone else put it there.
    pub(crate) fn record(&self, mut image: FetchedImage, before: &[Image]) {
        self.change(|all| {
            if let Some(at) = all.iter().position(|it| it.id == image.id) {
                let known = all.remove(at);
                image.names.extend(known.names);
                image.shipped = image.shipped.or(known.shipped);
                image.is_from_registry |= known.is_from_registry;
            } else if before.iter().any(|it| it.id == image.id) {
                return;
            }
            all.push(image);
        });
    }

    /// Gives a built or pushed image a tag from the digest in `reference`, until no release needs it. The
    /// containerd store would otherwise delete it when its name moves on.
    ///
    /// # Errors
    /// Fails if the engine does.
    pub async fn hold(
        &self,
        engine: &dyn ContainerEngine,
        id: &str,
        reference: &str,
    ) -> Result<(), smr_engine::Error> {
        let Some(name) = smr_model::copy_name(reference) else { return Ok(()) };
        self.record(
            FetchedImage {
                id: id.to_owned(),
                shipped: Some(jiff::Timestamp::now()),
                ..FetchedImage::default()
            },
            &[],
        );
        engine.tag_image(id, &name).await
    }

    /// Lists the engine's images, and forgets the fetched ones that are gone.
    pub(crate) async fn list_images(
        &self,
        engine: &dyn ContainerEngine,
    ) -> Result<Vec<Image>, smr_engine::Error> {
        // An image that is recorded during the listing may be missing from it.
        let mut gone = self.fetched();
        let images = engine.images().await?;
        gone.retain(|it| images.iter().all(|image| image.id != it.id));
        if !gone.is_empty() {
            self.change(|all| all.retain(|it| !gone.contains(it)));
        }
        Ok(images)
    }

    pub(crate) fn forget(&self, id: &str) {
        self.change(|all| all.retain(|it| it.id != id));
    }

    fn change(&self, change: impl FnOnce(&mut Vec<FetchedImage>)) {
        let mut all = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut all);
        let Some(file) = self.file.as_deref() else { return };
        let text = serde_json::to_vec(&*all).expect("a list of names always serializes to JSON");
        if let Err(error) = smr_pki::write_private(file, &text) {
            tracing::warn!(path = %file.display(), %error, "failed to store the list of fetched images");
        }
    }
}

/// Sets the gauges of the disk. A series cannot be withdrawn, so an unknown value is `NaN`.
fn record_metrics(space: Option<DiskSpace>) {
    let value = |read: fn(DiskSpace) -> u64| space.map_or(f64::NAN, |it| read(it) as f64);
    metrics::gauge!("smr_engine_disk_size_bytes").set(value(|it| it.size));
    metrics::gauge!("smr_engine_disk_free_bytes").set(value(|it| it.free));
    metrics::gauge!("smr_engine_disk_full").set(value(|it| u64::from(it.state == DiskState::Full)));
}
