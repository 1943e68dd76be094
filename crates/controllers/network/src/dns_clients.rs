//! Maps the source address of a DNS query to the container that sent it. Pure.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use smr_dns::ClientContainer;
use smr_endpoints::{CLUSTER, Links, LocalEndpoints, OwnNames};

/// The engine's default network, which is local to the node.
const DEFAULT_BRIDGE: &str = "bridge";

/// Returns this node's containers by address.
pub(crate) fn clients_by_address(
    local: &LocalEndpoints,
    links: &Links,
    own_names: &OwnNames,
) -> HashMap<IpAddr, Arc<ClientContainer>> {
    let mut clients: HashMap<IpAddr, Arc<ClientContainer>> = HashMap::new();
    let mut ambiguous = HashSet::new();
    for (key, containers) in &local.containers {
        let links = links.get(&key.service());
        for addresses in containers {
            let networks = in_search_order(addresses.keys().map(String::as_str));
            // smr does not create such names; treat the container as unmanaged.
            let Ok(mut client) = ClientContainer::new(&key.group, networks.iter().copied()) else {
                continue;
            };
            // The jobs and the previous container of the replica have other addresses.
            if let Some((_, names)) =
                own_names.get(key).filter(|(starting, _)| starting == addresses)
                && let Some(address) = networks.iter().find_map(|it| addresses[*it].parse().ok())
            {
                client = client.with_own_names(names, address);
            }
            let client =
                Arc::new(client.with_links(links.into_iter().flatten().map(String::as_str)));
            for address in addresses.values().filter_map(|it| it.parse::<IpAddr>().ok()) {
                let other = clients.insert(address, Arc::clone(&client));
                if other.is_some_and(|other| other != client) {
                    ambiguous.insert(address);
                }
            }
        }
    }
    // Drop ambiguous addresses: the engine reused one before reporting that its previous container
    // exited.
    clients.retain(|address, _| !ambiguous.contains(address));
    clients
}

/// Sorts a container's networks in search domain order: `cluster` first and the node-local `bridge`
/// last.
pub(crate) fn in_search_order<'n>(networks: impl IntoIterator<Item = &'n str>) -> Vec<&'n str> {
    let mut networks: Vec<&str> = networks.into_iter().collect();
    networks.sort_by_key(|network| (*network != CLUSTER, *network == DEFAULT_BRIDGE));
    networks
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use smr_model::ReplicaKey;

    use super::*;

    fn container(addresses: &[(&str, &str)]) -> BTreeMap<String, String> {
        addresses.iter().map(|(network, ip)| ((*network).to_owned(), (*ip).to_owned())).collect()
    }

    #[test]
    fn every_address_of_every_container_is_known_unless_two_claim_it() {
        let web =
            container(&[("bridge", "172.17.0.2"), ("back", "10.1.0.2"), ("cluster", "10.10.1.2")]);
        let next = container(&[("bridge", "172.17.0.3")]);
        let ended = container(&[("bridge", "172.17.0.4"), ("inner", "")]);
        let own = LocalEndpoints {
            containers: [
                (ReplicaKey::new("shop", "web", 1), vec![web, next]),
                (ReplicaKey::new("blog", "web", 1), vec![ended.clone()]),
                (ReplicaKey::new("wiki", "web", 1), vec![ended]),
            ]
            .into(),
            ..LocalEndpoints::default()
        };
        let found = clients_by_address(&own, &Links::new(), &OwnNames::new());
        let of = |ip: &str| found.get(&ip.parse().unwrap()).map(|it| (**it).clone());
        let all = ClientContainer::new("shop", ["cluster", "back", "bridge"]).unwrap();
        assert_eq!(of("172.17.0.2"), Some(all.clone()));
        assert_eq!(of("10.10.1.2"), Some(all));
        assert_eq!(of("172.17.0.3"), Some(ClientContainer::new("shop", ["bridge"]).unwrap()));
        assert_eq!((of("172.17.0.4"), found.len()), (None, 4));
    }
}
