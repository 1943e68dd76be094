//! Counters.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::UpstreamStats;

/// The server's counters since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Messages received over UDP and TCP.
    pub queries: u64,
    /// Answers from the zone.
    pub local: u64,
    /// Answers from the cache.
    pub cached: u64,
    /// Queries forwarded to upstreams.
    pub forwarded: u64,
    /// Forwarded queries that got no usable response.
    pub failed: u64,
    /// Queries that joined an identical query in flight.
    pub coalesced: u64,
    /// Expired responses served because no upstream responded.
    pub stale: u64,
    /// Refused queries and connections, such as those from unauthorized clients.
    pub refused: u64,
    /// Messages that were not queries and were ignored.
    pub ignored: u64,
    /// Unusual queries that took the slow path.
    pub slow_path: u64,
    /// Queries that looped back from an upstream.
    pub looped: u64,
    /// Queries answered with SERVFAIL because too many were in flight.
    pub overloaded: u64,
    /// Responses that could not be sent.
    pub unsent: u64,
    /// Messages received over TCP.
    pub tcp: u64,
    /// The number of cache entries.
    pub cache_entries: u64,
    /// The approximate size of the cache in bytes.
    pub cache_bytes: u64,
    /// Revision of the zone.
    pub revision: u64,
    /// The listen addresses.
    pub listening: Vec<SocketAddr>,
    /// The upstreams, the preferred one first.
    pub upstreams: Vec<UpstreamStats>,
}

/// Counters of one thread, or of all tasks.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) queries: AtomicU64,
    pub(crate) local: AtomicU64,
    pub(crate) cached: AtomicU64,
    pub(crate) forwarded: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) coalesced: AtomicU64,
    pub(crate) stale: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) ignored: AtomicU64,
    pub(crate) slow_path: AtomicU64,
    pub(crate) looped: AtomicU64,
    pub(crate) overloaded: AtomicU64,
    pub(crate) unsent: AtomicU64,
    pub(crate) tcp: AtomicU64,
}

impl Counters {
    /// Adds these counters to `sum`.
    pub(crate) fn add_to(&self, sum: &mut Stats) {
        sum.queries += self.queries.load(Relaxed);
        sum.local += self.local.load(Relaxed);
        sum.cached += self.cached.load(Relaxed);
        sum.forwarded += self.forwarded.load(Relaxed);
        sum.failed += self.failed.load(Relaxed);
        sum.coalesced += self.coalesced.load(Relaxed);
        sum.stale += self.stale.load(Relaxed);
        sum.refused += self.refused.load(Relaxed);
        sum.ignored += self.ignored.load(Relaxed);
        sum.slow_path += self.slow_path.load(Relaxed);
        sum.looped += self.looped.load(Relaxed);
        sum.overloaded += self.overloaded.load(Relaxed);
        sum.unsent += self.unsent.load(Relaxed);
        sum.tcp += self.tcp.load(Relaxed);
    }
}
