//! Settings of the proxy that apply to all routes.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use rustix::process::{Resource, getrlimit};

/// Settings of a [`Proxy`](crate::Proxy).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Proxies in front of this one. Their `X-Forwarded-*` headers are kept, they may use the
    /// PROXY protocol, and the limits per client do not apply to them.
    pub trusted: Vec<IpNet>,
    /// Whether and how requests are logged.
    pub access_log: AccessLog,
    /// The port that redirects to HTTPS name.
    pub https_port: u16,
    /// Whether requests go to the nearest replicas, unless those fail or are busy.
    pub prefers_near: bool,
    /// Limits of size, count and time.
    pub limits: Limits,
}

impl Options {
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(&address))
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            trusted: Vec::new(),
            access_log: AccessLog::Off,
            https_port: 443,
            prefers_near: false,
            limits: Limits::default(),
        }
    }
}

/// The format of the access log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccessLog {
    /// Requests are not logged.
    #[default]
    Off,
    /// The message of each event is a line of text.
    Text,
    /// The message of each event is a JSON object.
    Json,
}

/// Limits of size, count and time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Open client connections, and separately requests in flight. The default leaves at least half
    /// of the process's file descriptors to the rest of the node.
    pub max_connections: usize,
    /// The same for one IPv4 address or IPv6 /64.
    pub max_connections_per_client: usize,
    /// The size of a request's headers.
    pub max_header_bytes: usize,
    /// The time for a TLS handshake, and for a request's headers.
    pub header_timeout: Duration,
    /// How long a client connection stays open without a request.
    pub idle_timeout: Duration,
    /// The same for a trusted proxy.
    pub trusted_idle_timeout: Duration,
    /// How long a client may accept none of the response data that waits for it.
    pub send_timeout: Duration,
    /// The time to connect to a backend before another one is tried.
    pub connect_timeout: Duration,
    /// How long a request waits for a backend that accepts connections.
    pub backend_wait: Duration,
    /// How long the request for an unknown ACME challenge waits for it to be set.
    pub challenge_wait: Duration,
    /// How long open requests may continue after shutdown begins.
    pub shutdown_grace: Duration,
    /// How long a stopping node waits for load balancers to take it out of rotation.
    pub balancer_wait: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        // Each connection needs a second descriptor for its backend.
        let max_connections = (descriptor_limit() / 4).min(65_536);
        Self {
            max_connections,
            max_connections_per_client: max_connections / 4,
            max_header_bytes: 64 * 1024,
            header_timeout: Duration::from_secs(10),
            // Longer than the 60 seconds of common load balancers, so that they close first.
            idle_timeout: Duration::from_secs(75),
            // Google's load balancer keeps idle connections for 600 seconds.
            trusted_idle_timeout: Duration::from_secs(620),
            send_timeout: Duration::from_secs(60),
            // Long enough for one retransmitted SYN.
            connect_timeout: Duration::from_secs(2),
            backend_wait: Duration::from_secs(10),
            challenge_wait: Duration::from_secs(2),
            shutdown_grace: Duration::from_secs(25),
            // systemd kills a node 30 seconds after it was asked to stop.
            balancer_wait: Duration::from_secs(15),
        }
    }
}

/// Returns how many file descriptors the process may open.
pub(crate) fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}
