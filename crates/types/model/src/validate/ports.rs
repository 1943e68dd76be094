//! Validation of the ports of `containers`.

use std::collections::BTreeMap;

use super::Problems;
use crate::{
    ports::{MAX_INGRESS_PORTS, allowed_network, invalid_ports, parse_port},
    run::Protocol,
    spec::{ContainersSpec, Port, PortMode},
};

/// Maximum number of entries in a port's `allow`.
const MAX_ALLOWED_NETWORKS: usize = 64;

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for problem in invalid_ports(&spec.ports) {
        problems.error(format!("{root}.{}", problem.path), problem.message, &problem.hint);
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

/// Reports entries that bind the same host port, in one sweep over the sorted ranges.
fn collisions(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    /// The groups of all entries of an address family, and of those on its wildcard address.
    const ANY: &str = "any";
    const WILDCARD: &str = "";
    let ranges = spec.ports.iter().enumerate().filter_map(|(index, port)| {
        let range = parse_port(port).ok()?;
        let (first, last) = range.fixed_host()?.into_inner();
        Some((first, index, last, range))
    });
    let mut ranges: Vec<_> = ranges.collect();
    let is_on_host = |index: usize| matches!(spec.ports[index].mode, None | Some(PortMode::Host));
    let fixed = ranges.iter().map(|it| (it.1, it.0)).find(|(index, _)| is_on_host(*index));
    ranges.sort_by_key(|(first, ..)| *first);
    // For each group of addresses, the last port and the index of the entry that reaches furthest.
    let mut furthest: BTreeMap<(Protocol, bool, &str), (u16, usize)> = BTreeMap::new();
    let mut collided = BTreeMap::new();
    for &(first, index, last, ref range) in &ranges {
        let ip = range.host_ip.as_str();
        let own = if matches!(ip, "0.0.0.0" | "::") { WILDCARD } else { ip };
        for is_v6 in [false, true].into_iter().filter(|it| ip.is_empty() || *it == ip.contains(':'))
        {
            for group in [own, if own == WILDCARD { ANY } else { WILDCARD }] {
                let other = furthest.get(&(range.protocol, is_v6, group));
                if let Some(&(_, other)) = other.filter(|(end, _)| *end >= first) {
                    collided.entry(index.max(other)).or_insert((first, index.min(other)));
                }
            }
            for group in [own, ANY] {
                let entry = furthest.entry((range.protocol, is_v6, group)).or_default();
                *entry = if last > entry.0 { (last, index) } else { *entry };
            }
        }
    }
    for (index, (host, other)) in collided {
        let message = format!("host port {host} is already used by `ports[{other}]`");
        problems.error(format!("{root}.ports[{index}].host"), message, "");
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

/// Validates the `allow` of a port or route.
pub(super) fn allow(entries: &[String], at: &str, problems: &mut Problems) {
    if entries.len() > MAX_ALLOWED_NETWORKS {
        let message = format!("too many entries: {}", entries.len());
        problems.error(format!("{at}.allow"), message, "allowed: 64");
    }
    for (index, text) in entries.iter().enumerate().take(MAX_ALLOWED_NETWORKS) {
        if allowed_network(text).is_none() {
            let message = format!("`{text}` is not an IP address or network");
            let hint = "allowed: `203.0.113.9`, `10.0.0.0/8`, `2001:db8::/32`";
            problems.error(format!("{at}.allow[{index}]"), message, hint);
        }
    }
}

/// Validates an ingress port and returns the number of ports in its range.
fn ingress(port: &Port, spec: &ContainersSpec, at: &str, problems: &mut Problems) -> usize {
    if !spec.has_addresses() {
        let message =
            format!("`ingress` cannot be combined with `network_mode: {}`", spec.network_mode);
        problems.error(format!("{at}.mode"), message, "remove one of the two");
    }
    allow(&port.allow, at, problems);
    let Ok(range) = parse_port(port) else { return 0 };
    let count = range.container.len();
    let Some(first) = range.bindings().next() else { return 0 };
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
    count
}
