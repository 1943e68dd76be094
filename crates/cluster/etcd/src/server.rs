//! Starts and stops the server.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::Stream;
use tokio::{net::TcpListener, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tower::limit::GlobalConcurrencyLimitLayer;

use crate::{
    Access, Options,
    auth::AuthService,
    cluster::ClusterService,
    incoming::{self, Connection},
    kv::KvService,
    lease::LeaseService,
    maintenance::MaintenanceService,
    proto::etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer,
        watch_server::WatchServer,
    },
    shared::Shared,
    watch::WatchService,
};

/// Allowance for request overhead beyond keys and values, in bytes, as in etcd.
const OVERHEAD_BYTES: usize = 512 * 1024;
/// Maximum message size for services that carry no values, in bytes.
const SMALL_MESSAGE_BYTES: usize = 64 * 1024;
/// Maximum size of request headers, in bytes.
const HEADER_BYTES: u32 = 16 * 1024;
/// HTTP/2 ping interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for a ping response.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Grace period for clients to read their last responses at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// An error starting the server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address cannot be used.
    #[error("cannot listen on `{address}` for etcd clients; is another etcd running there?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        source: io::Error,
    },
    /// Write access requires a loopback address, because clients present no credentials.
    #[error(
        "`{address}` is not a loopback address; etcd clients with write access are served only on loopback"
    )]
    NotLoopback {
        /// The address.
        address: SocketAddr,
    },
}

/// A running server. It stops when dropped, without waiting.
#[derive(Debug)]
pub struct Etcd {
    address: SocketAddr,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Etcd {
    /// Listens and serves until [`stop`](Self::stop).
    ///
    /// # Errors
    ///
    /// [`Error::NotLoopback`] for full access on a non-loopback address, and [`Error::Listen`].
    pub async fn start(options: Options) -> Result<Self, Error> {
        let requested = options.listen;
        if options.access == Access::Full && !requested.ip().is_loopback() {
            return Err(Error::NotLoopback { address: requested });
        }
        let failed = |source| Error::Listen { address: requested, source };
        let listener = TcpListener::bind(requested).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (limits, access) = (options.limits, options.access);
        let stop = CancellationToken::new();
        let shared = Shared::new(options, stop.clone());
        let connections = incoming::connections(listener, limits.connections);
        let task = if access == Access::Full {
            let (parting, [trusted, others]) =
                incoming::split_by_user(connections, limits.connections / 2);
            // Use separate limits, so that read-only clients cannot starve writers.
            let others = serve(shared.read_only(), others);
            let trusted = serve(shared, trusted);
            tokio::spawn(async move {
                tokio::join!(parting, trusted, others);
            })
        } else {
            tokio::spawn(serve(shared, connections))
        };
        tracing::info!(%address, "serving etcd clients");
        Ok(Self { address, stop, task })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server. Streams end, and requests in progress get two seconds to finish.
    pub async fn stop(mut self) {
        self.stop.cancel();
        if timeout(SHUTDOWN_GRACE, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.stop.cancel();
        self.task.abort();
    }
}

/// Serves these connections with the access level of `shared` until the server stops.
async fn serve(shared: Shared, connections: impl Stream<Item = io::Result<Connection>>) {
    let limits = shared.options.limits;
    let large = limits.request_bytes + OVERHEAD_BYTES;
    let stopped = shared.stop.clone().cancelled_owned();
    let router = Server::builder()
        .layer(GlobalConcurrencyLimitLayer::new(limits.requests))
        .timeout(limits.request_time)
        .max_concurrent_streams(limits.streams_per_connection)
        .http2_max_header_list_size(HEADER_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .add_service(KvServer::new(KvService(shared.clone())).max_decoding_message_size(large))
        .add_service(
            WatchServer::new(WatchService(shared.clone()))
                .max_decoding_message_size(SMALL_MESSAGE_BYTES),
        )
        .add_service(
            LeaseServer::new(LeaseService(shared.clone()))
                .max_decoding_message_size(SMALL_MESSAGE_BYTES),
        )
        .add_service(
            ClusterServer::new(ClusterService(shared.clone()))
                .max_decoding_message_size(SMALL_MESSAGE_BYTES),
        )
        .add_service(
            MaintenanceServer::new(MaintenanceService(shared.clone()))
                .max_decoding_message_size(SMALL_MESSAGE_BYTES),
        )
        .add_service(
            AuthServer::new(AuthService(shared)).max_decoding_message_size(SMALL_MESSAGE_BYTES),
        );
    if let Err(error) = router.serve_with_incoming_shutdown(connections, stopped).await {
        tracing::error!(%error, "the etcd API server failed");
    }
}
