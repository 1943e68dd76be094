//! The virtual addresses of a service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The virtual addresses of a `containers` object: one per network, stable for the object's
/// lifetime. Connections to them are routed to ready replicas. Without this record, the object's
/// name resolves to the addresses of its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAddresses {
    /// Addresses by network name. The leader allocates missing ones.
    #[serde(default)]
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// The object's aliases, which a successor may take over.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// The addresses of removed objects whose name this one has taken over, each with its network.
    /// They are routed but never resolved, for clients such as nginx that resolve a name only once.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited: BTreeMap<Ipv4Addr, String>,
    /// The service of its group that these addresses lead to, because the object has stopped for it.
    /// The code that a release has yet to replace thus reaches a renamed database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<String>,
    /// Why the leader could not allocate an address, if it failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

impl ServiceAddresses {
    /// Returns all addresses that lead to the object, each with its network.
    pub fn routed(&self) -> impl Iterator<Item = (&str, Ipv4Addr)> {
        let own = self.addresses.iter().map(|(network, address)| (network.as_str(), *address));
        own.chain(self.inherited.iter().map(|(address, network)| (network.as_str(), *address)))
    }
}

/// Virtual addresses that an object has released. Clients may cache them for a long time, so they
/// are not reassigned immediately, and a recreated object gets them back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FormerServiceAddresses {
    /// Addresses by network name.
    #[serde(default)]
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// The aliases that the object had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// Time they were released.
    pub since: Timestamp,
}
