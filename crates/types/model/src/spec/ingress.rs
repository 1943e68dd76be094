//! How clients outside the cluster reach a `containers` object: published ports and HTTP routes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ObjectNameRef;
use crate::quantity::{Bytes, GoDuration};

/// A port of the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Port {
    /// Port in the container, `80` or `53/udp`.
    pub container: String,
    /// Host port to publish on, `8080` or `127.0.0.1:8080`; not published when empty. A single
    /// container port gets the first free port of a range such as `8000-8010`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// Where the port is published. `host` (default): on the node of each replica. `ingress`: on
    /// every node, which forwards connections to ready replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<PortMode>,
    /// `client` sends all connections from one address to the same replica. Requires `mode: ingress`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<PortAffinity>,
    /// Addresses or networks that may connect, such as `10.0.0.0/8`; all when empty. Requires
    /// `mode: ingress`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// Sends a PROXY protocol header, `v1` or `v2`, at the start of each TCP connection. Requires
    /// `mode: ingress`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
}

impl Port {
    /// Returns whether the port is published on every node.
    pub fn is_ingress(&self) -> bool {
        self.mode == Some(PortMode::Ingress)
    }

    /// Returns the container's port or range without the protocol, if that is TCP.
    pub(crate) fn tcp_numbers(&self) -> Option<&str> {
        match self.container.split_once('/') {
            Some((numbers, protocol)) => protocol.eq_ignore_ascii_case("tcp").then_some(numbers),
            None => Some(&self.container),
        }
    }
}

/// Where a port is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PortMode {
    /// On the node of each replica, by Docker.
    Host,
    /// On every node.
    Ingress,
    /// `ingress` for a new object where that is possible and useful, otherwise `host`; an existing
    /// object keeps its mode. Set for Compose ports without a `mode`, and resolved on apply.
    Auto,
}

/// Which connections go to the same replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PortAffinity {
    /// Those from one client address.
    Client,
}

/// A version of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    /// The text header.
    V1,
    /// The binary header.
    V2,
}

/// A host name that every node serves over HTTPS and forwards to this object's ready replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Route {
    /// Host name, such as `shop.example.com` or `*.example.com`.
    pub host: String,
    /// Path prefix, such as `/api`; all paths when empty. The longest matching prefix wins.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Port in the container. Defaults to the only TCP port in `ports`, or to 80 if there is none
    /// (443 with `protocol: https`).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub port: String,
    /// Removes `path` from the request before forwarding it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip_path: bool,
    /// Redirects a request for exactly `path` to `path` with a final slash, so that relative links work.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub add_slash: bool,
    /// How long to wait for the response to begin; 60s when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
    /// Maximum size of a request body; unlimited when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_body: Option<Bytes>,
    /// `h2c` uses HTTP/2 for all requests to the container. By default, only gRPC requests do.
    /// `https` uses TLS. The certificate of a `target` is verified, and that of a container is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<RouteProtocol>,
    /// `false` accepts any certificate from a `target` with `protocol: https`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<bool>,
    /// The CA of a `target` with `protocol: https`, or its self-signed certificate, in PEM. The public
    /// CAs and those of the node are trusted when absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_certificate: String,
    /// Keeps a browser on the same replica, with a cookie.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
    /// Where the certificate comes from. `acme`: a public authority. `internal`: the cluster's own
    /// authority. `off`: none, plain HTTP only. Defaults to `internal` for names that are not
    /// public, such as `*.test`, and to `acme` for all others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<RouteTls>,
    /// A `certkey` object with your own certificate, used instead of an issued one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<ObjectNameRef>,
    /// An `httpauth` object with the user name and password that visitors must enter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<ObjectNameRef>,
    /// Asks a server, such as oauth2-proxy, whether to admit each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    /// Addresses or networks that may send requests, such as `10.0.0.0/8`; all when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// Headers to set in responses. An empty value removes the header.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Compresses text responses with gzip.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compress: bool,
    /// `false` reports no problem when its requests fail or its port closes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alerts: Option<bool>,
    /// Redirects all requests to this host name or URL instead of forwarding them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub redirect: String,
    /// Forwards requests to this `HOST:PORT` outside the cluster instead of to the replicas.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
}

/// A server that decides about the requests of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ForwardAuth {
    /// Its URL, which a route of this cluster must serve.
    pub url: String,
    /// Headers to copy from its answer to the request. Visitors cannot send them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}

/// The protocol between the proxy and a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RouteProtocol {
    /// HTTP/2 without TLS.
    H2c,
    /// HTTP/1.1 over TLS, and HTTP/2 for gRPC.
    Https,
}

/// The source of a route's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RouteTls {
    /// A public authority, through ACME.
    Acme,
    /// The cluster's own authority.
    Internal,
    /// No certificate: plain HTTP only.
    Off,
}

/// Top-level domains and suffixes for which no public authority issues certificates.
const PRIVATE_SUFFIXES: [&str; 8] =
    ["localhost", "test", "internal", "local", "home.arpa", "lan", "example", "invalid"];

impl Route {
    /// Returns the container port that requests go to, or `None` if `port` is invalid or `ports`
    /// has several candidates.
    pub fn container_port(&self, ports: &[Port]) -> Option<u16> {
        if !self.port.is_empty() {
            return self.port.parse().ok().filter(|port| *port != 0);
        }
        let tcp = ports.iter().filter_map(Port::tcp_numbers);
        let candidates: std::collections::BTreeSet<&str> = tcp.collect();
        match (candidates.first(), candidates.len()) {
            (None, _) if self.protocol == Some(RouteProtocol::Https) => Some(443),
            (None, _) => Some(80),
            (Some(only), 1) => only.parse().ok(),
            _ => None,
        }
    }

    /// Returns `tls`, or its default for this host name. An own `certificate` takes precedence.
    pub fn effective_tls(&self) -> RouteTls {
        let host = self.host.as_str();
        let has_suffix = |suffix: &&str| {
            host.strip_suffix(*suffix).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        let is_private = !host.contains('.')
            || host.parse::<std::net::IpAddr>().is_ok()
            || PRIVATE_SUFFIXES.iter().any(has_suffix);
        self.tls.unwrap_or(if is_private { RouteTls::Internal } else { RouteTls::Acme })
    }
}
