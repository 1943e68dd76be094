//! The `vxlan` backend: a kernel device with one route, neighbour entry and forwarding entry per
//! peer.
//!
//! Traffic is not encrypted; use it on networks that are trusted or encrypted at a lower layer.

use std::net::IpAddr;

use smr_mesh::VxlanPeer;

/// The kernel's VXLAN device and its peers. Its name is the plan's device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vxlan {
    /// Network identifier, the same on all nodes.
    pub vni: u32,
    /// UDP port, the same on all nodes; flannel's is 8472.
    pub port: u16,
    /// Address that outer packets are sent from.
    pub local: IpAddr,
    /// The index of the interface that outer packets must leave through, if any.
    pub interface: Option<u32>,
    /// The MAC address of the device, as published in the node's lease ([`mac`](Self::mac_of)).
    pub mac: [u8; 6],
    /// The other nodes.
    pub peers: Vec<VxlanPeer>,
}

impl Vxlan {
    /// Returns the MAC address for node `node`: locally administered and stable across restarts.
    pub fn mac_of(node: u64) -> [u8; 6] {
        let [.., a, b, c, d] = node.to_be_bytes();
        [0x0e, 0x53, a, b, c, d]
    }

    /// Describes the parameters that cannot be changed without recreating the device.
    pub(crate) fn description(&self) -> String {
        format!(
            "vxlan {} port {} from {} on {}",
            self.vni,
            self.port,
            self.local,
            self.interface.unwrap_or_default()
        )
    }

    /// Returns whether a neighbour entry with this address can only belong to a current or former
    /// peer.
    pub(crate) fn covers(address: IpAddr) -> bool {
        !matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local() || ip.is_multicast())
            && !address.is_multicast()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hardware_addresses_are_local_and_differ() {
        assert_eq!(Vxlan::mac_of(0x0102_0304), [0x0e, 0x53, 1, 2, 3, 4]);
        assert_eq!(Vxlan::mac_of(1)[0] & 0b11, 0b10);
    }
}
