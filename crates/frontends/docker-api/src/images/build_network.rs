//! `docker build --network`, with the classic builder.
//!
//! The steps of a build are containers of one engine. That engine knows a network by another name,
//! and has it only once a container of the cluster has used it there. The steps do not get the
//! cluster's resolver either, so the network's names are written into their `/etc/hosts`.

use std::collections::BTreeMap;

use http::{Method, StatusCode};
use smr_docker_spec::{Query, network::BRIDGE};
use smr_model::is_host_name;

use crate::{call::Call, container::Container, reply::Failure};

/// The maximum number of names that are added to `/etc/hosts`. They are sent in the URL.
const MAX_HOSTS: usize = 200;

impl Call {
    /// Returns the node that runs a build, and the query for its engine.
    pub(super) async fn place_build(&self) -> Result<(u64, Query), Failure> {
        let (own, mode) = (self.control().node_id(), self.query.text("networkmode"));
        let with_mode = |mode: &str| self.query.clone().with("networkmode", mode);
        let unchanged = || Ok((own, self.query.clone()));
        // BuildKit joins no networks, and says so itself.
        if matches!(mode, "" | "default" | BRIDGE | "host" | "none")
            || self.query.text("version") == "2"
        {
            return unchanged();
        }
        // What the cluster does not know may be a container or network of this node's engine.
        let is_missing = |failure: &Failure| failure.status == StatusCode::NOT_FOUND;
        if let Some(name) = mode.strip_prefix("container:") {
            let container = match self.api.find_container(name).await {
                Err(failure) if is_missing(&failure) => return unchanged(),
                found => found?,
            };
            let (node, id) = container.location()?;
            return Ok((self.build_node(mode, &[node])?, with_mode(&format!("container:{id}"))));
        }
        let network = match self.api.find_network(mode).await {
            Err(failure) if is_missing(&failure) => return unchanged(),
            found => found?,
        };
        let name = &network.reference.name;
        let mut members = self.api.containers().await?;
        members.retain(|it| it.state().is_running() && it.status.addresses.contains_key(name));
        let node =
            match self.engine_json(own, Method::GET, &format!("/networks/{name}"), None).await {
                Ok(_) => own,
                Err(failure) if !is_missing(&failure) => return Err(failure),
                // With nothing to reach on it, a network only decides whether there is a way out.
                Err(_) if members.is_empty() => {
                    return Ok((
                        own,
                        with_mode(if network.details.is_internal { "none" } else { "default" }),
                    ));
                }
                Err(_) => {
                    let nodes: Vec<u64> = members.iter().map(|it| it.status.node_id).collect();
                    self.build_node(mode, &nodes)?
                }
            };
        members.retain(|it| network.details.spans_nodes || it.status.node_id == node);
        let mut query = with_mode(name);
        for (host, address) in hosts(&members, name).into_iter().take(MAX_HOSTS) {
            query.push("extrahosts", format!("{host}:{address}"));
        }
        Ok((node, query))
    }

    /// Returns the first of `nodes` that builds the same image as this node would.
    fn build_node(&self, network: &str, nodes: &[u64]) -> Result<u64, Failure> {
        let all = self.api.node_summaries()?;
        let arch = |node: &u64| all.get(node).map(|it| &it.status.arch);
        let own = arch(&self.control().node_id());
        nodes.iter().copied().find(|node| arch(node) == own).ok_or_else(|| {
            Failure::conflict(format!(
                "network {network} is in use only on nodes of another architecture; build through one of them"
            ))
        })
    }
}

/// Returns the names and aliases of the containers on a network, each with one address.
fn hosts<'a>(members: &'a [Container], network: &str) -> BTreeMap<&'a str, &'a str> {
    let mut hosts = BTreeMap::new();
    for member in members {
        let Some(address) = member.status.addresses.get(network) else { continue };
        let (spec, object) = (member.spec(), &member.object.definition.meta.name);
        let joined = spec.networks.iter().filter(|it| it.name == network);
        let names = [&member.name].into_iter().chain((!member.is_standalone()).then_some(object));
        let names = names.chain(&spec.aliases).chain(joined.flat_map(|it| &it.aliases));
        hosts.extend(names.filter(|it| is_host_name(it)).map(|it| (it.as_str(), address.as_str())));
    }
    hosts
}
