//! One upstream server and its health.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use crate::{
    reply::{Mismatch, Reply},
    wire::{self, Edns, Query, rcode},
};

/// The number of consecutive unanswered queries after which an upstream is marked down.
const MAX_FAILURES: u32 = 3;

/// The number of mismatched responses to one query before switching to TCP, which resists spoofing.
const MAX_MISMATCHES: u32 = 16;

/// An upstream server.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) address: SocketAddr,
    health: Mutex<Health>,
    answered: AtomicU64,
    failed: AtomicU64,
    lied: AtomicU64,
}

#[derive(Debug, Clone, Default)]
struct Health {
    failures: u32,
    down: bool,
    looping: bool,
    probed: bool,
    without_edns: bool,
    round_trip: Option<Duration>,
}

/// The health and counters of an upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamStats {
    /// The upstream's address.
    pub address: SocketAddr,
    /// Whether the upstream responds and does not loop back to us.
    pub healthy: bool,
    /// Whether queries to the upstream loop back to this server.
    pub looping: bool,
    /// The number of responses.
    pub answered: u64,
    /// The number of unanswered queries.
    pub failed: u64,
    /// The number of responses that did not match their query.
    pub mismatched: u64,
    /// The exponentially weighted average response time.
    pub round_trip: Option<Duration>,
}

/// The reason an exchange failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    /// The query timed out.
    #[error("timed out")]
    Timeout,
    /// A network error occurred.
    #[error("network error: {0}")]
    Network(#[from] io::Error),
    /// The response is malformed.
    #[error("malformed response")]
    Malformed,
}

impl Upstream {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            health: Mutex::default(),
            answered: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            lied: AtomicU64::new(0),
        }
    }

    pub(crate) fn stats(&self) -> UpstreamStats {
        let health = self.health().clone();
        UpstreamStats {
            address: self.address,
            healthy: !health.down && !health.looping,
            looping: health.looping,
            answered: self.answered.load(Relaxed),
            failed: self.failed.load(Relaxed),
            mismatched: self.lied.load(Relaxed),
            round_trip: health.round_trip,
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        self.health().down
    }

    pub(crate) fn is_looping(&self) -> bool {
        self.health().looping
    }

    /// Returns whether the upstream should be probed.
    pub(crate) fn is_suspect(&self) -> bool {
        let health = self.health();
        health.down || health.looping || !health.probed
    }

    /// Records the result of a probe. `looped` means that it looped back to this server.
    pub(crate) fn record_probe(&self, answered: bool, looped: bool) {
        let address = self.address;
        let mut health = self.health();
        // An unanswered probe proves nothing, so it is repeated.
        health.probed |= answered || looped;
        if looped && !health.looping {
            tracing::warn!(%address, "upstream `{address}` forwards queries back to this server; skipping it");
        }
        if !looped && answered && health.looping {
            // Probe once more: the loop may be gone only because another server in it detected it
            // too.
            health.probed = false;
            tracing::info!(%address, "upstream `{address}` no longer forwards queries back to this server");
        }
        health.looping = looped || (health.looping && !answered);
    }

    /// Records a query that was unanswered or overtaken by another upstream. Returns whether that
    /// marked the upstream down.
    pub(crate) fn record_failure(&self) -> bool {
        self.failed.fetch_add(1, Relaxed);
        let mut health = self.health();
        health.failures = health.failures.saturating_add(1);
        let went_down = !health.down && health.failures >= MAX_FAILURES;
        if went_down {
            health.down = true;
            tracing::warn!(address = %self.address, "upstream `{}` is not responding", self.address);
        }
        went_down
    }

    fn record_success(&self, elapsed: Duration) {
        self.answered.fetch_add(1, Relaxed);
        let mut health = self.health();
        health.failures = 0;
        health.round_trip = Some(health.round_trip.map_or(elapsed, |old| (old * 7 + elapsed) / 8));
        if health.down {
            health.down = false;
            tracing::info!(address = %self.address, "upstream `{}` is responding again", self.address);
        }
    }

    /// Sends a query over UDP. Retries over TCP if the response is truncated, and without EDNS if
    /// that is unsupported.
    pub(crate) async fn exchange(
        &self,
        query: &Query,
        limit: Duration,
    ) -> Result<Reply, ExchangeError> {
        let started = Instant::now();
        let attempt = timeout(limit, async {
            let use_edns = !self.health().without_edns;
            let reply = self.exchange_once(query, use_edns).await?;
            if use_edns && matches!(reply.rcode, rcode::FORMERR | rcode::NOTIMP) {
                let plain = self.exchange_once(query, false).await?;
                if !matches!(plain.rcode, rcode::FORMERR | rcode::NOTIMP) {
                    self.health().without_edns = true;
                }
                return Ok(plain);
            }
            Ok(reply)
        });
        let result = attempt.await.unwrap_or(Err(ExchangeError::Timeout));
        if result.is_ok() {
            self.record_success(started.elapsed());
        }
        result
    }

    async fn exchange_once(&self, query: &Query, use_edns: bool) -> Result<Reply, ExchangeError> {
        let mut query = query.clone();
        // Use a random ID and port for each query to resist spoofing.
        query.id = rand::random();
        let message = encode_query(&query, use_edns);
        match self.over_udp(&query, &message).await? {
            Some(reply) if !reply.truncated => Ok(reply),
            _ => self.over_tcp(&query, &message).await,
        }
    }

    /// Exchanges a query over UDP. Returns `None` if so many responses mismatch that spoofing is
    /// likely.
    async fn over_udp(
        &self,
        query: &Query,
        message: &[u8],
    ) -> Result<Option<Reply>, ExchangeError> {
        let wildcard: SocketAddr = match self.address {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(wildcard).await?;
        socket.connect(self.address).await?;
        socket.send(message).await?;
        let mut buffer = [0; 4096];
        for _ in 0..MAX_MISMATCHES {
            let length = socket.recv(&mut buffer).await?;
            match Reply::parse(&buffer[..length], query) {
                Ok(reply) => return Ok(Some(reply)),
                Err(Mismatch::Malformed) => return Err(ExchangeError::Malformed),
                Err(Mismatch::Unrelated) => self.lied.fetch_add(1, Relaxed),
            };
        }
        Ok(None)
    }

    async fn over_tcp(&self, query: &Query, message: &[u8]) -> Result<Reply, ExchangeError> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let length = (message.len() as u16).to_be_bytes();
        stream.write_all(&[&length, message].concat()).await?;
        let length = stream.read_u16().await?;
        let mut buffer = vec![0; usize::from(length)];
        stream.read_exact(&mut buffer).await?;
        Reply::parse(&buffer, query).map_err(|mismatch| {
            if mismatch == Mismatch::Unrelated {
                self.lied.fetch_add(1, Relaxed);
            }
            ExchangeError::Malformed
        })
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Encodes the query message.
fn encode_query(query: &Query, use_edns: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(&query.id.to_be_bytes());
    out.extend_from_slice(&(query.flags | wire::flag::RD).to_be_bytes());
    out.extend_from_slice(&[0, 1, 0, 0, 0, 0, 0, 0]);
    out.extend_from_slice(query.name());
    out.extend_from_slice(&query.kind.to_be_bytes());
    out.extend_from_slice(&wire::CLASS_IN.to_be_bytes());
    let edns = use_edns.then_some(Edns { size: wire::UDP_SIZE, dnssec: query.dnssec() });
    let opt = wire::push_opt(&mut out, edns, 0);
    wire::set_counts(&mut out, [0, 0, opt]);
    out
}
