//! A backend and its pool of connections.
//!
//! hyper-util's pool does not say whether a failed request was sent. This one does, so that such a
//! request can go to another backend.

use std::{
    io,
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
use socket2::{SockRef, TcpKeepalive};
use tokio::{net::TcpStream, sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use crate::{Backend, atomic_instant::AtomicInstant, body::RequestBody, external};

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

/// The identity of a backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Endpoint {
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
    in_flight: AtomicUsize,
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
        Self {
            endpoint,
            cookie: format!("{number:016x}"),
            in_flight: AtomicUsize::new(0),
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

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Relaxed)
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

    async fn open_socket(&self) -> io::Result<TokioIo<TcpStream>> {
        let stream = match &self.endpoint {
            Endpoint::Replica(backend) => TcpStream::connect(backend.address).await?,
            Endpoint::External(address) => external::connect(address, &self.lookups).await?,
        };
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        let keepalive = TcpKeepalive::new().with_time(PEER_TIMEOUT / 2);
        socket.set_tcp_keepalive(&keepalive.with_interval(PEER_TIMEOUT / 10))?;
        socket.set_tcp_user_timeout(Some(PEER_TIMEOUT))?;
        Ok(TokioIo::new(stream))
    }

    async fn connect_http1(&self) -> io::Result<Connection> {
        let socket = self.open_socket().await?;
        let (sender, driver) = http1::handshake(socket).await.map_err(io::Error::other)?;
        // Errors reach the request or body that they affect.
        let driver = tokio::spawn(async move { drop(driver.with_upgrades().await) });
        Ok(Connection::Http1(Http1Connection { sender, _driver: AbortOnDropHandle::new(driver) }))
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
            .handshake(self.open_socket().await?)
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
        match self {
            Self::Replica(backend) => &backend.id,
            Self::External(address) => address,
        }
    }
}

/// Counts as one request in flight at a backend.
pub(crate) struct Load(Arc<Upstream>);

impl Load {
    pub(crate) fn new(upstream: &Arc<Upstream>) -> Self {
        upstream.in_flight.fetch_add(1, Relaxed);
        Self(Arc::clone(upstream))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Relaxed);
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
        &self.load.0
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
        match self.connection {
            Connection::Http1(connection) => {
                let upstream = &self.load.0;
                let mut pool = upstream.pool.lock();
                if !upstream.is_retired() && pool.http1.len() < MAX_IDLE_CONNECTIONS {
                    pool.http1.push((connection, now));
                }
            }
            Connection::Http2(connection) => connection.last_used.set(now),
        }
    }

    /// Keeps only the load, after the connection was upgraded.
    pub(crate) fn into_load(self) -> Load {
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
        let stream = Upstream::new(Endpoint::Replica(backend)).open_socket().await.unwrap();
        let socket = SockRef::from(stream.inner());
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(PEER_TIMEOUT));
        assert!(socket.keepalive().unwrap() && socket.tcp_keepalive_time().unwrap() < PEER_TIMEOUT);
    }
}
