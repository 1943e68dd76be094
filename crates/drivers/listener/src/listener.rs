//! Accepts connections and performs their handshakes, with limits on everything an untrusted client
//! controls.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{either::Either, task::TaskTracker};

use crate::{
    Admission, Connection, Quotas, ShutdownSignals, accept,
    connection::UnauthenticatedPermits,
    handshake_limit::{HandshakeLimit, HandshakeSlot},
};

/// The encrypted data that may wait for a socket: two TLS records.
const TLS_BUFFER_BYTES: usize = 32 << 10;

/// A provider of TLS settings. It is called for each connection, so a renewed certificate takes
/// effect immediately.
pub type Tls = Arc<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// The connection limits of a listener.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of accepted but not yet admitted connections; further ones wait in the
    /// kernel's backlog.
    pub pending: usize,
    /// The maximum number of concurrent handshakes; further ones wait.
    pub handshakes: usize,
    /// The maximum number of concurrent handshakes per IPv4 address or IPv6 /64.
    pub handshakes_per_address: usize,
    /// The number of further connections per address that may wait; the rest are closed.
    pub waiting_per_address: usize,
    /// The timeout of a handshake, including the wait for its turn.
    pub handshake_timeout: Duration,
    /// The limits on admitted clients.
    pub quotas: Quotas,
}

/// The sockets and connections of one frontend. Dropping it leaves it running; stop it with
/// [`shutdown`](Self::shutdown) or [`abort`](Self::abort).
pub struct Listener {
    addresses: Vec<SocketAddr>,
    shared: Arc<Shared>,
}

/// The state shared by all connections.
struct Shared {
    tls: Option<Tls>,
    limits: Limits,
    /// Name of the metric that counts refused handshakes.
    refused: &'static str,
    pending: Arc<Semaphore>,
    handshakes: Semaphore,
    by_address: HandshakeLimit,
    admission: Admission,
    signals: ShutdownSignals,
    tasks: TaskTracker,
}

impl Listener {
    /// Accepts on `sockets` and serves each connection in its own task. The metric `refused_metric` counts
    /// failed handshakes.
    pub fn start<F, S>(
        sockets: Vec<TcpListener>,
        tls: Option<Tls>,
        limits: Limits,
        refused_metric: &'static str,
        serve: F,
    ) -> Self
    where
        F: Fn(Connection) -> S + Clone + Send + 'static,
        S: Future<Output = ()> + Send + 'static,
    {
        let shared = Arc::new(Shared {
            tls,
            limits,
            refused: refused_metric,
            pending: Arc::new(Semaphore::new(limits.pending)),
            handshakes: Semaphore::new(limits.handshakes),
            by_address: HandshakeLimit::new(
                limits.handshakes_per_address,
                limits.waiting_per_address,
            ),
            admission: Admission::new(limits.quotas),
            signals: ShutdownSignals::default(),
            tasks: TaskTracker::new(),
        });
        let mut addresses = Vec::with_capacity(sockets.len());
        for socket in sockets {
            addresses.extend(socket.local_addr());
            shared.tasks.spawn(accept_all(socket, Arc::clone(&shared), serve.clone()));
        }
        Self { addresses, shared }
    }

    /// Returns the bound addresses, with the ports that the system chose for port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the admission, for clients that reach the frontend without a socket.
    pub fn admission(&self) -> &Admission {
        &self.shared.admission
    }

    /// Returns the shutdown signals of the connections.
    pub fn shutdown_signals(&self) -> &ShutdownSignals {
        &self.shared.signals
    }

    /// Stops accepting, lets requests in progress finish, and aborts the remaining connections
    /// after `grace`. Returns how many were aborted.
    pub async fn shutdown(&self, grace: Duration) -> usize {
        let Shared { signals, tasks, .. } = &*self.shared;
        signals.closed.cancel();
        tasks.close();
        let left = match tokio::time::timeout(grace, tasks.wait()).await {
            Ok(()) => 0,
            Err(_) => tasks.len(),
        };
        signals.abort.cancel();
        tasks.wait().await;
        left
    }

    /// Stops accepting and aborts all connections immediately.
    pub fn abort(&self) {
        self.shared.signals.closed.cancel();
        self.shared.signals.abort.cancel();
    }
}

/// Accepts until the listener closes. Each handshake runs in its own task, so a slow client blocks
/// no others.
async fn accept_all<F, S>(socket: TcpListener, shared: Arc<Shared>, serve: F)
where
    F: Fn(Connection) -> S + Clone + Send + 'static,
    S: Future<Output = ()> + Send + 'static,
{
    loop {
        let pending = Arc::clone(&shared.pending).acquire_owned();
        let (pending, (stream, address)) = tokio::select! {
            () = shared.signals.closed.cancelled() => return,
            next = async { (pending.await, accept(&socket).await) } => next,
        };
        let Ok(pending) = pending else { return };
        let (shared, serve) = (Arc::clone(&shared), serve.clone());
        let tasks = shared.tasks.clone();
        tasks.spawn(async move {
            let connected = tokio::select! {
                connected = connect(stream, address, pending, &shared) => connected,
                () = shared.signals.closed.cancelled() => return,
            };
            match connected {
                Ok(connection) => serve(connection).await,
                Err(reason) => {
                    tracing::debug!(peer.address = %address, %reason, "connection rejected during the handshake");
                    metrics::counter!(shared.refused).increment(1);
                }
            }
        });
    }
}

/// Performs the handshake. On failure, returns the reason.
async fn connect(
    stream: TcpStream,
    address: SocketAddr,
    pending: OwnedSemaphorePermit,
    shared: &Shared,
) -> Result<Connection, String> {
    let (stream, slot) = match &shared.tls {
        None => (Either::Left(stream), None),
        Some(tls) => {
            let slot = shared.by_address.reserve(address.ip());
            let slot = slot.ok_or("too many pending handshakes from this address")?;
            let handshake = handshake(stream, tls, &slot, shared);
            let stream = tokio::time::timeout(shared.limits.handshake_timeout, handshake)
                .await
                .map_err(|_| "timed out")?
                .map_err(|error| error.to_string())?;
            (Either::Right(stream), Some(slot))
        }
    };
    Ok(Connection {
        stream,
        address,
        signals: shared.signals.clone(),
        unauthenticated: Some(UnauthenticatedPermits { _pending: pending, _slot: slot }),
        admission: shared.admission.clone(),
    })
}

async fn handshake(
    stream: TcpStream,
    tls: &Tls,
    slot: &HandshakeSlot,
    shared: &Shared,
) -> std::io::Result<tokio_rustls::server::TlsStream<TcpStream>> {
    let _turn = slot.acquire().await;
    let _one_of_all = shared.handshakes.acquire().await;
    let mut stream = TlsAcceptor::from(tls()).accept(stream).await?;
    stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER_BYTES));
    Ok(stream)
}
