//! Starts the listeners: control API, Docker's API, dashboard, metrics and webhooks.

use std::sync::Arc;

use smr_config::Config;
use smr_control::{Control, EngineRelay, Runtime};
use smr_docker_api::{DockerApi, SocketServer};
use smr_network::Network;
use smr_server::{Server, ServerConfig, start_telemetry, start_webhook};

use crate::{
    dashboard::DashboardServer, identity::Identity, listen::bind_addresses, repository, telemetry,
    web_certificate::CertificateFiles,
};

/// The running listeners.
pub(super) struct Apis {
    pub(super) server: Server,
    pub(super) pages: Option<DashboardServer>,
    docker_socket: Option<SocketServer>,
    /// The listeners for metrics and for webhooks.
    telemetry: Vec<smr_server::Telemetry>,
}

impl Apis {
    pub(super) async fn start(
        config: &Config,
        control: &Control,
        identity: &Arc<Identity>,
        network: &Network,
        runtime: Runtime,
        engines: Arc<dyn EngineRelay>,
        certificate: Option<Arc<CertificateFiles>>,
    ) -> anyhow::Result<Self> {
        let server_config = ServerConfig {
            body_limit: usize::try_from(config.api.body_limit).unwrap_or(usize::MAX),
            request_timeout: config.api.request_timeout,
            drain_timeout: config.api.drain_timeout,
            revoked: identity.revoked.clone(),
            node_lifetime: config.certificates.node,
            user_lifetime: config.certificates.user,
            authority_lifetime: config.certificates.authority,
            ..ServerConfig::new(bind_addresses(&config.api.listen))
        };
        let tls = identity.tls.server_config()?;
        let server = Server::start(server_config, tls, control.clone(), runtime.clone()).await?;
        let bound = server.addresses().to_vec();
        let dashboard_server =
            DashboardServer::start(config, certificate, identity, control, server.in_process())?;
        let render = telemetry::renderer(control.clone(), network.shared());
        let mut telemetry = Vec::new();
        for address in bind_addresses(&config.telemetry.listen) {
            let started = start_telemetry(address, Arc::clone(&render), runtime.clone()).await?;
            telemetry.push(started);
        }
        if let Some(file) = &config.gitops.webhook_secret_file {
            let secret = repository::read(file)?;
            // An empty secret would let any client sign requests.
            anyhow::ensure!(
                !secret.trim().is_empty(),
                "`{}` does not contain a secret",
                file.display()
            );
            for address in bind_addresses(&config.gitops.webhook_listen) {
                let started = start_webhook(address, secret.trim(), control.clone()).await?;
                telemetry.push(started);
            }
        }
        identity.ensure_local_context(control, &bound)?;
        let docker = DockerApi::new(control.clone(), runtime, engines);
        let docker_socket = config.docker_api.enabled.then(|| {
            // The node is useful without the socket, and a user other than root cannot create it.
            SocketServer::start(&config.docker_api.socket, docker)
                .inspect_err(|error| tracing::warn!(%error, "cannot serve Docker's API on its socket; set `docker_api.socket`"))
                .ok()
        });
        Ok(Self {
            server,
            pages: dashboard_server,
            docker_socket: docker_socket.flatten(),
            telemetry,
        })
    }

    pub(super) async fn shutdown(self) {
        for telemetry in self.telemetry {
            telemetry.shutdown().await;
        }
        if let Some(dashboard) = self.pages {
            dashboard.shutdown().await;
        }
        if let Some(socket) = self.docker_socket {
            socket.shutdown().await;
        }
        self.server.shutdown().await;
    }
}
