//! Tracks which state this node's DNS answers, virtual IPs, published ports and routes
//! reflect.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::watch;

/// The maximum time to wait for all components to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that one component has applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Applied {
    /// The version of the local endpoints:
    /// [`LocalEndpoints::version`](smr_endpoints::LocalEndpoints::version).
    local_version: u64,
    /// The keyspace revision.
    revision: u64,
}

impl Applied {
    const MAX: Self = Self { local_version: u64::MAX, revision: u64::MAX };
}

/// The progress of one component.
#[derive(Debug, Clone)]
pub(crate) struct Progress(Arc<watch::Sender<Applied>>);

impl Progress {
    fn new(is_running: bool) -> Self {
        let applied = if is_running { Applied::default() } else { Applied::MAX };
        Self(Arc::new(watch::Sender::new(applied)))
    }

    /// Records the local endpoints version and the revision that this component has applied.
    pub(crate) fn set_applied(&self, local_version: u64, revision: u64) {
        self.0.send_replace(Applied { local_version, revision });
    }

    /// Marks the component as stopped, so that callers no longer wait for it.
    pub(crate) fn set_stopped(&self) {
        self.0.send_replace(Applied::MAX);
    }

    async fn wait_for(&self, is_new: impl Fn(&Applied) -> bool) {
        let mut applied = self.0.subscribe();
        let _ = applied.wait_for(|applied| is_new(applied)).await;
    }
}

/// A handle for waiting until this node's DNS, rules and proxy have caught up.
#[derive(Debug, Clone)]
pub struct AppliedRevisions {
    pub(crate) dns: Progress,
    pub(crate) services: Progress,
    pub(crate) ingress: Progress,
    /// The group and name of each object that this node routes through a virtual address.
    pub(crate) objects_with_virtual_ip: Arc<watch::Sender<BTreeSet<(String, String)>>>,
    /// The group and name of each object with ingress ports or routes.
    pub(crate) exposed_objects: Arc<watch::Sender<BTreeSet<(String, String)>>>,
    /// The HTTP proxy, once it runs. It may still have requests at replicas of earlier revisions.
    pub(crate) proxy: Arc<OnceLock<smr_proxy::Proxy>>,
    /// The restricted workers that this node answers for.
    pub(crate) workers: Arc<OnceLock<Arc<dyn OwnWorkers>>>,
}

/// The restricted workers of one manager. Other nodes ask only that manager before they stop a
/// container.
#[async_trait::async_trait]
pub trait OwnWorkers: Send + Sync + std::fmt::Debug {
    /// Waits up to a second until their DNS and rules reflect `revision`.
    async fn wait_for_revision(&self, revision: u64);

    /// See [`AppliedRevisions::wait_for_requests`].
    async fn wait_for_requests(&self, replica: &str) -> bool;
}

impl AppliedRevisions {
    /// Creates the tracker. The flags say whether DNS runs, and whether the components that need the
    /// host's network do.
    pub(crate) fn new(has_dns: bool, has_host_network: bool) -> Self {
        Self {
            dns: Progress::new(has_dns),
            services: Progress::new(has_host_network),
            ingress: Progress::new(has_host_network),
            objects_with_virtual_ip: Arc::default(),
            exposed_objects: Arc::default(),
            proxy: Arc::default(),
            workers: Arc::default(),
        }
    }

    /// See [`smr_proxy::Proxy::take_responses`].
    pub fn take_responses(&self) -> Vec<(String, [u32; 2])> {
        self.proxy.get().map(smr_proxy::Proxy::take_responses).unwrap_or_default()
    }

    /// Sets this manager's workers. Only the first call has an effect.
    pub fn set_workers(&self, workers: Arc<dyn OwnWorkers>) {
        let _ = self.workers.set(workers);
    }

    pub(crate) async fn wait_for_workers(&self, revision: u64) {
        if let Some(workers) = self.workers.get() {
            workers.wait_for_revision(revision).await;
        }
    }

    fn components(&self) -> [&Progress; 3] {
        [&self.dns, &self.services, &self.ingress]
    }

    /// Waits up to a second for all components to apply `revision`. Returns the revision that all
    /// have reached.
    pub async fn wait_for_revision(&self, revision: u64) -> u64 {
        let own = self.wait_for_all(|applied| applied.revision >= revision);
        tokio::join!(own, self.wait_for_workers(revision));
        self.components().map(|it| it.0.borrow().revision).into_iter().min().unwrap_or_default()
    }

    /// Waits up to a second for all components to apply this version of the local endpoints.
    pub(crate) async fn wait_for_local(&self, version: u64) {
        self.wait_for_all(|applied| applied.local_version >= version).await;
    }

    async fn wait_for_all(&self, is_new: impl Fn(&Applied) -> bool) {
        let caught_up = async {
            for component in self.components() {
                component.wait_for(&is_new).await;
            }
        };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_applied_revision_is_the_minimum_of_dns_and_services() {
        let answered = AppliedRevisions::new(true, true);
        answered.dns.set_applied(0, 7);
        answered.ingress.set_applied(0, 8);
        assert_eq!(answered.wait_for_revision(0).await, 0);
        answered.services.set_applied(0, 5);
        assert_eq!(answered.wait_for_revision(5).await, 5);
        answered.services.set_stopped();
        assert_eq!(answered.wait_for_revision(5).await, 7);
        assert_eq!(AppliedRevisions::new(false, false).wait_for_revision(9).await, u64::MAX);
    }
}
