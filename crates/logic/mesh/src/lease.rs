//! Subnet leases in flannel's JSON format: which node holds a subnet and how to reach it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{NetworkConfig, ParseError, PublicKey, rotation::AnnouncedKeys};

/// The backend type of isolated network leases. Flannel creates no peer for an unknown type but
/// still treats the subnet as leased. With the normal type, a second lease for the same key would
/// replace the first.
const ISOLATED_BACKEND: &str = "smr-closed";

/// The backend type of leases for virtual service addresses.
const SERVICES_BACKEND: &str = "smr-services";

/// A value under [`SUBNETS_PREFIX`](crate::SUBNETS_PREFIX): the holder of the subnet named by the
/// key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Address that the other nodes send to.
    #[serde(rename = "PublicIP")]
    pub public_ip: Ipv4Addr,
    /// The IPv6 address, used when [`public_ip`](Self::public_ip) is `0.0.0.0`.
    #[serde(rename = "PublicIPv6", default)]
    pub public_ipv6: Option<Ipv6Addr>,
    /// `wireguard`, `vxlan`, or `host-gw`.
    #[serde(rename = "BackendType", default, skip_serializing_if = "String::is_empty")]
    pub backend_type: String,
    /// Backend-specific data.
    #[serde(
        rename = "BackendData",
        default,
        skip_serializing_if = "BackendData::is_empty",
        deserialize_with = "null_is_empty"
    )]
    pub backend_data: BackendData,
}

/// The backend-specific data of a lease. Flannel reads `PublicKey` (wireguard), `VNI` and `VtepMAC`
/// (vxlan), and ignores the other fields, which are smr extensions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BackendData {
    /// WireGuard key of the node.
    #[serde(rename = "PublicKey", default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<PublicKey>,
    /// The node's next WireGuard key during rotation: already accepted, not yet used.
    #[serde(rename = "NextPublicKey", default, skip_serializing_if = "Option::is_none")]
    pub next_public_key: Option<PublicKey>,
    /// The node's previous WireGuard key during rotation: still accepted.
    #[serde(rename = "PreviousPublicKey", default, skip_serializing_if = "Option::is_none")]
    pub previous_public_key: Option<PublicKey>,
    /// UDP port of WireGuard, if it is not the configured one.
    #[serde(rename = "Port", default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The node ID; absent for a foreign flannel peer.
    #[serde(rename = "Node", default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The isolated network that the subnet belongs to; absent for the shared `cluster` network.
    #[serde(rename = "Network", default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Whether the node uses the kernel's WireGuard, which drops packets with foreign sources.
    #[serde(rename = "Kernel", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kernel: bool,
    /// The largest overlay packet that fits the node's link, if that is narrower than Ethernet.
    #[serde(rename = "MaxPacket", default, skip_serializing_if = "Option::is_none")]
    pub max_packet: Option<u16>,
    /// Network identifier of VXLAN.
    #[serde(rename = "VNI", default, skip_serializing_if = "Option::is_none")]
    pub vni: Option<u32>,
    /// Hardware address of the VXLAN device, like `0e:1f:22:33:44:55`.
    #[serde(rename = "VtepMAC", default, skip_serializing_if = "Option::is_none")]
    pub vtep_mac: Option<String>,
}

impl BackendData {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the MAC address as bytes, if it is present and valid.
    pub fn vtep_address(&self) -> Option<[u8; 6]> {
        let mut bytes = [0; 6];
        let mut parts = self.vtep_mac.as_deref()?.split(':');
        for byte in &mut bytes {
            *byte = u8::from_str_radix(parts.next()?, 16).ok()?;
        }
        parts.next().is_none().then_some(bytes)
    }
}

impl Lease {
    /// Creates the lease of a WireGuard node that is reachable at `address` and `port`.
    pub fn wireguard(node: u64, address: IpAddr, port: u16, key: PublicKey) -> Self {
        let data = BackendData {
            public_key: Some(key),
            port: Some(port),
            node: Some(node),
            ..BackendData::default()
        };
        Self::new("wireguard", address, data)
    }

    /// Creates the lease of a VXLAN node whose device has this MAC address.
    pub fn vxlan(node: u64, address: IpAddr, vni: u32, mac: [u8; 6]) -> Self {
        let text = mac.map(|byte| format!("{byte:02x}")).join(":");
        let data = BackendData {
            node: Some(node),
            vni: Some(vni),
            vtep_mac: Some(text),
            ..BackendData::default()
        };
        Self::new("vxlan", address, data)
    }

    /// Creates the lease of a `host-gw` node.
    pub fn host_gw(node: u64, address: IpAddr) -> Self {
        Self::new("host-gw", address, BackendData { node: Some(node), ..BackendData::default() })
    }

    /// Creates a lease that reserves a subnet for virtual addresses. It belongs to no node.
    ///
    /// Older versions and flannel must treat the subnet as leased without routing to it. A lease
    /// without an address is rejected, so this one uses loopback. It also claims to belong to an
    /// isolated network with an empty name, which no real network has.
    pub fn services() -> Self {
        let data = BackendData { network: Some(String::new()), ..BackendData::default() };
        Self::new(SERVICES_BACKEND, Ipv4Addr::LOCALHOST.into(), data)
    }

    /// Returns whether the subnet is reserved for virtual addresses.
    pub fn is_service_lease(&self) -> bool {
        self.backend_type == SERVICES_BACKEND
    }

    fn new(kind: &str, address: IpAddr, backend_data: BackendData) -> Self {
        let (public_ip, public_ipv6) = match address {
            IpAddr::V4(ip) => (ip, None),
            IpAddr::V6(ip) => (Ipv4Addr::UNSPECIFIED, Some(ip)),
        };
        Self { public_ip, public_ipv6, backend_type: kind.to_owned(), backend_data }
    }

    /// Parses and validates the value at `key`.
    pub fn parse(key: &str, json: &[u8]) -> Result<Self, ParseError> {
        let lease: Self = serde_json::from_slice(json)
            .map_err(|source| ParseError::Json { key: key.to_owned(), source })?;
        let invalid = |field, reason: &str| Err(ParseError::field(key, field, reason));
        if lease.address().is_unspecified() {
            return invalid("PublicIP", "is missing: other nodes need it to reach this peer");
        }
        match lease.backend_type.as_str() {
            "wireguard" if lease.backend_data.public_key.is_none() => invalid(
                "BackendData.PublicKey",
                "is missing: a wireguard lease requires the node's public key in base64",
            ),
            "vxlan" if lease.backend_data.vtep_address().is_none() => invalid(
                "BackendData.VtepMAC",
                "is missing or invalid: a vxlan lease requires a MAC address such as `0e:1f:22:33:44:55`",
            ),
            _ => Ok(lease),
        }
    }

    /// Serializes the lease for storage.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a lease always serializes to JSON")
    }

    /// Returns the node ID, or `None` for a foreign flannel peer.
    pub fn node(&self) -> Option<u64> {
        self.backend_data.node
    }

    /// Returns the isolated network of the subnet, or `None` for the shared `cluster` network.
    pub fn network(&self) -> Option<&str> {
        self.backend_data.network.as_deref()
    }

    /// Converts this into a lease for an isolated network. A node has one lease per network that it
    /// runs containers in, all with the same key and address.
    #[must_use]
    pub fn for_network(mut self, name: &str) -> Self {
        ISOLATED_BACKEND.clone_into(&mut self.backend_type);
        self.backend_data.network = Some(name.to_owned());
        self
    }

    /// Returns the lease with these keys.
    #[must_use]
    pub fn with_keys(mut self, keys: &AnnouncedKeys) -> Self {
        self.backend_data.public_key = Some(keys.in_use);
        self.backend_data.next_public_key = keys.next;
        self.backend_data.previous_public_key = keys.previous;
        self
    }

    /// Returns the address that other nodes send to.
    pub fn address(&self) -> IpAddr {
        match self.public_ipv6 {
            Some(ip) if self.public_ip.is_unspecified() => ip.into(),
            _ => self.public_ip.into(),
        }
    }

    /// Returns the advertised WireGuard endpoint, used unless another one was observed.
    pub fn endpoint(&self, config: &NetworkConfig) -> SocketAddr {
        SocketAddr::new(
            self.address(),
            self.backend_data.port.unwrap_or_else(|| config.peer_port()),
        )
    }
}

fn null_is_empty<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<BackendData, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "/coreos.com/network/subnets/10.10.23.0-24";

    #[test]
    fn our_lease_is_flannels_json() {
        let lease = Lease::wireguard(3, "10.77.0.2".parse().unwrap(), 51820, PublicKey([1; 32]));
        let json = lease.to_json();
        let expected = concat!(
            r#"{"PublicIP":"10.77.0.2","PublicIPv6":null,"BackendType":"wireguard","#,
            r#""BackendData":{"PublicKey":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=","Port":51820,"Node":3}}"#
        );
        assert_eq!(json, expected);
        assert_eq!(Lease::parse(KEY, json.as_bytes()).unwrap(), lease);
    }

    #[test]
    fn leases_of_flannel_are_read() {
        let vxlan = r#"{"PublicIP":"192.168.1.5","PublicIPv6":null,"BackendType":"vxlan","BackendData":{"VNI":1,"VtepMAC":"0e:1f:22:33:44:55"}}"#;
        let lease = Lease::parse(KEY, vxlan.as_bytes()).unwrap();
        assert_eq!(lease.backend_data.vtep_address(), Some([0x0e, 0x1f, 0x22, 0x33, 0x44, 0x55]));
        assert_eq!((lease.node(), lease.to_json().as_str()), (None, vxlan));
        let gateway = r#"{"PublicIP":"192.168.1.5","BackendType":"host-gw","BackendData":null}"#;
        assert!(Lease::parse(KEY, gateway.as_bytes()).is_ok());
    }

    #[test]
    fn problems_name_key_and_field() {
        let text = |json: &str| {
            let error = Lease::parse(KEY, json.as_bytes()).unwrap_err();
            let source =
                std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
            format!("{error} {source}")
        };
        assert!(
            text(r#"{"PublicIP":"10.0.0.1","BackendType":"wireguard"}"#)
                .contains("10.10.23.0-24`: field `BackendData.PublicKey`")
        );
        assert!(text(r#"{"BackendType":"none"}"#).contains("`PublicIP`"));
        assert!(text(r#"{"PublicIP":"0.0.0.0","BackendType":"none"}"#).contains("`PublicIP`"));
        assert!(
            text(r#"{"PublicIP":"10.0.0.1","BackendData":{"PublicKey":"zzz"}}"#)
                .contains("32 bytes in base64")
        );
    }

    #[test]
    fn endpoint_of_a_foreign_peer_has_the_configured_port() {
        let json = r#"{"PublicIP":"10.0.0.1","BackendType":"wireguard","BackendData":{"PublicKey":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}}"#;
        let lease = Lease::parse(KEY, json.as_bytes()).unwrap();
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        assert_eq!(lease.endpoint(&config).to_string(), "10.0.0.1:51820");
    }
}
