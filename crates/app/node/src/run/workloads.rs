//! Starts the parts that run containers: the engine client, the network and the agent.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use smr_agent::{Agent, CleanupLimits, EngineDisk, EngineStatus, LogLimits, PastLogs, VolumeSeeds};
use smr_config::Config;
use smr_control::Control;
use smr_engine::{ContainerEngine, DockerEngine, Owner};
use smr_network::{Network, has_own_network};
use smr_runtime::{EngineRegistries, OwnImages, PeerImages};

use super::container_sockets::{self, Listeners};
use crate::{cluster::PeerNetwork, copy_transport::PeerCopies, node_status, worker::OwnWorkers};

/// How long an unresponsive engine can delay the node's readiness.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long readiness waits for the engine status to be stored in the cluster.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a node that run containers.
pub(super) struct Workloads {
    pub(super) engine: Arc<dyn ContainerEngine>,
    pub(super) network: Network,
    pub(super) agent: Agent,
    pub(super) past_logs: PastLogs,
    pub(super) disk: EngineDisk,
}

impl Workloads {
    pub(super) async fn start(
        config: &Config,
        control: &Control,
        peer_network: &PeerNetwork,
        owner: Owner,
    ) -> anyhow::Result<(Self, Listeners)> {
        let limit = config.docker.request_timeout;
        let mut engine = DockerEngine::new(&config.docker.host, owner)
            .with_limits(limit, limit)
            .with_secrets_beside(&config.docker_api.socket);
        let (sockets, listeners) = container_sockets::provider(config, control);
        if config.docker_api.enabled {
            engine = engine.with_sockets(sockets);
        }
        let engine: Arc<dyn ContainerEngine> = Arc::new(engine);
        control.images().set_registries(Arc::new(EngineRegistries {
            node: control.node_id(),
            engine: Arc::clone(&engine),
            peers: peer_network.peers.clone(),
        }));

        let limits = CleanupLimits {
            percent: config.docker.image_cleanup_percent,
            enough_free: config.docker.image_cleanup_free,
        };
        let disk = EngineDisk::open(config.data.dir.join("images.json"), limits);
        let _ = peer_network.images.set(OwnImages::new(Arc::clone(&engine), disk.clone()));
        let _ = peer_network.relay_target.set(Arc::clone(&engine));

        let own_network = has_own_network(config).await;
        let mut network = Network::prepare(
            config,
            control,
            &peer_network.peers,
            &peer_network.dns_revisions,
            own_network,
        );
        if let Some(applied) = peer_network.dns_revisions.get() {
            applied.set_workers(Arc::new(OwnWorkers(peer_network.dispatcher.clone())));
        }

        let past_logs = PastLogs::open(
            config.data.dir.join("logs"),
            LogLimits { keep: config.logs.keep, max_size: config.logs.max_size },
        )
        .with_context(|| format!("cannot write to `{}`", config.data.dir.display()))?;
        let volume_seeds = VolumeSeeds::open(config.data.dir.join("seeds"))
            .with_context(|| format!("cannot write to `{}`", config.data.dir.display()))?;
        let agent = Agent::start(smr_agent::Options {
            control: control.clone(),
            engine: Arc::clone(&engine),
            parallelism: config.docker.parallelism,
            network: network.node_network(),
            drain_barrier: Some(network.drain_barrier()),
            route_installer: Some(network.route_installer()),
            host: Some(network.host()),
            past_logs: past_logs.clone(),
            volume_seeds,
            disk: disk.clone(),
            copies: smr_agent::CopyOptions {
                fences: Some(config.data.dir.join("fences")),
                docker_host: Some(config.docker.host.clone()),
                transport: Some(Arc::new(PeerCopies {
                    control: control.clone(),
                    peers: peer_network.peers.clone(),
                })),
            },
            images: Some(Arc::new(PeerImages {
                control: control.clone(),
                peers: peer_network.peers.clone(),
            })),
        })
        .await?;

        network.start(&agent);
        let _ = peer_network.copies.set(agent.copy_receiver());
        let _ = peer_network.engine.set(agent.engine_status());
        Ok((Self { engine, network, agent, past_logs, disk }, listeners))
    }

    /// Waits for the first engine check and for the cluster to store its result. Until then, the
    /// stored statuses are from the previous run, so the node must not report readiness.
    pub(super) async fn wait_for_engine(&self, control: &Control) {
        let mut statuses = self.agent.engine_status();
        let first_check = async {
            let checked = statuses.wait_for(|status| *status != EngineStatus::Unknown).await;
            // Drop the guard at once: holding it blocks the agent's updates, and on a single-core host
            // everything else too.
            checked.is_ok_and(|status| *status == EngineStatus::Ready)
        };
        let result = tokio::time::timeout(ENGINE_TIMEOUT, first_check).await;
        let is_ready = result.unwrap_or(false);
        let _ =
            tokio::time::timeout(REPORT_TIMEOUT, node_status::wait_until_stored(control, is_ready))
                .await;
    }
}
