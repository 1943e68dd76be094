//! Serves HTTP/1 and HTTP/2 on a connection, with limits on everything an untrusted client
//! controls.

use std::{fmt::Display, time::Duration};

use http::{Request, Response};
use hyper::{
    body::{Body, Incoming},
    service::Service,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::{conn::auto::Builder, graceful::GracefulConnection},
};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{
    Connection, FirstByteTimeout, Pass, Permitted, ShutdownSignals, connection::tcp_stream,
};

/// The maximum number of headers in a request.
const MAX_HEADERS: usize = 100;
/// The maximum total size of a request's headers, and of each buffer of an HTTP/1 connection.
const MAX_HEADER_BYTES: usize = 64 * 1024;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 256;
/// The request data that an HTTP/2 connection may send ahead, on one stream and on all together.
const RECEIVE_WINDOW: u32 = 1 << 20;
/// The same for the cluster's users, who send images across oceans. TCP alone would buffer about as much.
const LARGE_RECEIVE_WINDOW: u32 = 4 << 20;
/// The response data that one HTTP/2 stream buffers before it waits for the client.
const SEND_BUFFER_BYTES: usize = 64 * 1024;
/// The interval of HTTP/2 pings and TCP probes on an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The HTTP server settings.
pub struct Http {
    builder: Builder<TokioExecutor>,
    header_timeout: Duration,
    /// Whether to serve only HTTP/1, with one request per connection.
    is_single_request: bool,
}

impl Http {
    /// Creates the settings. A request's headers must arrive within `header_timeout`.
    pub fn new(header_timeout: Duration) -> Self {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(header_timeout)
            .max_headers(MAX_HEADERS)
            .max_buf_size(MAX_HEADER_BYTES);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .initial_stream_window_size(RECEIVE_WINDOW)
            .initial_connection_window_size(RECEIVE_WINDOW)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(u32::try_from(MAX_HEADER_BYTES).unwrap_or(u32::MAX));
        Self { builder, header_timeout, is_single_request: false }
    }

    /// Keeps idle HTTP/1 connections open for `timeout`. This is also the time for the headers of a
    /// request, but the first byte on a connection is still due as before.
    #[must_use]
    pub fn with_idle_timeout(mut self, timeout: Duration) -> Self {
        self.builder.http1().header_read_timeout(timeout);
        self
    }

    /// Lets a client with a certificate do all of its work on one HTTP/2 connection, including websockets.
    #[must_use]
    pub fn for_shared_connections(mut self) -> Self {
        self.builder
            .http2()
            .enable_connect_protocol()
            .initial_stream_window_size(LARGE_RECEIVE_WINDOW)
            .initial_connection_window_size(LARGE_RECEIVE_WINDOW)
            // A ping would wait behind a download on a narrow link, or for a suspended command. TCP's probes do not.
            .keep_alive_interval(None);
        self
    }

    /// Restricts connections to HTTP/1 and closes each after its first response.
    #[must_use]
    pub fn for_one_request(mut self) -> Self {
        self.builder.http1().keep_alive(false);
        Self { builder: self.builder.http1_only(), is_single_request: true, ..self }
    }

    /// Serves the requests of an admitted connection until it ends.
    pub async fn serve<S, B>(&self, connection: Connection, pass: Pass, service: S)
    where
        S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
        S::Future: Send + 'static,
        S::Error: Into<BoxError>,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        // A client that vanishes from a silent stream is noticed only by probing it.
        let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        let _ = SockRef::from(connection.socket()).set_tcp_keepalive(&keep_alive);
        let Connection { stream, signals, .. } = connection;
        let stream = Permitted::new(stream, pass.clone(), |it| tcp_stream(it).take_error().ok()?);
        pass.limit_if_refused(self.serve_stream(stream, signals, service)).await;
    }

    /// Serves requests on a stream until it ends. The stream must be already admitted or
    /// in-process.
    pub async fn serve_stream<I, S, B>(&self, stream: I, signals: ShutdownSignals, service: S)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
        S::Future: Send + 'static,
        S::Error: Into<BoxError>,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        let stream = TokioIo::new(FirstByteTimeout::new(stream, self.header_timeout));
        if self.is_single_request {
            // With upgrades enabled, hyper would accept HTTP/2 as well.
            return run(self.builder.serve_connection(stream, service), signals).await;
        }
        let served = self.builder.serve_connection_with_upgrades(stream, service);
        run(served, signals).await;
    }
}

/// Drives a connection to completion, honouring the shutdown signals.
pub async fn run<C>(connection: C, signals: ShutdownSignals)
where
    C: GracefulConnection,
    C::Error: Display,
{
    let mut connection = std::pin::pin!(connection);
    let mut closing = false;
    loop {
        tokio::select! {
            ended = &mut connection => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "connection ended early");
                }
                return;
            }
            () = signals.closed.cancelled(), if !closing => {
                // Finish the requests in progress and accept no new ones.
                closing = true;
                connection.as_mut().graceful_shutdown();
            }
            () = signals.abort.cancelled() => return,
        }
    }
}
