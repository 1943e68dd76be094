//! Converts the engine's port lists to the format of replica statuses.

use bollard::models::{PortMap, PortSummary};
use smr_model::PublishedPort;

/// Returns the ports of an entry in the engine's container list.
pub(super) fn listed_ports(ports: Option<&[PortSummary]>) -> Vec<PublishedPort> {
    let port = |port: &PortSummary| PublishedPort {
        container: port.private_port,
        protocol: port.typ.map(|it| it.to_string()).unwrap_or_default(),
        address: port.ip.clone().unwrap_or_default(),
        host: port.public_port,
    };
    normalize(ports.into_iter().flatten().map(port).collect())
}

/// Returns the ports of an inspection, in the same form as [`listed_ports`].
pub(super) fn inspected_ports(map: Option<&PortMap>) -> Vec<PublishedPort> {
    let mut ports = Vec::new();
    for (name, bindings) in map.into_iter().flatten() {
        let Some((Ok(container), protocol)) = name.split_once('/').map(|(n, p)| (n.parse(), p))
        else {
            continue;
        };
        let exposed =
            PublishedPort { container, protocol: protocol.to_owned(), ..Default::default() };
        ports.extend(bindings.iter().flatten().map(|binding| PublishedPort {
            address: binding.host_ip.clone().unwrap_or_default(),
            host: binding.host_port.as_ref().and_then(|port| port.parse().ok()),
            ..exposed.clone()
        }));
        if bindings.as_ref().is_none_or(Vec::is_empty) {
            ports.push(exposed);
        }
    }
    normalize(ports)
}

/// Sorts ports, with published ports first. The engine's order is random, and every difference
/// causes a status write. Also merges the IPv4 and IPv6 entries of a port bound to all addresses.
fn normalize(mut ports: Vec<PublishedPort>) -> Vec<PublishedPort> {
    let on_ipv4 = ports.iter().filter(|it| it.address == "0.0.0.0");
    let on_ipv4: std::collections::BTreeSet<_> =
        on_ipv4.map(|it| (it.container, it.protocol.clone())).collect();
    ports
        .retain(|it| it.address != "::" || !on_ipv4.contains(&(it.container, it.protocol.clone())));
    for port in ports.iter_mut().filter(|it| matches!(it.address.as_str(), "0.0.0.0" | "::")) {
        port.address.clear();
    }
    ports.sort_by_key(|it| {
        (it.host.is_none(), it.container, it.protocol.clone(), it.host, it.address.clone())
    });
    ports
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_list_and_an_inspection_give_the_same_ports() {
        let listed: Vec<PortSummary> = from_value(json!([
            {"PrivatePort": 53, "Type": "udp"},
            {"PrivatePort": 80, "Type": "tcp", "IP": "::", "PublicPort": 32769},
            {"PrivatePort": 80, "Type": "tcp", "IP": "0.0.0.0", "PublicPort": 32768},
        ]))
        .unwrap();
        let bindings = json!([{"HostIp": "0.0.0.0", "HostPort": "32768"}, {"HostIp": "::", "HostPort": "32769"}]);
        let inspected: PortMap = from_value(json!({"53/udp": null, "80/tcp": bindings})).unwrap();
        let expected = json!([
            {"container": 80, "protocol": "tcp", "host": 32768},
            {"container": 53, "protocol": "udp"},
        ]);
        assert_eq!(json!(listed_ports(Some(&listed))), expected);
        assert_eq!(json!(inspected_ports(Some(&inspected))), expected);
    }
}
