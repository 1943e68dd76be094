//! `[overlay]`, `[dns]` and `[etcd]`: the container network, name resolution and the etcd API.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ipnet::Ipv4Net;

use crate::setting::Settings;

/// `[overlay]`: the network `cluster`, which connects the containers of all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlay {
    /// Whether this node takes part in the overlay.
    pub enabled: bool,
    /// Range from which node subnets are allocated, unless the cluster already has one.
    pub cidr: Ipv4Net,
    /// Whether the range was set explicitly. It must then match the cluster's.
    pub is_cidr_set: bool,
    /// Prefix length of a node's subnet, unless the cluster already has one.
    pub subnet_len: u8,
    /// Whether the length was set explicitly. It must then match the cluster's.
    pub is_subnet_len_set: bool,
    /// The backend that carries packets between nodes.
    pub backend: Backend,
    /// UDP port of the encrypted packets.
    pub port: u16,
    /// Whether the port was set explicitly. It then never moves aside for a published port.
    pub is_port_set: bool,
    /// Name of the host interface. The bridge has the same name prefixed with `br-`.
    pub interface: String,
    /// MTU for containers. Detected automatically if unset.
    pub mtu: Option<u16>,
    /// Whether the kernel and the network card may segment encrypted packets.
    pub offload: bool,
    /// Address that other nodes send encrypted packets to. Defaults to the host of
    /// `cluster.address`.
    pub public_address: Option<IpAddr>,
    /// Approximate age at which the node rotates its WireGuard key. `None` means never.
    pub key_rotation: Option<Duration>,
}

impl Overlay {
    /// Returns the name of the container bridge.
    pub fn bridge(&self) -> String {
        format!("br-{}", self.interface)
    }
}

/// `overlay.backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// Userspace WireGuard.
    Wireguard,
    /// Kernel WireGuard.
    WireguardKernel,
    /// Kernel VXLAN, not encrypted.
    Vxlan,
    /// Plain routing without encapsulation, not encrypted.
    HostGw,
}

impl Backend {
    /// Parses a backend name. `none` is the legacy name of `host-gw`.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        Some(match word {
            "wireguard" => Self::Wireguard,
            "wireguard-kernel" => Self::WireguardKernel,
            "vxlan" => Self::Vxlan,
            "host-gw" | "none" => Self::HostGw,
            _ => return None,
        })
    }

    /// Returns the name used in control API responses, which keep the legacy name for
    /// compatibility.
    pub fn api_name(self) -> &'static str {
        if self == Self::HostGw { "none" } else { self.as_str() }
    }

    /// Returns the name used in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Wireguard => "wireguard",
            Self::WireguardKernel => "wireguard-kernel",
            Self::Vxlan => "vxlan",
            Self::HostGw => "host-gw",
        }
    }
}

/// `[dns]`: the resolver for containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dns {
    /// Whether the resolver runs.
    pub enabled: bool,
    /// The port it listens on, at the bridge addresses.
    pub port: u16,
    /// Whether the port was set explicitly. It then never moves aside for a published port.
    pub is_port_set: bool,
    /// Upstream resolvers for other names. If empty, the host's resolvers are used.
    pub upstreams: Vec<SocketAddr>,
    /// Cache size in bytes.
    pub cache_size: u64,
    /// Last label of replica names.
    pub domain: String,
}

/// `[etcd]`: the network and `custom` objects, exposed to etcd clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etcd {
    /// Whether the etcd API is served.
    pub enabled: bool,
    /// Listen addresses for local clients.
    pub listen: Vec<SocketAddr>,
    /// Whether containers may read `custom` objects at `node.private:2379`.
    pub containers: bool,
}

impl Overlay {
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        let small = |key| settings.integer(key).unwrap_or_default().unsigned_abs();
        Self {
            enabled: settings.bool("overlay.enabled"),
            offload: settings.bool("overlay.offload"),
            cidr: settings.net("overlay.cidr"),
            is_cidr_set: settings.is_explicit("overlay.cidr"),
            subnet_len: small("overlay.subnet_len") as u8,
            is_subnet_len_set: settings.is_explicit("overlay.subnet_len"),
            backend: Backend::parse(settings.text("overlay.backend"))
                .expect("the field accepts only valid backend names"),
            port: small("overlay.port") as u16,
            is_port_set: settings.is_explicit("overlay.port"),
            interface: settings.text("overlay.interface").to_owned(),
            mtu: settings.integer("overlay.mtu").map(|mtu| mtu.unsigned_abs() as u16),
            public_address: settings
                .optional_text("overlay.public_address")
                .and_then(|ip| ip.parse().ok()),
            key_rotation: settings.age("overlay.key_rotation"),
        }
    }
}

impl Dns {
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        let number = |key| settings.integer(key).unwrap_or_default().unsigned_abs();
        Self {
            enabled: settings.bool("dns.enabled"),
            port: number("dns.port") as u16,
            is_port_set: settings.is_explicit("dns.port"),
            upstreams: settings.addresses("dns.upstreams").to_vec(),
            cache_size: settings.size("dns.cache_size"),
            domain: settings.text("dns.domain").to_owned(),
        }
    }
}

impl Etcd {
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        Self {
            enabled: settings.bool("etcd.enabled"),
            listen: settings.addresses("etcd.listen").to_vec(),
            containers: settings.bool("etcd.containers"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field::{FIELDS, Kind};

    #[test]
    fn every_accepted_backend_name_is_a_backend() {
        let field = FIELDS.iter().find(|field| field.key == "overlay.backend").unwrap();
        let Kind::Choice(words) = field.kind else { panic!("it is a choice of words") };
        for word in words {
            let backend = Backend::parse(word).unwrap();
            assert!([backend.as_str(), backend.api_name()].contains(word), "{word}");
        }
    }
}
