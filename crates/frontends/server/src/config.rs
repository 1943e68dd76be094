//! Settings of the server.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use smr_listener::{Quota, Quotas};
use smr_pki::RevocationList;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Settings of the server. [`ServerConfig::new`] provides defaults.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// Addresses to listen on. IPv6 sockets do not accept IPv4 connections, so `[::]` and `0.0.0.0`
    /// can share a port.
    pub listen: Vec<SocketAddr>,
    /// The addresses in the node's certificate, for join tokens.
    pub ips: Vec<IpAddr>,
    /// Maximum size of a request body, in bytes.
    pub body_limit: usize,
    /// Timeout from a request to the start of its response; streams may last longer.
    pub request_timeout: Duration,
    /// Timeout for a TLS handshake, and for reading request headers.
    pub handshake_timeout: Duration,
    /// Timeout for an idle HTTP/1 connection and the headers of its next request, if it is not
    /// `handshake_timeout`.
    pub idle_timeout: Option<Duration>,
    /// Grace period for requests after [`crate::Server::shutdown`].
    pub drain_timeout: Duration,
    /// Limits per certificate and in total. The reserve is for administrators and nodes.
    pub quotas: Quotas,
    /// Maximum concurrent handshakes; further ones wait.
    pub handshakes: usize,
    /// Maximum concurrent handshakes per address, or per IPv6 /64. A few more may wait, and the
    /// rest are closed.
    pub handshakes_per_address: usize,
    /// Revoked certificates, which are rejected on open connections too.
    pub revoked: RevocationList,
    /// Lifetime of certificates issued to joining or renewing nodes.
    pub node_lifetime: Duration,
    /// Default lifetime of user certificates.
    pub user_lifetime: Duration,
    /// Lifetime of a CA created for a rotation.
    pub authority_lifetime: Duration,
}

impl ServerConfig {
    /// Returns the defaults for these listen addresses.
    pub fn new(listen: Vec<SocketAddr>) -> Self {
        Self {
            listen,
            ips: Vec::new(),
            body_limit: 16 * 1024 * 1024,
            request_timeout: Duration::from_secs(30),
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: None,
            drain_timeout: Duration::from_secs(10),
            quotas: Quotas {
                // `docker stats` opens a connection for each container.
                connections: Quota { per_client: 2048, total: 4096, reserve: 2048 },
                requests: Quota { per_client: 2048, total: 8192, reserve: 2048 },
                buffered_bytes: Quota {
                    per_client: 64 << 20,
                    total: 256 << 20,
                    reserve: 256 << 20,
                },
            },
            handshakes: 256,
            handshakes_per_address: 32,
            revoked: RevocationList::new(),
            node_lifetime: 90 * DAY,
            user_lifetime: 365 * DAY,
            authority_lifetime: 3650 * DAY,
        }
    }
}
