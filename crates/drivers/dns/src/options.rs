//! Server options.

use std::{net::SocketAddr, time::Duration};

use ipnet::IpNet;

use crate::Zone;

/// The settings of a [`crate::Server`]. The zone, upstreams and allowed networks can be replaced at
/// runtime.
#[derive(Debug)]
pub struct Options {
    /// The names of the cluster.
    pub zone: Zone,
    /// The upstream servers for all other names, in order of preference. Without any, those names
    /// get SERVFAIL.
    pub upstreams: Vec<SocketAddr>,
    /// The networks whose clients are served, in addition to loopback. Others get REFUSED.
    pub allow: Vec<IpNet>,
    /// The cache settings.
    pub cache: CacheOptions,
    /// The forwarding settings.
    pub forward: ForwardOptions,
    /// The number of UDP threads; 0 means one per processor, up to 4.
    pub workers: usize,
    /// The TCP settings.
    pub tcp: TcpOptions,
}

/// Settings for caching upstream responses.
#[derive(Debug, Clone)]
pub struct CacheOptions {
    /// The approximate memory limit in bytes; 0 disables the cache.
    pub bytes: usize,
    /// The maximum time that a response is cached, regardless of its TTL.
    pub max_ttl: Duration,
    /// The maximum time that a negative response is cached.
    pub max_negative_ttl: Duration,
    /// How long an expired response may be served when no upstream responds (RFC 8767); 0 disables
    /// this.
    pub max_stale: Duration,
}

/// Settings for querying upstreams.
#[derive(Debug, Clone)]
pub struct ForwardOptions {
    /// The timeout of a probe.
    pub probe_timeout: Duration,
    /// The overall timeout across all upstreams. Clients retry after 5 s.
    pub deadline: Duration,
    /// The delay after which the next upstream is queried in parallel.
    pub hedge_delay: Duration,
    /// The delay after which an expired response is served, if there is one.
    pub stale_after: Duration,
    /// How long an expired response is served without retrying after all upstreams failed for it.
    pub failure_backoff: Duration,
    /// The initial probe interval for an unresponsive upstream.
    pub probe_interval: Duration,
    /// The maximum number of forwarded queries in flight; further ones get SERVFAIL.
    pub max_in_flight: usize,
    /// The maximum number of waiting clients across all queries.
    pub max_waiting: usize,
}

/// Limits for TCP connections.
#[derive(Debug, Clone)]
pub struct TcpOptions {
    /// The idle timeout of a connection.
    pub idle: Duration,
    /// The maximum number of concurrent connections.
    pub connections: usize,
    /// The maximum number of concurrent connections per client address.
    pub per_client: usize,
    /// The maximum number of queries processed concurrently per connection.
    pub pipeline: usize,
}

impl Options {
    /// Returns the default settings: no upstreams, and only loopback clients.
    pub fn new(zone: Zone) -> Self {
        Self {
            zone,
            upstreams: Vec::new(),
            allow: Vec::new(),
            cache: CacheOptions::default(),
            forward: ForwardOptions::default(),
            workers: 0,
            tcp: TcpOptions::default(),
        }
    }
}

impl Default for CacheOptions {
    fn default() -> Self {
        Self {
            bytes: 8 << 20,
            max_ttl: Duration::from_hours(24),
            max_negative_ttl: Duration::from_mins(5),
            max_stale: Duration::from_hours(24),
        }
    }
}

impl Default for ForwardOptions {
    fn default() -> Self {
        Self {
            probe_timeout: Duration::from_secs(2),
            deadline: Duration::from_millis(4500),
            hedge_delay: Duration::from_millis(400),
            stale_after: Duration::from_millis(1800),
            failure_backoff: Duration::from_secs(5),
            probe_interval: Duration::from_secs(2),
            max_in_flight: 512,
            max_waiting: 4096,
        }
    }
}

impl Default for TcpOptions {
    fn default() -> Self {
        Self { idle: Duration::from_secs(10), connections: 512, per_client: 64, pipeline: 32 }
    }
}
