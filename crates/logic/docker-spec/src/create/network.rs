//! The networks, ports and DNS settings of a container.

use serde_json::{Map, Value};
use smr_compose::escape_template;
use smr_model::{
    is_container_name,
    spec::{ContainersSpec, NetworkRef, Port},
};

use super::{
    ContainerRequest, Endpoint, Fields, Purpose, Reference, Result, endpoint::split_link, invalid,
};
use crate::{identity::short_id, network::BRIDGE};

/// The maximum number of networks, and of other containers, that a request may refer to. Each needs
/// a lookup.
const MAX_LOOKUPS: usize = 60;

/// A network that a request refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedNetwork {
    /// Its name or id.
    pub name: String,
    aliases: Vec<String>,
    /// Its entry in `networkOptions`.
    options: Map<String, Value>,
}

/// Returns a warning for each of a network's options, for a container without addresses of its own.
fn unusable(options: &Map<String, Value>) -> impl Iterator<Item = String> {
    options.keys().map(|key| format!("{key} has no effect in this network mode"))
}

fn is_default(network: &str) -> bool {
    matches!(network, "" | "default" | BRIDGE)
}

/// Sets Docker's default host name, unless the request has set a host name.
pub(super) fn default_hostname(spec: &mut ContainersSpec, id: &str) {
    if spec.engine.hostname.is_empty() {
        let name = if spec.network_mode == "host" { "(( .node ))" } else { short_id(id) };
        name.clone_into(&mut spec.engine.hostname);
    }
}

impl ContainerRequest {
    pub(super) fn read_networks(
        &mut self,
        config: &mut Fields<'_>,
        host: &mut Fields<'_>,
    ) -> Result {
        let mut mode = host.text("NetworkMode")?;
        if config.flag("NetworkDisabled")? {
            "none".clone_into(&mut mode);
        }
        self.read_names(config, host)?;
        self.read_ports(config, host)?;
        let mut links: Vec<_> = host.list("Links")?.iter().map(|link| split_link(link)).collect();
        let shared = mode.strip_prefix("container:");
        for (name, settings) in config.object("NetworkingConfig")?.entries("EndpointsConfig")? {
            let Endpoint { aliases, links: own, options, warnings } =
                Endpoint::parse(name, settings)?;
            links.extend(own);
            self.warnings.extend(warnings);
            if shared.is_some() {
                self.warnings.extend(unusable(&options));
            }
            if name != mode || shared.is_none() {
                let name = if is_default(name) { BRIDGE } else { name }.to_owned();
                self.networks.push(RequestedNetwork { name, aliases, options });
            }
        }
        if let Some(target) = shared {
            if !self.spec.engine.hostname.is_empty() {
                return invalid("conflicting options: hostname and the network mode");
            }
            self.networks.retain(|network| network.name != BRIDGE);
            self.references
                .push(Reference { target: target.to_owned(), purpose: Purpose::Network });
            self.spec.network_mode.clone_from(&mode);
        } else if !is_default(&mode) || self.networks.is_empty() {
            let name = if is_default(&mode) { BRIDGE.to_owned() } else { mode };
            self.networks
                .insert(0, RequestedNetwork { name, aliases: Vec::new(), options: Map::new() });
        }
        // Before API 1.44, the MAC address on the primary network was a field of the container.
        if let Some(primary) = self.networks.first_mut() {
            let address = config.text("MacAddress")?;
            if !address.is_empty() {
                primary.options.entry("MacAddress").or_insert(address.into());
            }
        }
        for (target, alias) in links {
            let reference = Reference { target, purpose: Purpose::Link { alias } };
            if self.references.len() <= MAX_LOOKUPS && !self.references.contains(&reference) {
                self.references.push(reference);
            }
        }
        Ok(())
    }

    /// Refuses a request that would take too many lookups.
    pub(super) fn check_lookups(&self) -> Result {
        let references = self.references.len() + self.image_affinities.len();
        if references.max(self.networks.len()) > MAX_LOOKUPS {
            return invalid(format!(
                "a container can refer to at most {MAX_LOOKUPS} networks and {MAX_LOOKUPS} other containers"
            ));
        }
        Ok(())
    }

    fn read_names(&mut self, config: &mut Fields<'_>, host: &mut Fields<'_>) -> Result {
        let spec = &mut self.spec;
        spec.engine.hostname = escape_template(&config.text("Hostname")?);
        spec.dns = host.list("Dns")?;
        spec.dns_search = host.list("DnsSearch")?;
        for line in host.list("ExtraHosts")? {
            let Some((name, address)) = line.split_once([':', '=']) else {
                return invalid(format!("bad format for add-host: {line:?}"));
            };
            let addresses = spec.extra_hosts.entry(name.to_owned()).or_default();
            if !addresses.is_empty() {
                addresses.push(',');
            }
            addresses.push_str(address.trim_matches(['[', ']']));
        }
        Ok(())
    }

    fn read_ports(&mut self, config: &mut Fields<'_>, host: &mut Fields<'_>) -> Result {
        let port = |container: &str, host| Port {
            container: container.trim_end_matches("/tcp").to_owned(),
            host,
            ..Port::default()
        };
        let mut published = std::collections::BTreeSet::new();
        for (container, bindings) in host.entries("PortBindings")? {
            for mut binding in Fields::list_of("HostConfig.PortBindings", bindings)? {
                let (address, number) = (binding.text("HostIp")?, binding.text("HostPort")?);
                let number = if number.is_empty() { "0" } else { &number };
                let host = match address.as_str() {
                    "" => number.to_owned(),
                    address if address.contains(':') => format!("[{address}]:{number}"),
                    address => format!("{address}:{number}"),
                };
                published.insert(container);
                self.spec.ports.push(port(container, host));
            }
        }
        let exposed = config.entries("ExposedPorts")?.into_iter().map(|(container, _)| container);
        let unpublished = exposed.filter(|container| !published.contains(container));
        self.spec.ports.extend(unpublished.map(|container| port(container, String::new())));
        Ok(())
    }

    /// Connects the container to a requested network, which the caller has resolved to `network`.
    pub fn join(&mut self, requested: &RequestedNetwork, network: NetworkRef) -> Result {
        let spec = &mut self.spec;
        let is_mode = network.group.is_empty() && matches!(network.name.as_str(), "host" | "none");
        if is_mode && spec.network_mode.is_empty() && spec.networks.is_empty() {
            spec.network_mode.clone_from(&network.name);
        }
        if is_mode && spec.network_mode == network.name {
            self.warnings.extend(unusable(&requested.options));
            // Docker ignores ports in host mode. Drop them, or the scheduler would reserve them on
            // the host.
            if spec.network_mode == "host" && spec.ports.drain(..).any(|it| !it.host.is_empty()) {
                let warning = "Published ports are discarded when using host network mode";
                self.warnings.push(warning.to_owned());
            }
            return Ok(());
        }
        if is_mode || !spec.has_addresses() {
            return invalid(
                "container cannot be connected to multiple networks with one of the networks in private (none), \
                 host or container mode",
            );
        }
        if requested.name == BRIDGE && !requested.aliases.is_empty() {
            return invalid("network-scoped aliases are only supported for user-defined networks");
        }
        for (key, value) in &requested.options {
            spec.engine.network_options.entry(network.name.clone()).or_default()[key] =
                value.clone();
        }
        let position = spec.networks.iter().position(|known| known.name == network.name);
        let position = position.unwrap_or_else(|| {
            spec.networks.push(network);
            spec.networks.len() - 1
        });
        let aliases = &mut spec.networks[position].aliases;
        aliases.extend_from_slice(&requested.aliases);
        aliases.sort_unstable();
        aliases.dedup();
        Ok(())
    }

    pub(super) fn has_user_network(&self) -> bool {
        self.networks.iter().any(|network| network.name != BRIDGE)
    }

    pub(super) fn link(&mut self, container: &str, alias: &str) {
        let link = format!("{container}:{alias}");
        if is_container_name(container) && !self.spec.engine.links.contains(&link) {
            self.spec.engine.links.push(link);
        }
    }
}
