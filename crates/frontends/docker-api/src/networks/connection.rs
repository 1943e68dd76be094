//! `docker network connect` and `disconnect`. They edit the definition, which the node applies to
//! the existing container.

use http::StatusCode;
use serde_json::Value;
use smr_control::RelayBody;
use smr_docker_spec::{create::Endpoint, request::excerpt};
use smr_keyspace::NODES;
use smr_model::{
    Feature,
    spec::{ContainersSpec, NetworkRef},
};

use super::Network;
use crate::{
    call::Call,
    container::Container,
    ignored::read_request,
    inspect::ENGINE_TIMEOUT,
    reply::{Failure, Reply, empty},
};

/// The maximum number of links in a request. Each needs a lookup.
const MAX_LINKS: usize = 60;
/// The entries of `networkOptions` that older engines ignore, each with the first major version of
/// Docker that takes it.
const OPTIONS_SINCE: [(&str, u32); 3] = [
    ("/MacAddress", 25),
    ("/DriverOpts/com.docker.network.endpoint.sysctls", 27),
    ("/DriverOpts/com.docker.network.endpoint.ifname", 28),
];

pub(super) async fn connect(call: Call, body: RelayBody) -> Reply {
    let (request, mut warnings) = read_request(body, "NetworkConnect").await?;
    let network = call.api.find_network(&call.name).await?;
    let container =
        call.api.find_container(request["Container"].as_str().unwrap_or_default()).await?;
    let Endpoint { aliases, links, mut options, warnings: unread } =
        Endpoint::parse(&network.name, &request["EndpointConfig"])?;
    warnings.extend(unread);
    if !links.is_empty() {
        let links = call.resolve_links(&container, links, &mut warnings).await?;
        options.insert("Links".to_owned(), links.into());
    }
    if !options.is_empty()
        && let Some(warning) = call.network_options_obstacle()?
    {
        options.clear();
        warnings.push(warning);
    }
    let reference = NetworkRef { aliases, ..network.reference.clone() };
    call.change_definition(&container, |spec| {
        check_changeable(spec, &network)?;
        if spec.networks.iter().any(|it| it.name == reference.name) {
            let message = format!(
                "endpoint with name {} already exists in network {}",
                container.name, network.name
            );
            return Err(Failure::new(StatusCode::FORBIDDEN, message));
        }
        spec.networks.push(reference.clone());
        if !options.is_empty() {
            spec.engine.network_options.insert(reference.name.clone(), options.clone().into());
        }
        Ok(())
    })
    .await?;
    if !options.is_empty() {
        warnings.extend(call.network_options_warning(&container.id).await);
    }
    call.report_ignored(&container.object.key(), &warnings).await;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn disconnect(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "NetworkDisconnect").await?;
    let network = call.api.find_network(&call.name).await?;
    let container =
        call.api.find_container(request["Container"].as_str().unwrap_or_default()).await?;
    call.change_definition(&container, |spec| {
        check_changeable(spec, &network)?;
        let index = spec.networks.iter().position(|it| it.name == network.reference.name);
        let message =
            format!("container {} is not connected to network {}", container.id, network.name);
        spec.networks.remove(index.ok_or_else(|| Failure::internal(message))?);
        spec.engine.network_options.remove(&network.reference.name);
        Ok(())
    })
    .await?;
    call.report_ignored(&container.object.key(), &warnings).await;
    Ok(empty(StatusCode::OK))
}

impl Call {
    /// Returns a warning if `networkOptions` cannot be stored, because a member would ignore them.
    pub(crate) fn network_options_obstacle(&self) -> Result<Option<String>, Failure> {
        Ok(self.control().older_node(Feature::NetworkOptions)?.map(|node| {
            format!(
                "MAC addresses, link-local addresses and other options on a network have no effect until node `{node}` \
                 is upgraded"
            )
        }))
    }

    /// Returns a warning if a container's engine ignores some of its `networkOptions`. Some engines
    /// that take a MAC address still ignore it when a running container is connected.
    pub(crate) async fn network_options_warning(&self, id: &str) -> Option<String> {
        let container = self.api.find_container(id).await.ok()?;
        let (options, (node, id)) =
            (&container.spec().engine.network_options, container.location().ok()?);
        let engine = self.control().row(&NODES.key(node)).ok()??.engine;
        let major: u32 = engine.strip_prefix("docker ")?.split('.').next()?.parse().ok()?;
        let found = self.ask_engine(node, &format!("/containers/{id}/json"), ENGINE_TIMEOUT).await;
        let is_ignored = |(pointer, since): &(&str, u32)| {
            options.iter().any(|(network, wanted)| {
                let Some(wanted) = wanted.pointer(pointer).and_then(Value::as_str) else {
                    return false;
                };
                let actual = found["NetworkSettings"]["Networks"][network]
                    .pointer(pointer)
                    .and_then(Value::as_str);
                major < *since
                    || actual.is_some_and(|it| !it.is_empty() && !it.eq_ignore_ascii_case(wanted))
            })
        };
        let ignored: Vec<&str> =
            OPTIONS_SINCE.iter().filter(|it| is_ignored(it)).map(|it| &it.0[1..]).collect();
        (!ignored.is_empty()).then(|| {
            format!(
                "{} has no effect with {engine} on node `{}`; upgrade that engine",
                ignored.join(" and "),
                container.status.node
            )
        })
    }

    /// Returns links as the engine takes them. It resolves them lazily, and only among its own
    /// containers.
    async fn resolve_links(
        &self,
        container: &Container,
        links: Vec<(String, String)>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>, Failure> {
        if links.len() > MAX_LINKS {
            return Err(Failure::invalid(format!(
                "a container can have at most {MAX_LINKS} links"
            )));
        }
        let has_peers = self.control().members()?.len() > 1;
        let mut resolved = Vec::new();
        for (target, alias) in links {
            let found = self.api.find_container(&target).await.ok();
            let is_near =
                found.as_ref().is_some_and(|it| it.status.node_id == container.status.node_id);
            if has_peers && !is_near {
                warnings.push(format!(
                    "the link to {} has no effect unless that container is on node `{}`; give it an alias instead",
                    excerpt(&target),
                    container.status.node
                ));
            }
            resolved.push(format!("{}:{alias}", found.map_or(target, |it| it.name)));
        }
        Ok(resolved)
    }
}

fn check_changeable(spec: &ContainersSpec, network: &Network) -> Result<(), Failure> {
    if matches!(network.name.as_str(), "host" | "none") {
        let name = &network.name;
        return Err(Failure::invalid(format!(
            "cannot connect to or disconnect from network {name}: create the container with --network {name}"
        )));
    }
    if !spec.has_addresses() {
        return Err(Failure::invalid(
            "container sharing network namespace with another container or host, or without a network, cannot be \
             connected to any other network",
        ));
    }
    Ok(())
}
