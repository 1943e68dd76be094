//! The server side: sockets, handshakes and connections, with resource limits for unauthenticated
//! clients.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use smr_listener::{Quota, Quotas, ShutdownSignals, Tls};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tower::{Service as TowerService, ServiceExt as _};

use crate::{Body, BoxError, Peers, Service};

mod connection;
mod handler;
mod rate;

/// Provides the TLS configuration. Called for each new connection.
pub type ServerTls = Tls;

/// Resource limits for unauthenticated clients and misbehaving nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum concurrent handshakes.
    pub handshakes: usize,
    /// Maximum concurrent handshakes per address, or per IPv6 /64. Further connections are closed.
    pub handshakes_per_address: usize,
    /// Timeout for a handshake.
    pub handshake_timeout: Duration,
    /// Maximum concurrent connections. Further ones are closed.
    pub connections: usize,
    /// The same for one node.
    pub connections_per_node: usize,
    /// How far managers may exceed both, so that restricted workers cannot lock them out.
    pub manager_reserve: usize,
    /// Maximum concurrent requests per connection.
    pub streams: u32,
    /// Maximum size of a store message in bytes.
    pub message_bytes: usize,
    /// Timeout for receiving a message.
    pub message_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshakes: 256,
            handshakes_per_address: 32,
            handshake_timeout: Duration::from_secs(5),
            connections: 8192,
            connections_per_node: 16,
            manager_reserve: 1024,
            streams: 1024,
            message_bytes: 64 << 20,
            message_timeout: Duration::from_secs(60),
        }
    }
}

/// Configuration of a [`Listener`].
pub struct ListenerConfig {
    /// Listen addresses; port 0 picks a free port.
    pub addresses: Vec<SocketAddr>,
    /// TLS configurations.
    pub tls: ServerTls,
    /// Limits.
    pub limits: Limits,
    /// The control API, for requests proxied by other nodes.
    pub api: Option<Api>,
}

/// The peer addresses could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for connections from other nodes")]
pub struct ListenError(#[source] smr_listener::Error);

/// The control API behind `/api`. It receives requests that another node has authenticated, with
/// [`crate::OnBehalfOf`] and [`crate::Caller`] in their extensions.
#[derive(Clone)]
pub struct Api(Arc<Handler>);

type Handler = dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

impl Api {
    /// Wraps any tower service, such as the router of a web framework.
    pub fn new<S, B>(service: S) -> Self
    where
        S: TowerService<Request<Body>, Response = Response<B>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        Self(Arc::new(move |request| {
            // Not an `async` block: the compiler cannot prove that a generic one is `Send`.
            Box::pin(service.clone().oneshot(request).map(|result| {
                let Ok(response) = result;
                response.map(|body| body.map_err(Into::into).boxed_unsync())
            }))
        }))
    }

    async fn call(&self, request: Request<Body>) -> Response<Body> {
        (self.0)(request).await
    }
}

/// The peer server. It runs until it is shut down or dropped.
pub struct Listener {
    listener: smr_listener::Listener,
    shared: Arc<Shared>,
}

/// State shared by all connections.
struct Shared {
    service: Arc<dyn Service>,
    api: Option<Api>,
    peers: Peers,
    limits: Limits,
    /// The runtime for everything but consensus and pings.
    bulk_runtime: Handle,
    worker_rates: rate::Rates,
    /// Cancellation tokens that close all connections of a node, by node ID.
    nodes: Mutex<BTreeMap<u64, CancellationToken>>,
    /// The nodes that the log has named as too old.
    too_old: Mutex<std::collections::BTreeSet<u64>>,
}

impl Listener {
    /// Listens on every address and serves `service`. `peers` provides this node's identity and is
    /// notified of incoming calls. On a host without IPv6, `[::]` is skipped if there is another
    /// address.
    pub fn start(
        config: ListenerConfig,
        peers: Peers,
        service: Arc<dyn Service>,
    ) -> Result<Self, ListenError> {
        let (bulk_runtime, consensus) = (Handle::current(), peers.consensus_runtime());
        let _entered = consensus.enter();
        let sockets = smr_listener::bind(&config.addresses).map_err(ListenError)?;
        let limits = config.limits;
        let shared = Arc::new(Shared {
            service,
            api: config.api,
            peers,
            limits,
            bulk_runtime,
            worker_rates: rate::Rates::default(),
            nodes: Mutex::default(),
            too_old: Mutex::default(),
        });
        let connections = Arc::clone(&shared);
        let serve = move |connection| connection::serve(connection, Arc::clone(&connections));
        let tls = connection::with_protocols(config.tls);
        let refused_metric = "smr_peer_handshakes_refused_total";
        let listener =
            smr_listener::Listener::start(sockets, Some(tls), limits.into(), refused_metric, serve);
        Ok(Self { listener, shared })
    }

    /// Returns the bound addresses, with their actual ports.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.listener.addresses()
    }

    /// Closes all connections of a node immediately, including websockets. Used when the node is
    /// removed or its certificate is revoked.
    pub fn disconnect(&self, id: u64) {
        let token = self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        if let Some(token) = token {
            token.cancel();
        }
    }

    /// Stops accepting requests, finishes those in progress and aborts any that remain after
    /// `grace`.
    pub async fn shutdown(self, grace: Duration) {
        if self.listener.shutdown(grace).await > 0 {
            tracing::info!("aborted requests from other nodes that were still in progress");
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

impl Shared {
    /// Returns the shutdown signals for the connections of node `id`.
    fn shutdown_signals(&self, id: u64, all: &ShutdownSignals) -> ShutdownSignals {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let abort_token = nodes.entry(id).or_insert_with(|| all.abort.child_token()).clone();
        ShutdownSignals { closed: all.closed.clone(), abort: abort_token }
    }
}

impl From<Limits> for smr_listener::Limits {
    fn from(limits: Limits) -> Self {
        Self {
            pending: limits.handshakes,
            handshakes: limits.handshakes,
            handshakes_per_address: limits.handshakes_per_address,
            waiting_per_address: 0,
            handshake_timeout: limits.handshake_timeout,
            quotas: Quotas::for_connections(Quota {
                reserve: limits.manager_reserve,
                ..Quota::new(limits.connections_per_node, limits.connections)
            }),
        }
    }
}
