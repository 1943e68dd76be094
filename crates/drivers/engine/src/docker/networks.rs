//! Networks of the engine.

use std::collections::HashMap;

use bollard::{
    models::{
        Ipam, IpamConfig, Network as ApiNetwork, NetworkConnectRequest, NetworkCreateRequest,
    },
    query_parameters::{ListContainersOptionsBuilder, ListNetworksOptionsBuilder},
};
use smr_model::EngineSpec;

use super::{
    DockerEngine,
    client::ApiVersion,
    convert::{network_plan, sorted},
    failure::{OperationContext, is_status},
};
use crate::{
    error::Error,
    network::differences,
    reference::is_name,
    types::{Ensured, Network, NetworkOutcome, NetworkRequest},
};

impl DockerEngine {
    pub(super) async fn networks_where(
        &self,
        context: &OperationContext,
        filters: HashMap<&'static str, Vec<String>>,
    ) -> Result<Vec<Network>, Error> {
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
        let found = self
            .connection
            .call(context, self.connection.limits.read, |api| {
                let options = options.clone();
                async move { api.docker.list_networks(Some(options)).await }
            })
            .await?;
        let mut networks: Vec<Network> = found.into_iter().map(convert).collect();
        networks.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Ok(networks)
    }

    pub(super) async fn owned_networks(&self) -> Result<Vec<Network>, Error> {
        self.networks_where(&OperationContext::engine("list networks"), self.owner_filter()).await
    }

    pub(super) async fn foreign_networks(&self) -> Result<Vec<Network>, Error> {
        let user_defined = HashMap::from([("type", vec!["custom".to_owned()])]);
        let mut networks =
            self.networks_where(&OperationContext::engine("list networks"), user_defined).await?;
        networks.retain(|network| !self.owner.owns(&network.labels));
        Ok(networks)
    }

    pub(super) async fn find_network(&self, name: &str) -> Result<Option<Network>, Error> {
        let context = OperationContext::network("inspect", name);
        Ok(self.networks_named(&context, &[name.to_owned()]).await?.into_iter().next())
    }

    pub(super) async fn networks_named(
        &self,
        context: &OperationContext,
        names: &[String],
    ) -> Result<Vec<Network>, Error> {
        // The engine's name filter matches substrings.
        let found = self.networks_where(context, HashMap::from([("name", names.to_vec())])).await?;
        Ok(found.into_iter().filter(|network| names.contains(&network.name)).collect())
    }

    pub(super) async fn find_or_create_network(
        &self,
        request: &NetworkRequest,
    ) -> Result<NetworkOutcome, Error> {
        let context = OperationContext::network("create", &request.name);
        if !is_name(&request.name) {
            return Err(context
                .refused("a network name may contain only letters, digits, `.`, `_` and `-`"));
        }
        let limit = self.connection.limits.write;
        let work = async {
            let _one_at_a_time = self.network_lock.lock().await;
            if let Some(network) = self.find_network(&request.name).await? {
                let differences = differences(request, &network);
                return Ok(NetworkOutcome {
                    ours: self.owner.owns(&network.labels),
                    id: network.id,
                    ensured: if differences.is_empty() {
                        Ensured::Existed
                    } else {
                        Ensured::Differs(differences)
                    },
                });
            }
            let body = self.network_body(request);
            let created = self
                .connection
                .call(&context, limit, |api| {
                    let body = body.clone();
                    async move { api.docker.create_network(body).await }
                })
                .await?;
            Ok(NetworkOutcome { id: created.id, ensured: Ensured::Created, ours: true })
        };
        tokio::time::timeout(limit, work).await.map_err(|_| context.timeout(limit))?
    }

    fn network_body(&self, request: &NetworkRequest) -> NetworkCreateRequest {
        let mut labels: HashMap<String, String> = request.labels.clone().into_iter().collect();
        labels.extend(self.owner.labels());
        let subnet = (!request.subnet.is_empty())
            .then(|| IpamConfig { subnet: Some(request.subnet.clone()), ..Default::default() });
        NetworkCreateRequest {
            name: request.name.clone(),
            driver: (!request.driver.is_empty()).then(|| request.driver.clone()),
            internal: request.internal.then_some(true),
            enable_ipv6: request.subnet.contains(':').then_some(true),
            ipam: subnet.map(|config| Ipam { config: Some(vec![config]), ..Default::default() }),
            options: Some(request.options.clone().into_iter().collect()),
            labels: Some(labels),
            ..Default::default()
        }
    }

    pub(super) async fn delete_network(&self, name: &str) -> Result<(), Error> {
        let context = OperationContext::network("remove", name);
        let Some(network) = self.find_network(name).await? else { return Ok(()) };
        if !self.owner.owns(&network.labels) {
            return Err(context.not_ours());
        }
        let id = network.id.as_str();
        let result = self
            .connection
            .try_call(&context, self.connection.limits.write, |api| async move {
                api.docker.remove_network(id).await
            })
            .await?;
        match result {
            Ok(()) => Ok(()),
            Err(error) if is_status(&error, 404) => Ok(()),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    pub(super) async fn delete_unused_network(&self, name: &str) -> Result<Vec<String>, Error> {
        let context = OperationContext::network("remove", name);
        let Some(network) = self.find_network(name).await? else { return Ok(Vec::new()) };
        // Check stopped containers too. The engine would remove the network anyway, and they could
        // no longer start.
        let filters = HashMap::from([("network", vec![network.id.clone()])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let users = self
            .connection
            .call(&context, self.connection.limits.read, |api| {
                let options = options.clone();
                async move { api.docker.list_containers(Some(options)).await }
            })
            .await?;
        if !users.is_empty() {
            let name = |names: Vec<String>| Some(names.first()?.trim_start_matches('/').to_owned());
            let users = users.into_iter();
            return Ok(users.filter_map(|it| it.names.and_then(name).or(it.id)).collect());
        }
        let id = network.id.as_str();
        let result = self
            .connection
            .try_call(&context, self.connection.limits.write, |api| async move {
                api.docker.remove_network(id).await
            })
            .await?;
        match result {
            Ok(()) => Ok(Vec::new()),
            Err(error) if is_status(&error, 404) => Ok(Vec::new()),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    pub(super) async fn join_network(
        &self,
        id: &str,
        spec: &EngineSpec,
        network: &str,
    ) -> Result<(), Error> {
        let context = OperationContext::network("join", network);
        let Some(container) = self.inspect_container(id).await? else {
            return Err(OperationContext::container("connect a network to", id).not_found());
        };
        if !self.owner.owns(&container.labels) {
            return Err(OperationContext::container("connect a network to", id).not_ours());
        }
        if container.addresses.contains_key(network) {
            return Ok(());
        }
        let version = self.connection.api().await?.version;
        let plan = network_plan(spec, version.max(ApiVersion::MANY_NETWORKS));
        let settings = plan.at_creation.get(network).cloned().unwrap_or_default();
        let request =
            NetworkConnectRequest { container: id.to_owned(), endpoint_config: Some(settings) };
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let request = request.clone();
                async move { api.docker.connect_network(network, request).await }
            })
            .await
    }
}

fn convert(network: ApiNetwork) -> Network {
    let ranges = network.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    let gateway = |range: &IpamConfig| {
        // IPv6 gateways come with a prefix length.
        range.gateway.as_deref()?.split('/').next()?.parse().ok()
    };
    Network {
        gateways: ranges.iter().filter_map(gateway).collect(),
        id: network.id.unwrap_or_default(),
        name: network.name.unwrap_or_default(),
        driver: network.driver.unwrap_or_default(),
        subnets: ranges.into_iter().filter_map(|range| range.subnet).collect(),
        options: sorted(network.options),
        internal: network.internal.unwrap_or(false),
        labels: sorted(network.labels),
    }
}
