//! Adds routes inside containers at the agent's request.

use std::sync::Arc;

use smr_agent::RequiredRoute;
use smr_host_net::container_routes::{ContainerRoute, ensure};

use crate::{overlay::error_chain, status::NetworkShared};

/// The implementation of `smr_agent::RouteInstaller`.
pub(crate) struct ContainerRouteInstaller {
    pub(crate) shared: Arc<NetworkShared>,
}

#[async_trait::async_trait]
impl smr_agent::RouteInstaller for ContainerRouteInstaller {
    async fn ensure(&self, requests: Vec<RequiredRoute>) -> Vec<Result<(), String>> {
        let route = |request: RequiredRoute| ContainerRoute {
            process: request.process,
            address: request.address,
            range: request.range,
            gateway: request.gateway,
        };
        let outcomes = ensure(requests.into_iter().map(route).collect()).await;
        outcomes.into_iter().map(|it| it.map_err(|error| error_chain(&error))).collect()
    }

    fn set_problems(&self, problems: Vec<String>) {
        self.shared.set_problems("inside", problems);
    }
}
