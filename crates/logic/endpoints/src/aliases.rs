//! The DNS names of an object on each network, which resolve for clients of any group.

use std::collections::{BTreeMap, BTreeSet};

use crate::{CLUSTER, record::Definition};

/// The number of digits in a Docker container's short id.
const SHORT_ID_LEN: usize = 12;

/// The network aliases of one object.
#[derive(Debug, Default)]
pub(crate) struct NetworkAliases {
    pub(crate) by_network: BTreeMap<String, BTreeSet<String>>,
    /// Whether the aliases resolve whenever the container runs, as in Docker, even if it is not
    /// ready.
    pub(crate) ignore_readiness: bool,
}

impl NetworkAliases {
    /// Collects the aliases of the listed networks, and the container's own names on each of them.
    pub(crate) fn new(definition: &Definition) -> Self {
        let spec = &definition.spec;
        let id = definition.meta.annotations.docker_id.get(..SHORT_ID_LEN);
        let hostname = id.map(|_| spec.hostname.as_str());
        let own = [Some(spec.engine_name.as_str()), id, hostname];
        let mut by_network = BTreeMap::new();
        for network in &spec.networks {
            // All groups share these networks, so a container named `example.com` must not capture
            // their traffic to that domain.
            let is_shared = matches!(network.name.as_str(), CLUSTER | "bridge");
            let names = network.aliases.iter().map(String::as_str).chain(own.into_iter().flatten());
            let names =
                names.filter(|name| is_dns_name(name) && !(is_shared && name.contains('.')));
            let names: BTreeSet<String> = names.map(str::to_owned).collect();
            if !names.is_empty() {
                by_network.insert(network.name.clone(), names);
            }
        }
        Self { by_network, ignore_readiness: spec.keep_container }
    }
}

/// Returns whether a name is within the DNS zone's length limits. Docker allows longer names.
fn is_dns_name(name: &str) -> bool {
    name.len() <= 128 && name.split('.').all(|label| (1..=63).contains(&label.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_has_its_name_and_short_id_on_each_network_but_no_dotted_name_on_cluster() {
        let definition = json!({
            "meta": {"annotations": {smr_model::annotations::DOCKER_ID: "0123456789abcdef"}},
            "spec": {"engineName": "example.com", "networks": [
                {"name": "back", "aliases": ["db", "x".repeat(64)]}, {"name": "cluster"}]},
        });
        let aliases = NetworkAliases::new(&serde_json::from_value(definition).unwrap());
        let expected =
            json!({"back": ["0123456789ab", "db", "example.com"], "cluster": ["0123456789ab"]});
        assert_eq!(json!(aliases.by_network), expected);
    }
}
