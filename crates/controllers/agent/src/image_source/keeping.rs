//! Fetches images that exist only on nodes: builds for a replica, and those that this node keeps.

use std::{collections::BTreeMap, time::Duration};

use smr_engine::Progress;
use smr_keyspace::{HEALTH, MEMBERS, NODE_SETTINGS, OBJECTS};
use smr_model::{ImageQuery, ObjectKey, copy_name};
use tokio::time::{Instant, sleep, timeout};

use super::{ImageSource, local_name};
use crate::convert::error_chain;

/// How often a kept image is looked for, because someone may prune the engine.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two passes, each of which reads all services.
const PASS_INTERVAL: Duration = Duration::from_secs(1);

impl ImageSource {
    /// Never returns.
    pub(super) async fn keep_images(&self) {
        if self.control.is_restricted_worker() {
            return std::future::pending().await;
        }
        let tables = [OBJECTS.query(), HEALTH.query(), MEMBERS.query(), NODE_SETTINGS.query()];
        let mut changes = self.control.reflector(tables.map(|it| it.range));
        let mut checked = BTreeMap::<String, Instant>::new();
        let mut is_idle = false;
        loop {
            if timeout(CHECK_INTERVAL, changes.changed()).await.is_err() && is_idle {
                continue;
            }
            let started = Instant::now();
            let wanted = self.control.images().images_to_keep();
            // With thousands of services, the passes still take only a small part of the time.
            let pause = PASS_INTERVAL.max(50 * started.elapsed()).min(CHECK_INTERVAL / 3);
            is_idle = wanted.as_ref().is_ok_and(Vec::is_empty);
            checked.retain(|_, at| at.elapsed() < CHECK_INTERVAL);
            for kept in wanted.unwrap_or_default() {
                if !kept.keepers.contains(&self.control.node_id())
                    || checked.contains_key(&kept.image)
                {
                    continue;
                }
                if let Err(why) = self.copy_exactly(&kept.object, &kept.image, &|_| ()).await {
                    tracing::debug!(
                        image = kept.image,
                        why,
                        "failed to copy an image that this node keeps"
                    );
                }
                checked.insert(kept.image, Instant::now());
            }
            sleep(pause).await;
        }
    }

    /// Copies the image with the digest in `image`, whatever its architecture, and moves no tag.
    pub(super) async fn copy_exactly(
        &self,
        object: &ObjectKey,
        image: &str,
        progress: Progress<'_>,
    ) -> Result<(), String> {
        let (engine, failed) = (&*self.engine, |error: smr_engine::Error| error_chain(&error));
        let _turn = self.copy_lock.lock().await;
        if engine.image_present(&copy_name(image).unwrap_or_default()).await.map_err(failed)? {
            return Ok(());
        }
        if let Some(name) = local_name(engine, image).await.map_err(failed)?
            && let Some(content) = engine.image_content(&name).await.map_err(failed)?
        {
            return self.disk.hold(engine, &content.id, image).await.map_err(failed);
        }
        let mut why = "no reachable node has it".to_owned();
        let Some(peers) = &self.others else { return Err(why) };
        let query = ImageQuery {
            image: image.to_owned(),
            group: object.group.clone(),
            name: object.name.clone(),
            among: Vec::new(),
        };
        for (holder, offers) in peers.find(&query).await {
            let Some(offer) = offers.first() else { continue };
            self.prepare_fetch().await;
            match self.copy_from(peers.as_ref(), &holder, offer, progress).await {
                Ok(id) => {
                    self.disk.note_pull(image, true);
                    tracing::info!("image `{image}` was copied from node `{}`", holder.name);
                    return self.disk.hold(engine, &id, image).await.map_err(failed);
                }
                Err(error) => {
                    why = format!("copying it from node `{}` failed: {error}", holder.name)
                }
            }
            self.note_failed_copy(image, offer.size).await;
        }
        Err(why)
    }
}
