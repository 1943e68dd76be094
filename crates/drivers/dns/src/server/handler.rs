//! Query processing, independent of the transport.

use std::{
    collections::{HashMap, HashSet},
    net::{IpAddr, SocketAddr, SocketAddrV6},
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::short::UnmanagedClients;
use crate::{
    ClientContainer, Zone,
    access::Access,
    answer,
    forward::Forwarder,
    options::{ForwardOptions, TcpOptions},
    slow_path::{self, SlowPathOutcome},
    stats::Counters,
    wire::{self, Query, Scan, flag, rcode},
};

/// The state shared by all threads.
#[derive(Debug)]
pub(crate) struct QueryHandler {
    view: RwLock<ServerState>,
    pub(crate) forwarder: Arc<Forwarder>,
    /// Counters for work done outside the UDP threads.
    pub(crate) counters: Counters,
    pub(crate) tcp: TcpOptions,
    /// One permit per client that may wait.
    wait_permits: Arc<Semaphore>,
    rotation: AtomicUsize,
    /// Signalled when the set of known containers changes.
    pub(super) clients_changed: watch::Sender<()>,
    pub(super) unmanaged: UnmanagedClients,
}

/// The state that can be replaced at runtime.
#[derive(Debug)]
pub(crate) struct ServerState {
    pub(crate) zone: Zone,
    pub(crate) access: Access,
    /// The clients that are served cluster names only.
    pub(crate) cluster_only: HashSet<IpAddr>,
    /// The containers by address, for resolving short names.
    pub(crate) clients: HashMap<IpAddr, Arc<ClientContainer>>,
    /// Search domains of the host, absolute.
    pub(crate) search: Arc<[Vec<u8>]>,
}

impl ServerState {
    pub(super) fn is_cluster_only(&self, source: SocketAddr) -> bool {
        !self.cluster_only.is_empty() && self.cluster_only.contains(&source.ip().to_canonical())
    }
}

/// The transport of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    pub(super) fn limit(self, query: &Query) -> usize {
        match self {
            Self::Udp => query.udp_limit(),
            Self::Tcp => wire::TCP_SIZE,
        }
    }
}

/// A permit to wait for a slow response, released when the response is sent.
#[derive(Debug)]
pub(crate) struct WaitPermit(#[expect(dead_code, reason = "held")] OwnedSemaphorePermit);

/// The outcome of the fast path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FastOutcome {
    /// The response has been written.
    Answered,
    /// No response is sent.
    Ignored,
    /// The query needs [`QueryHandler::answer_slow`].
    Deferred,
}

impl QueryHandler {
    pub(crate) fn new(
        view: ServerState,
        forwarder: Arc<Forwarder>,
        forward: ForwardOptions,
        tcp: TcpOptions,
    ) -> Self {
        Self {
            view: RwLock::new(view),
            forwarder,
            counters: Counters::default(),
            tcp,
            wait_permits: Arc::new(Semaphore::new(forward.max_waiting)),
            rotation: AtomicUsize::new(0),
            clients_changed: watch::Sender::default(),
            unmanaged: UnmanagedClients::default(),
        }
    }

    /// Locks the view for reading. Threads hold the guard until their responses are sent.
    pub(crate) fn view(&self) -> RwLockReadGuard<'_, ServerState> {
        self.view.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Modifies the view after all responses in progress have been sent.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut ServerState) -> T) -> T {
        change(&mut self.view.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Answers from the zone or the cache, without waiting. `now` is on the forwarder's clock.
    pub(crate) fn answer_fast(
        &self,
        view: &ServerState,
        counters: &Counters,
        packet: &[u8],
        source: SocketAddr,
        transport: Transport,
        (rotation, now): (usize, u64),
        out: &mut Vec<u8>,
    ) -> FastOutcome {
        counters.queries.fetch_add(1, Relaxed);
        // Source port 0 is invalid and cannot be replied to.
        if source.port() == 0 {
            counters.ignored.fetch_add(1, Relaxed);
            return FastOutcome::Ignored;
        }
        let scan = wire::scan(packet);
        if matches!(scan, Scan::Ignored) {
            counters.ignored.fetch_add(1, Relaxed);
            return FastOutcome::Ignored;
        }
        if !view.access.admits(source.ip()) {
            counters.refused.fetch_add(1, Relaxed);
            refuse(out, packet);
            return FastOutcome::Answered;
        }
        match scan {
            Scan::Query(query) => {
                let from = (source, transport);
                self.look_up(view, counters, packet, &query, from, (rotation, now), out)
            }
            Scan::Unusual | Scan::Ignored => {
                counters.slow_path.fetch_add(1, Relaxed);
                FastOutcome::Deferred
            }
        }
    }

    fn look_up(
        &self,
        view: &ServerState,
        counters: &Counters,
        packet: &[u8],
        query: &Query,
        (source, transport): (SocketAddr, Transport),
        (rotation, now): (usize, u64),
        out: &mut Vec<u8>,
    ) -> FastOutcome {
        let limit = transport.limit(query);
        let mut searcher = None;
        if view.zone.missed_search(query.name()).is_some() {
            if view.needs_slow_path(query, source, (&self.unmanaged, now)) {
                return FastOutcome::Deferred;
            }
            searcher = view.client(source);
        }
        let searcher = searcher.or_else(|| {
            view.client(source).filter(|it| view.zone.find_link(query.name(), it).is_some())
        });
        if searcher.is_some_and(|it| {
            answer::answer_short(out, packet, query, (&view.zone, it), rotation, limit)
        }) || answer::answer(out, packet, query, &view.zone, rotation, limit)
        {
            counters.local.fetch_add(1, Relaxed);
            return FastOutcome::Answered;
        }
        if view.zone.may_be_short(query.name()) {
            if let Some(client) = view.client(source)
                && answer::answer_short(out, packet, query, (&view.zone, client), rotation, limit)
            {
                counters.local.fetch_add(1, Relaxed);
                return FastOutcome::Answered;
            }
            if view.needs_slow_path(query, source, (&self.unmanaged, now)) {
                return FastOutcome::Deferred;
            }
        }
        if view.is_cluster_only(source) {
            counters.refused.fetch_add(1, Relaxed);
            wire::write_empty(out, query, packet, 0, rcode::REFUSED);
            return FastOutcome::Answered;
        }
        match self.forwarder.cache.get(query.key()).filter(|entry| entry.is_fresh(now)) {
            Some(entry) => {
                counters.cached.fetch_add(1, Relaxed);
                entry.write(out, packet, query, now, limit);
                FastOutcome::Answered
            }
            // The client disabled recursion, and there is no local answer.
            None if !query.has_flag(flag::RD) => {
                counters.refused.fetch_add(1, Relaxed);
                wire::write_empty(out, query, packet, 0, rcode::REFUSED);
                FastOutcome::Answered
            }
            None => FastOutcome::Deferred,
        }
    }

    /// Acquires a permit to wait; the permits bound memory use. If none is left, writes an error
    /// response (normally SERVFAIL), so that the client tries another server at once.
    pub(crate) fn acquire_wait_permit(
        &self,
        packet: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<WaitPermit> {
        if let Ok(permit) = Arc::clone(&self.wait_permits).try_acquire_owned() {
            return Some(WaitPermit(permit));
        }
        self.counters.overloaded.fetch_add(1, Relaxed);
        match wire::scan(packet) {
            Scan::Query(query) => wire::write_empty(out, &query, packet, 0, rcode::SERVFAIL),
            Scan::Unusual | Scan::Ignored => refuse(out, packet),
        }
        None
    }

    /// Answers a query that [`QueryHandler::answer_fast`] could not. Returns `None` if there is no response
    /// to send.
    pub(crate) async fn answer_slow(
        &self,
        packet: &[u8],
        (source, transport): (SocketAddr, Transport),
        _place: &WaitPermit,
    ) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(256);
        let normalized;
        let (packet, query) = match wire::scan(packet) {
            Scan::Query(query) => (packet, query),
            Scan::Ignored => return None,
            Scan::Unusual => match slow_path::normalize(packet) {
                SlowPathOutcome::Rejected(answer) => return Some(answer),
                SlowPathOutcome::Normalized(bytes) => {
                    normalized = bytes;
                    let Scan::Query(query) = wire::scan(&normalized) else { return None };
                    let rotation = self.rotation.fetch_add(1, Relaxed);
                    let at = (rotation, self.forwarder.now());
                    let view = self.view();
                    let done = self.look_up(
                        &view,
                        &self.counters,
                        &normalized,
                        &query,
                        (source, transport),
                        at,
                        &mut out,
                    );
                    drop(view);
                    if done == FastOutcome::Answered {
                        return Some(out);
                    }
                    (normalized.as_slice(), query)
                }
            },
        };
        if self.forwarder.is_own_probe(&query) {
            self.counters.looped.fetch_add(1, Relaxed);
            wire::write_empty(&mut out, &query, packet, 0, rcode::REFUSED);
            return Some(out);
        }
        if let Some(answer) = self.resolve_short_name(packet, &query, (source, transport)).await {
            return Some(answer);
        }
        if self.view().is_cluster_only(source) {
            wire::write_empty(&mut out, &query, packet, 0, rcode::REFUSED);
            return Some(out);
        }
        match self.forwarder.resolve(&query).await {
            Some(entry) => {
                let limit = transport.limit(&query);
                entry.write(&mut out, packet, &query, self.forwarder.now(), limit);
            }
            None => wire::write_empty(&mut out, &query, packet, 0, rcode::SERVFAIL),
        }
        Some(out)
    }

    /// Returns the next record rotation counter, for callers without their own.
    pub(crate) fn next_rotation(&self) -> usize {
        self.rotation.fetch_add(1, Relaxed)
    }
}

/// Writes REFUSED for an unauthorized client. The response is never longer than the query.
fn refuse(out: &mut Vec<u8>, packet: &[u8]) {
    out.clear();
    out.extend_from_slice(&packet[..2]);
    let query_flags = wire::u16_at(packet, 2).unwrap_or_default();
    let flags = flag::QR | (query_flags & (flag::OPCODE | flag::RD | flag::CD)) | rcode::REFUSED;
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&[0; 8]);
}

/// Returns the source address of a datagram.
pub(crate) fn source_of(address: &nix::sys::socket::SockaddrStorage) -> Option<SocketAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(SocketAddr::new(IpAddr::V4(v4.ip()), v4.port()));
    }
    let v6 = address.as_sockaddr_in6()?;
    // Keep the scope ID, or a reply to a link-local address cannot be routed.
    Some(SocketAddrV6::new(v6.ip(), v6.port(), v6.flowinfo(), v6.scope_id()).into())
}
