//! The settings of a container on one network, as `docker run` and `docker network connect` send
//! them, and its links.

use serde_json::{Map, Value};
use smr_compose::escape_template;
use smr_model::{PublishedPort, is_host_name, spec::ContainersSpec};

use super::{ContainerRequest, Fields, Purpose, Reference, Result, invalid};
use crate::{network::BRIDGE, request::excerpt};

/// Docker's `EndpointSettings`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The container's additional DNS names.
    pub aliases: Vec<String>,
    /// Its links, each a container and an alias.
    pub links: Vec<(String, String)>,
    /// The network's entry in `networkOptions`, without links.
    pub options: Map<String, Value>,
    /// Warnings about settings that have no effect.
    pub warnings: Vec<String>,
}

impl Endpoint {
    /// Reads the settings for the network that the client calls `network`.
    pub fn parse(network: &str, settings: &Value) -> Result<Self> {
        let mut fields = Fields::new("EndpointsConfig", settings)?;
        let (aliases, refused): (Vec<_>, Vec<_>) =
            fields.list("Aliases")?.into_iter().partition(|alias| is_host_name(alias));
        let warning = |alias| format!("the alias {alias:?} has no effect: it is not a DNS name");
        let mut warnings: Vec<String> = refused.iter().take(3).map(warning).collect();
        let mut addresses = fields.object("IPAMConfig")?;
        for (key, flag) in [("IPv4Address", "--ip"), ("IPv6Address", "--ip6")] {
            let address = excerpt(&addresses.text(key)?);
            if !address.is_empty() {
                return invalid(format!(
                    "the fixed address {address} cannot be kept on network {}, because each node has its own subnet; \
                     omit {flag} and use the container's name or an alias, or deploy a Compose file with `smrctl apply`",
                    excerpt(network)
                ));
            }
        }
        let options = [
            ("MacAddress", fields.text("MacAddress")?.into()),
            ("LinkLocalIPs", addresses.list("LinkLocalIPs")?.into()),
            ("DriverOpts", fields.map("DriverOpts")?.into_iter().collect::<Value>()),
        ];
        let options = options.into_iter().filter(|(_, value)| !super::fields::is_unset(value));
        let links = fields.list("Links")?.iter().map(|link| split_link(link)).collect();
        // A client that copies another container's settings also sends these engine-assigned
        // fields. Ignore them without a warning.
        for key in ["NetworkID", "EndpointID", "Gateway", "IPAddress", "IPPrefixLen", "DNSNames"] {
            fields.value(key);
        }
        warnings.extend(fields.unused().chain(addresses.unused()));
        let options = options.map(|(key, value)| (key.to_owned(), value)).collect();
        Ok(Self { aliases, links, options, warnings })
    }
}

/// Splits `db`, `db:alias` or, as the engine reports a link, `/db:/web/alias`.
pub(crate) fn split_link(link: &str) -> (String, String) {
    let (target, alias) = link.split_once(':').unwrap_or((link, link));
    let alias = alias.rsplit('/').next().unwrap_or(alias);
    (target.trim_start_matches('/').to_owned(), alias.to_owned())
}

/// Returns a container's links on a network, each `CONTAINER:ALIAS`.
pub(crate) fn links_on<'a>(spec: &'a ContainersSpec, network: &str) -> Vec<&'a str> {
    match spec.engine.network_options.get(network).and_then(|it| it["Links"].as_array()) {
        Some(own) => own.iter().filter_map(Value::as_str).collect(),
        None => spec.engine.links.iter().map(String::as_str).collect(),
    }
}

/// Removes the link with this alias on every network. `links` itself stays, because changing it
/// would replace the container.
pub fn remove_link(spec: &mut ContainersSpec, alias: &str) -> Result {
    let mut changed = Vec::new();
    for network in &spec.networks {
        let (removed, kept): (Vec<&str>, Vec<&str>) =
            links_on(spec, &network.name).into_iter().partition(|it| split_link(it).1 == alias);
        if !removed.is_empty() {
            changed.push((network.name.clone(), Value::from(kept)));
        }
    }
    if changed.is_empty() {
        return invalid(format!("the container has no link with the alias {alias:?}"));
    } else if changed.iter().any(|(network, _)| network == BRIDGE) {
        return invalid(
            "a link on the engine's own bridge cannot be removed; create the container again",
        );
    }
    for (network, links) in changed {
        spec.engine.network_options.entry(network).or_default()["Links"] = links;
    }
    Ok(())
}

impl ContainerRequest {
    /// Adds the variables that Docker sets for a link on the default network, given the linked
    /// container's spec and ports. They have the alias in place of an address, which may change.
    pub fn inherit_variables(
        &mut self,
        reference: &Reference,
        linked: &ContainersSpec,
        ports: &[PublishedPort],
    ) {
        let Purpose::Link { alias } = &reference.purpose else { return };
        if self.has_user_network() || !is_host_name(alias) {
            return;
        }
        let prefix = alias.to_ascii_uppercase().replace('-', "_");
        let mut ports: Vec<_> = ports.iter().map(|it| (it.container, &it.protocol)).collect();
        ports.sort_unstable();
        ports.dedup();
        let mut added = Vec::new();
        for (index, (port, protocol)) in ports.into_iter().enumerate() {
            let url = format!("{protocol}://{alias}:{port}");
            let name = format!("{prefix}_PORT_{port}_{}", protocol.to_ascii_uppercase());
            added.extend((index == 0).then(|| format!("{prefix}_PORT={url}")));
            added.extend([
                format!("{name}={url}"),
                format!("{name}_ADDR={alias}"),
                format!("{name}_PORT={port}"),
                format!("{name}_PROTO={protocol}"),
            ]);
        }
        let is_inherited = |it: &&String| {
            it.split_once('=').is_some_and(|(name, _)| !matches!(name, "HOME" | "PATH"))
        };
        added
            .extend(linked.envs.iter().filter(is_inherited).map(|it| format!("{prefix}_ENV_{it}")));
        self.link_variables.push((alias.clone(), prefix, added));
    }

    /// Returns the variables of the container `name`: those of its links that the client has not set,
    /// then the client's.
    pub(super) fn all_variables(&self, name: &str) -> Vec<String> {
        let key = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        let mut taken: std::collections::BTreeSet<String> =
            self.spec.envs.iter().map(|it| key(it)).collect();
        let mut all = Vec::new();
        for (alias, prefix, variables) in &self.link_variables {
            let own = escape_template(&format!("{prefix}_NAME=/{name}/{alias}"));
            all.extend(variables.iter().cloned().chain([own]).filter(|it| taken.insert(key(it))));
        }
        all.extend_from_slice(&self.spec.envs);
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::{Spec, spec::NetworkRef};

    use super::*;
    use crate::create::Neighbor;

    /// Converts a request whose links all lead to `db`, which has a variable and a port.
    fn convert(body: &Value) -> (ContainersSpec, Vec<String>) {
        let mut request = ContainerRequest::parse(body, "").unwrap();
        request.set_image("busybox", &Value::Null, &[]).unwrap();
        for network in request.networks.clone() {
            let name = network.name.replace(BRIDGE, "cluster");
            request.join(&network, NetworkRef { name, ..NetworkRef::default() }).unwrap();
        }
        let envs = ["A=1", "B=2", "PATH=/bin"].map(str::to_owned).into();
        let linked = ContainersSpec { envs, ..ContainersSpec::default() };
        let port = PublishedPort { container: 80, protocol: "tcp".into(), ..Default::default() };
        for reference in request.references.clone() {
            let neighbor = Neighbor { name: "db", object: None, node: 1, mounts: &[] };
            request.resolve(&reference, Some(&neighbor)).unwrap();
            request.inherit_variables(&reference, &linked, std::slice::from_ref(&port));
        }
        let definition = request.to_definition(&"a".repeat(64), "web", 1).unwrap();
        let Spec::Containers(spec, _) = definition.spec else { panic!() };
        (*spec, request.warnings)
    }

    #[test]
    fn each_option_of_an_endpoint_is_stored_or_reported() {
        let endpoint = json!({"driveropts": {"a": "b"}, "GwPriority": 5,
            "IPAMConfig": {"IPv4Address": "", "LinkLocalIPs": ["169.254.0.1"]}});
        let (spec, warnings) =
            convert(&json!({"Image": "busybox", "MacAddress": "02:00:00:00:00:01",
            "NetworkingConfig": {"EndpointsConfig": {"default": endpoint}}}));
        let stored = json!({"cluster": {"MacAddress": "02:00:00:00:00:01",
            "LinkLocalIPs": ["169.254.0.1"], "DriverOpts": {"a": "b"}}});
        assert_eq!(json!(spec.engine.network_options), stored);
        assert!(warnings[0].contains("GwPriority"));
        let (spec, warnings) =
            convert(&json!({"Image": "busybox", "MacAddress": "02:00:00:00:00:01",
            "HostConfig": {"NetworkMode": "host"}}));
        assert!(spec.engine.network_options.is_empty() && warnings[0].contains("MacAddress"));
    }

    #[test]
    fn a_link_sets_variables_on_the_default_network_and_can_be_removed() {
        let mut body = json!({"Image": "busybox", "Env": ["MY_DB_ENV_B=own"],
            "HostConfig": {"Links": ["db:my-db"]}});
        let (mut spec, _) = convert(&body);
        let expected = "MY_DB_PORT=tcp://my-db:80 MY_DB_PORT_80_TCP=tcp://my-db:80 MY_DB_PORT_80_TCP_ADDR=my-db \
                        MY_DB_PORT_80_TCP_PORT=80 MY_DB_PORT_80_TCP_PROTO=tcp MY_DB_ENV_A=1 \
                        MY_DB_NAME=/web/my-db MY_DB_ENV_B=own";
        assert_eq!(spec.envs.join(" "), expected);
        remove_link(&mut spec, "my-db").unwrap();
        assert!(links_on(&spec, "cluster").is_empty() && spec.engine.links == ["db:my-db"]);
        assert!(remove_link(&mut spec, "my-db").is_err());
        body["HostConfig"]["NetworkMode"] = "front".into();
        assert_eq!(convert(&body).0.envs, ["MY_DB_ENV_B=own"]);
    }
}
