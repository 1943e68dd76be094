//! The published and exposed ports of a service.

use std::collections::BTreeSet;

use smr_model::{MAX_INGRESS_PORTS, spec::HOST_BINDING_OPTION};

use super::{Converter, checks::explicit_replicas, unsupported::is_ignored};
use crate::{
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    port::{Port, parse_range},
    service::Service,
};

impl<'p> Converter<'p> {
    /// Converts `ports` and `expose`. `more` are the ports from `x-ports`.
    pub(super) fn ports(
        &mut self,
        name: &str,
        service: &Located<Service>,
        more: &[Located<Port>],
        spec: &mut Map,
    ) {
        let mut items: Vec<(Yaml, Option<SourceLocation>)> = Vec::new();
        let ports = self.effective_ports(service, more);
        let ports: Vec<_> = ports.iter().collect();
        let is_ingress = |port: &&&Located<Port>| port.written_mode() == "ingress";
        let ingress_count = ports.iter().filter(is_ingress).count();

        let mut rest = ports.as_slice();
        while let [first, others @ ..] = rest {
            let more = others
                .iter()
                .zip(1..)
                .take_while(|(port, offset)| is_at_offset(first, port, *offset));
            let more = more.count();
            rest = &others[more..];
            let more = more as i64;

            let range = |start: i64| match more {
                0 => start.to_string(),
                more => format!("{start}-{}", start + more),
            };
            let mut container = range(first.container());
            if first.transport() != "tcp" {
                container = format!("{container}/{}", first.transport());
            }

            let mut map = Map::default().with("container", container);
            let host = first.host();
            if !host.is_empty() {
                let host = host.parse().map_or_else(|_| host.to_owned(), range);
                let address = first.address();
                map = map.with(
                    "host",
                    match (address.is_empty(), address.contains(':')) {
                        (true, _) => host,
                        (_, true) => format!("[{address}]:{host}"),
                        _ => format!("{address}:{host}"),
                    },
                );
                if let Some(mode) = self.port_mode(name, service, first, ingress_count) {
                    map = map.with("mode", mode);
                }
            }
            if host.is_empty() {
                let port = first.container();
                let message = format!("port {port} is not published on the host");
                let hint = format!("use `{port}:{port}` to reach it from outside the cluster");
                self.note(name, "ports", &first.location, &message, &hint);
            }
            items.push((map.into(), Some(first.location.clone())));
        }

        let published: BTreeSet<String> =
            ports.iter().map(|it| it.container().to_string()).collect();
        for port in service.expose.iter().flat_map(|it| &it.0) {
            if !published.contains(&port.value) {
                let map = Map::default().with("container", port.as_str());
                items.push((map.into(), Some(port.location.clone())));
            }
        }

        let location = service.ports.as_ref().map(|it| &it.location);
        let location = location.or(service.expose.as_ref().map(|it| &it.location));
        let location = location.or(more.first().map(|it| &it.location));
        if let Some(location) = location.filter(|_| !items.is_empty()) {
            spec.put("ports", items, location);
        }
    }

    /// Returns the ports with the address that their network gives them, and with the host ports
    /// that the replicas use of a range.
    fn effective_ports(
        &mut self,
        service: &Located<Service>,
        more: &[Located<Port>],
    ) -> Vec<Located<Port>> {
        let default_address = self.default_host_address(service);
        let replicas = explicit_replicas(service).map_or(1, |it| it.0.max(1)) as usize;
        // Replicas that share a volume run on one node, whose engine gives each its own port.
        let mut mounts = service.volumes.iter().flat_map(|it| &it.0);
        let is_on_one_node = mounts.any(|mount| mount.kind() != "tmpfs" && !mount.is_read_only());

        let mut ports = Vec::new();
        for written in service.ports.iter().flat_map(|it| &it.0).chain(more) {
            let mut port = written.clone();
            if port.address().is_empty() {
                port.value.host_ip = default_address.map(|it| written.with(it.to_owned()));
            }

            let range = parse_range(port.host()).ok().filter(|(first, last)| first < last);
            let is_left_to_engine = replicas > 1
                && (is_on_one_node
                    || port.written_mode() == "host"
                    || ingress_obstacle(service, &port, replicas).is_some());
            let Some((first, last)) = range.filter(|_| !is_left_to_engine) else {
                ports.push(port);
                continue;
            };

            for host in (first..=last).take(replicas) {
                if !self.report.charge(&written.location, size_of::<Located<Port>>()) {
                    return ports;
                }
                port.value.published = Some(written.with(host.to_string()));
                ports.push(port.clone());
            }
        }
        ports
    }

    /// Returns the address that one of the service's networks sets for ports without one. Docker
    /// takes that of the network with the default route; a loopback address is the safe choice.
    fn default_host_address(&self, service: &Service) -> Option<&'p str> {
        let keys = service.networks.iter().flat_map(|it| it.names());
        let networks = keys.filter_map(|key| self.project.networks.get(key));
        let networks = networks.filter(|it| !is_ignored(it.x_smr.as_ref(), HOST_BINDING_OPTION));

        let options = networks.flat_map(|it| &it.driver_opts).flat_map(|it| it.0.with_values());
        let addresses = options.filter(|it| it.0 == HOST_BINDING_OPTION).map(|it| it.1.value);
        addresses
            .filter(|it| !matches!(*it, "" | "0.0.0.0"))
            .min_by_key(|it| !it.starts_with("127."))
    }

    /// Returns the mode of a port that has a host port. `docker compose config` writes
    /// `mode: ingress` on every port, so an unsupported `ingress` falls back to `host` instead of
    /// failing.
    fn port_mode(
        &mut self,
        name: &str,
        service: &Service,
        port: &Located<Port>,
        ingress_count: usize,
    ) -> Option<&'static str> {
        let of_range =
            port.host().contains('-').then_some("each replica gets one port of the range");
        match (port.written_mode(), of_range.or(ingress_obstacle(service, port, ingress_count))) {
            // Let the node decide: it knows the cluster's state and whether the object exists.
            ("", None) => Some("auto"),
            ("", Some(_)) => None,
            ("host", _) => Some("host"),
            ("ingress", None) => Some("ingress"),
            ("ingress", Some(why)) => {
                let message =
                    format!("is published only on the node of each replica, because {why}");
                self.note(name, "ports", &port.location, &message, "write `mode: host`");
                Some("host")
            }
            (other, _) => {
                let message = format!("mode `{other}` is unknown and has no effect");
                self.warning(name, "ports", &port.location, &message, "write `ingress` or `host`");
                None
            }
        }
    }
}

/// Returns why a port cannot be published on every node. `count` is the number of the service's
/// ingress ports.
fn ingress_obstacle(service: &Service, port: &Port, count: usize) -> Option<&'static str> {
    let has_no_address = |mode: &str| matches!(mode, "host" | "none") || mode.contains(':');
    if !port.address().is_empty() {
        Some("it has a host address")
    } else if port.transport() == "sctp" {
        Some("`ingress` supports only tcp and udp")
    } else if service.network_mode.as_ref().is_some_and(|mode| has_no_address(mode)) {
        Some("the service has no network of its own")
    } else if count > MAX_INGRESS_PORTS {
        Some("`ingress` supports at most 256 ports per service")
    } else {
        None
    }
}

/// Returns whether `port` is at offset `offset` in the range that starts with `first`.
fn is_at_offset(first: &Located<Port>, port: &Located<Port>, offset: i64) -> bool {
    let number = |port: &Port| port.host().parse::<i64>().ok();
    let published = match (number(first), number(port)) {
        (Some(first_host), Some(other)) => other == first_host + offset,
        (None, None) => first.host().is_empty() && port.host().is_empty(),
        _ => false,
    };
    let same_line =
        (first.location.line, first.location.column) == (port.location.line, port.location.column);
    // All entries of `x-ports` share one location, so compare their other fields too.
    let is_alike = (first.address(), first.transport(), first.written_mode())
        == (port.address(), port.transport(), port.written_mode());
    same_line && is_alike && published && port.container() == first.container() + offset
}
