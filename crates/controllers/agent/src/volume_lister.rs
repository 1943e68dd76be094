//! Publishes the named volumes of this node's engine and answers the leader's volume searches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use smr_control::Control;
use smr_engine::{ContainerEngine, Error, ErrorClass};
use smr_model::{
    ListedVolume, NodeVolumes, VolumeOrigin, VolumeScope, is_anonymous_volume, is_directory,
};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::convert::error_chain;

/// Maximum number of volumes in a list. Searched volumes come first, so that every search is answered.
const MAX_VOLUMES: usize = 2000;
/// Timeout for checking whether a volume is empty. After it, the volume counts as non-empty.
const EMPTY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent emptiness checks, each of which creates a container.
const MAX_CONCURRENT_CHECKS: usize = 4;
/// Minimum interval between updates that no search is waiting for.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before retrying after an engine or store error.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The current query about the engine's volumes. Every new value triggers a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VolumeQuery {
    /// Volumes that replicas wait for, by their names on the engine.
    searched: BTreeSet<String>,
    /// The keyspace revision at the time of the query. The answer is valid for searches up to it.
    revision: u64,
    /// Incremented when a search starts or ends.
    searches: u64,
    /// Incremented for any other reason to list again.
    changes: u64,
}

impl VolumeQuery {
    /// Sets the volumes to search for.
    pub(crate) fn search(&mut self, volumes: BTreeSet<String>, revision: u64) {
        (self.searched, self.revision) = (volumes, revision);
        self.searches += 1;
    }

    /// Requests a new listing because the engine's volumes may have changed.
    pub(crate) fn request_refresh(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
        self.changes += 1;
    }
}

/// The task that tracks the engine's volumes.
pub(crate) struct VolumeLister {
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) control: Control,
}

impl VolumeLister {
    /// Answers queries until `stop` is cancelled.
    pub(crate) async fn run(
        self,
        mut queries: watch::Receiver<VolumeQuery>,
        stop: CancellationToken,
    ) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.answer_all(&mut queries) => {}
        }
    }

    async fn answer_all(&self, queries: &mut watch::Receiver<VolumeQuery>) {
        let mut answered = VolumeQuery::default();
        loop {
            let query = queries.borrow_and_update().clone();
            if query == answered {
                if queries.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let is_search = query.searches != answered.searches;
            if let Err(why) = self.answer(&query, is_search).await {
                tracing::debug!(error = %why, "failed to store the volume list, retrying");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            answered = query;
            if !is_search {
                // Coalesce a burst of changes, but answer a search immediately.
                let search_started = queries.wait_for(|it| it.searches != answered.searches);
                let _ = timeout(MIN_UPDATE_INTERVAL, search_started).await;
            }
        }
    }

    /// Lists the volumes and stores the result.
    async fn answer(&self, query: &VolumeQuery, is_search: bool) -> Result<(), String> {
        let found = self.list(query).await.map_err(|error| error_chain(&error))?;
        let is_response = is_search && !query.searched.is_empty();
        self.control
            .data()
            .put_node_volumes(found, is_response)
            .await
            .map_err(|error| error_chain(&error))
    }

    async fn list(&self, query: &VolumeQuery) -> Result<NodeVolumes, Error> {
        let mut existing = self.engine.named_volumes().await?;
        for name in self.named_anonymous_volumes(query) {
            existing.extend(self.engine.volume(&name).await?);
        }

        let (shared, local): (Vec<_>, Vec<_>) = existing.into_iter().partition(|it| {
            VolumeScope::classify(&it.driver, &it.options, it.is_global) == VolumeScope::Shared
        });
        let shared = shared.into_iter().take(MAX_VOLUMES).map(|volume| volume.name).collect();
        let local = local.into_iter().filter(|volume| !is_directory(&volume.options));
        let (searched, others): (Vec<String>, Vec<String>) =
            local.map(|volume| volume.name).partition(|name| query.searched.contains(name));
        let checks: Vec<_> = searched.into_iter().map(|name| self.check_for_data(name)).collect();
        let checks: Vec<(String, bool)> =
            stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).collect().await;
        let listed = |has_data| ListedVolume { has_data, is_forgotten: false };
        let mut volumes: BTreeMap<String, ListedVolume> =
            checks.into_iter().map(|(name, has_data)| (name, listed(Some(has_data)))).collect();
        let capacity = MAX_VOLUMES.saturating_sub(volumes.len());
        volumes.extend(others.into_iter().take(capacity).map(|name| (name, listed(None))));
        Ok(NodeVolumes { revision: query.revision, volumes, shared })
    }

    /// Returns the anonymous volumes that definitions mount by their ids. The others would only fill the list.
    fn named_anonymous_volumes(&self, query: &VolumeQuery) -> BTreeSet<String> {
        let recorded = self.control.data().replica_volumes().unwrap_or_default().into_values();
        let recorded = recorded.flat_map(|known| known.volumes).filter(|volume| {
            volume.kind == VolumeOrigin::Volume && volume.node == self.control.node_id()
        });

        let names = recorded.map(|volume| volume.source).chain(query.searched.iter().cloned());
        names.filter(|name| is_anonymous_volume(name)).collect()
    }

    async fn check_for_data(&self, name: String) -> (String, bool) {
        let has_data = has_data(self.engine.as_ref(), &name).await;
        (name, has_data)
    }
}

/// Checks whether a volume contains data. If the check fails it assumes so, so that data is neither
/// overlooked nor deleted.
pub(crate) async fn has_data(engine: &dyn ContainerEngine, name: &str) -> bool {
    match timeout(EMPTY_CHECK_TIMEOUT, engine.volume_is_empty(name)).await {
        Ok(Ok(is_empty)) => !is_empty,
        Ok(Err(error)) if error.class() == ErrorClass::NotFound => false,
        Ok(Err(error)) => {
            tracing::warn!(volume = %name, error = %error_chain(&error),
                "cannot check whether volume `{name}` is empty; assuming it has data");
            true
        }
        Err(_) => {
            tracing::warn!(volume = %name, "timed out checking whether volume `{name}` is empty; assuming it has data");
            true
        }
    }
}
