//! The virtual addresses of a service.

use std::{collections::BTreeMap, net::Ipv4Addr};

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
    /// Why the leader could not allocate an address, if it failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

/// Virtual addresses that an object has released. Clients may cache them for a long time, so they
/// are not reassigned immediately, and a recreated object gets them back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FormerServiceAddresses {
    /// Addresses by network name.
    #[serde(default)]
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// Time they were released.
    pub since: Timestamp,
}
