//! A running server.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls::ServerConfig as TlsConfig;
use smr_control::{Control, Runtime};
use smr_listener::{Error, Listener};
use tokio_util::sync::CancellationToken;

use crate::{InProcessApi, Relays, ServerConfig, connection, router::router};

/// The running control API server. Dropping it does not stop it; call [`Server::shutdown`].
pub struct Server {
    listener: Listener,
    in_process: InProcessApi,
    /// Ends streams.
    stop: CancellationToken,
    drain_timeout: Duration,
}

impl Server {
    /// Starts the server. `tls` must require client certificates, as
    /// `smr_pki::TlsMaterial::server_config` does; a certificate renewed there is used from the
    /// next connection on.
    ///
    /// # Errors
    /// Fails if an address cannot be bound, leaving nothing listening.
    pub async fn start(
        config: ServerConfig,
        tls: Arc<TlsConfig>,
        control: Control,
        runtime: Runtime,
        relays: Relays,
    ) -> Result<Self, Error> {
        let sockets = smr_listener::bind(&config.listen)?;
        let stop = CancellationToken::new();
        let router = router(control, runtime, relays, config.clone(), stop.clone());
        let listener = connection::serve(sockets, Some(tls), &config, router.clone());
        let signals = listener.shutdown_signals().clone();
        let (http, admission) = (connection::http(&config), listener.admission().clone());
        let in_process = InProcessApi { router, http, signals, admission };
        for address in listener.addresses() {
            tracing::info!(%address, "serving the control API");
        }
        Ok(Self { listener, in_process, stop, drain_timeout: config.drain_timeout })
    }

    /// Returns the bound addresses, with the actual ports for port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.listener.addresses()
    }

    /// Returns in-process access to the same API.
    pub fn in_process(&self) -> &InProcessApi {
        &self.in_process
    }

    /// Stops accepting connections, ends streams and gives requests up to
    /// [`ServerConfig::drain_timeout`] to finish.
    pub async fn shutdown(self) {
        self.stop.cancel();
        connection::shutdown(&self.listener, self.drain_timeout).await;
    }
}
