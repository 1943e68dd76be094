//! Facts about the host's existing network configuration.

use std::net::IpAddr;

/// An interface of the host and its source address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// Name of the interface.
    pub interface: String,
    /// The interface index.
    pub index: u32,
    /// The host's address on the interface.
    pub address: IpAddr,
    /// The MTU, in bytes.
    pub mtu: u32,
}
