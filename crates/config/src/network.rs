//! `[overlay]`, `[dns]` and `[etcd]`: the network between containers, names, and the view of it that
//! other programs read.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ipnet::Ipv4Net;

use crate::setting::Settings;

/// `[overlay]`: the network `cluster` between containers of all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlay {
    /// Whether this node takes part in it.
    pub enabled: bool,
    /// Range the nodes' subnets are cut from, unless the cluster has one already.
    pub cidr: Ipv4Net,
    /// Whether the range was set: the cluster's must be the same then.
    pub is_cidr_set: bool,
    /// Prefix length of one node's subnet, unless the cluster has one already.
    pub subnet_len: u8,
    /// Whether the length was set: the cluster's must be the same then.
    pub is_subnet_len_set: bool,
    /// How packets get from one node to another.
    pub backend: Backend,
    /// UDP port of the encrypted packets.
    pub port: u16,
    /// Whether the port was set: it does not make way for a published one then.
    pub is_port_set: bool,
    /// Name of the host's interface. The bridge is called `br-` and this.
    pub interface: String,
    /// Largest packet of a container, bytes; found out unless set.
    pub mtu: Option<u16>,
    /// Whether the kernel and the network card may split encrypted packets.
    pub offload: bool,
    /// Where other nodes send encrypted packets; the host of `cluster.address` unless set.
    pub public_address: Option<IpAddr>,
    /// Age at which the node changes its WireGuard key, give or take; nothing for never.
    pub key_rotation: Option<Duration>,
}

impl Overlay {
    /// Name of the bridge that containers are on.
    pub fn bridge(&self) -> String {
        format!("br-{}", self.interface)
    }
}

/// `overlay.backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// WireGuard in this process.
    Wireguard,
    /// WireGuard of the kernel.
    WireguardKernel,
    /// VXLAN of the kernel: not encrypted.
    Vxlan,
    /// Packets travel as they are, by routes: not encrypted.
    HostGw,
}

impl Backend {
    /// The backend of a word in the file; `none` is the former word for `host-gw`.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        Some(match word {
            "wireguard" => Self::Wireguard,
            "wireguard-kernel" => Self::WireguardKernel,
            "vxlan" => Self::Vxlan,
            "host-gw" | "none" => Self::HostGw,
            _ => return None,
        })
    }

    /// The word in the answers of the control API, where programs know the former one.
    pub fn released(self) -> &'static str {
        if self == Self::HostGw { "none" } else { self.as_str() }
    }

    /// The word, as in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Wireguard => "wireguard",
            Self::WireguardKernel => "wireguard-kernel",
            Self::Vxlan => "vxlan",
            Self::HostGw => "host-gw",
        }
    }
}

/// `[dns]`: the resolver of containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dns {
    /// Whether there is one.
    pub enabled: bool,
    /// Its port, on the addresses of bridges.
    pub port: u16,
    /// Whether the port was set: it does not make way for a published one then.
    pub is_port_set: bool,
    /// Where other names are asked for; the host's own resolvers when empty.
    pub upstreams: Vec<SocketAddr>,
    /// Memory for answers, bytes.
    pub cache_size: u64,
    /// Last label of the names of replicas.
    pub domain: String,
}

/// `[etcd]`: the network and `custom` objects for programs that speak to etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Etcd {
    /// Whether it answers.
    pub enabled: bool,
    /// Where it answers programs of this machine.
    pub listen: Vec<SocketAddr>,
    /// Whether containers may read `custom` objects at `node.private:2379`.
    pub containers: bool,
}

impl Overlay {
    pub(crate) fn of(settings: &Settings) -> Self {
        let small = |key| settings.integer(key).unwrap_or_default().unsigned_abs();
        Self {
            enabled: settings.bool("overlay.enabled"),
            offload: settings.bool("overlay.offload"),
            cidr: settings.net("overlay.cidr"),
            is_cidr_set: settings.is_written("overlay.cidr"),
            subnet_len: small("overlay.subnet_len") as u8,
            is_subnet_len_set: settings.is_written("overlay.subnet_len"),
            backend: Backend::parse(settings.text("overlay.backend"))
                .expect("every word that the field takes is one of a backend"),
            port: small("overlay.port") as u16,
            is_port_set: settings.is_written("overlay.port"),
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
    pub(crate) fn of(settings: &Settings) -> Self {
        let number = |key| settings.integer(key).unwrap_or_default().unsigned_abs();
        Self {
            enabled: settings.bool("dns.enabled"),
            port: number("dns.port") as u16,
            is_port_set: settings.is_written("dns.port"),
            upstreams: settings.addresses("dns.upstreams").to_vec(),
            cache_size: settings.size("dns.cache_size"),
            domain: settings.text("dns.domain").to_owned(),
        }
    }
}

impl Etcd {
    pub(crate) fn of(settings: &Settings) -> Self {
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
    fn every_word_that_the_file_takes_is_a_backend() {
        let field = FIELDS.iter().find(|field| field.key == "overlay.backend").unwrap();
        let Kind::Choice(words) = field.kind else { panic!("it is a choice of words") };
        for word in words {
            let backend = Backend::parse(word).unwrap();
            assert!([backend.as_str(), backend.released()].contains(word), "{word}");
        }
    }
}
