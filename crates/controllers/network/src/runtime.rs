//! The network operations that the API frontends call.

use std::sync::Arc;

use async_trait::async_trait;
use smr_client::Client;
use smr_config::Config;
use smr_control::{Actor, Control, NetworkControl};
use smr_endpoints::LocalEndpoints;
use smr_wire::{
    ApiError, NetworkChange, NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace,
    RoutePortCheck,
};
use tokio::sync::watch;

use crate::{NetworkShared, host_firewall, range, trace::trace};

/// A function that returns a control API client for a node, and the node's name.
pub type NodeClientFactory = Arc<
    dyn Fn(u64) -> futures_util::future::BoxFuture<'static, Result<(Client, String), ApiError>>
        + Send
        + Sync,
>;

/// The implementation of `NetworkControl` for this node.
pub(crate) struct NodeNetworkControl {
    pub(crate) config: Config,
    pub(crate) control: Control,
    pub(crate) shared: Arc<NetworkShared>,
    pub(crate) local: watch::Receiver<Arc<LocalEndpoints>>,
    pub(crate) node_client: NodeClientFactory,
    pub(crate) applied: crate::AppliedRevisions,
}

#[async_trait]
impl NetworkControl for NodeNetworkControl {
    async fn status(&self) -> Result<NetworkStatus, ApiError> {
        Ok(self.shared.status(&self.config, &self.control))
    }

    async fn trace(&self, host: &str) -> Result<NetworkTrace, ApiError> {
        let local = Arc::clone(&self.local.borrow());
        let domain = &self.config.dns.domain;
        trace(&self.shared, &self.control, &local, domain, host).map_err(ApiError::from)
    }

    async fn check_guards(&self, host: &str) -> Result<smr_wire::GuardCheck, ApiError> {
        self.control.barrier().await?;
        self.applied.wait_for_revision(self.control.revision()).await;

        let Some(proxy) = self.applied.proxy.get() else { return Ok(Default::default()) };
        let mut found = smr_wire::GuardCheck::default();
        for smr_proxy::RouteCheck { path, finding, .. } in proxy.check_routes(Some(host)).await {
            match finding {
                smr_proxy::Finding::AdmitsStrangers => found.open_paths.push(path),
                smr_proxy::Finding::Refused(cause) => {
                    found.refused_paths.insert(path, cause.to_owned());
                }
                smr_proxy::Finding::Sound | smr_proxy::Finding::Unanswered => {}
            }
        }
        Ok(found)
    }

    async fn check_route_ports(&self, local: bool) -> Result<RoutePortCheck, ApiError> {
        let is_opening = self.shared.is_opening_ports(&self.config);
        let own =
            host_firewall::check_own(&self.config, self.control.node_name(), is_opening).await;
        if local {
            return Ok(own);
        }
        host_firewall::check_others(own, &self.control, &self.node_client).await
    }

    async fn check_range(&self, range: &NetworkRange) -> Result<NetworkFit, ApiError> {
        range::check_fit(&self.config, self.control.node_name(), range).await
    }

    async fn change(
        &self,
        change: &NetworkChange,
        actor: &Actor,
    ) -> Result<NetworkChanged, ApiError> {
        range::change(&self.config, &self.control, change, actor, &self.node_client).await
    }
}
