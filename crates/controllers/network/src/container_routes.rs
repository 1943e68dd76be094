//! Adds routes inside containers at the agent's request.

use std::sync::Arc;

use smr_agent::RequiredRoute;
use smr_host_net::container_routes::{ContainerRoute, ensure, remove};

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

    async fn remove(&self, requests: Vec<RequiredRoute>) {
        for error in remove(requests.into_iter().map(route).collect())
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            tracing::debug!(error = %error_chain(&error), "a route in a container was not removed");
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
