//! Rules about HTTP routes that apply both within one definition and across a cluster.

use std::{collections::BTreeMap, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ports::port_ranges,
    run::Protocol,
    spec::{ContainersSpec, Port, Route, RouteProtocol},
};

/// The TCP ports on which every node serves routes.
pub const HTTP_PORTS: [u16; 2] = [80, 443];

/// How clients outside the cluster may reach the replicas of one release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Exposure {
    /// The ports with `mode: ingress`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Port>,
    /// The routes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::stored_routes::deserialize")]
    pub routes: Vec<Route>,
}

impl Exposure {
    /// Returns the ingress ports and routes of a definition, or `None` if it has neither.
    pub fn from_spec(spec: &ContainersSpec) -> Option<Self> {
        let ports = spec.ports.iter().filter(|port| port.is_ingress()).cloned().collect();
        Some(Self { ports, routes: spec.routes.clone() }).filter(|it| *it != Self::default())
    }
}

impl Route {
    /// Returns host and path, as in `shop.example.com/api`. It identifies the route in the cluster.
    pub fn key(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    /// Returns whether it is a problem if its requests fail or its port closes.
    pub fn is_monitored(&self) -> bool {
        self.alerts != Some(false)
    }

    /// Returns whether requests go to the object's replicas, rather than to `redirect` or `target`.
    pub fn uses_replicas(&self) -> bool {
        self.redirect.is_empty() && self.target.is_empty()
    }

    pub(crate) fn has_https_target(&self) -> bool {
        !self.target.is_empty() && self.protocol == Some(RouteProtocol::Https)
    }

    /// Returns whether the certificate of its `target` is verified. The parser writes the default into
    /// each new route, so one without `verify` is from a version that verified nothing.
    pub fn verifies_target(&self) -> bool {
        self.has_https_target() && self.verify == Some(true)
    }

    /// Returns whether two routes agree on the certificate. Routes of one host must agree, because
    /// the TLS handshake comes before the path is known.
    pub fn has_same_certificate(&self, other: &Self) -> bool {
        self.certificate == other.certificate && self.effective_tls() == other.effective_tls()
    }

    /// Returns whether the route would serve a request for this host and path.
    pub fn matches(&self, host: &str, path: &str) -> bool {
        let is_host = match self.host.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
            None => self.host == host,
        };
        let rest = path.strip_prefix(&self.path);
        is_host && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Returns the route that serves a host and path.
pub fn best_route<'r>(
    routes: impl IntoIterator<Item = &'r Route>,
    host: &str,
    path: &str,
) -> Option<&'r Route> {
    let matching = routes.into_iter().filter(|it| it.matches(host, path));
    matching.max_by_key(|it| (!it.host.starts_with('*'), it.path.len()))
}

/// The parts of a route's `redirect`.
pub(crate) struct Redirect<'a> {
    /// `http` or `https` if valid; `None` for a bare host name.
    pub(crate) scheme: Option<&'a str>,
    /// The host, with its port if there is one.
    pub(crate) authority: &'a str,
    /// Path, query and fragment.
    pub(crate) rest: &'a str,
}

impl<'a> Redirect<'a> {
    pub(crate) fn split(text: &'a str) -> Self {
        let (scheme, text) = text.split_once("://").map_or((None, text), |(a, b)| (Some(a), b));
        let (authority, rest) = text.split_at(text.find(['/', '?', '#']).unwrap_or(text.len()));
        Self { scheme, authority, rest }
    }
}

/// Returns whether a client that follows the redirect of `start` through `routes` comes back to it.
pub fn is_redirect_loop(start: &Route, routes: &[&Route]) -> bool {
    // Browsers give up after about as many redirects.
    const MAX_HOPS: usize = 20;
    let (mut route, mut path) = (start, start.path.as_str());
    for _ in 0..MAX_HOPS {
        if route.redirect.is_empty() {
            return false;
        }
        let to = Redirect::split(&route.redirect);
        let host = to.authority.to_ascii_lowercase();
        let host = host.strip_suffix(":443").or(host.strip_suffix(":80")).unwrap_or(&host);
        if !to.rest.is_empty() {
            path = to.rest.split(['?', '#']).next().unwrap_or_default();
        }
        match best_route(routes.iter().copied(), host, path) {
            Some(next) if next == start => return true,
            Some(next) => route = next,
            None => return false,
        }
    }
    false
}

/// Returns whether a route's `target` may have this address. Loopback and link-local addresses
/// would expose the node's own services and a cloud's metadata service to visitors.
pub fn is_allowed_target(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => {
            let is_this_network = it.octets()[0] == 0;
            let is_group = it.is_multicast() || it.is_broadcast();
            !(it.is_loopback() || it.is_link_local() || is_this_network || is_group)
        }
        IpAddr::V6(it) => {
            let is_local = it.is_loopback() || it.is_unicast_link_local();
            !(is_local || it.is_unspecified() || it.is_multicast())
        }
    }
}

/// Returns the container port of each route that leads to the replicas, by [`Route::key`].
pub fn route_ports(spec: &ContainersSpec) -> BTreeMap<String, u16> {
    let routes = spec.routes.iter().filter(|route| route.uses_replicas());
    routes.filter_map(|route| Some((route.key(), route.container_port(&spec.ports)?))).collect()
}

impl ContainersSpec {
    /// Returns the first of [`HTTP_PORTS`] that the replicas occupy on a node, in any mode or with
    /// the host's network.
    pub fn occupied_http_port(&self) -> Option<u16> {
        let is_host = self.network_mode == "host";
        let tcp = port_ranges(&self.ports).filter(|(_, it)| it.protocol == Protocol::Tcp);
        tcp.filter_map(|(_, it)| if is_host { Some(it.container) } else { it.fixed_host() })
            .find_map(|used| HTTP_PORTS.into_iter().find(|port| used.contains(port)))
    }
}
