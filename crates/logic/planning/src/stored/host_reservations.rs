//! Host resources that each node reports as reserved. Objects must not conflict with them.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Component, Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use smr_keyspace::HOST_RESERVATIONS;
use smr_mesh::{AddressOwner, EssentialAddress};
use smr_model::Protocol;

use crate::{Error, Planner};

/// The addresses, ports and paths that a node and its host depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HostReservations {
    /// The host's addresses on external interfaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// The host's gateways.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routers: Vec<IpAddr>,
    /// The host's name servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resolvers: Vec<IpAddr>,
    /// Ports that the node listens on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Listening>,
    /// The TCP ports that its proxy listens on once there is a route.
    #[serde(skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub route_ports: std::collections::BTreeSet<u16>,
    /// The node's data directory.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data: String,
}

/// A port that a node listens on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listening {
    /// The port.
    pub port: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// The listen address; `None` for all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The `smr.toml` key that configures it.
    pub key: String,
}

impl HostReservations {
    /// Returns the node's listener that conflicts with binding `port` on `at`. `None` for `at`
    /// means all addresses.
    pub fn conflicting_listener(
        &self,
        port: u16,
        protocol: Protocol,
        at: Option<IpAddr>,
    ) -> Option<&Listening> {
        self.ports.iter().find(|it| {
            let overlaps = it.address.is_none() || at.is_none() || it.address == at;
            it.port == port && it.protocol == protocol && overlaps
        })
    }

    /// Returns whether a host path is the node's data directory or inside it.
    pub fn is_in_data_dir(&self, path: &str) -> bool {
        !self.data.is_empty() && normalize_path(path).starts_with(normalize_path(&self.data))
    }
}

/// Resolves `.` and `..` lexically.
fn normalize_path(path: &str) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::ParentDir => drop(plain.pop()),
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

fn sorted(mut found: Vec<EssentialAddress>) -> Vec<EssentialAddress> {
    // Loopback and unspecified addresses belong to no network.
    found.retain(|it| !it.address.is_loopback() && !it.address.is_unspecified());
    found.sort();
    found.dedup();
    found
}

impl Planner<'_> {
    /// Returns each member's reserved resources by node name; `None` for older versions, which
    /// report none.
    pub(crate) fn host_reservations(
        &self,
    ) -> Result<BTreeMap<String, Option<HostReservations>>, Error> {
        let table = HOST_RESERVATIONS.view::<HostReservations>();
        let found = self.scan(table.query())?.kvs;
        let mut reported: BTreeMap<_, _> =
            table.readable(&found).map(|(id, it, _)| (id, it)).collect();
        let members = self.members()?.into_iter();
        Ok(members.map(|member| (member.name, reported.remove(&member.id))).collect())
    }

    /// Returns the addresses at which the nodes reach each other.
    pub fn node_addresses(&self) -> Result<Vec<EssentialAddress>, Error> {
        let mut found = Vec::new();
        let names: BTreeMap<u64, String> =
            self.members()?.into_iter().map(|member| (member.id, member.name)).collect();
        let node = |name: &String, address| EssentialAddress {
            address,
            owner: AddressOwner::Node(name.clone()),
        };
        for member in self.members()? {
            let host = member.peer.rsplit_once(':').map_or("", |(host, _)| host);
            let address = host.trim_matches(['[', ']']).parse().ok();
            found.extend(address.map(|address| node(&member.name, address)));
        }
        for lease in self.network_state()?.leases.values() {
            let name = lease.node().and_then(|id| names.get(&id));
            found.extend(name.map(|name| node(name, lease.address())));
        }
        Ok(sorted(found))
    }

    /// Returns all addresses that must stay reachable: node addresses, gateways and name servers.
    pub(crate) fn essential_addresses(&self) -> Result<Vec<EssentialAddress>, Error> {
        let mut found = self.node_addresses()?;
        let node = |name: &String, address| EssentialAddress {
            address,
            owner: AddressOwner::Node(name.clone()),
        };
        for (name, host) in self.host_reservations()? {
            let Some(host) = host else { continue };
            found.extend(host.addresses.into_iter().map(|address| node(&name, address)));
            let router = |address| EssentialAddress { address, owner: AddressOwner::Router };
            found.extend(host.routers.into_iter().map(router));
            let resolver = |address| EssentialAddress { address, owner: AddressOwner::Resolver };
            found.extend(host.resolvers.into_iter().map(resolver));
        }
        Ok(sorted(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ground() -> HostReservations {
        let listening = |port, address: Option<&str>| Listening {
            port,
            protocol: Protocol::Tcp,
            address: address.map(|it| it.parse().unwrap()),
            key: "api.listen".to_owned(),
        };
        let ports = vec![listening(1443, None), listening(2379, Some("127.0.0.1"))];
        HostReservations { ports, data: "/var/lib/smr".to_owned(), ..HostReservations::default() }
    }

    #[test]
    fn a_port_is_reserved_where_the_node_listens() {
        let taken = |port, protocol, at: Option<&str>| {
            ground()
                .conflicting_listener(port, protocol, at.map(|it| it.parse().unwrap()))
                .is_some()
        };
        assert!(taken(1443, Protocol::Tcp, None) && taken(1443, Protocol::Tcp, Some("192.0.2.1")));
        assert!(!taken(1443, Protocol::Udp, None) && !taken(1444, Protocol::Tcp, None));
        assert!(taken(2379, Protocol::Tcp, None) && taken(2379, Protocol::Tcp, Some("127.0.0.1")));
        assert!(!taken(2379, Protocol::Tcp, Some("192.0.2.1")));
    }

    #[test]
    fn the_data_directory_is_recognised_however_it_is_written() {
        for inside in ["/var/lib/smr", "/var/lib/smr/", "/var/lib/smr/pki", "/var/lib/x/../smr/."] {
            assert!(ground().is_in_data_dir(inside), "{inside}");
        }
        for outside in ["/", "/var/lib", "/var/lib/smr2", "/var/lib/smr/.."] {
            assert!(!ground().is_in_data_dir(outside), "{outside}");
        }
        assert!(!HostReservations::default().is_in_data_dir("/"));
    }
}
