//! The node's network settings for containers: the `cluster` network and the DNS resolver.

mod overlays;
mod own_names;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use smr_engine::{Network, NetworkRequest};
use smr_model::{EngineSpec, Kind, ObjectKey, ReplicaKey};

/// Name of the network that connects the containers of all nodes.
pub use smr_endpoints::CLUSTER;
/// Group of the `cluster` network's object.
pub const CLUSTER_GROUP: &str = "internal";
/// The engine's default network.
pub(crate) const BRIDGE: &str = "bridge";
/// Docker bridge option for the MTU.
const MTU_OPTION: &str = "com.docker.network.driver.mtu";
/// Docker bridge option for the interface name.
pub(crate) const BRIDGE_NAME_OPTION: &str = "com.docker.network.bridge.name";
/// Maximum number of name servers that most programs use.
const MAX_NAME_SERVERS: usize = 3;

/// The node's managed networks and the engine's default `bridge`, by name.
pub type Networks = BTreeMap<String, Network>;

/// Returns the key of the `cluster` network's object.
pub fn cluster_network() -> ObjectKey {
    ObjectKey::new(Kind::Network, CLUSTER_GROUP, CLUSTER)
}

/// The node's current network settings for containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeNetwork {
    /// The network `cluster` on this node.
    pub cluster: ClusterNetwork,
    /// The `overlay` networks that have or need a subnet on this node, by name.
    pub overlays: BTreeMap<String, ClusterNetwork>,
    /// The node's resolver, if containers get one.
    pub resolver: Option<Resolver>,
    /// Whether the resolver's availability is still unknown. A container created now would never
    /// use it.
    pub resolver_pending: bool,
    /// By network, the address ranges beyond its local bridge: other nodes' subnets and virtual
    /// addresses. Containers on several networks get routes to them.
    pub ranges: BTreeMap<String, BTreeSet<IpNet>>,
    /// Names of these networks' bridges that are missing from the host.
    pub lost_bridges: BTreeSet<String>,
}

impl NodeNetwork {
    /// Applies the node's network settings to a container spec. They are not part of the
    /// container's digest, so changing them recreates no container.
    pub(crate) fn configure(&self, replica: &ReplicaKey, spec: &mut EngineSpec) {
        self.leave_default_bridge(replica, spec);
        if spec.networks.iter().any(|it| it.network == CLUSTER)
            && matches!(self.cluster, ClusterNetwork::Configured { .. })
        {
            // Make `cluster` the default gateway. Otherwise, traffic sent to other nodes before the
            // container has its routes would carry this node's source address.
            CLUSTER.clone_into(&mut spec.gateway);
        }
        let has_own_dns = !spec.dns.is_empty() || !spec.dns_search.is_empty();
        if let Some(resolver) = &self.resolver {
            resolver.configure(replica, spec);
        }
        // With `ndots` set, the engine's resolver does not forward single-label names, so programs
        // that query it directly would not resolve `web`. Without it, Alpine's C library skips
        // search domains. The node's resolver then applies them itself, but does not know a
        // definition's custom ones.
        let options = &mut spec.options.dns_options;
        let has_ndots = options.iter().any(|option| option.starts_with("ndots:"));
        if has_own_dns && !spec.dns_search.is_empty() && !has_ndots {
            options.push("ndots:1".to_owned());
        } else if !has_ndots {
            spec.files.extend(self.resolv_conf(replica, spec));
        }
    }

    /// Returns the networks on which a container would get the resolver later, if it gets none now.
    /// Nothing is awaited on a node without a resolver, or on a local network where it cannot
    /// listen, such as one whose bridge has no address.
    pub(crate) fn networks_awaiting_resolver(
        &self,
        replica: &ReplicaKey,
        spec: &EngineSpec,
    ) -> Vec<String> {
        let mut spec = spec.clone();
        self.leave_default_bridge(replica, &mut spec);
        let mut networks = joined_networks(&spec);
        match &self.resolver {
            _ if self.resolver_pending => {}
            Some(resolver)
                if !networks.iter().any(|it| resolver.listen_addresses.contains_key(it)) =>
            {
                let spans_nodes =
                    |name: &String| name == CLUSTER || self.overlays.contains_key(name);
                networks.retain(|name| spans_nodes(name) || !resolver.failed.contains(name));
            }
            _ => networks.clear(),
        }
        networks
    }
}

/// The network `cluster` on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ClusterNetwork {
    /// The node does not manage the network, and an object with that name is an ordinary network.
    #[default]
    Off,
    /// The network cannot be created yet, for the given reason.
    Missing(String),
    /// The network exists, or should exist, with these settings.
    Configured {
        /// The subnet of this node's containers, such as `10.10.3.0/24`.
        subnet: String,
        /// Name of the bridge.
        bridge: String,
        /// MTU in bytes.
        mtu: u16,
    },
}

impl ClusterNetwork {
    /// Builds the engine request that creates the network.
    pub(crate) fn request(
        subnet: &str,
        bridge: &str,
        mtu: u16,
        labels: BTreeMap<String, String>,
    ) -> NetworkRequest {
        NetworkRequest {
            name: CLUSTER.to_owned(),
            driver: BRIDGE.to_owned(),
            subnet: subnet.to_owned(),
            options: BTreeMap::from([
                (MTU_OPTION.to_owned(), mtu.to_string()),
                (BRIDGE_NAME_OPTION.to_owned(), bridge.to_owned()),
            ]),
            internal: false,
            labels,
        }
    }
}

/// The resolver of a node, as containers see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    /// Its listen addresses, by network.
    pub listen_addresses: BTreeMap<String, IpAddr>,
    /// The networks on whose bridge it cannot listen.
    pub failed: BTreeSet<String>,
    /// The top-level domain of its names, such as `private`.
    pub domain: String,
    /// The host's search domains.
    pub search: Vec<String>,
    /// Host name servers that containers can reach, used while the node's resolver is down.
    pub fallback: Vec<IpAddr>,
}

impl Resolver {
    /// Returns a network's search domains, which resolve `name` in the same group and `name.group`
    /// in others.
    fn search_domains(&self, group: &str, network: &str) -> [String; 2] {
        let domain = &self.domain;
        [format!("{group}.{network}.svc.{domain}"), format!("{network}.svc.{domain}")]
    }

    fn configure(&self, replica: &ReplicaKey, spec: &mut EngineSpec) {
        let mut networks = joined_networks(spec);
        let Some(listen_address) =
            networks.iter().find_map(|network| self.listen_addresses.get(network))
        else {
            return;
        };
        // On user-defined networks, the engine's resolver tries the servers in order. Elsewhere
        // programs query them directly, some in parallel, and accept the first answer, so fallbacks
        // are unsafe there.
        let is_serial = networks.iter().any(|network| network != BRIDGE);
        let mut servers = vec![listen_address.to_string()];
        let fallback = self.fallback.iter().filter(|_| is_serial).map(IpAddr::to_string);
        for server in spec.dns.iter().cloned().chain(fallback) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        // The engine asks each server once and waits 4 s. While the node restarts, the second entry
        // reaches the next process; a fallback would deny that cluster names exist.
        if is_serial && spec.dns.is_empty() {
            servers.insert(0, listen_address.to_string());
        }
        servers.truncate(MAX_NAME_SERVERS.max(spec.dns.len() + 1));
        spec.dns = servers;
        // Prefer networks that are reachable from other nodes.
        networks.sort_by_key(|network| (network != CLUSTER, network == BRIDGE));
        let domains_of = |network: &String| self.search_domains(&replica.group, network);
        let domains = networks.iter().flat_map(domains_of).chain(self.search.iter().cloned());
        spec.dns_search.extend(domains);
        // Drop these aliases, because the engine would resolve them even for unready containers.
        for attachment in &mut spec.networks {
            attachment.aliases.retain(|alias| !alias.ends_with(&format!(".{}", self.domain)));
        }
    }
}

/// Returns a container's networks, the primary one first. One without a network stack of its own
/// has none.
fn joined_networks(spec: &EngineSpec) -> Vec<String> {
    let mode = spec.network_mode.as_str();
    if matches!(mode, "host" | "none") || mode.starts_with("container:") {
        return Vec::new();
    }
    let first = if mode.is_empty() || mode == "default" { BRIDGE } else { mode };
    let mut networks = vec![first.to_owned()];
    for attachment in &spec.networks {
        if !networks.contains(&attachment.network) {
            networks.push(attachment.network.clone());
        }
    }
    networks
}

/// Returns the host's address on a bridge network. If the engine reports no gateway, this is the
/// first address of the subnet.
pub fn bridge_address(network: &Network) -> Option<Ipv4Addr> {
    if network.driver != BRIDGE {
        return None;
    }
    let reported = network.gateways.iter().find_map(|gateway| match gateway {
        IpAddr::V4(ip) => Some(*ip),
        IpAddr::V6(_) => None,
    });
    reported.or_else(|| network.subnets.iter().find_map(|subnet| first_host(subnet)))
}

/// Returns the first host address of an IPv4 subnet.
fn first_host(subnet: &str) -> Option<Ipv4Addr> {
    let (address, length) = subnet.split_once('/')?;
    let (address, length): (Ipv4Addr, u32) = (address.parse().ok()?, length.parse().ok()?);
    let mask = u32::MAX.checked_shl(32_u32.checked_sub(length)?).unwrap_or(0);
    Some(Ipv4Addr::from((u32::from(address) & mask) + 1))
}

#[cfg(test)]
mod tests {
    use smr_model::NetworkAttachment;

    use super::*;

    fn resolver() -> Resolver {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        Resolver {
            listen_addresses: [
                ("bridge", "172.17.0.1"),
                ("cluster", "10.10.1.1"),
                ("inner", "172.20.0.1"),
            ]
            .map(|(network, address)| (network.to_owned(), ip(address)))
            .into(),
            failed: BTreeSet::new(),
            domain: "private".to_owned(),
            search: vec!["example.com".to_owned()],
            fallback: vec![ip("192.0.2.53")],
        }
    }

    fn dressed(mode: &str, networks: &[&str], dns: &[&str]) -> EngineSpec {
        let attachment = |network: &&str| NetworkAttachment {
            network: (*network).to_owned(),
            aliases: vec![format!("{network}.shop-web-1.private"), "web.example".to_owned()],
        };
        let mut spec = EngineSpec {
            network_mode: mode.to_owned(),
            networks: networks.iter().map(attachment).collect(),
            dns: dns.iter().map(|server| (*server).to_owned()).collect(),
            ..EngineSpec::default()
        };
        resolver().configure(&ReplicaKey::new("shop", "web", 1), &mut spec);
        spec
    }

    #[test]
    fn a_plain_container_uses_the_node_resolver_then_its_configured_ones() {
        let spec = dressed("", &[], &["192.0.2.1"]);
        assert_eq!(spec.dns, ["172.17.0.1", "192.0.2.1"]);
        assert_eq!(
            spec.dns_search,
            ["shop.bridge.svc.private", "bridge.svc.private", "example.com"]
        );
    }

    #[test]
    fn on_the_cluster_network_its_search_domains_come_first() {
        let spec = dressed("", &["cluster"], &[]);
        assert_eq!(spec.dns, ["172.17.0.1", "172.17.0.1", "192.0.2.53"]);
        assert_eq!(
            spec.dns_search,
            [
                "shop.cluster.svc.private",
                "cluster.svc.private",
                "shop.bridge.svc.private",
                "bridge.svc.private",
                "example.com"
            ]
        );
        assert_eq!(spec.networks[0].aliases, ["web.example"], "the engine answers for no replica");
    }

    #[test]
    fn a_container_off_the_default_network_uses_the_resolver_of_its_own() {
        assert_eq!(dressed("inner", &[], &[]).dns, ["172.20.0.1", "172.20.0.1", "192.0.2.53"]);
        assert_eq!(dressed("elsewhere", &[], &["192.0.2.1"]).dns, ["192.0.2.1"]);
        assert!(dressed("host", &[], &[]).dns_search.is_empty());
    }

    #[test]
    fn the_cluster_network_has_the_default_route_where_that_can_be_chosen() {
        let here = ClusterNetwork::Configured {
            subnet: "10.10.1.0/24".to_owned(),
            bridge: "br-smr0".to_owned(),
            mtu: 1420,
        };
        let listed = |name: &str| EngineSpec {
            networks: vec![NetworkAttachment { network: name.to_owned(), aliases: Vec::new() }],
            ..EngineSpec::default()
        };
        let dressed = |cluster: ClusterNetwork, mut spec: EngineSpec| {
            let resolver = Some(resolver());
            let network = NodeNetwork { cluster, resolver, ..NodeNetwork::default() };
            network.configure(&ReplicaKey::new("shop", "web", 1), &mut spec);
            (spec.gateway, spec.network_mode)
        };
        let both = (CLUSTER.to_owned(), String::new());
        assert_eq!(dressed(here.clone(), listed(CLUSTER)), both, "and is on the engine's own");
        assert_eq!(dressed(here, listed("inner")), (String::new(), String::new()));
        assert_eq!(dressed(ClusterNetwork::Off, listed(CLUSTER)).0, "");
    }

    #[test]
    fn single_label_names_are_forwarded_unless_the_definition_sets_resolvers() {
        let network = NodeNetwork { resolver: Some(resolver()), ..NodeNetwork::default() };
        let options = |mut spec: EngineSpec| {
            network.configure(&ReplicaKey::new("shop", "web", 1), &mut spec);
            spec.options.dns_options
        };
        let list = |text: &str| vec![text.to_owned()];
        assert!(options(EngineSpec::default()).is_empty());
        let search = EngineSpec { dns_search: list("example.com"), ..EngineSpec::default() };
        assert_eq!(options(search.clone()), ["ndots:1"]);
        let dns = EngineSpec { dns: list("192.0.2.1"), ..EngineSpec::default() };
        assert_eq!(options(dns), ["ndots:1"]);
        let mut output = search;
        output.options.dns_options = list("ndots:0");
        assert_eq!(options(output), ["ndots:0"]);
    }

    #[test]
    fn the_bridge_address_is_the_gateway_or_the_first_of_the_subnet() {
        let mut network = Network { driver: BRIDGE.to_owned(), ..Network::default() };
        assert_eq!(bridge_address(&network), None);
        network.subnets = vec!["fd00::/64".to_owned(), "172.17.9.0/16".to_owned()];
        assert_eq!(bridge_address(&network), Some(Ipv4Addr::new(172, 17, 0, 1)));
        network.gateways = vec![IpAddr::from([172, 17, 0, 9])];
        assert_eq!(bridge_address(&network), Some(Ipv4Addr::new(172, 17, 0, 9)));
        network.driver = "macvlan".to_owned();
        assert_eq!(bridge_address(&network), None);
    }

    #[test]
    fn empty_network_settings_are_omitted_from_the_serialized_spec() {
        let plain = serde_json::to_value(EngineSpec::default()).unwrap();
        assert!(plain.get("dns_search").is_none() && plain.get("gateway").is_none());
    }
}
