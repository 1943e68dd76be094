//! The network configuration, stored in flannel's JSON format at [`CONFIG_KEY`].

use std::net::Ipv4Addr;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::{CONFIG_KEY, ParseError, PresharedKey};

/// The default WireGuard UDP port, the same as flannel's.
pub const DEFAULT_PORT: u16 = 51820;

/// The overlay's address ranges and backend.
///
/// Missing fields take flannel's defaults: subnets are `/24` (or one bit longer than the network's
/// prefix if that is `/24` or smaller), and the first subnet is not leased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkConfig {
    /// The range that contains all IPv4 subnets.
    pub network: Ipv4Net,
    /// The range that contains all IPv6 subnets.
    #[serde(rename = "IPv6Network", default, skip_serializing_if = "Option::is_none")]
    pub ipv6_network: Option<Ipv6Net>,
    /// Whether subnets have an IPv6 part.
    #[serde(rename = "EnableIPv6", default, skip_serializing_if = "std::ops::Not::not")]
    pub enable_ipv6: bool,
    /// The prefix length of a subnet; 0 selects the default.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subnet_len: u8,
    /// The prefix length of an IPv6 subnet; 0 selects the default, normally 64.
    #[serde(rename = "IPv6SubnetLen", default, skip_serializing_if = "is_zero")]
    pub ipv6_subnet_len: u8,
    /// The first subnet that can be leased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_min: Option<Ipv4Addr>,
    /// The last subnet that can be leased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet_max: Option<Ipv4Addr>,
    /// The transport between nodes.
    #[serde(default)]
    pub backend: Backend,
}

/// The transport between nodes. Flannel fields that smr does not support are dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Backend {
    /// `wireguard`, `vxlan`, or `host-gw`; see [`family`](Self::family).
    #[serde(rename = "Type")]
    pub kind: String,
    /// The WireGuard UDP port of peers whose leases specify none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen_port: Option<u16>,
    /// Preshared key of all peers.
    #[serde(rename = "PSK", default, skip_serializing_if = "Option::is_none")]
    pub psk: Option<PresharedKey>,
    /// Seconds between keepalive packets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_keepalive_interval: Option<u16>,
    /// Network identifier of VXLAN; 1 is the default.
    #[serde(rename = "VNI", default, skip_serializing_if = "Option::is_none")]
    pub vni: Option<u32>,
    /// UDP port of VXLAN; 8472 is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl Default for Backend {
    fn default() -> Self {
        Self::new("wireguard")
    }
}

impl Backend {
    /// Creates a backend of this type with default settings.
    pub fn new(kind: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            listen_port: None,
            psk: None,
            persistent_keepalive_interval: None,
            vni: None,
            port: None,
        }
    }
}

/// Returns the canonical name for a group of compatible backends: `wireguard` for both WireGuard
/// backends, `host-gw` for all that do not encapsulate.
pub(crate) fn family(kind: &str) -> &str {
    match kind {
        "wireguard-kernel" => "wireguard",
        "none" | "alloc" | "" => "host-gw",
        other => other,
    }
}

impl Backend {
    /// Returns the canonical name for this backend's group of compatible types: `wireguard` for
    /// `wireguard-kernel`, and `host-gw` for `none`, `alloc` and an empty type. Other types are
    /// returned unchanged.
    pub fn family(&self) -> &str {
        family(&self.kind)
    }
}

impl NetworkConfig {
    /// Creates an IPv4-only configuration with this range and subnet length.
    pub fn new(network: Ipv4Net, subnet_len: u8, backend: &str) -> Self {
        Self {
            network: network.trunc(),
            ipv6_network: None,
            enable_ipv6: false,
            subnet_len,
            ipv6_subnet_len: 0,
            subnet_min: None,
            subnet_max: None,
            backend: Backend::new(backend),
        }
    }

    /// Parses and validates the value at [`CONFIG_KEY`].
    pub fn parse(json: &[u8]) -> Result<Self, ParseError> {
        let config: Self = serde_json::from_slice(json)
            .map_err(|source| ParseError::Json { key: CONFIG_KEY.to_owned(), source })?;
        config.check()?;
        Ok(Self {
            network: config.network.trunc(),
            ipv6_network: config.ipv6_network.map(|net| net.trunc()),
            ..config
        })
    }

    /// Serializes the value to store at [`CONFIG_KEY`].
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a network configuration always serializes to JSON")
    }

    /// Validates the configuration. The error names the invalid field.
    pub fn check(&self) -> Result<(), ParseError> {
        let invalid = |field, reason: String| Err(ParseError::field(CONFIG_KEY, field, reason));
        let network = self.network.trunc();
        if self.network.prefix_len() > 28 {
            return invalid(
                "Network",
                format!("is too small to lease from: `{network}` should be /28 or larger"),
            );
        }

        let len = self.subnet_len();
        if len <= network.prefix_len() || len > 30 {
            let from = network.prefix_len() + 1;
            return invalid(
                "SubnetLen",
                format!("is {len}, but must be between {from} and 30 for `{network}`"),
            );
        }

        let size = self.subnet_size();
        for (field, bound) in [("SubnetMin", self.subnet_min), ("SubnetMax", self.subnet_max)] {
            let Some(bound) = bound else { continue };
            if !network.contains(&bound) {
                return invalid(field, format!("is `{bound}`, which is not in `{network}`"));
            }
            if u32::from(bound) % size != 0 {
                return invalid(
                    field,
                    format!("is `{bound}`, which is not the start of a /{len} subnet"),
                );
            }
        }
        if self.first_subnet_start() > self.last_subnet_start() {
            return invalid(
                "SubnetMax",
                format!(
                    "is below the first subnet `{}`",
                    Ipv4Addr::from(self.first_subnet_start())
                ),
            );
        }

        if self.enable_ipv6 {
            let Some(network) = self.ipv6_network else {
                return invalid(
                    "IPv6Network",
                    "is missing, although EnableIPv6 is true".to_owned(),
                );
            };
            let len = self.ipv6_subnet_len();
            if len <= network.prefix_len() || len > 126 {
                return invalid(
                    "IPv6SubnetLen",
                    format!("is {len}, but must be longer than the prefix of `{network}`"),
                );
            }
            if u64::from(self.subnet_count()) > 1_u64 << (len - network.prefix_len()).min(63) {
                return invalid(
                    "IPv6Network",
                    format!("`{network}` has fewer subnets than `{}`", self.network),
                );
            }
        }
        Ok(())
    }

    /// Returns the prefix length of a subnet, with the default applied.
    pub fn subnet_len(&self) -> u8 {
        match self.subnet_len {
            0 if self.network.prefix_len() < 24 => 24,
            0 => self.network.prefix_len() + 1,
            len => len,
        }
    }

    /// Returns the prefix length of an IPv6 subnet, with the default applied.
    pub fn ipv6_subnet_len(&self) -> u8 {
        match (self.ipv6_subnet_len, self.ipv6_network) {
            (0, Some(network)) if network.prefix_len() >= 64 => network.prefix_len() + 1,
            (0, _) => 64,
            (len, _) => len,
        }
    }

    /// Returns the overlay's ranges: IPv4, then IPv6 if enabled.
    pub fn networks(&self) -> Vec<ipnet::IpNet> {
        let ipv6 = self.ipv6_network.filter(|_| self.enable_ipv6).map(Into::into);
        std::iter::once(self.network.into()).chain(ipv6).collect()
    }

    /// Returns the number of subnets that can be leased.
    pub fn subnet_count(&self) -> u32 {
        (self.last_subnet_start() - self.first_subnet_start()) / self.subnet_size() + 1
    }

    /// Returns the UDP port of peers whose leases specify none.
    pub fn peer_port(&self) -> u16 {
        self.backend.listen_port.unwrap_or(DEFAULT_PORT)
    }

    /// Returns the number of addresses in a subnet.
    pub(crate) fn subnet_size(&self) -> u32 {
        1 << (32 - self.subnet_len())
    }

    /// Returns the first address of the first leasable subnet.
    pub(crate) fn first_subnet_start(&self) -> u32 {
        self.subnet_min
            .map_or_else(|| u32::from(self.network.network()) + self.subnet_size(), u32::from)
    }

    /// Returns the first address of the last leasable subnet.
    pub(crate) fn last_subnet_start(&self) -> u32 {
        self.subnet_max.map_or_else(
            || u32::from(self.network.broadcast()) - (self.subnet_size() - 1),
            u32::from,
        )
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_zero(value: &u8) -> bool {
    *value == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(json: &str) -> String {
        NetworkConfig::parse(json.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn flannels_own_example_is_read() {
        let json = r#"{"Network":"10.0.0.0/8","SubnetLen":20,"SubnetMin":"10.10.0.0","SubnetMax":"10.99.0.0",
            "Backend":{"Type":"udp","Port":7890}}"#;
        let config = NetworkConfig::parse(json.as_bytes()).unwrap();
        assert_eq!(config.subnet_count(), (89 << 16) / 4096 + 1);
        assert_eq!(config.backend.port, Some(7890));
    }

    #[test]
    fn defaults_are_flannels() {
        let config =
            NetworkConfig::parse(br#"{"Network":"10.10.0.0/16","Backend":{"Type":"wireguard"}}"#)
                .unwrap();
        assert_eq!(
            (config.subnet_len(), config.subnet_count(), config.peer_port()),
            (24, 255, 51820)
        );
        let small = NetworkConfig::parse(br#"{"Network":"10.10.0.0/25"}"#).unwrap();
        assert_eq!((small.subnet_len(), small.subnet_count()), (26, 1));
    }

    #[test]
    fn the_written_config_matches_the_contract() {
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        assert_eq!(
            config.to_json(),
            r#"{"Network":"10.10.0.0/16","SubnetLen":24,"Backend":{"Type":"wireguard"}}"#
        );
        assert_eq!(NetworkConfig::parse(config.to_json().as_bytes()).unwrap(), config);
    }

    #[test]
    fn problems_name_key_and_field() {
        let text = problem(r#"{"Network":"10.10.0.0/16","SubnetLen":12}"#);
        assert_eq!(
            text,
            "`/coreos.com/network/config`: field `SubnetLen` is 12, but must be between 17 and 30 \
             for `10.10.0.0/16`"
        );
        assert!(
            problem(r#"{"Network":"10.10.0.0/16","SubnetMin":"10.11.0.0"}"#)
                .contains("`SubnetMin`")
        );
        assert!(
            problem(r#"{"Network":"10.10.0.0/16","SubnetMin":"10.10.0.7"}"#)
                .contains("not the start of a /24 subnet")
        );
        assert!(
            problem(r#"{"Network":"10.10.0.0/16","EnableIPv6":true}"#).contains("`IPv6Network`")
        );
        assert!(problem(r#"{"Network":7}"#).contains("/coreos.com/network/config"));
    }
}
