//! The published and exposed ports of a service.

use std::collections::BTreeSet;

use smr_model::MAX_INGRESS_PORTS;

use super::Converter;
use crate::{
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    port::Port,
    service::Service,
};

impl Converter<'_> {
    /// Converts `ports` and `expose`. `more` are the ports from `x-ports`.
    pub(super) fn ports(
        &mut self,
        name: &str,
        service: &Located<Service>,
        more: &[Located<Port>],
        spec: &mut Map,
    ) {
        let mut items: Vec<(Yaml, Option<SourceLocation>)> = Vec::new();
        let ports = service.ports.iter().flat_map(|it| &it.0).chain(more).collect::<Vec<_>>();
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
            let (host, is_host_range) = match first.host().split_once('-') {
                Some((host, _)) => (host, true),
                None => (first.host(), false),
            };
            if let Ok(host) = host.parse::<i64>() {
                let host = range(host);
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
            if is_host_range {
                let message = format!("only the first port of `{}` is used", first.host());
                self.warning(
                    name,
                    "ports",
                    &first.location,
                    &message,
                    "specify a single host port",
                );
            } else if host.is_empty() {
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
        match (port.written_mode(), ingress_obstacle(service, port, ingress_count)) {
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
