//! Validation of the ports of `containers`.

use std::{collections::BTreeMap, slice};

use super::Problems;
use crate::{
    ports::{MAX_INGRESS_PORTS, allowed_network, expand, ports, published_ports},
    run::Protocol,
    spec::{ContainersSpec, Port, PortMode},
};

/// Maximum number of entries in a port's `allow`.
const MAX_ALLOWED_NETWORKS: usize = 64;

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if let Err(found) = ports(spec) {
        for problem in found {
            problems.error(format!("{root}.{}", problem.path), problem.message, &problem.hint);
        }
    }
    collisions(spec, root, problems);
    let mut count = 0;
    for (index, port) in spec.ports.iter().enumerate() {
        let at = format!("{root}.ports[{index}]");
        if port.is_ingress() {
            count += ingress(port, spec, &at, problems);
        } else {
            ingress_options(port, &at, problems);
        }
    }
    if count > MAX_INGRESS_PORTS {
        let message = format!("too many ports with `mode: ingress`: {count}");
        let hint = "allowed: 256 per object; use `mode: host` for large ranges";
        problems.error(format!("{root}.ports"), message, hint);
    }
}

fn collisions(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let mut bound: BTreeMap<(Protocol, u16), Vec<(String, usize)>> = BTreeMap::new();
    let mut fixed = None;
    for (index, port) in spec.ports.iter().enumerate() {
        let mut collided = false;
        for binding in published_ports(slice::from_ref(port)) {
            let Some(host) = binding.host else { continue };
            if matches!(port.mode, None | Some(PortMode::Host)) {
                fixed = fixed.or(Some((index, host)));
            }
            let covers = |wildcard: &str, ip: &str| match wildcard {
                "0.0.0.0" | "::" => wildcard.contains(':') == ip.contains(':'),
                address => address.is_empty(),
            };
            let others = bound.entry((binding.protocol, host)).or_default();
            let ip = &binding.host_ip;
            let other = others.iter().find(|(other, i)| {
                *i != index && (other == ip || covers(other, ip) || covers(ip, other))
            });
            if let (Some((_, other)), false) = (other, collided) {
                collided = true;
                let message = format!("host port {host} is already used by `ports[{other}]`");
                problems.error(format!("{root}.ports[{index}].host"), message, "");
            }
            others.push((ip.clone(), index));
        }
    }
    if let (Some((index, host)), true) = (fixed, spec.replica_count() > 1) {
        problems.warning(
            format!("{root}.ports[{index}].host"),
            format!(
                "only one of {} replicas per node can have host port {host}",
                spec.replica_count()
            ),
            "set `mode: ingress`, omit `host`, or run each replica on a different node",
        );
    }
    if spec.network_mode == "host" && fixed.is_some() {
        let message = "has no effect with `network_mode: host`";
        problems.warning(format!("{root}.ports"), message, "");
    }
}

/// Rejects the options of ingress ports on a port that Docker publishes, or that is not published.
fn ingress_options(port: &Port, at: &str, problems: &mut Problems) {
    let options = [
        ("affinity", port.affinity.is_some()),
        ("allow", !port.allow.is_empty()),
        ("proxyProtocol", port.proxy_protocol.is_some()),
    ];
    for (field, _) in options.into_iter().filter(|(_, is_set)| *is_set) {
        problems.error(format!("{at}.{field}"), "requires `mode: ingress`", "");
    }
}

/// Validates an ingress port and returns the number of ports in its range.
fn ingress(port: &Port, spec: &ContainersSpec, at: &str, problems: &mut Problems) -> usize {
    if !spec.has_addresses() {
        let message =
            format!("`ingress` cannot be combined with `network_mode: {}`", spec.network_mode);
        problems.error(format!("{at}.mode"), message, "remove one of the two");
    }
    if port.allow.len() > MAX_ALLOWED_NETWORKS {
        let message = format!("too many entries: {}", port.allow.len());
        problems.error(format!("{at}.allow"), message, "allowed: 64 per port");
    }
    for (index, text) in port.allow.iter().enumerate().take(MAX_ALLOWED_NETWORKS) {
        if allowed_network(text).is_none() {
            let message = format!("`{text}` is not an IP address or network");
            let hint = "allowed: `203.0.113.9`, `10.0.0.0/8`, `2001:db8::/32`";
            problems.error(format!("{at}.allow[{index}]"), message, hint);
        }
    }
    let bindings = expand(port).unwrap_or_default();
    let Some(first) = bindings.first() else { return 0 };
    if first.host.is_none_or(|host| host == 0) {
        let message = "`mode: ingress` requires a fixed host port";
        problems.error(format!("{at}.host"), message, "write a number, as in `host: \"8080\"`");
    } else if !first.host_ip.is_empty() {
        let message = format!("`mode: ingress` cannot listen on `{}` only", first.host_ip);
        let hint = "remove the address and restrict clients with `allow`, or use `mode: host`";
        problems.error(format!("{at}.host"), message, hint);
    }
    if first.protocol == Protocol::Sctp {
        let message = "`mode: ingress` supports only tcp and udp";
        problems.error(format!("{at}.container"), message, "use `mode: host`");
    } else if first.protocol != Protocol::Tcp && port.proxy_protocol.is_some() {
        problems.error(format!("{at}.proxyProtocol"), "requires a TCP port", "");
    }
    bindings.len()
}
