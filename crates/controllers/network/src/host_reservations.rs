//! The addresses, ports and paths that this host needs for itself. Objects are checked against them
//! before they are stored, and networks before they are created.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use smr_config::Config;
use smr_control::{Control, HostReservations, Listening};
use smr_host_net::{HostError, HostNet};
use smr_mesh::{AddressOwner, EssentialAddress, HostRoute, occupied};
use smr_model::Protocol;

use crate::{
    NetworkContext, backend, dns_listener::DnsAddresses, dns_service::host_resolver,
    error_chain::error_chain, status::NetworkShared,
};

/// The polling interval: the host's addresses and name servers can change without notification.
const POLL_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The host's addresses, routes and name servers.
#[derive(Debug, Default)]
struct HostFacts {
    addresses: Vec<(String, IpAddr)>,
    routes: Vec<HostRoute>,
    resolvers: Vec<IpAddr>,
}

impl HostFacts {
    async fn read(host: &HostNet) -> Result<Self, HostError> {
        let resolvers = host_resolver().upstreams.into_iter().map(|server| server.ip());
        let resolvers = resolvers.filter(|it| !it.is_loopback()).collect();
        Ok(Self { addresses: host.addresses().await?, routes: host.routes().await?, resolvers })
    }

    fn routers(&self) -> BTreeSet<IpAddr> {
        self.routes.iter().filter_map(|route| route.gateway).collect()
    }

    /// Returns the addresses of interfaces that have a gateway.
    fn uplinks(&self) -> BTreeSet<IpAddr> {
        let has_gateway = |name: &String| {
            let mut routes = self.routes.iter().filter(|route| route.gateway.is_some());
            routes.any(|route| route.interface.as_ref() == Some(name))
        };
        self.addresses
            .iter()
            .filter(|(name, _)| has_gateway(name))
            .map(|(_, address)| *address)
            .collect()
    }

    /// Returns the addresses that must stay reachable, other than those of cluster nodes. Addresses
    /// of the interface `except` are omitted.
    fn essential_addresses(&self, except: Option<&str>) -> Vec<EssentialAddress> {
        let own = self.addresses.iter().filter(|(name, address)| {
            name != "lo" && Some(name.as_str()) != except && !address.is_loopback()
        });
        let own = own.map(|(name, address)| EssentialAddress {
            address: *address,
            owner: AddressOwner::Interface(name.clone()),
        });
        let router = |address| EssentialAddress { address, owner: AddressOwner::Router };
        let resolver = |address: &IpAddr| EssentialAddress {
            address: *address,
            owner: AddressOwner::Resolver,
        };
        own.chain(self.routers().into_iter().map(router))
            .chain(self.resolvers.iter().map(resolver))
            .collect()
    }
}

/// Returns the ports that this node is configured to listen on. `resolver` holds the resolver's
/// sockets on the engine's default bridge.
fn ports(config: &Config, resolver: &[SocketAddr]) -> Vec<Listening> {
    let listening = |key: &str, protocol, port, address: Option<IpAddr>| Listening {
        port,
        protocol,
        address: address.filter(|address| !address.is_unspecified()),
        key: key.to_owned(),
    };
    let etcd = if config.etcd.enabled { config.etcd.listen.as_slice() } else { &[] };
    let tcp = [
        ("api.listen", config.api.listen.as_slice()),
        ("cluster.listen", &config.cluster.listen),
        ("telemetry.listen", &config.telemetry.listen),
        ("etcd.listen", etcd),
        ("dashboard.listen", &config.dashboard.listen),
    ];
    let mut ports: Vec<Listening> = tcp
        .into_iter()
        .flat_map(|(key, addresses)| addresses.iter().map(move |at| (key, at)))
        .map(|(key, at)| listening(key, Protocol::Tcp, at.port(), Some(at.ip())))
        .collect();
    let overlay = &config.overlay;
    // Default ports move when a replica publishes them, so only explicit ones are reserved.
    if overlay.enabled && overlay.is_port_set && backend::for_kind(overlay.backend).is_encrypted() {
        ports.push(listening("overlay.port", Protocol::Udp, overlay.port, None));
    }
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let at = |it: &SocketAddr| listening("dns.port", protocol, it.port(), Some(it.ip()));
        ports.extend(resolver.iter().filter(|_| config.dns.is_port_set).map(at));
    }
    // Port 0 is assigned by the kernel and cannot conflict.
    ports.retain(|it| it.port != 0);
    ports
}

/// Publishes this node's requirements until the node stops.
pub(crate) async fn run(context: NetworkContext) {
    let stop = context.stop.clone();
    let mut addresses = context.shared.dns_addresses();
    // Finds the resolver's sockets on the default bridge: its address by network name, then the
    // sockets on that address.
    let bridge_sockets = |all: &DnsAddresses| -> Vec<SocketAddr> {
        let node_network = context.shared.node_network.borrow();
        let bridge = node_network
            .resolver
            .as_ref()
            .and_then(|it| it.listen_addresses.get("bridge").copied());
        all.sockets.iter().filter(|it| Some(it.ip()) == bridge).copied().collect()
    };
    loop {
        let resolver = bridge_sockets(&addresses.borrow_and_update());
        let host =
            async { HostFacts::read(&HostNet::new(&context.config.overlay.interface)?).await };
        let host_facts = host.await.unwrap_or_else(|error| {
            tracing::debug!(error = %error_chain(&error), "cannot read the host's network configuration");
            HostFacts::default()
        });
        let reservations = HostReservations {
            addresses: host_facts.uplinks().into_iter().collect(),
            routers: host_facts.routers().into_iter().collect(),
            resolvers: host_facts.resolvers.clone(),
            ports: ports(&context.config, &resolver),
            route_ports: (context.config.http.listen.iter().chain(&context.config.http.listen_tls))
                .map(std::net::SocketAddr::port)
                .collect(),
            data: absolute(&context.config.data.dir),
        };
        let stored = context.control.network().put_host_reservations(&reservations).await;
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(if stored.is_ok() { POLL_INTERVAL } else { RETRY_DELAY }) => {}
            Ok(_) = addresses.wait_for(|all| bridge_sockets(all) != resolver) => {}
        }
    }
}

fn absolute(path: &Path) -> String {
    let path = std::fs::canonicalize(path).or_else(|_| std::path::absolute(path));
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

/// The implementation of `smr_agent::Host`.
pub(crate) struct HostAccess {
    pub(crate) config: Config,
    pub(crate) control: Control,
    pub(crate) shared: Arc<NetworkShared>,
}

#[async_trait::async_trait]
impl smr_agent::Host for HostAccess {
    async fn range_conflict(&self, range: IpNet, except: Option<&str>) -> Option<String> {
        let mut landmarks = self.control.network().node_addresses().unwrap_or_default();
        let read_facts =
            async { HostFacts::read(&HostNet::new(&self.config.overlay.interface)?).await };
        let mut routes = Vec::new();
        match read_facts.await {
            Ok(in_use) => {
                let known: BTreeSet<IpAddr> = landmarks.iter().map(|it| it.address).collect();
                let own = in_use.essential_addresses(except).into_iter();
                landmarks.extend(own.filter(|it| !known.contains(&it.address)));
                let others = in_use
                    .routes
                    .iter()
                    .filter(|route| except.is_none() || route.interface.as_deref() != except);
                routes.extend(others.map(|route| route.network));
            }
            // The addresses of the nodes can still be checked.
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "cannot read the host's network configuration");
            }
        }
        occupied(range, &landmarks, &routes).map(|it| it.to_string())
    }

    async fn restore_bridge(&self, name: &str, gateway: IpNet) -> Result<(), String> {
        let Some(host) = self.shared.host() else {
            return Err("cannot configure the host network".to_owned());
        };
        host.restore_bridge(name, gateway).await.map_err(|error| error_chain(&error))
    }
}

#[cfg(test)]
mod tests {
    use smr_mesh::Origin;

    use super::*;

    fn surroundings() -> HostFacts {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let route = |network: &str, interface: &str, gateway: Option<&str>| HostRoute {
            network: network.parse().unwrap(),
            interface: Some(interface.to_owned()),
            gateway: gateway.map(ip),
            origin: Origin::Route,
        };
        HostFacts {
            addresses: vec![
                ("lo".to_owned(), ip("127.0.0.1")),
                ("eth0".to_owned(), ip("192.0.2.7")),
                ("br-1".to_owned(), ip("172.18.0.1")),
            ],
            routes: vec![
                route("0.0.0.0/0", "eth0", Some("192.0.2.1")),
                route("192.0.2.0/24", "eth0", None),
                route("172.18.0.0/16", "br-1", None),
            ],
            resolvers: vec![ip("198.51.100.53")],
        }
    }

    #[test]
    fn a_host_needs_its_links_its_routers_and_its_name_servers() {
        let found = surroundings();
        assert_eq!(found.uplinks(), BTreeSet::from(["192.0.2.7".parse().unwrap()]));
        let texts = |besides| {
            let landmarks = found.essential_addresses(besides).into_iter();
            landmarks.map(|it| it.address.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(texts(None), ["192.0.2.7", "172.18.0.1", "192.0.2.1", "198.51.100.53"]);
        assert_eq!(texts(Some("br-1")), ["192.0.2.7", "192.0.2.1", "198.51.100.53"]);
    }

    #[test]
    fn the_ports_are_those_of_the_configuration() {
        let host = smr_config::Host { hostname: "n1".to_owned(), home: "/root".into() };
        let ports = |text: &str| {
            let config = Config::parse(text, "smr.toml", &host).unwrap();
            let ports = ports(&config, &["172.17.0.1:10053".parse().unwrap()]).into_iter();
            ports.map(|it| format!("{} {}", it.key, it.port)).collect::<BTreeSet<_>>()
        };
        let defaults = ports("");
        assert!(
            !defaults.iter().any(|it| it.starts_with("overlay") || it.starts_with("dns")),
            "{defaults:?}"
        );
        let all = ports("[overlay]\nport = 51820\n[dns]\nport = 10053\n");
        for expected in [
            "api.listen 1443",
            "cluster.listen 9212",
            "overlay.port 51820",
            "etcd.listen 2379",
            "dns.port 10053",
        ] {
            assert!(all.contains(expected), "{expected}: {all:?}");
        }
        let few = ports("[overlay]\nenabled = false\n[etcd]\nenabled = false\n");
        assert!(
            !few.iter().any(|it| it.starts_with("overlay") || it.starts_with("etcd")),
            "{few:?}"
        );
    }
}
