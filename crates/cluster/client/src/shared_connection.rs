//! The one HTTP/2 connection of a user's client.
//!
//! A connection costs two round trips, so all requests, streams and the session of `exec` share one. reqwest cannot
//! open a websocket on its own connections.

use std::{
    error::Error as StdError,
    fmt, io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use http::{HeaderValue, Request, Response, header::USER_AGENT};
use hyper::{body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use reqwest::Body;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{
    Error,
    connection::PRODUCT,
    dial::dial,
    error::{Cause, transport_error},
};

/// What a node may send ahead on one stream. It fills 400 Mbit/s at a round trip of 150 ms.
const STREAM_WINDOW: u32 = 8 << 20;
/// The largest that HTTP/2 allows, so that a stream that is not read delays no other.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

type Opening = Shared<BoxFuture<'static, Result<Link, SharedCause>>>;

/// Why a connection could not be opened, for each of the requests that have waited for it.
#[derive(Debug, Clone)]
struct SharedCause(Arc<Cause>);

impl StdError for SharedCause {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&**self.0)
    }
}

impl fmt::Display for SharedCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot connect")
    }
}

#[derive(Clone)]
struct Link {
    sender: http2::SendRequest<Body>,
    /// A node rejects a certificate only after the client has finished its handshake, and h2 keeps only the text of that error.
    tls_error: Arc<OnceLock<rustls::Error>>,
}

/// Opens a connection when it is needed, and again after it has ended.
pub(crate) struct SharedConnection {
    tls: Arc<ClientConfig>,
    connect_timeout: Duration,
    /// After this time without an answer to its pings, a connection ends.
    silence_limit: Option<Duration>,
    /// The latest connection, with the URL of its node.
    current: Mutex<Option<(String, Opening)>>,
}

/// The right to send one request.
pub(crate) struct Turn<'a> {
    shared: &'a SharedConnection,
    url: &'a str,
    link: Link,
    /// Set until the node has answered.
    unanswered: Option<Opening>,
}

impl SharedConnection {
    pub(crate) fn new(mut tls: ClientConfig, connect_timeout: Duration) -> Self {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Self { tls: Arc::new(tls), connect_timeout, silence_limit: None, current: Mutex::default() }
    }

    pub(crate) fn with_silence_limit(&self, limit: Duration) -> Self {
        let (tls, connect_timeout) = (Arc::clone(&self.tls), self.connect_timeout);
        Self { tls, connect_timeout, silence_limit: Some(limit), current: Mutex::default() }
    }

    fn current(&self) -> MutexGuard<'_, Option<(String, Opening)>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a connection to the node at `url`. After an error, nothing was sent.
    pub(crate) async fn turn<'a>(&'a self, url: &'a str) -> Result<Turn<'a>, Error> {
        let opening = self.opening(url);
        let link =
            opening.clone().await.map_err(|cause| transport_error(url, cause.into(), true))?;
        Ok(Turn { shared: self, url, link, unanswered: Some(opening) })
    }

    fn opening(&self, url: &str) -> Opening {
        let is_usable = |opening: &Opening| match opening.peek() {
            Some(opened) => opened.as_ref().is_ok_and(|link| !link.sender.is_closed()),
            None => true,
        };

        let mut current = self.current();
        if let Some((_, opening)) =
            current.as_ref().filter(|(own, opening)| own == url && is_usable(opening))
        {
            return opening.clone();
        }

        let opened =
            open(url.to_owned(), Arc::clone(&self.tls), self.connect_timeout, self.silence_limit);
        let opening =
            opened.map(|it| it.map_err(|cause| SharedCause(Arc::new(cause)))).boxed().shared();
        *current = Some((url.to_owned(), opening.clone()));
        opening
    }
}

async fn open(
    url: String,
    tls: Arc<ClientConfig>,
    limit: Duration,
    silence_limit: Option<Duration>,
) -> Result<Link, Cause> {
    let tls_error = Arc::<OnceLock<_>>::default();
    let stream =
        Observed { stream: dial(&url, tls, limit).await?, tls_error: Arc::clone(&tls_error) };

    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    if let Some(silence) = silence_limit {
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(silence / 4)
            .keep_alive_timeout(silence * 3 / 4);
    }

    let handshake = builder.handshake(TokioIo::new(stream)).await;
    let (sender, connection) = handshake.map_err(|error| first_cause(&tls_error, error))?;

    tokio::spawn(async move { drop(connection.await) });
    Ok(Link { sender, tls_error })
}

fn first_cause(tls_error: &OnceLock<rustls::Error>, error: hyper::Error) -> Cause {
    match tls_error.get() {
        Some(tls_error) => tls_error.clone().into(),
        None => error.into(),
    }
}

impl Turn<'_> {
    pub(crate) fn url(&self) -> &str {
        self.url
    }

    /// Sends a request, and waits for the headers of its response.
    pub(crate) async fn send(
        mut self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Cause> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(PRODUCT));

        match self.link.sender.send_request(request).await {
            Ok(response) => {
                self.unanswered = None;
                Ok(response)
            }
            Err(error) => Err(first_cause(&self.link.tls_error, error)),
        }
    }
}

impl Drop for Turn<'_> {
    /// A connection on which a request got no answer may be dead. Its streams go on, but no new ones use it.
    fn drop(&mut self) {
        if let Some(suspect) = &self.unanswered {
            self.shared.current().take_if(|(_, opening)| opening.ptr_eq(suspect));
        }
    }
}

/// A stream that keeps the first TLS error that it reads.
struct Observed<S> {
    stream: S,
    tls_error: Arc<OnceLock<rustls::Error>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));

        let cause = read.as_ref().err().and_then(io::Error::get_ref);
        if let Some(error) = cause.and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            let _ = self.tls_error.set(error.clone());
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncRead + Unpin> Observed<S> {
    /// A write fails if the node has closed the connection already. Its reason is then still to be read.
    fn explained<T>(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        written: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if written.is_err() {
            let _ = ready!(self.poll_read(cx, &mut ReadBuf::new(&mut [0])));
        }
        Poll::Ready(written)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.explained(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.explained(cx, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
