//! The DNS resolver: serves names from the keyspace on the bridge addresses.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use smr_agent::{Networks, Resolver, bridge_address};
use smr_control::Reflector;
use smr_dns::{CacheOptions, HostResolver, Options, Server, Zone};
use smr_endpoints::{Endpoints, Links, LocalEndpoints, OwnNames};
use smr_model::ReplicaKey;
use tokio::sync::watch;

use crate::{
    AppliedRevisions, NetworkContext,
    dns_clients::clients_by_address,
    dns_listener::DnsListener,
    zone_diff::{Diff, ZoneDiff, ZoneSettings},
};

/// The host's resolver configuration.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The upstream configuration of systemd-resolved. With resolved, `/etc/resolv.conf` lists only a
/// loopback address, which containers cannot reach.
const RESOLVED_UPSTREAMS_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// The interval for retrying after a failure and for rereading the files.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The DNS component.
pub(crate) struct DnsService {
    pub(crate) context: NetworkContext,
    pub(crate) local: watch::Receiver<Arc<LocalEndpoints>>,
    pub(crate) networks: watch::Receiver<Networks>,
    pub(crate) applied: AppliedRevisions,
    /// The clients that get answers for cluster names only.
    pub(crate) cluster_only: HashSet<IpAddr>,
    /// The virtual addresses that are currently routed to replicas.
    pub(crate) routed: watch::Receiver<Arc<BTreeSet<Ipv4Addr>>>,
    /// The containers last given to the server for identifying clients.
    pub(crate) containers: BTreeMap<ReplicaKey, Vec<BTreeMap<String, String>>>,
    /// The links that the server was given with them.
    pub(crate) links: Links,
    pub(crate) own_names: OwnNames,
    pub(crate) diff: ZoneDiff,
    /// The host ports that replicas publish, which the resolver must avoid.
    pub(crate) published: watch::Receiver<smr_agent::HostPorts>,
    /// The addresses of removed networks that containers still ask.
    pub(crate) former: watch::Receiver<BTreeSet<Ipv4Addr>>,
    pub(crate) listener: DnsListener,
}

impl DnsService {
    /// Serves DNS until the node stops.
    pub(crate) async fn run(mut self) {
        let server = match self.start() {
            Ok(server) => Arc::new(server),
            Err(error) => {
                self.context.shared.set_problems("dns", vec![error]);
                self.context
                    .shared
                    .node_network
                    .send_modify(|node_network| node_network.resolver_pending = false);
                self.applied.dns.set_stopped();
                return;
            }
        };
        self.context.shared.set_dns_server(Some(Arc::clone(&server)));
        let stop = self.context.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.serve(&server) => {}
        }
        // Remove the redirects before the sockets close, so that no query is refused.
        drop(self.listener);
        self.context.shared.set_dns_server(None);
        // Release callers that are waiting for DNS to catch up.
        self.applied.dns.set_stopped();
        if let Some(server) = Arc::into_inner(server) {
            server.stop().await;
        }
    }

    fn start(&self) -> Result<Server, String> {
        let dns = &self.context.config.dns;
        let zone = Zone::unready(&dns.domain).map_err(|error| error.to_string())?;
        let mut options = Options::new(zone);
        let bytes = usize::try_from(dns.cache_size).unwrap_or(usize::MAX);
        options.cache = CacheOptions { bytes, ..CacheOptions::default() };
        Server::start(options).map_err(|error| error.to_string())
    }

    async fn serve(&mut self, server: &Server) {
        let mut host = host_resolver();
        self.set_host_resolver(server, &host);
        let mut addresses = own_addresses().await;
        let mut ticker = tokio::time::interval(POLL_INTERVAL);
        let mut endpoints = Endpoints::new(self.context.control.node_id());
        let mut changes = Reflector::for_cache::<Endpoints>(self.context.control.store());
        let mut unreachable = self.context.shared.unreachable_nodes();
        endpoints.set_unreachable(&unreachable.borrow_and_update());
        // Load the full state before answering for the zone.
        changes.update(&mut endpoints).await;
        self.publish(server, &mut endpoints, &host);
        loop {
            tokio::select! {
                () = changes.update(&mut endpoints) => {}
                Ok(()) = self.local.changed() => {}
                Ok(()) = self.routed.changed() => {}
                Ok(()) = unreachable.changed() => endpoints.set_unreachable(&unreachable.borrow_and_update()),
                Ok(()) = self.networks.changed() => self.listen(server, &host, &addresses),
                Ok(()) = self.published.changed() => self.listen(server, &host, &addresses),
                Ok(()) = self.former.changed() => self.listen(server, &host, &addresses),
                _ = ticker.tick() => {
                    addresses = own_addresses().await;
                    let now = host_resolver();
                    let changed = now != host;
                    if changed {
                        host = now;
                        self.set_host_resolver(server, &host);
                    }
                    self.listen(server, &host, &addresses);
                    if !changed {
                        continue;
                    }
                }
            }
            self.publish(server, &mut endpoints, &host);
        }
    }

    fn set_host_resolver(&self, server: &Server, host: &HostResolver) {
        let configured = &self.context.config.dns.upstreams;
        server.set_upstreams(if configured.is_empty() { &host.upstreams } else { configured });
        server.set_search(&host.search);
    }

    /// Updates the served zone from `endpoints`.
    fn publish(&mut self, server: &Server, endpoints: &mut Endpoints, host: &HostResolver) {
        // The network may be set up after DNS, and its range may change.
        let subnet = self.context.shared.node_subnet();
        let cidr = subnet.map_or(self.context.config.overlay.cidr, |it| it.network.network);
        endpoints.add_range(cidr.into());
        let local = Arc::clone(&self.local.borrow_and_update());
        let settings = ZoneSettings {
            domain: self.context.config.dns.domain.clone(),
            suffixes: host.search.clone(),
            listen_addresses: server.listening().iter().map(SocketAddr::ip).collect(),
            routed: Arc::clone(&self.routed.borrow_and_update()),
        };
        match self.diff.next(endpoints, &local, &settings) {
            Ok(Diff::Full(zone)) => server.set_zone(*zone),
            Ok(Diff::Parts(parts, revision)) => server.change_zone(|zone| {
                for (key, part) in parts {
                    zone.replace_part(&key, part);
                }
                zone.set_revision(revision);
            }),
            Err(error) => {
                self.context.shared.set_problems("names", vec![error.to_string()]);
            }
        }
        let own_names = endpoints.own_names(&local);
        if self.containers != local.containers
            || self.links != *endpoints.links()
            || self.own_names != own_names
        {
            self.own_names = own_names;
            self.links.clone_from(endpoints.links());
            server.set_clients(clients_by_address(&local, &self.links, &self.own_names));
            self.containers.clone_from(&local.containers);
        }
        let cluster_only = endpoints.addresses_with_own_dns();
        if cluster_only != self.cluster_only {
            server.set_cluster_only_clients(cluster_only.clone());
            self.cluster_only = cluster_only;
            self.update_fallback(host);
        }
        self.applied.dns.set_applied(local.version, endpoints.revision());
    }

    /// Sets and returns the resolvers for the time when this node is not running.
    fn update_fallback(&mut self, host: &HostResolver) -> Vec<IpAddr> {
        let servers = reachable_resolvers(host, || read_resolv_conf(RESOLVED_UPSTREAMS_CONF));
        self.listener.set_fallback(&servers, &self.cluster_only);
        servers
    }

    /// Listens on the existing bridges and publishes the resolver settings for containers.
    fn listen(&mut self, server: &Server, host: &HostResolver, addresses: &[IpAddr]) {
        let networks = self.networks.borrow_and_update().clone();
        // The engine's networks have not been listed yet.
        if networks.is_empty() {
            return;
        }
        let mut bridges: BTreeMap<Ipv4Addr, String> = BTreeMap::new();
        let mut allowed: Vec<IpNet> = Vec::new();
        for network in networks.values() {
            if let Some(address) = bridge_address(network) {
                bridges.insert(address, network.name.clone());
                allowed.extend(network.subnets.iter().filter_map(|it| it.parse::<IpNet>().ok()));
            }
        }
        // The host's own queries may come from any of its addresses, because the engine masquerades
        // them. External packets with such a source are dropped.
        allowed.extend(addresses.iter().copied().map(IpNet::from));
        server.allow(&allowed);
        let fallback = self.update_fallback(host);
        let port = crate::own_ports::dns_port(
            &self.context.config.dns,
            &self.published.borrow_and_update(),
        );
        let default_bridge = networks.get("bridge").and_then(bridge_address);
        self.listener.set_former(self.former.borrow_and_update().clone(), default_bridge);
        let (addresses, errors) =
            self.listener.listen(server, &bridges.keys().copied().collect(), port);
        let failed: Vec<String> = errors.iter().map(ToString::to_string).collect();
        self.context.shared.set_problems("dns", failed);
        let listens =
            addresses.advertised.iter().map(SocketAddr::ip).filter_map(|address| match address {
                IpAddr::V4(bridge) => Some((bridges.get(&bridge)?.clone(), address)),
                IpAddr::V6(_) => None,
            });
        let listens: BTreeMap<String, IpAddr> = listens.collect();
        let resolver = (!listens.is_empty()).then(|| Resolver {
            failed: bridges.into_values().filter(|name| !listens.contains_key(name)).collect(),
            listen_addresses: listens,
            domain: self.context.config.dns.domain.clone(),
            search: host.search.clone(),
            fallback,
        });
        self.context.shared.node_network.send_if_modified(|node_network| {
            let changed = node_network.resolver_pending || node_network.resolver != resolver;
            node_network.resolver_pending = false;
            node_network.resolver = resolver;
            changed
        });
        self.context.shared.set_dns_addresses(addresses);
    }
}

/// Returns the addresses of this host, or none if they cannot be listed.
async fn own_addresses() -> Vec<IpAddr> {
    match smr_host_net::container_routes::own_addresses().await {
        Ok(addresses) => addresses.into_iter().collect(),
        Err(error) => {
            tracing::debug!(%error, "cannot list the addresses of this host");
            Vec::new()
        }
    }
}

pub(crate) fn host_resolver() -> HostResolver {
    read_resolv_conf(RESOLV_CONF)
}

fn read_resolv_conf(path: &str) -> HostResolver {
    HostResolver::parse(&smr_host::Host::get().read(path).unwrap_or_default())
}

/// Returns the host's resolvers that containers can reach, or else the upstreams of its loopback
/// resolver.
fn reachable_resolvers(
    host: &HostResolver,
    upstream_conf: impl FnOnce() -> HostResolver,
) -> Vec<IpAddr> {
    let non_loopback = |resolver: &HostResolver| -> Vec<IpAddr> {
        let all = resolver.upstreams.iter().map(SocketAddr::ip);
        all.filter(|ip| !ip.is_loopback() && !ip.is_unspecified()).collect()
    };
    let own = non_loopback(host);
    if own.is_empty() { non_loopback(&upstream_conf()) } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_get_resolvers_that_they_reach() {
        let behind = || HostResolver::parse("nameserver 192.0.2.53");
        let reported = |text: &str| reachable_resolvers(&HostResolver::parse(text), behind);
        assert_eq!(reported("nameserver 198.51.100.1"), [IpAddr::from([198, 51, 100, 1])]);
        assert_eq!(reported("nameserver 127.0.0.53"), [IpAddr::from([192, 0, 2, 53])]);
    }
}
