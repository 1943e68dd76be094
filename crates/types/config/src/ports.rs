//! The ports that a host's firewall has to admit for its node.

use std::net::SocketAddr;

use crate::{Backend, Config};

/// What a [`NodePort`] is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortUse {
    /// The control API.
    Api,
    /// Raft, and other requests between nodes.
    Cluster,
    /// WireGuard. This is the only UDP port.
    Overlay,
    /// Routes over plain HTTP.
    Http,
    /// Routes over HTTPS.
    Https,
}

/// A port at which other machines reach the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodePort {
    /// What it is for.
    pub purpose: PortUse,
    /// Its number.
    pub number: u16,
}

impl PortUse {
    /// Returns whether the port is in use only while the cluster has routes.
    pub fn is_for_routes(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }
}

impl Config {
    /// Returns the ports at which other machines reach the node. VXLAN's is left out: it
    /// authenticates nobody, and must not be opened to everybody.
    pub fn node_ports(&self) -> Vec<NodePort> {
        let listeners = [
            (PortUse::Api, &self.api.listen),
            (PortUse::Cluster, &self.cluster.listen),
            (PortUse::Http, &self.http.listen),
            (PortUse::Https, &self.http.listen_tls),
        ];
        let is_public = |address: &&SocketAddr| !address.ip().is_loopback() && address.port() != 0;
        let mut ports = Vec::new();
        for (purpose, addresses) in listeners {
            let public = addresses.iter().filter(is_public);
            ports.extend(public.map(|address| NodePort { purpose, number: address.port() }));
        }

        let is_wireguard =
            matches!(self.overlay.backend, Backend::Wireguard | Backend::WireguardKernel);
        let has_peers = ports.iter().any(|port| port.purpose == PortUse::Cluster);
        if self.overlay.enabled && is_wireguard && has_peers {
            ports.push(NodePort { purpose: PortUse::Overlay, number: self.overlay.port });
        }

        ports.sort();
        ports.dedup();
        ports
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Host};

    fn numbers(text: &str) -> Vec<u16> {
        let host = Host { hostname: "n1".to_owned(), home: "/root".into() };
        let ports = Config::parse(text, "smr.toml", &host).unwrap().node_ports();
        ports.iter().map(|port| port.number).collect()
    }

    #[test]
    fn only_ports_that_other_machines_may_use_are_listed() {
        let member = "[node]\nips = [\"192.0.2.1\"]\n[api]\nlisten = [\"[::]:1443\"]\n\
                      [cluster]\nlisten = [\"[::]:9212\"]\n";

        assert_eq!(numbers(member), [1443, 9212, 51820, 80, 443]);
        assert_eq!(numbers("[http]\nlisten = [\"127.0.0.1:80\"]\n"), [443]);
        assert_eq!(
            numbers(&format!("{member}[overlay]\nbackend = \"vxlan\"\n")),
            [1443, 9212, 80, 443]
        );
    }
}
