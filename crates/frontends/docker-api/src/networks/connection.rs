//! `docker network connect` and `disconnect`. They edit the definition, which the node applies to
//! the existing container.

use http::StatusCode;
use serde_json::Value;
use smr_control::RelayBody;
use smr_docker_spec::{create::Endpoint, request::excerpt, stored_request::Amendment};
use smr_keyspace::NODES;
use smr_model::spec::{ContainersSpec, NetworkRef};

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
    call.check_network_options(&container, [&options.clone().into()])?;
    let reference = NetworkRef { aliases, ..network.reference.clone() };
    let settings = &request["EndpointConfig"];
    let joined = Amendment::Endpoint { name: &network.name, id: &network.id, settings };
    call.change_definition(&container, Some(joined), |spec| {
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
    if options.contains_key("MacAddress") {
        warnings.extend(call.mac_address_warning(&container.id, &reference.name).await);
    }
    call.report_ignored(&container.object.key(), &warnings).await;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn disconnect(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "NetworkDisconnect").await?;
    let network = call.api.find_network(&call.name).await?;
    let container =
        call.api.find_container(request["Container"].as_str().unwrap_or_default()).await?;
    let left = Amendment::Endpoint { name: &network.name, id: &network.id, settings: &Value::Null };
    call.change_definition(&container, Some(left), |spec| {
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
    /// Refuses entries of `networkOptions` that the container's engine would ignore.
    pub(crate) fn check_network_options<'a>(
        &self,
        container: &Container,
        entries: impl IntoIterator<Item = &'a Value>,
    ) -> Result<(), Failure> {
        let node = self.control().row(&NODES.key(container.status.node_id))?;
        let engine = node.map(|it| it.engine).unwrap_or_default();

        match entries.into_iter().find_map(|options| too_new_option(options, &engine)) {
            None => Ok(()),
            Some((option, since)) => Err(Failure::invalid(format!(
                "{option} needs Docker {since}, but node `{}` has {engine}; upgrade that engine, or omit the option",
                container.status.node
            ))),
        }
    }

    /// Returns a warning if a container did not get its MAC address. Some engines that take one
    /// still ignore it when a running container is connected.
    async fn mac_address_warning(&self, id: &str, network: &str) -> Option<String> {
        let container = self.api.find_container(id).await.ok()?;
        let wanted =
            container.spec().engine.network_options.get(network)?["MacAddress"].as_str()?;

        let (node, id) = container.location().ok()?;
        let found = self.ask_engine(node, &format!("/containers/{id}/json"), ENGINE_TIMEOUT).await;
        let actual = found["NetworkSettings"]["Networks"][network]["MacAddress"].as_str()?;

        (!actual.is_empty() && !actual.eq_ignore_ascii_case(wanted)).then(|| {
            let node = &container.status.node;
            format!("the engine of node `{node}` has ignored MacAddress; upgrade that engine")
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
        let has_peers = self.control().nodes().members()?.len() > 1;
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

/// Returns an option that an engine such as `docker 26.1.5` ignores, and the version that takes it.
fn too_new_option(options: &Value, engine: &str) -> Option<(&'static str, u32)> {
    let major: u32 = engine.strip_prefix("docker ")?.split('.').next()?.parse().ok()?;
    let mut used = OPTIONS_SINCE.into_iter().filter(|it| options.pointer(it.0).is_some());
    used.find(|it| major < it.1).map(|(pointer, since)| (&pointer[1..], since))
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
