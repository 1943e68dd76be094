//! A backend and its pool of connections.
//!
//! hyper-util's pool does not say whether a failed request was sent. This one does, so that such a
//! request can go to another backend.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use smr_listener::Abortable;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::TcpStream,
    sync::{Notify, Semaphore},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    Backend, TargetCas,
    atomic_instant::AtomicInstant,
    backend_tls,
    body::RequestBody,
    distance::Distance,
    external,
    outcomes::Outcomes,
    pacing::{LARGE_READ, LARGE_WINDOW, SMALL_READ},
    socket::{BackendStream, Socket},
    target_trust::TargetVerifier,
};

/// How long a backend gets no requests after a failed connection attempt.
pub(crate) const SET_ASIDE: Duration = Duration::from_secs(1);

/// How long an unused connection stays in the pool.
pub(crate) const MAX_IDLE: Duration = Duration::from_secs(30);

/// The maximum number of unused HTTP/1 connections to one backend.
const MAX_IDLE_CONNECTIONS: usize = 512;

/// Requests per HTTP/2 connection: the smallest limit that RFC 9113 recommends to servers. Further
/// requests get another connection, so that they do not queue behind long streams.
const MAX_STREAMS: usize = 100;

/// A node that loses power does not close its connections. They fail once data or keepalive probes
/// have been unacknowledged for this long. Linux also applies it to a receive window that stays
/// full, so it is as long as a busy backend may take to respond by default.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of header lines in an HTTP/1 response. hyper's default is 100.
const MAX_RESPONSE_HEADERS: usize = 256;

/// What is known about the node of a backend that has left the routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// It does not respond, but may be restarting. Requests that can be repeated go to another
    /// backend, and the others keep waiting.
    Unreachable,
    /// It is lost. All its requests, streams and WebSockets end.
    Lost,
}

/// The identity of a backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Endpoint {
    pub(crate) server: Server,
    /// The host of the route, if the backend speaks TLS.
    pub(crate) tls_host: Option<String>,
    /// Part of the identity, so that a verified route never gets an unverified connection from the pool.
    pub(crate) cas: Option<TargetCas>,
}

/// Where a backend listens.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Server {
    Replica(Backend),
    /// `HOST:PORT`.
    External(String),
}

/// The HTTP version towards a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// A backend with its connections and load. It outlives routing tables.
pub(crate) struct Upstream {
    endpoint: Endpoint,
    /// The value of the sticky cookie: a digest, which does not reveal the replica's name.
    pub(crate) cookie: String,
    /// For a replica, how far it is.
    pub(crate) distance: Option<Arc<Distance>>,
    pub(crate) outcomes: Outcomes,
    in_flight: AtomicUsize,
    /// The requests in flight that are expected to end, unlike WebSockets and other streams.
    finite_requests: AtomicUsize,
    finite_requests_ended: Notify,
    /// Cancelled at [`Outage::Unreachable`] or worse.
    pub(crate) unreachable: CancellationToken,
    /// Cancelled at [`Outage::Lost`], which fails all sockets.
    lost: CancellationToken,
    available_from: AtomicInstant,
    is_retired: AtomicBool,
    pool: Mutex<Pool>,
    /// Lets concurrent requests share one new HTTP/2 connection.
    http2_connect: tokio::sync::Mutex<()>,
    /// Limits the name lookups for an external target.
    lookups: Arc<Semaphore>,
}

#[derive(Default)]
struct Pool {
    /// Unused connections and when they were returned, the most recent last.
    http1: Vec<(Http1Connection, Instant)>,
    /// Each request in flight holds a reference to its connection.
    http2: Vec<Arc<Http2Connection>>,
}

struct Http1Connection {
    sender: http1::SendRequest<RequestBody>,
    /// How much is read from the socket at once.
    read_size: Arc<AtomicUsize>,
    /// Closes the socket on drop, so that a backend notices at once when its client is gone.
    _driver: AbortOnDropHandle<()>,
}

struct Http2Connection {
    sender: http2::SendRequest<RequestBody>,
    last_used: AtomicInstant,
}

enum Connection {
    Http1(Http1Connection),
    Http2(Arc<Http2Connection>),
}

impl Upstream {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        let hash = digest(&SHA256, endpoint.name().as_bytes());
        let number = hash.as_ref()[..8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let distance = match &endpoint.server {
            Server::Replica(backend) => Some(Arc::new(Distance::new(backend.address))),
            Server::External(_) => None,
        };

        Self {
            endpoint,
            distance,
            outcomes: Outcomes::default(),
            cookie: format!("{number:016x}"),
            in_flight: AtomicUsize::new(0),
            finite_requests: AtomicUsize::new(0),
            finite_requests_ended: Notify::new(),
            unreachable: CancellationToken::new(),
            lost: CancellationToken::new(),
            available_from: AtomicInstant::now(),
            is_retired: AtomicBool::new(false),
            pool: Mutex::default(),
            http2_connect: tokio::sync::Mutex::new(()),
            lookups: Arc::new(Semaphore::new(external::MAX_LOOKUPS)),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.endpoint.name()
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.endpoint.cas.is_some()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Relaxed)
    }

    pub(crate) fn finite_requests(&self) -> usize {
        self.finite_requests.load(Relaxed)
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.distance.as_ref().map(|distance| distance.round_trip()).unwrap_or_default()
    }

    pub(crate) fn replica_address(&self) -> Option<SocketAddr> {
        match &self.endpoint.server {
            Server::Replica(backend) => Some(backend.address),
            Server::External(_) => None,
        }
    }

    /// Waits until only streams that may never end are in flight.
    pub(crate) async fn wait_for_requests(&self) {
        loop {
            // Subscribe before reading the count, so that no end is missed.
            let ended = self.finite_requests_ended.notified();
            if self.finite_requests.load(Relaxed) == 0 {
                return;
            }
            ended.await;
        }
    }

    /// Stops waiting for a retired backend. This is final: one that returns gets a new `Upstream`.
    pub(crate) fn abandon(&self, outage: Outage) {
        self.unreachable.cancel();
        if outage == Outage::Lost {
            self.lost.cancel();
        }
    }

    pub(crate) fn is_available(&self, now: Instant) -> bool {
        !self.is_retired() && self.available_from() <= now
    }

    pub(crate) fn available_from(&self) -> Instant {
        self.available_from.get()
    }

    pub(crate) fn set_aside(&self, now: Instant) {
        self.available_from.set(now + SET_ASIDE);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Relaxed)
    }

    /// Closes the unused connections now, and the others when their requests end.
    pub(crate) fn retire(&self) {
        let mut pool = self.pool.lock();
        self.is_retired.store(true, Relaxed);
        *pool = Pool::default();
    }

    /// Closes the connections that have been unused for `max_idle`.
    pub(crate) fn close_idle(&self, now: Instant, max_idle: Duration) {
        let mut pool = self.pool.lock();
        pool.http1.retain(|(it, since)| !it.sender.is_closed() && now < *since + max_idle);
        pool.http2.retain(|it| Arc::strong_count(it) > 1 || now < it.last_used.get() + max_idle);
    }

    fn take_http1(&self, now: Instant, max_idle: Duration) -> Option<Connection> {
        let idle = &mut self.pool.lock().http1;
        for index in (0..idle.len()).rev() {
            // A connection that is neither ready nor closed is still sending a request body.
            if idle[index].0.sender.is_ready() {
                // One that is too old is closed, because a new one is about to replace it.
                let (connection, since) = idle.remove(index);
                return (now < since + max_idle).then_some(Connection::Http1(connection));
            } else if idle[index].0.sender.is_closed() {
                idle.remove(index);
            }
        }
        None
    }

    fn share_http2(&self) -> Option<Connection> {
        let open = &mut self.pool.lock().http2;
        open.retain(|it| !it.sender.is_closed());
        open.iter().find(|it| Arc::strong_count(it) <= MAX_STREAMS).cloned().map(Connection::Http2)
    }

    async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let stream = match &self.endpoint.server {
            Server::Replica(backend) => TcpStream::connect(backend.address).await?,
            Server::External(address) => external::connect(address, &self.lookups).await?,
        };
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        let keepalive = TcpKeepalive::new().with_time(PEER_TIMEOUT / 2);
        socket.set_tcp_keepalive(&keepalive.with_interval(PEER_TIMEOUT / 10))?;
        socket.set_tcp_user_timeout(Some(PEER_TIMEOUT))?;
        Ok(stream)
    }

    async fn open_socket(&self, protocol: Protocol) -> io::Result<Box<dyn Socket>> {
        let stream = self.connect_tcp().await?;
        let lost = self.lost.clone();
        let socket: Box<dyn Socket> = match &self.endpoint.tls_host {
            Some(host) => {
                let verifier = match &self.endpoint.cas {
                    Some(cas) => Some(TargetVerifier::new(self.name(), cas).await?),
                    None => None,
                };
                let stream =
                    Box::pin(backend_tls::connect(stream, host, protocol, verifier)).await?;
                Box::new(Abortable::new(stream, lost))
            }
            None => Box::new(Abortable::new(stream, lost)),
        };
        Ok(socket)
    }

    async fn connect_http1(&self) -> io::Result<Connection> {
        let stream = self.open_socket(Protocol::Http1).await?;
        let read_size = Arc::new(AtomicUsize::new(SMALL_READ));
        let socket = TokioIo::new(BackendStream::new(stream, Arc::clone(&read_size)));
        let (sender, driver) = http1::Builder::new()
            .max_headers(MAX_RESPONSE_HEADERS)
            .max_buf_size(LARGE_READ)
            // A proxy must repair both instead of failing (RFC 9112, 5.1 and 5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .preserve_header_case(true)
            // Names arrive in lower case over HTTP/2, and old devices expect `Content-Length`.
            .title_case_headers(self.replica_address().is_none())
            .handshake(socket)
            .await
            .map_err(io::Error::other)?;
        // Errors reach the request or body that they affect.
        let driver = tokio::spawn(async move { drop(driver.with_upgrades().await) });
        let driver = AbortOnDropHandle::new(driver);
        Ok(Connection::Http1(Http1Connection { sender, read_size, _driver: driver }))
    }

    async fn connect_http2(&self) -> io::Result<Connection> {
        let _connecting = self.http2_connect.lock().await;
        if let Some(connection) = self.share_http2() {
            return Ok(connection);
        }
        // The connection's window covers all streams, so that slow clients cannot stall others.
        const STREAM_WINDOW: u32 = 256 * 1024;
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(STREAM_WINDOW * MAX_STREAMS as u32)
            .max_header_list_size(64 * 1024)
            .max_send_buf_size(LARGE_WINDOW)
            .handshake(TokioIo::new(self.open_socket(Protocol::Http2).await?))
            .await
            .map_err(io::Error::other)?;
        // The task ends when the last sender and stream are dropped.
        tokio::spawn(driver);
        let connection = Arc::new(Http2Connection { sender, last_used: AtomicInstant::now() });
        let mut pool = self.pool.lock();
        if !self.is_retired() {
            pool.http2.push(Arc::clone(&connection));
        }
        Ok(Connection::Http2(connection))
    }
}

impl Endpoint {
    fn name(&self) -> &str {
        match &self.server {
            Server::Replica(backend) => &backend.id,
            Server::External(address) => address,
        }
    }
}

/// Counts as one request in flight at a backend.
pub(crate) struct Load {
    upstream: Arc<Upstream>,
    is_finite: bool,
}

impl Load {
    pub(crate) fn new(upstream: &Arc<Upstream>) -> Self {
        upstream.in_flight.fetch_add(1, Relaxed);
        Self { upstream: Arc::clone(upstream), is_finite: false }
    }

    pub(crate) fn set_finite(&mut self, is_finite: bool) {
        if std::mem::replace(&mut self.is_finite, is_finite) == is_finite {
            return;
        }
        if is_finite {
            self.upstream.finite_requests.fetch_add(1, Relaxed);
        } else if self.upstream.finite_requests.fetch_sub(1, Relaxed) == 1 {
            self.upstream.finite_requests_ended.notify_waiters();
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.set_finite(false);
        self.upstream.in_flight.fetch_sub(1, Relaxed);
    }
}

/// The use of a connection for one request. Dropping it closes an HTTP/1 connection.
pub(crate) struct Lease {
    load: Load,
    connection: Connection,
    /// Whether the connection came from the pool.
    pub(crate) is_reused: bool,
}

impl Lease {
    /// Takes a connection from the pool; for HTTP/1, one that was used within `max_idle`.
    pub(crate) fn reuse(
        upstream: &Arc<Upstream>,
        protocol: Protocol,
        now: Instant,
        max_idle: Duration,
    ) -> Option<Self> {
        let connection = match protocol {
            Protocol::Http1 => upstream.take_http1(now, max_idle),
            Protocol::Http2 => upstream.share_http2(),
        }?;
        Some(Self { load: Load::new(upstream), connection, is_reused: true })
    }

    pub(crate) async fn connect(upstream: &Arc<Upstream>, protocol: Protocol) -> io::Result<Self> {
        let load = Load::new(upstream);
        let connection = match protocol {
            Protocol::Http1 => upstream.connect_http1().await?,
            Protocol::Http2 => upstream.connect_http2().await?,
        };
        Ok(Self { load, connection, is_reused: false })
    }

    pub(crate) fn upstream(&self) -> &Arc<Upstream> {
        &self.load.upstream
    }

    /// Sets whether the request is expected to end, so that the backend's stop waits for it.
    pub(crate) fn set_finite(&mut self, is_finite: bool) {
        self.load.set_finite(is_finite);
    }

    /// Sets how much of the response is read at once. HTTP/2 has a fixed window instead.
    pub(crate) fn set_read_size(&self, size: usize) {
        if let Connection::Http1(connection) = &self.connection {
            connection.read_size.store(size, Relaxed);
        }
    }

    /// Sends a request. The error contains the request if nothing of it was sent.
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, Box<TrySendError<Request<RequestBody>>>> {
        let result = match &mut self.connection {
            Connection::Http1(it) => it.sender.try_send_request(request).await,
            Connection::Http2(it) => it.sender.clone().try_send_request(request).await,
        };
        result.map_err(Box::new)
    }

    /// Returns the connection to the pool after a complete response.
    pub(crate) fn release(self, now: Instant) {
        self.set_read_size(SMALL_READ);
        match self.connection {
            Connection::Http1(connection) => {
                let upstream = &self.load.upstream;
                let mut pool = upstream.pool.lock();
                if !upstream.is_retired() && pool.http1.len() < MAX_IDLE_CONNECTIONS {
                    pool.http1.push((connection, now));
                }
            }
            Connection::Http2(connection) => connection.last_used.set(now),
        }
    }

    /// Keeps only the load, after the connection was upgraded.
    pub(crate) fn into_load(mut self) -> Load {
        self.set_finite(false);
        self.load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_idle_connection_is_probed_before_its_peer_times_out() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = Backend { address: listener.local_addr().unwrap(), id: "web".into() };
        let endpoint = Endpoint { server: Server::Replica(backend), tls_host: None, cas: None };
        let stream = Upstream::new(endpoint).connect_tcp().await.unwrap();
        let socket = SockRef::from(&stream);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(PEER_TIMEOUT));
        assert!(socket.keepalive().unwrap() && socket.tcp_keepalive_time().unwrap() < PEER_TIMEOUT);
    }
}
