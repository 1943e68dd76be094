//! Adds routes inside containers at the agent's request.

use std::{net::IpAddr, sync::Arc};

use smr_agent::RequiredRoute;
use smr_host_net::container_routes::{ContainerRoute, ensure, remove_all};

use crate::{error_chain::error_chain, status::NetworkShared};

/// The implementation of `smr_agent::RouteInstaller`.
pub(crate) struct ContainerRouteInstaller {
    pub(crate) shared: Arc<NetworkShared>,
}

#[async_trait::async_trait]
impl smr_agent::RouteInstaller for ContainerRouteInstaller {
    async fn ensure(&self, requests: Vec<RequiredRoute>) -> Vec<Result<(), String>> {
        let outcomes = ensure(requests.into_iter().map(route).collect()).await;
        outcomes.into_iter().map(|it| it.map_err(|error| error_chain(&error))).collect()
    }

    async fn remove_all(&self, process: u32, address: IpAddr) {
        if let Err(error) = remove_all(process, address).await {
            tracing::debug!(error = %error_chain(&error), "the routes in a container were not removed");
        }
    }

    fn set_problems(&self, problems: Vec<String>) {
        self.shared.set_problems("inside", problems);
    }
}

fn route(request: RequiredRoute) -> ContainerRoute {
    let RequiredRoute { process, address, range, gateway, .. } = request;
    ContainerRoute { process, address, range, gateway }
}
