//! Networks with driver `overlay`, which are isolated and span nodes.

use smr_engine::NetworkRequest;
use smr_model::{EngineSpec, ObjectKey, ReplicaKey, docker_names::is_container_key};

use super::{BRIDGE, CLUSTER, ClusterNetwork, NodeNetwork};
use crate::infrastructure::Desired;

impl NodeNetwork {
    /// Keeps a container on an isolated network off the default bridge, where all other containers
    /// could reach it. For `docker run`, `cluster` takes the place of that bridge, because a second
    /// network would slow down every start.
    pub(super) fn leave_default_bridge(&self, replica: &ReplicaKey, spec: &mut EngineSpec) {
        let is_default = matches!(spec.network_mode.as_str(), "" | "default" | BRIDGE);
        let replaces_bridge = is_container_key(&replica.object())
            && self.cluster.is_configured()
            && spec.networks.iter().any(|it| it.network == CLUSTER);
        let first = self.primary_network(spec).or(replaces_bridge.then_some(CLUSTER));
        if let Some(first) = first.filter(|_| is_default) {
            spec.network_mode = first.to_owned();
        }
    }

    /// Returns the network that replaces the default bridge for a container on an isolated network:
    /// `cluster` if listed, otherwise the first isolated one by name.
    fn primary_network<'a>(&self, spec: &'a EngineSpec) -> Option<&'a str> {
        let listed = || spec.networks.iter().map(|it| it.network.as_str());
        let is_overlay =
            |name: &&str| matches!(self.overlays.get(*name), Some(it) if it.is_configured());
        let first = listed().filter(is_overlay).min()?;
        Some(listed().find(|name| *name == CLUSTER).unwrap_or(first))
    }

    /// Adds an isolated network to `desired`, either as a request or as waiting with a reason. An
    /// existing network is kept while it waits.
    pub(crate) fn add_desired_overlay(
        &self,
        key: &ObjectKey,
        request: NetworkRequest,
        desired: &mut Desired,
    ) {
        let why = match self.overlays.get(&key.name) {
            _ if self.cluster == ClusterNetwork::Off => {
                "the overlay network is disabled on this node (`overlay.enabled` is false)"
                    .to_owned()
            }
            Some(ClusterNetwork::Configured { subnet, bridge, mtu }) => {
                let overlay = ClusterNetwork::request(subnet, bridge, *mtu, request.labels);
                let overlay = NetworkRequest { name: request.name, ..overlay };
                desired.overlays.insert(key.clone());
                if self.lost_bridges.contains(bridge) {
                    desired.lost_bridges.insert(key.clone());
                }
                desired.networks.insert(key.clone(), overlay);
                return;
            }
            Some(ClusterNetwork::Missing(why)) => why.clone(),
            Some(ClusterNetwork::Off) | None => match &self.cluster {
                ClusterNetwork::Missing(why) => why.clone(),
                _ => {
                    desired.unused.insert(key.clone());
                    "this node is waiting for a subnet of the network".to_owned()
                }
            },
        };
        desired.ignored.insert(key.name.clone());
        desired.waiting.insert(key.clone(), why);
    }
}

impl ClusterNetwork {
    pub(super) fn is_configured(&self) -> bool {
        matches!(self, Self::Configured { .. })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use smr_model::{Kind, NetworkAttachment};

    use super::*;
    use crate::network::Resolver;

    fn here(subnet: &str) -> ClusterNetwork {
        let bridge = "smr0-x".to_owned();
        ClusterNetwork::Configured { subnet: subnet.to_owned(), bridge, mtu: 1420 }
    }

    fn node(cluster: ClusterNetwork) -> NodeNetwork {
        let overlays = [("back", here("10.10.130.0/24")), ("front", here("10.10.140.0/24"))];
        let overlays = overlays.map(|(name, network)| (name.to_owned(), network)).into();
        NodeNetwork { cluster, overlays, ..NodeNetwork::default() }
    }

    fn listing(names: &[&str]) -> EngineSpec {
        let attachment =
            |name: &&str| NetworkAttachment { network: (*name).to_owned(), aliases: Vec::new() };
        let networks = names.iter().map(attachment).collect();
        EngineSpec { networks, ..EngineSpec::default() }
    }

    #[test]
    fn an_isolated_network_replaces_the_engines_default_network() {
        let mode = |names: &[&str], mode: &str| {
            let mut spec = listing(names);
            mode.clone_into(&mut spec.network_mode);
            node(here("10.10.1.0/24"))
                .leave_default_bridge(&ReplicaKey::new("shop", "web", 1), &mut spec);
            spec.network_mode
        };
        assert_eq!(mode(&["back"], ""), "back");
        assert_eq!(mode(&["front", "back"], "bridge"), "back");
        assert_eq!(mode(&["back", "cluster"], ""), "cluster");
        assert_eq!(mode(&["inner"], ""), "");
        assert_eq!(mode(&["back"], "host"), "host");
    }

    #[test]
    fn only_containers_of_docker_run_are_on_the_cluster_network_alone() {
        for (group, mode) in [("docker", "cluster"), ("shop", "")] {
            let mut spec = listing(&["cluster"]);
            node(here("10.10.1.0/24"))
                .leave_default_bridge(&ReplicaKey::new(group, "c0123456789ab", 1), &mut spec);
            assert_eq!(spec.network_mode, mode);
        }
    }

    #[test]
    fn a_container_is_created_once_the_resolver_listens_on_its_network() {
        let mut node = node(here("10.10.1.0/24"));
        let awaited = |node: &NodeNetwork, mode: &str, names: &[&str]| {
            let spec = EngineSpec { network_mode: mode.to_owned(), ..listing(names) };
            node.networks_awaiting_resolver(&ReplicaKey::new("shop", "web", 1), &spec).join(" ")
        };
        node.resolver_pending = true;
        assert_eq!([awaited(&node, "", &[]), awaited(&node, "host", &[])], ["bridge", ""]);
        node.resolver_pending = false;
        assert_eq!(awaited(&node, "", &["back"]), "", "there is none");
        let failed = ["back", "closed"].map(String::from).into();
        let mut resolver = Resolver { failed, ..Resolver::default() };
        resolver.listen_addresses.insert("bridge".to_owned(), [172, 17, 0, 1].into());
        node.resolver = Some(resolver.clone());
        assert_eq!([awaited(&node, "", &["inner"]), awaited(&node, "", &["back"])], ["", "back"]);
        assert_eq!([awaited(&node, "inner", &[]), awaited(&node, "closed", &[])], ["inner", ""]);
        resolver.listen_addresses.insert("back".to_owned(), [10, 10, 130, 1].into());
        node.resolver = Some(resolver);
        assert_eq!(awaited(&node, "", &["back"]), "");
    }

    #[test]
    fn without_a_subnet_new_containers_wait_and_existing_ones_stay() {
        let desire = |node: &NodeNetwork, name: &str| {
            let key = ObjectKey::new(Kind::Network, "shop", name);
            let request = NetworkRequest { name: name.to_owned(), ..NetworkRequest::default() };
            let mut desired = Desired::default();
            node.add_desired_overlay(&key, request, &mut desired);
            let subnet = desired.networks.get(&key).map(|request| request.subnet.clone());
            assert_eq!(subnet.is_none(), desired.ignored == BTreeSet::from([name.to_owned()]));
            subnet.or_else(|| desired.waiting.get(&key).cloned()).unwrap_or_default()
        };
        let on = node(here("10.10.1.0/24"));
        assert_eq!(desire(&on, "back"), "10.10.130.0/24");
        assert_eq!(desire(&on, "new"), "this node is waiting for a subnet of the network");
        assert!(desire(&node(ClusterNetwork::Off), "back").contains("`overlay.enabled`"));
        let missing = ClusterNetwork::Missing("all subnets are leased".to_owned());
        let mut full = node(here("10.10.1.0/24"));
        full.overlays.insert("back".to_owned(), missing);
        assert_eq!(desire(&full, "back"), "all subnets are leased");
    }
}
