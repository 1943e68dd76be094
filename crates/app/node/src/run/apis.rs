//! Starts the listeners: control API, Docker's API, dashboard, metrics and webhooks.

use std::{sync::Arc, time::Duration};

use smr_config::Config;
use smr_control::{Control, EngineRelay, Runtime};
use smr_docker_api::{DockerApi, MembershipRequest, SocketServer};
use smr_network::Network;
use smr_server::{DockerHandler, Relays, Server, ServerConfig, start_telemetry, start_webhook};
use tokio::sync::mpsc;

use super::{
    container_sockets::Listeners,
    docker::{OnControlPort, Socket, start_socket},
};
use crate::{
    dashboard::DashboardServer, identity::Identity, listen::bind_addresses, repository, swarm,
    telemetry, web_certificate::CertificateFiles, worker::LocalApi,
};

/// The running listeners.
pub(super) struct Apis {
    pub(super) server: Server,
    /// The credentials of the control API on a restricted worker.
    pub(super) local: Option<Arc<LocalApi>>,
    pub(super) pages: Option<DashboardServer>,
    /// The requests of `docker swarm init`, `join` and `leave`.
    pub(super) membership_requests: mpsc::Receiver<MembershipRequest>,
    docker_socket: Option<SocketServer>,
    /// Docker's API on the sockets that containers mount.
    mounted_sockets: Option<SocketServer>,
    drain_timeout: Duration,
    /// The listeners for metrics and for webhooks.
    telemetry: Vec<smr_server::Telemetry>,
}

impl Apis {
    pub(super) async fn start(
        config: &Config,
        control: &Control,
        identity: &Arc<Identity>,
        (network, peers): (&Network, &smr_peer::Peers),
        runtime: Runtime,
        engines: Arc<dyn EngineRelay>,
        certificate: Option<Arc<CertificateFiles>>,
        (socket, mounted): (&mut Socket, Listeners),
    ) -> anyhow::Result<Self> {
        let local = identity.record.worker.then(|| LocalApi::open(config, identity).map(Arc::new));
        let local = local.transpose()?;

        let (requests, membership_requests) = mpsc::channel(1);
        let host = swarm::host(config, requests);
        let docker =
            || DockerApi::new(control.clone(), runtime.clone(), Arc::clone(&engines), host);
        let docker = config.docker_api.enabled.then(docker);
        let on_port = |api| Arc::new(OnControlPort(api)) as Arc<dyn DockerHandler>;
        let own = Arc::clone(identity);
        let others =
            smr_runtime::OtherNodes::new(control.clone(), peers.clone(), move || own.credentials());
        let relays = Relays {
            engines: Some(engines),
            docker: docker.clone().map(on_port),
            reach: Some(Arc::new(move |node, request| {
                Box::pin(others.clone().reach(node, request))
            })),
        };

        let server_config = ServerConfig {
            idle_timeout: docker.is_some().then_some(smr_docker_api::IDLE_TIMEOUT),
            body_limit: usize::try_from(config.api.body_limit).unwrap_or(usize::MAX),
            request_timeout: config.api.request_timeout,
            drain_timeout: config.api.drain_timeout,
            ips: config.node.ips.clone(),
            revoked: identity.revoked.clone(),
            node_lifetime: config.certificates.node,
            user_lifetime: config.certificates.user,
            authority_lifetime: config.certificates.authority,
            ..ServerConfig::new(bind_addresses(&config.api.listen))
        };
        let tls = match &local {
            Some(local) => local.server_config()?,
            None => identity.tls.server_config()?,
        };
        let server =
            Server::start(server_config, tls, control.clone(), runtime.clone(), relays).await?;
        let bound = server.addresses().to_vec();

        let dashboard_server =
            DashboardServer::start(config, certificate, identity, control, server.in_process())?;

        let render = telemetry::renderer(control.clone(), network.shared(), runtime.clone());
        let mut telemetry = Vec::new();
        for address in bind_addresses(&config.telemetry.listen) {
            let started = start_telemetry(address, Arc::clone(&render), runtime.clone()).await?;
            telemetry.push(started);
        }
        start_webhooks(config, control, &mut telemetry).await?;

        match &local {
            Some(local) => local.listens_on(&bound)?,
            None => identity.ensure_local_context(control, &bound)?,
        }
        Ok(Self {
            local,
            server,
            pages: dashboard_server,
            membership_requests,
            mounted_sockets: docker.clone().map(|api| SocketServer::start_mounted(mounted, api)),
            docker_socket: docker.and_then(|api| start_socket(config, api, socket)),
            drain_timeout: config.api.drain_timeout,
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
        for socket in self.mounted_sockets.into_iter().chain(self.docker_socket) {
            socket.shutdown(self.drain_timeout).await;
        }
        self.server.shutdown().await;
    }
}

async fn start_webhooks(
    config: &Config,
    control: &Control,
    listeners: &mut Vec<smr_server::Telemetry>,
) -> anyhow::Result<()> {
    let Some(file) = &config.gitops.webhook_secret_file else { return Ok(()) };
    let secret = repository::read(file)?;
    // An empty secret would let any client sign requests.
    anyhow::ensure!(!secret.trim().is_empty(), "`{}` does not contain a secret", file.display());

    for address in bind_addresses(&config.gitops.webhook_listen) {
        let started = start_webhook(address, secret.trim(), control.clone()).await?;
        listeners.push(started);
    }
    Ok(())
}
