//! Ports as users write them: `80`, `53/udp`, `8000-8010`, `127.0.0.1:8080`.

use std::net::IpAddr;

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

/// Returns the engine's port bindings in source order, with ranges expanded. An ingress port is
/// only exposed, because the nodes publish it themselves.
///
/// Problem paths are relative to the specification, such as `ports[2].host`.
pub fn ports(spec: &ContainersSpec) -> Result<Vec<PortBinding>, Vec<Problem>> {
    let mut bindings = Vec::new();
    let mut problems = Vec::new();
    for (index, port) in spec.ports.iter().enumerate() {
        match expand(port) {
            Ok(more) if port.is_ingress() => {
                bindings.extend(more.into_iter().map(|it| PortBinding { host: None, ..it }));
            }
            Ok(more) => bindings.extend(more),
            Err((field, error)) => problems.push(Problem {
                severity: Severity::Error,
                path: format!("ports[{index}].{field}"),
                message: error.to_string(),
                hint: String::new(),
            }),
        }
    }
    if problems.is_empty() { Ok(bindings) } else { Err(problems) }
}

/// Returns the ports that have a fixed host port in either mode, with ranges expanded. Invalid
/// entries are skipped.
pub fn published_ports(ports: &[Port]) -> impl Iterator<Item = PortBinding> {
    let bindings = ports.iter().flat_map(|port| expand(port).unwrap_or_default());
    bindings.filter(|binding| binding.host.is_some_and(|host| host != 0))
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

/// Expands one entry into bindings. Errors include the name of the invalid field.
pub(crate) fn expand(port: &Port) -> Result<Vec<PortBinding>, (&'static str, PortError)> {
    let (range, protocol) = match port.container.split_once('/') {
        Some((range, protocol)) => (range, self::protocol(protocol).map_err(|e| ("container", e))?),
        None => (port.container.as_str(), Protocol::Tcp),
    };
    let bad_container = || PortError::Container { text: port.container.clone() };
    let container = self::range(range, 1, bad_container).map_err(|e| ("container", e))?;
    let count = |(first, last): (u16, u16)| u32::from(last) - u32::from(first) + 1;
    let binding = |container, host, host_ip: &str| PortBinding {
        container,
        protocol,
        host,
        host_ip: host_ip.to_owned(),
        host_range: None,
    };
    if port.host.trim().is_empty() {
        return Ok((container.0..=container.1).map(|c| binding(c, None, "")).collect());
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
    if host == (0, 0) {
        return Ok((container.0..=container.1).map(|c| binding(c, Some(0), ip)).collect());
    }
    if count(container) == 1 && count(host) > 1 && host.0 > 0 {
        let chosen_by_engine = binding(container.0, Some(0), ip);
        return Ok(vec![PortBinding { host_range: Some(host), ..chosen_by_engine }]);
    }
    if count(container) != count(host) {
        let error = PortError::Length { container: count(container), host: count(host) };
        return Err(at_host(error));
    }
    Ok((container.0..=container.1)
        .zip(host.0..=host.1)
        .map(|(c, h)| binding(c, Some(h), ip))
        .collect())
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
) -> Result<(u16, u16), PortError> {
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
    Ok((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(container: &str, host: &str, expected: &str) {
        let port =
            Port { container: container.to_owned(), host: host.to_owned(), ..Port::default() };
        let spec = ContainersSpec { ports: vec![port], ..Default::default() };
        let actual = match ports(&spec) {
            Ok(bindings) => bindings
                .iter()
                .map(|b| {
                    let host = match b.host {
                        Some(port) if b.host_ip.is_empty() => format!("{port}->"),
                        Some(port) => format!("{}:{port}->", b.host_ip),
                        None => String::new(),
                    };
                    format!("{host}{}/{}", b.container, b.protocol.as_str())
                })
                .collect::<Vec<_>>()
                .join(" "),
            Err(problems) => problems[0].to_string(),
        };
        assert_eq!(actual, expected, "container `{container}`, host `{host}`");
    }

    #[test]
    fn ports_and_ranges_are_expanded() {
        check("80", "", "80/tcp");
        check("53/udp", "5353", "5353->53/udp");
        check("53/UDP", "", "53/udp");
        check("80", "127.0.0.1:8080", "127.0.0.1:8080->80/tcp");
        check("80", "[::1]:8080", "::1:8080->80/tcp");
        check("80", "0", "0->80/tcp");
        check("8000-8002", "", "8000/tcp 8001/tcp 8002/tcp");
        check("8000-8001", "9000-9001", "9000->8000/tcp 9001->8001/tcp");
        check("65535", "65535", "65535->65535/tcp");
    }

    #[test]
    fn ingress_ports_are_exposed_but_not_bound_by_the_engine() {
        let port = |container: &str, host: &str, allow: &[&str]| Port {
            container: container.to_owned(),
            host: host.to_owned(),
            mode: Some(crate::spec::PortMode::Ingress),
            allow: allow.iter().map(|it| (*it).to_owned()).collect(),
            ..Port::default()
        };
        let list = vec![
            port("53-54/udp", "5353-5354", &["10.1.2.3/8", "::1"]),
            port("81", "8081", &["nobody"]),
            Port { mode: None, ..port("80", "8080", &[]) },
        ];
        let found = ingress_ports(&list);
        let numbers: Vec<_> = found.iter().map(|it| (it.host, it.container, it.protocol)).collect();
        assert_eq!(numbers, [(5353, 53, Protocol::Udp), (5354, 54, Protocol::Udp)]);
        assert_eq!(format!("{:?}", found[1].allow), "[10.0.0.0/8, ::1/128]");
        let spec = ContainersSpec { ports: list, ..Default::default() };
        let bound: Vec<_> = ports(&spec).unwrap().iter().map(|it| it.host).collect();
        assert_eq!(bound, [None, None, None, Some(8080)]);
        let shown: Vec<_> = port_mappings(&spec).iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["*:5353-5354->53-54/udp", "*:8081->81/tcp", "8080:80"]);
    }

    #[test]
    fn an_invalid_port_is_named() {
        let container = "is not a port; allowed: `80`, `53/udp`, `8000-8010`";
        let host = "is not a host port; allowed: `8080`, `127.0.0.1:8080`, `8000-8010`";
        check("", "", &format!("ports[0].container: `` {container}"));
        check("0", "", &format!("ports[0].container: `0` {container}"));
        check("+1", "", &format!("ports[0].container: `+1` {container}"));
        check("65536", "", &format!("ports[0].container: `65536` {container}"));
        check("80", "web:80", &format!("ports[0].host: `web:80` {host}"));
        check("80", "99999", &format!("ports[0].host: `99999` {host}"));
        check(
            "80/icmp",
            "",
            "ports[0].container: `icmp` is not a protocol; allowed: tcp, udp, sctp",
        );
        check("9-8", "", "ports[0].container: range `9-8` ends before it begins");
        check("80", "9-8", "ports[0].host: range `9-8` ends before it begins");
        let lengths = "3 container ports cannot be published on 2 host ports";
        check("1-3", "8-9", &format!("ports[0].host: {lengths}"));
    }
}
