//! Routes, as the caller describes them.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use ipnet::IpNet;

/// Says where the requests for a host name and path prefix go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// A host name, an IP address, or `*.` and a domain. The wildcard stands for one label.
    pub host: String,
    /// A prefix of whole path segments, such as `/api`; all paths when empty.
    pub path: String,
    /// Removes `path` before forwarding, and sends it as `X-Forwarded-Prefix`.
    pub strip_path: bool,
    /// Redirects a request for exactly `path` to `path` with a final slash.
    pub add_slash: bool,
    /// How long to wait for the response to begin, counted from the last byte of the request; 60
    /// seconds when absent, but unlimited for gRPC.
    pub timeout: Option<Duration>,
    /// The maximum size of a request body in bytes; unlimited when absent.
    pub max_body: Option<u64>,
    /// How the proxy talks to the target.
    pub protocol: BackendProtocol,
    /// Who must vouch for a [`Target::External`] with HTTPS. Any certificate is accepted when absent.
    pub target_cas: Option<TargetCas>,
    /// Keeps a browser on the same replica, with a cookie.
    pub is_sticky: bool,
    /// `true` serves HTTPS and redirects plain HTTP to it. `false` serves only plain HTTP.
    pub tls: bool,
    /// The credentials that visitors must send. They are not forwarded.
    pub auth: Option<BasicAuth>,
    /// The server that must admit each request.
    pub forward_auth: Option<ForwardAuth>,
    /// The visitors that may send requests; all when absent.
    pub allow: Option<Vec<IpNet>>,
    /// Headers for the target's responses. An empty value removes the header.
    pub headers: BTreeMap<String, String>,
    /// Compresses text with gzip.
    pub compress: bool,
    /// The object that owns the route, such as `containers/shop/web`.
    pub object: String,
    /// Where requests go.
    pub target: Target,
}

impl Route {
    /// Returns an HTTPS route for all paths of `host`, without options.
    pub fn new(host: impl Into<String>, object: impl Into<String>, target: Target) -> Self {
        Self {
            host: host.into(),
            path: String::new(),
            strip_path: false,
            add_slash: false,
            timeout: None,
            max_body: None,
            protocol: BackendProtocol::Http,
            target_cas: None,
            is_sticky: false,
            tls: true,
            auth: None,
            forward_auth: None,
            allow: None,
            headers: BTreeMap::new(),
            compress: false,
            object: object.into(),
            target,
        }
    }
}

/// The protocol between the proxy and a backend. gRPC always uses HTTP/2, and upgrades never do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendProtocol {
    /// HTTP/1.1 without TLS.
    Http,
    /// HTTP/2 without TLS.
    H2c,
    /// HTTP/1.1 over TLS.
    Https,
}

/// The CAs that may sign the certificate of a target.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TargetCas {
    /// The public ones, and those of the system.
    Public,
    /// Only these. The target may also show one of them as its own certificate.
    Pem(String),
}

/// Where the requests of a route go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// To one of the ready replicas. While there is none, requests wait.
    Replicas(Vec<Backend>),
    /// Nowhere: clients are redirected to this host name or URL. The path and query of the request
    /// are appended. A URL with a path of its own gets only the query, unless it has one too.
    Redirect(String),
    /// To this `HOST:PORT`. A name is resolved for each connection, and its
    /// loopback and link-local addresses are ignored. The caller validates a literal address.
    External(String),
    /// Nowhere: clients get status 503, and the operator this reason.
    Unavailable(String),
    /// Nowhere: clients get status 503 with this message.
    Maintenance(String),
}

/// A ready replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Backend {
    /// Where this node reaches the replica.
    pub address: SocketAddr,
    /// The replica's name, for sticky cookies, affinity and the access log. It is the same on every
    /// node.
    pub id: String,
}

/// A server that decides about requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardAuth {
    /// Its URL.
    pub url: String,
    /// The path of the route, on the URL's host, that may answer. Without one, nobody is admitted.
    pub route_path: Option<String>,
    /// The headers that only this server may set. They are removed on all routes of the object.
    pub headers: Vec<String>,
}

/// Credentials for HTTP basic authentication.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BasicAuth {
    /// The user name; nobody when empty.
    pub user: String,
    /// The password.
    pub password: String,
    /// Further users, each with a hash as in an htpasswd file. The caller limits the cost of bcrypt.
    pub hashes: Vec<(String, String)>,
}

impl fmt::Debug for BasicAuth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BasicAuth").finish_non_exhaustive()
    }
}
