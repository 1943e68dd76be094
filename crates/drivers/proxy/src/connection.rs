//! Serves one client connection: handshake, HTTP, timeouts, graceful shutdown and upgrades.

use std::{
    net::IpAddr,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use http::HeaderValue;
use hyper::{
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use smr_listener::Cancellation;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    activity::{Activity, Observed},
    admission::Permit,
    backlog::Backlog,
    handler,
    pacing::LARGE_WINDOW,
    proxy::Shared,
    proxy_header,
    socket::{SingleWrite, Socket},
    tls,
    tunnel::Tunnel,
};

/// Closing an HTTP/1 connection loses a request that is already in flight. At shutdown, a recently
/// used connection therefore stays open this long, and its next response says `Connection: close`.
const DRAIN_DELAY: Duration = Duration::from_secs(1);

/// Concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;

/// The request data that an HTTP/2 connection may send ahead, on one stream and on all together.
const RECEIVE_WINDOW: u32 = 2 << 20;

/// The most that TLS encrypts for one write to the socket.
const TLS_BUFFER_BYTES: usize = 64 << 10;

/// An accepted connection, before its first byte.
pub(crate) struct Accepted {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: IpAddr,
    pub(crate) is_trusted: bool,
    pub(crate) is_balanced: bool,
    pub(crate) permit: Permit,
    pub(crate) shutdown: CancellationToken,
}

/// What the requests of a connection have in common.
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: IpAddr,
    /// `address` as a header value.
    pub(crate) forwarded_for: HeaderValue,
    /// Whether `address` is a trusted proxy.
    pub(crate) is_trusted: bool,
    /// Whether the socket's other end is a trusted proxy. After a PROXY header, `address` is that
    /// proxy's client.
    pub(crate) is_balanced: bool,
    /// The name that selected the certificate; absent without TLS.
    pub(crate) server_name: Option<String>,
    pub(crate) permit: Permit,
    pub(crate) activity: Arc<Activity>,
    pub(crate) backlog: Arc<Backlog>,
    is_draining: AtomicBool,
    tunnel: Mutex<Option<Tunnel>>,
}

impl Client {
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Relaxed)
    }

    /// Sets the tunnel that runs once the current response is sent.
    pub(crate) fn set_tunnel(&self, tunnel: Tunnel) {
        *self.tunnel.lock() = Some(tunnel);
    }
}

impl Accepted {
    /// Serves the connection until it ends.
    pub(crate) async fn serve(mut self, mut stream: TcpStream, uses_tls: bool, is_relayed: bool) {
        if is_relayed {
            let Some(client) = Box::pin(self.apply_proxy_header(&mut stream)).await else { return };
            // The relay's client may be a load balancer, with a header of its own.
            self = Self { is_balanced: client.is_trusted, ..client };
        }
        if self.is_balanced {
            let Some(accepted) = Box::pin(self.apply_proxy_header(&mut stream)).await else {
                return;
            };
            self = accepted;
        }
        let pass = self.permit.pass.clone();
        let mut client = None;
        // The HTTP phase is boxed, so that a long-lived tunnel does not keep its memory.
        let http = async {
            client = if uses_tls {
                Box::pin(self.serve_tls(stream)).await
            } else {
                Box::pin(self.serve_plain(stream)).await
            };
        };
        pass.limit_if_refused(http).await;
        let tunnel = client.as_ref().and_then(|client| client.tunnel.lock().take());
        if let Some(tunnel) = tunnel {
            tunnel.run().await;
        }
    }

    /// Treats the connection as one from the client that its PROXY header names, if it has one. That
    /// client writes the request headers, so it must not inherit the trust in the load balancer.
    async fn apply_proxy_header(self, stream: &mut TcpStream) -> Option<Self> {
        let header = self.in_time(proxy_header::read_client(stream)).await?;
        let client = header
            .inspect_err(|error| tracing::debug!(client = %self.address, %error, "cannot read a PROXY header"))
            .ok()?;
        let Some(address) = client.map(|it| it.to_canonical()) else { return Some(self) };
        let Self { shared, permit, shutdown, .. } = self;
        drop(permit);
        let is_trusted = shared.options.trusts(address);
        let permit = Permit::new(&shared.admission, address, is_trusted)?;
        Some(Self { shared, address, is_trusted, is_balanced: true, permit, shutdown })
    }

    /// Limits a step before the first request. Browsers open connections that they never use, and
    /// those must not delay a shutdown.
    async fn in_time<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        let drained = async {
            self.shutdown.cancelled().await;
            sleep(DRAIN_DELAY).await;
        };
        tokio::select! {
            biased;
            result = timeout(self.shared.options.limits.header_timeout, step) => result.ok(),
            () = drained => None,
        }
    }

    async fn serve_plain(self, stream: TcpStream) -> Option<Arc<Client>> {
        // gRPC clients without TLS begin with the preface of HTTP/2.
        let mut start = [0; 3];
        self.in_time(stream.peek(&mut start)).await?.ok()?;
        self.serve_http(Box::new(stream), None, &start == b"PRI").await
    }

    async fn serve_tls(self, stream: TcpStream) -> Option<Arc<Client>> {
        let handshake =
            self.in_time(Box::pin(tls::accept(&self.shared, stream, self.is_balanced))).await?;
        let (mut stream, name) = handshake
            .inspect_err(|error| tracing::debug!(client = %self.address, %error, "TLS failed"))
            .ok()??;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        self.serve_http(Box::new(SingleWrite(stream)), Some(name), is_http2).await
    }

    async fn serve_http(
        self,
        stream: Box<dyn Socket>,
        server_name: Option<String>,
        is_http2: bool,
    ) -> Option<Arc<Client>> {
        let Self { shared, address, is_trusted, is_balanced, permit, shutdown } = self;
        let max_header_bytes = shared.options.limits.max_header_bytes;
        let client = Arc::new(Client {
            shared,
            address,
            forwarded_for: address.to_string().try_into().ok()?,
            is_trusted,
            is_balanced,
            server_name,
            permit,
            activity: Arc::new(Activity::new(Instant::now())),
            backlog: Arc::default(),
            is_draining: AtomicBool::new(false),
            tunnel: Mutex::new(None),
        });
        let handle = {
            let client = Arc::clone(&client);
            move |request| handler::handle(Arc::clone(&client), request)
        };
        if is_http2 {
            client.activity.set_idle(Instant::now());
            // Boxed, because each request becomes a task, which copies its future several times.
            let service = service_fn(move |request| Box::pin(handle(request)));
            // Extended CONNECT is not offered, so browsers use HTTP/1.1 for WebSockets.
            let connection = http2::Builder::new(TokioExecutor::new())
                .max_concurrent_streams(MAX_STREAMS)
                .initial_stream_window_size(RECEIVE_WINDOW)
                .initial_connection_window_size(RECEIVE_WINDOW)
                .max_send_buf_size(LARGE_WINDOW)
                .max_header_list_size(u32::try_from(max_header_bytes).unwrap_or(u32::MAX))
                .serve_connection(TokioIo::new(stream), service);
            let mut connection = Box::pin(connection);
            let close = http2::Connection::graceful_shutdown;
            drive(connection.as_mut(), close, &client, &shutdown, Duration::ZERO).await;
        } else {
            let stream = Observed::new(stream, Arc::clone(&client.activity));
            let connection = http1::Builder::new()
                .header_read_timeout(None)
                .preserve_header_case(true)
                .max_header_size(max_header_bytes)
                .max_buf_size(LARGE_WINDOW.max(max_header_bytes))
                .serve_connection(TokioIo::new(stream), service_fn(handle))
                .with_upgrades();
            let close = http1::UpgradeableConnection::graceful_shutdown;
            drive(pin!(connection), close, &client, &shutdown, DRAIN_DELAY).await;
        }
        Some(client)
    }
}

/// Runs an HTTP connection, and closes it gracefully when it times out or at shutdown. A client
/// that accepts no data is disconnected at once, because its responses would never end.
async fn drive<C: Future<Output = hyper::Result<()>>>(
    mut connection: Pin<&mut C>,
    close: fn(Pin<&mut C>),
    client: &Client,
    shutdown: &CancellationToken,
    drain_delay: Duration,
) {
    let limits = &client.shared.options.limits;
    // Requests do not move the timer. It fires at least once in the shortest timeout instead.
    let interval = limits.header_timeout.min(limits.idle_timeout).min(limits.send_timeout);
    let mut timer = pin!(sleep_until(Instant::now() + interval));
    let mut shutdown = Cancellation::new(shutdown.clone());
    let mut is_closing = false;
    loop {
        tokio::select! {
            biased;
            () = &mut shutdown, if !client.is_draining() => {
                client.is_draining.store(true, Relaxed);
                if !is_closing {
                    let since = client.activity.quiet_since().unwrap_or_else(Instant::now);
                    timer.as_mut().reset(since + drain_delay);
                }
            }
            result = &mut connection => {
                if let Err(error) = result {
                    tracing::debug!(client = %client.address, %error, "a connection failed");
                }
                return;
            }
            () = &mut timer => {
                let now = Instant::now();
                let stalled_since = client.backlog.stalled_since();
                let send_deadline = stalled_since.map(|since| since + limits.send_timeout);
                if send_deadline.is_some_and(|deadline| deadline <= now) {
                    tracing::debug!(client = %client.address, "a client accepts no data");
                    return;
                }
                let deadline = client.activity.deadline(limits, client.is_trusted);
                let has_timed_out = deadline.is_some_and(|deadline| deadline <= now);
                if is_closing && has_timed_out {
                    return;
                }
                if !is_closing && (has_timed_out || client.is_draining()) {
                    is_closing = true;
                    close(connection.as_mut());
                }
                let next = send_deadline.unwrap_or(now + interval).min(now + interval);
                let deadline = deadline.filter(|_| !is_closing).unwrap_or(next);
                timer.as_mut().reset(deadline.min(next));
            }
        }
    }
}
