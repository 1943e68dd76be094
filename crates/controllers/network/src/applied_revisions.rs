//! Tracks which state this node's DNS answers, virtual IPs, published ports and routes
//! reflect.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use smr_model::ServiceKey;
use tokio::{sync::watch, time::timeout};

/// How long a question waits for a positive answer. A caller that has more time asks again.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(1);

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

    /// Marks the component as stopped, so that callers no longer wait for it. This is wrong for one
    /// whose kernel rules remain, because they go on sending clients.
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
    pub(crate) objects_with_virtual_ip: Arc<watch::Sender<BTreeSet<ServiceKey>>>,
    /// The group and name of each object with ingress ports or routes.
    pub(crate) exposed_objects: Arc<watch::Sender<BTreeSet<ServiceKey>>>,
    /// The HTTP proxy, once it runs. It may still have requests at replicas of earlier revisions.
    pub(crate) proxy: Arc<OnceLock<smr_proxy::Proxy>>,
    /// The restricted workers that this node answers for.
    pub(crate) workers: Arc<OnceLock<Arc<dyn OwnWorkers>>>,
}

/// The restricted workers of one manager. Other nodes ask only that manager before they stop a
/// container.
#[async_trait::async_trait]
pub trait OwnWorkers: Send + Sync + std::fmt::Debug {
    /// Waits briefly until their DNS and rules reflect `revision`. Returns whether they do.
    async fn wait_for_revision(&self, revision: u64) -> bool;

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

    fn components(&self) -> [&Progress; 3] {
        [&self.dns, &self.services, &self.ingress]
    }

    /// Waits briefly for all components and this node's workers to apply `revision`. Returns the
    /// revision that the components have reached, but less than `revision` if a worker is behind.
    pub async fn wait_for_revision(&self, revision: u64) -> u64 {
        let own = async {
            let caught_up = self.wait_for_all(|applied| applied.revision >= revision);
            let _ = timeout(ANSWER_WAIT, caught_up).await;
        };
        let of_workers = async {
            let Some(workers) = self.workers.get() else { return true };
            workers.wait_for_revision(revision).await
        };
        let ((), have_workers_applied) = tokio::join!(own, of_workers);

        let reached = self.components().map(|it| it.0.borrow().revision);
        let reached = reached.into_iter().min().unwrap_or_default();
        if have_workers_applied { reached } else { reached.min(revision.saturating_sub(1)) }
    }

    /// Waits up to a second for the requests that this node's proxy has open at a withdrawn
    /// container of the replica with this name. Returns whether they have ended.
    pub async fn wait_for_requests(&self, replica: &str) -> bool {
        let own = async {
            let Some(proxy) = self.proxy.get() else { return true };
            timeout(ANSWER_WAIT, proxy.wait_for_requests(replica)).await.is_ok()
        };
        let of_workers = async {
            let Some(workers) = self.workers.get() else { return true };
            workers.wait_for_requests(replica).await
        };
        tokio::join!(own, of_workers) == (true, true)
    }

    /// Waits for all components to apply this version of the local endpoints.
    pub(crate) async fn wait_for_local(&self, version: u64) {
        self.wait_for_all(|applied| applied.local_version >= version).await;
    }

    /// Waits until DNS has applied this version of the local endpoints.
    pub(crate) async fn wait_for_dns(&self, version: u64) {
        self.dns.wait_for(|applied| applied.local_version >= version).await;
    }

    async fn wait_for_all(&self, is_new: impl Fn(&Applied) -> bool) {
        for component in self.components() {
            component.wait_for(&is_new).await;
        }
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

    #[derive(Debug)]
    struct LateWorkers;

    #[async_trait::async_trait]
    impl OwnWorkers for LateWorkers {
        async fn wait_for_revision(&self, _: u64) -> bool {
            false
        }

        async fn wait_for_requests(&self, _: &str) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn a_manager_is_behind_while_one_of_its_workers_is() {
        let manager = AppliedRevisions::new(false, false);
        manager.set_workers(Arc::new(LateWorkers));
        assert_eq!(manager.wait_for_revision(9).await, 8);
    }
}
