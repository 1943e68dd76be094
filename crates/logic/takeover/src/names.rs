//! Finds the names of services that lead to another project's container.
//!
//! The engine answers a container's query before the cluster does, and knows the names on an external network.
//! A project's `db` is therefore shadowed by any other `db` on a network that one of its services shares.
//! A replica hides the names that its project had when it was created. For later ones its `resolv.conf` leads
//! around that, but not every program reads its search domains.

use std::collections::BTreeSet;

use serde_json::Value;
use smr_model::{EngineSpec, Neighbour, TroubleSubject, spec::ContainersSpec};

/// A stored service: its group, its name and its definition.
pub type NamedService<'a> = (&'a str, &'a str, &'a ContainersSpec);

/// A running container, with the group and the name of its service if it is a replica.
struct Running<'a> {
    container: Neighbour,
    /// Its settings on each network.
    endpoints: &'a Value,
    service: Option<(&'a str, &'a str)>,
    /// The names that the engine hides from it on external networks, separated by commas.
    hidden_names: &'a str,
}

impl Running<'_> {
    fn group(&self) -> Option<&str> {
        self.service.map(|(group, _)| group)
    }

    /// Returns the names that the engine resolves to it on a network.
    fn engine_names(&self, network: &str, services: &[NamedService<'_>]) -> BTreeSet<String> {
        let own = services.iter().filter(|(group, name, _)| self.service == Some((group, name)));
        let attachments = own.flat_map(|(.., spec)| &spec.networks).filter(|it| it.name == network);

        let mut names: BTreeSet<_> = attachments.flat_map(|it| it.engine_aliases.clone()).collect();
        names.insert(self.container.name.to_lowercase());

        let aliases = self.endpoints[network]["Aliases"].as_array().into_iter().flatten();
        names.extend(aliases.filter_map(Value::as_str).map(str::to_lowercase));
        names
    }
}

/// Returns the troubles in an engine's list of running containers, to which the neighbours' aliases were added.
pub fn shadowed_names(
    containers: &Value,
    services: &[NamedService<'_>],
) -> Vec<(TroubleSubject, String)> {
    let summaries = containers.as_array().into_iter().flatten();
    let running: Vec<_> = summaries
        .map(|summary| {
            let label = |name: &str| summary["Labels"][name].as_str();
            let service = label("smr.group").zip(label("smr.name"));
            let endpoints = &summary["NetworkSettings"]["Networks"];
            let hidden_names = label(EngineSpec::HIDDEN_NAMES_LABEL).unwrap_or_default();
            Running {
                container: Neighbour::from_summary(summary),
                endpoints,
                service,
                hidden_names,
            }
        })
        .collect();

    // By group and network: only the services of a project that has a client there are concerned.
    let is_running = |group, name| running.iter().any(|it| it.service == Some((group, name)));
    let clients = services.iter().filter(|(group, name, _)| is_running(*group, *name));
    let shared: BTreeSet<(&str, &str)> = clients
        .flat_map(|(group, _, spec)| spec.networks.iter().map(move |network| (*group, network)))
        .filter(|(_, network)| network.group.is_empty() && network.name != "bridge")
        .map(|(group, network)| (group, &*network.name))
        .collect();

    let mut found = Vec::new();
    for (group, network) in shared {
        let rivals = running
            .iter()
            .filter(|it| it.group() != Some(group) && it.container.networks.contains(network));
        let rivals: Vec<_> = rivals.map(|it| (it, it.engine_names(network, services))).collect();

        for &(_, name, spec) in services.iter().filter(|(own, ..)| *own == group) {
            // Two projects may each have an `app` for their proxy. That is no worse than with Compose.
            let is_known_to_engine = spec.networks.iter().any(|it| {
                it.name == network
                    || (it.engine_aliases.iter().any(|it| it == name) && is_running(group, name))
            });
            let rival =
                rivals.iter().find(|(_, names)| !is_known_to_engine && names.contains(name));
            let client = running.iter().find(|it| {
                it.group() == Some(group)
                    && it.container.networks.contains(network)
                    && !it.hidden_names.split(',').any(|hidden| hidden == name)
            });

            found.extend(rival.zip(client.and_then(|it| it.service)).map(|((rival, _), (_, client))| {
                let message = format!(
                    "on the network `{network}`, the name `{name}` leads to {} instead of `{group}/{name}` for some \
                     programs in `{group}/{client}`; run `smrctl restart {group}/{client}`, or rename one of the services",
                    rival.container
                );
                (TroubleSubject::ShadowedName { service: format!("{group}/{name}") }, message)
            }));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(networks: &Value) -> ContainersSpec {
        serde_json::from_value(json!({"image": "a", "networks": networks})).unwrap()
    }

    #[test]
    fn a_name_is_shadowed_unless_the_engine_also_knows_the_own_service() {
        let running = |labels: Value, network: &str| json!({"Names": ["/other"], "Labels": labels, "NetworkSettings": {"Networks": {network: {}}}});
        let replica =
            |name, network| running(json!({"smr.group": "shop", "smr.name": name}), network);
        let neighbour = |alias: &str, network: &str| json!({"Names": ["/other"], "NetworkSettings": {"Networks": {network: {"Aliases": [alias]}}}});

        let web = spec(&json!([{"name": "proxy"}]));
        let plain = spec(&json!([{"group": "shop", "name": "own"}]));
        let aliased = spec(&json!([{"group": "shop", "name": "own", "engineAliases": ["db"]}]));
        let count = |db, containers: Value| {
            shadowed_names(&containers, &[("shop", "web", &web), ("shop", "db", db)]).len()
        };

        let (client, own, rival) =
            (replica("web", "proxy"), replica("db", "own"), neighbour("db", "proxy"));
        assert_eq!(count(&plain, json!([client, own, rival])), 1);
        assert_eq!(count(&aliased, json!([client, own, rival])), 0);
        assert_eq!(count(&aliased, json!([client, rival])), 1, "it runs on another node");
        let labels = json!({"smr.group": "shop", "smr.name": "web", "smr.hidden-names": "db,web"});
        assert_eq!(count(&plain, json!([running(labels, "proxy"), own, rival])), 0);
        assert_eq!(count(&plain, json!([own, rival])), 0, "no client runs here");
        assert_eq!(
            count(&plain, json!([client, neighbour("db", "back"), neighbour("web", "proxy")])),
            0
        );
    }
}
