//! The result of leasing a subnet, which the backends and the status need too.

use std::net::IpAddr;

use smr_mesh::{NetworkConfig, SubnetKey};

/// This node's settings in the overlay: network, subnet, public address and MTU.
#[derive(Debug, Clone)]
pub(crate) struct NodeSubnet {
    pub(crate) network: NetworkConfig,
    pub(crate) subnet: SubnetKey,
    pub(crate) public: IpAddr,
    /// The MTU for containers.
    pub(crate) mtu: u16,
    /// The limit of TCP segments, on a link that is too narrow for that MTU.
    pub(crate) max_segment: Option<u16>,
}
