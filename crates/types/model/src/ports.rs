//! Ports as users write them: `80`, `53/udp`, `8000-8010`, `127.0.0.1:8080`.

use std::{net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;

use crate::{
    issue::{Problem, Severity},
    run::{PortBinding, Protocol},
    spec::{ContainersSpec, Port, ProxyProtocol},
    status::PortMapping,
};

/// Maximum number of ingress ports per object, with ranges expanded. Each costs every node a socket
/// and a chain of rules.
pub const MAX_INGRESS_PORTS: usize = 256;

/// Maximum number of ports per object, with ranges expanded: enough for every TCP and UDP port.
pub const MAX_PORTS: usize = 1 << 17;

/// One entry of `ports`. Work with these, and expand only where each port is needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortRange {
    /// Ports in the container.
    pub container: RangeInclusive<u16>,
    /// Protocol.
    pub protocol: Protocol,
    /// Host address to bind to; empty for all.
    pub host_ip: String,
    /// Host ports as written: one per container port, 0, or several for the engine to choose from.
    host: Option<RangeInclusive<u16>>,
}

impl PortRange {
    /// Returns the host ports, unless the engine chooses them or there are none.
    pub fn fixed_host(&self) -> Option<RangeInclusive<u16>> {
        let host = self.host.as_ref().filter(|it| it.len() == self.container.len())?;
        (*host.end() > 0).then(|| (*host.start()).max(1)..=*host.end())
    }

    /// Returns the first and last host port that the engine chooses one from.
    pub(crate) fn host_choice(&self) -> Option<(u16, u16)> {
        let host = self.host.as_ref().filter(|it| it.len() > self.container.len())?;
        Some((*host.start(), *host.end()))
    }

    /// Returns one binding per container port, lazily.
    pub fn bindings(self) -> impl Iterator<Item = PortBinding> {
        self.container.clone().map(move |container| PortBinding {
            container,
            protocol: self.protocol,
            host: self.host.as_ref().map(|host| {
                let offset = container - self.container.start();
                if host.len() == self.container.len() { host.start() + offset } else { 0 }
            }),
            host_ip: self.host_ip.clone(),
            host_range: self.host_choice(),
        })
    }
}

/// A single port that is published on every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngressPort {
    /// Port on the nodes.
    pub host: u16,
    /// Port in the container.
    pub container: u16,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// Whether all connections from one address go to the same replica.
    pub has_affinity: bool,
    /// Networks that may connect; all when empty.
    pub allow: Vec<IpNet>,
    /// The PROXY protocol header to send, if any.
    pub proxy_protocol: Option<ProxyProtocol>,
}

/// An error parsing a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// Not a port or range.
    #[error("`{text}` is not a port; allowed: `80`, `53/udp`, `8000-8010`")]
    Container {
        /// The text as given.
        text: String,
    },
    /// Not a host port.
    #[error("`{text}` is not a host port; allowed: `8080`, `127.0.0.1:8080`, `8000-8010`")]
    Host {
        /// The text as given.
        text: String,
    },
    /// Unknown protocol.
    #[error("`{text}` is not a protocol; allowed: tcp, udp, sctp")]
    Protocol {
        /// The text as given.
        text: String,
    },
    /// The range ends before it starts.
    #[error("range `{text}` ends before it begins")]
    Reversed {
        /// The text as given.
        text: String,
    },
    /// Ranges of different length.
    #[error("{container} container ports cannot be published on {host} host ports")]
    Length {
        /// Number of container ports.
        container: u32,
        /// Number of host ports.
        host: u32,
    },
}

/// Returns the valid entries, without expanding them.
pub fn port_ranges(ports: &[Port]) -> impl Iterator<Item = (&Port, PortRange)> {
    ports.iter().filter_map(|port| Some((port, parse_port(port).ok()?)))
}

/// Returns an error for each invalid entry, with a path such as `ports[2].host`.
pub(crate) fn invalid_ports(ports: &[Port]) -> impl Iterator<Item = Problem> {
    ports.iter().enumerate().filter_map(|(index, port)| {
        let (field, error) = parse_port(port).err()?;
        let (path, message) = (format!("ports[{index}].{field}"), error.to_string());
        Some(Problem { severity: Severity::Error, path, message, hint: String::new() })
    })
}

/// Returns the engine's port bindings in source order, with ranges expanded. An ingress port is
/// only exposed, because the nodes publish it themselves. Call this only for a validated definition,
/// which has at most [`MAX_PORTS`].
///
/// Problem paths are relative to the specification, such as `ports[2].host`.
pub fn ports(spec: &ContainersSpec) -> Result<Vec<PortBinding>, Vec<Problem>> {
    let problems: Vec<Problem> = invalid_ports(&spec.ports).collect();
    let bindings = port_ranges(&spec.ports).flat_map(|(port, range)| {
        let is_bound = !port.is_ingress();
        range.bindings().map(move |it| PortBinding { host: it.host.filter(|_| is_bound), ..it })
    });
    if problems.is_empty() { Ok(bindings.collect()) } else { Err(problems) }
}

/// Returns the ports that have a fixed host port in either mode, with ranges expanded. Invalid
/// entries are skipped.
pub fn published_ports(ports: &[Port]) -> impl Iterator<Item = PortBinding> {
    let fixed = port_ranges(ports).filter(|(_, range)| range.fixed_host().is_some());
    fixed.flat_map(|(_, range)| range.bindings()).filter(|binding| binding.host != Some(0))
}

/// Returns the ports with `mode: ingress`, with ranges expanded. Invalid entries are skipped, so an
/// unreadable `allow` never opens a port to everyone.
pub fn ingress_ports(ports: &[Port]) -> Vec<IngressPort> {
    let mut found = Vec::new();
    for port in ports.iter().filter(|port| port.is_ingress()) {
        let allow: Option<Vec<IpNet>> = port.allow.iter().map(|it| allowed_network(it)).collect();
        let Some(allow) = allow else { continue };
        found.extend(published_ports(std::slice::from_ref(port)).filter_map(|binding| {
            Some(IngressPort {
                host: binding.host?,
                container: binding.container,
                protocol: binding.protocol,
                has_affinity: port.affinity.is_some(),
                allow: allow.clone(),
                proxy_protocol: port.proxy_protocol,
            })
        }));
    }
    found
}

/// Parses an entry of `allow`: a network or a single address.
pub(crate) fn allowed_network(text: &str) -> Option<IpNet> {
    let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse::<IpNet>().ok().or_else(single).map(|network| network.trunc())
}

/// Returns the ports for display: one per entry in the definition.
pub fn port_mappings(spec: &ContainersSpec) -> Vec<PortMapping> {
    spec.ports
        .iter()
        .map(|port| PortMapping {
            container: port.container.clone(),
            host: port.host.clone(),
            mode: port.mode.filter(|_| port.is_ingress()),
        })
        .collect()
}

/// Parses one entry. Errors include the name of the invalid field.
pub(crate) fn parse_port(port: &Port) -> Result<PortRange, (&'static str, PortError)> {
    let (range, protocol) = match port.container.split_once('/') {
        Some((range, protocol)) => (range, self::protocol(protocol).map_err(|e| ("container", e))?),
        None => (port.container.as_str(), Protocol::Tcp),
    };
    let bad_container = || PortError::Container { text: port.container.clone() };
    let container = self::range(range, 1, bad_container).map_err(|e| ("container", e))?;
    if port.host.trim().is_empty() {
        return Ok(PortRange { container, protocol, host_ip: String::new(), host: None });
    }
    let at_host = |error| ("host", error);
    let bad_host = || PortError::Host { text: port.host.clone() };
    let text = port.host.trim();
    let (ip, text) = match text.rsplit_once(':') {
        Some((ip, rest)) => {
            let ip = ip.trim_start_matches('[').trim_end_matches(']');
            ip.parse::<IpAddr>().map_err(|_| at_host(bad_host()))?;
            (ip, rest)
        }
        None => ("", text),
    };
    let host = self::range(text, 0, bad_host).map_err(at_host)?;
    let is_chosen_by_engine = *host.end() == 0 || (container.len() == 1 && *host.start() > 0);
    if !is_chosen_by_engine && container.len() != host.len() {
        let (container, host) = (container.len() as u32, host.len() as u32);
        return Err(at_host(PortError::Length { container, host }));
    }
    Ok(PortRange { container, protocol, host_ip: ip.to_owned(), host: Some(host) })
}

fn protocol(text: &str) -> Result<Protocol, PortError> {
    match text.to_ascii_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => Err(PortError::Protocol { text: text.to_owned() }),
    }
}

fn range(
    text: &str,
    lowest: u16,
    invalid: impl Fn() -> PortError,
) -> Result<RangeInclusive<u16>, PortError> {
    let port = |text: &str| match text.parse::<u16>() {
        Ok(port) if port >= lowest && text.chars().all(|c| c.is_ascii_digit()) => Ok(port),
        _ => Err(invalid()),
    };
    let (first, last) = match text.split_once('-') {
        Some((first, last)) => (port(first)?, port(last)?),
        None => (port(text)?, port(text)?),
    };
    if last < first {
        return Err(PortError::Reversed { text: text.to_owned() });
    }
    Ok(first..=last)
}
