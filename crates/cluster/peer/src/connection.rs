//! A persistent connection: opened on demand, reopened after it closes, with backoff while the peer
//! is unreachable.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{runtime::Handle, sync::watch, time::Instant};

use crate::{
    Body, PeerError,
    dial::Target,
    error::Alert,
    instrumented_stream::ConnectionInfo,
    protocol::{H2, H2_BULK},
};

/// Initial backoff, doubled after each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(800);
/// HTTP/2 flow control window per stream.
pub(crate) const STREAM_WINDOW: u32 = 4 << 20;
/// The same for proxied requests. A user who stops reading leaves this much in the node, per stream.
const PROXIED_STREAM_WINDOW: u32 = 256 << 10;
/// The data that one stream buffers before it waits for the socket.
pub(crate) const SEND_BUFFER_BYTES: usize = 1 << 20;
/// The same on a connection that may carry the streams of users.
pub(crate) const BULK_SEND_BUFFER_BYTES: usize = 128 << 10;
/// The largest HTTP/2 frame. Each costs a write to the socket, and a wake-up of its reader.
pub(crate) const FRAME_BYTES: u32 = 128 << 10;
/// HTTP/2 flow control window per connection: the largest possible. A stream whose reader has
/// stalled, such as a log in a pager, keeps its share of this window, and must not block the others.
pub(crate) const CONNECTION_WINDOW: u32 = u32::MAX / 2;

/// The settings of one of the connections to a peer. HTTP/2 pings queue behind data, so connections
/// with much of it need longer timeouts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Profile {
    /// Ping interval on an idle connection.
    ping_interval: Duration,
    /// Time to wait for a ping response before closing the connection.
    ping_timeout: Duration,
    stream_window: u32,
    /// Whether it stays off the threads for consensus, at both ends.
    is_bulk: bool,
}

impl Profile {
    /// For small, latency-sensitive messages.
    pub(crate) const RAFT: Self = Self {
        ping_interval: Duration::from_secs(1),
        ping_timeout: Duration::from_secs(2),
        stream_window: STREAM_WINDOW,
        is_bulk: false,
    };
    /// For snapshots and large appends.
    pub(crate) const SNAPSHOT: Self = Self {
        ping_interval: Duration::from_secs(10),
        ping_timeout: Duration::from_secs(20),
        ..Self::RAFT
    };
    /// For the requests of workers, and for images and files.
    pub(crate) const API: Self = Self { is_bulk: true, ..Self::SNAPSHOT };
    /// For proxied streams, whose users wait for the news that a node is lost.
    pub(crate) const PROXIED: Self = Self {
        ping_interval: Duration::from_secs(3),
        ping_timeout: Duration::from_secs(12),
        stream_window: PROXIED_STREAM_WINDOW,
        is_bulk: true,
    };
}

/// A reconnecting HTTP/2 connection to one peer.
pub(crate) struct Connection {
    profile: Profile,
    /// Where it runs, if not on the runtime of the caller that opens it.
    runtime: Option<Handle>,
    state: Mutex<State>,
}

struct State {
    /// Number of the current connection, used to ignore events from older ones.
    serial: u64,
    failures: u32,
    phase: Phase,
}

enum Phase {
    Idle,
    Connecting(watch::Receiver<Option<Result<Link, PeerError>>>),
    Open(Link),
    Backoff { until: Instant, error: PeerError },
}

/// An open connection.
#[derive(Clone)]
pub(crate) struct Link {
    sender: SendRequest<Body>,
    info: Arc<ConnectionInfo>,
    /// Whether it has ever received a response.
    has_responded: Arc<AtomicBool>,
    serial: u64,
}

impl Connection {
    pub(crate) fn new(profile: Profile, consensus: Option<&Handle>) -> Self {
        let state = State { serial: 0, failures: 0, phase: Phase::Idle };
        let runtime = consensus.filter(|_| !profile.is_bulk).cloned();
        Self { profile, runtime, state: Mutex::new(state) }
    }

    /// Sends a request and waits for the response headers, without a deadline.
    pub(crate) async fn send(
        self: &Arc<Self>,
        target: &Target,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        let mut request = request;
        let mut is_retry = false;
        loop {
            let mut link = self.link(target).await?;
            let mut error = match link.sender.try_send_request(request).await {
                Ok(response) => {
                    self.record_response(&link);
                    return Ok(response);
                }
                Err(error) => error,
            };
            match error.take_message() {
                // The connection closed while idle and nothing was sent: retry once.
                Some(unsent) if !is_retry && link.has_responded.load(Relaxed) => request = unsent,
                _ => return Err(link.failure(target.id, error.into_error())),
            }
            is_retry = true;
        }
    }

    /// Opens the connection, and returns the peer's overlay address if it goes there.
    pub(crate) async fn overlay_address(
        self: &Arc<Self>,
        target: &Target,
    ) -> Result<Option<std::net::IpAddr>, PeerError> {
        Ok(self.link(target).await?.info.overlay)
    }

    /// Returns whether the connection is open.
    pub(crate) fn is_open(&self) -> bool {
        matches!(&self.state().phase, Phase::Open(link) if !link.sender.is_closed())
    }

    /// Cancels the backoff, because the peer is known to be up.
    pub(crate) fn reset_backoff(&self) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Backoff { .. }) {
            state.failures = 0;
            state.phase = Phase::Idle;
        }
    }

    /// Stops using the open connection, whose client certificate has expired. The next request
    /// reconnects with the current certificate.
    pub(crate) fn renew(&self) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Open(_)) {
            state.phase = Phase::Idle;
        }
    }

    async fn link(self: &Arc<Self>, target: &Target) -> Result<Link, PeerError> {
        let mut connecting = {
            let mut state = self.state();
            match &state.phase {
                Phase::Open(link) if !link.sender.is_closed() && !target.is_revoked(&link.info) => {
                    return Ok(link.clone());
                }
                Phase::Backoff { until, error } if Instant::now() < *until => {
                    return Err(error.clone());
                }
                Phase::Connecting(result) => result.clone(),
                Phase::Idle | Phase::Open(_) | Phase::Backoff { .. } => {
                    self.connect(&mut state, target.clone())
                }
            }
        };
        let result = connecting.wait_for(Option::is_some).await;
        match result.as_deref() {
            Ok(Some(result)) => result.clone(),
            // The task was dropped because the runtime is shutting down.
            Ok(None) | Err(_) => Err(target.unreachable(std::io::Error::other("shutting down"))),
        }
    }

    /// Connects in a separate task, so that a cancelled caller does not abort the attempt for the
    /// others.
    fn connect(
        self: &Arc<Self>,
        state: &mut State,
        target: Target,
    ) -> watch::Receiver<Option<Result<Link, PeerError>>> {
        let (done, result) = watch::channel(None);
        state.serial += 1;
        let serial = state.serial;
        state.phase = Phase::Connecting(result.clone());
        let this = self.clone();
        self.runtime.clone().unwrap_or_else(Handle::current).spawn(async move {
            let connected = open(&target, serial, &this).await;
            {
                let mut state = this.state();
                if state.serial == serial {
                    match &connected {
                        Ok(link) => state.phase = Phase::Open(link.clone()),
                        Err(error) => state.back_off(error.clone()),
                    }
                }
            }
            done.send_replace(Some(connected));
        });
        result
    }

    fn record_response(&self, link: &Link) {
        if link.has_responded.swap(true, Relaxed) {
            return;
        }
        let mut state = self.state();
        if state.serial == link.serial {
            state.failures = 0;
        }
    }

    /// Handles a closed connection. One that never got a response counts as a failure; otherwise a
    /// peer that keeps hanging up would be redialed without backoff.
    fn on_closed(&self, serial: u64, error: Option<PeerError>) {
        let mut state = self.state();
        if state.serial != serial {
            return;
        }
        match error {
            Some(error) => state.back_off(error),
            None => state.phase = Phase::Idle,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn back_off(&mut self, error: PeerError) {
        let pause = INITIAL_BACKOFF.saturating_mul(1 << self.failures.min(6)).min(MAX_BACKOFF);
        self.failures += 1;
        self.phase = Phase::Backoff { until: Instant::now() + pause, error };
    }
}

impl Link {
    fn failure(&self, target: u64, error: hyper::Error) -> PeerError {
        // An earlier response proves that the certificate was accepted.
        if self.has_responded.load(Relaxed) {
            PeerError::Broken { target, source: Arc::new(error) }
        } else {
            failure(&self.info, target, error)
        }
    }
}

pub(crate) fn failure(info: &ConnectionInfo, target: u64, error: hyper::Error) -> PeerError {
    match info.alert.get() {
        Some(alert) => PeerError::Rejected { target, alert: Alert(*alert) },
        None => PeerError::Broken { target, source: Arc::new(error) },
    }
}

async fn open(target: &Target, serial: u64, owner: &Arc<Connection>) -> Result<Link, PeerError> {
    let protocols: &[&[u8]] = if owner.profile.is_bulk { &[H2_BULK, H2] } else { &[H2] };
    let (stream, info) = target.dial(protocols).await?;
    let (sender, connection) = http(owner.profile, target.counters.allowance())
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| failure(&info, target.id, error))?;
    let proven = Arc::new(AtomicBool::new(false));
    let link = Link { sender, info: info.clone(), has_responded: proven.clone(), serial };
    let target = target.clone();
    let owner = Arc::downgrade(owner);
    // Use a weak reference: `owner` holds the sender, and the connection stays open while a sender
    // exists.
    tokio::spawn(async move {
        let result = connection.await;
        if let Err(error) = &result {
            tracing::debug!(peer.id = target.id, %error, "connection to a peer closed");
        }
        let error = match result {
            _ if proven.load(Relaxed) => None,
            Err(error) => Some(failure(&info, target.id, error)),
            Ok(()) => Some(target.unreachable(std::io::Error::other("connection closed by peer"))),
        };
        if let Some(owner) = owner.upgrade() {
            owner.on_closed(serial, error);
        }
    });
    Ok(link)
}

fn http(profile: Profile, allowance: Duration) -> Builder<TokioExecutor> {
    let mut http = Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(profile.stream_window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(if profile.is_bulk { BULK_SEND_BUFFER_BYTES } else { SEND_BUFFER_BYTES })
        .max_frame_size(FRAME_BYTES)
        .keep_alive_interval(profile.ping_interval)
        .keep_alive_timeout(profile.ping_timeout + allowance)
        .keep_alive_while_idle(true);
    http
}
