//! Starts and stops the network components.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::{Arc, OnceLock},
};

use smr_agent::{Agent, ClusterNetwork, NodeNetwork};
use smr_config::Config;
use smr_control::{Control, NetworkControl};
use smr_peer::Peers;
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{
    AppliedRevisions, NetworkShared, NodeClientFactory, container_routes, dead_nodes, dns_listener,
    dns_service,
    endpoint_drain::DrainBarrier,
    etcd_api, host_input, host_reservations,
    ingress::{Ingress, TakenPorts},
    networks, overlay,
    own_network::NO_HOST_NETWORK_MESSAGE,
    runtime::NodeNetworkControl,
    services, usable_networks,
    zone_diff::ZoneDiff,
};

/// The network components of a node.
pub struct Network {
    config: Config,
    control: Control,
    peers: Peers,
    shared: Arc<NetworkShared>,
    applied: AppliedRevisions,
    /// Whether this process is outside the host's network namespace.
    has_own_network: bool,
    tasks: Vec<JoinHandle<()>>,
    stop: CancellationToken,
    /// The task for published ports and routes, which is stopped first.
    ingress: Option<(JoinHandle<()>, CancellationToken)>,
}

impl Network {
    /// Prepares the state that the agent needs from the start. `applied_cell` receives the progress handle
    /// that other nodes query. `has_own_network` is whether this process runs in a container with
    /// its own network.
    pub fn prepare(
        config: &Config,
        control: &Control,
        peers: &Peers,
        applied_cell: &OnceLock<AppliedRevisions>,
        has_own_network: bool,
    ) -> Self {
        let has_dns = config.dns.enabled && !has_own_network;
        let cluster = if has_own_network && config.overlay.enabled {
            ClusterNetwork::Missing(NO_HOST_NETWORK_MESSAGE.to_owned())
        } else if config.overlay.enabled {
            ClusterNetwork::Missing("this node has no subnet yet".to_owned())
        } else {
            ClusterNetwork::Off
        };
        let initial = NodeNetwork { cluster, resolver_pending: has_dns, ..NodeNetwork::default() };
        let applied = AppliedRevisions::new(has_dns, !has_own_network);
        let _ = applied_cell.set(applied.clone());
        Self {
            config: config.clone(),
            control: control.clone(),
            peers: peers.clone(),
            shared: Arc::new(NetworkShared::new(initial)),
            applied,
            has_own_network,
            tasks: Vec::new(),
            stop: CancellationToken::new(),
            ingress: None,
        }
    }

    /// Subscribes to the network settings for containers.
    pub fn node_network(&self) -> watch::Receiver<NodeNetwork> {
        self.shared.node_network.subscribe()
    }

    /// Returns the barrier that withdraws containers from all nodes' DNS and service rules before
    /// they stop.
    pub fn drain_barrier(&self) -> Arc<dyn smr_agent::DrainBarrier> {
        Arc::new(DrainBarrier {
            control: self.control.clone(),
            peers: self.peers.clone(),
            applied: self.applied.clone(),
        })
    }

    /// Returns the handle that adds routes inside containers.
    pub fn route_installer(&self) -> Arc<dyn smr_agent::RouteInstaller> {
        Arc::new(container_routes::ContainerRouteInstaller { shared: Arc::clone(&self.shared) })
    }

    /// Returns the handle that checks ranges against the host and restores deleted bridges.
    pub fn host(&self) -> Arc<dyn smr_agent::Host> {
        Arc::new(host_reservations::HostAccess {
            config: self.config.clone(),
            control: self.control.clone(),
            shared: Arc::clone(&self.shared),
        })
    }

    /// Returns the implementation of the network API for the frontends.
    pub fn control(&self, agent: &Agent, others: NodeClientFactory) -> Arc<dyn NetworkControl> {
        Arc::new(NodeNetworkControl {
            config: self.config.clone(),
            control: self.control.clone(),
            shared: Arc::clone(&self.shared),
            local: agent.local_endpoints(),
            node_client: others,
            applied: self.applied.clone(),
        })
    }

    /// Subscribes to the networks that containers can still use, which is `None` unless the overlay
    /// is disabled or has failed.
    pub fn usable_networks(&self) -> watch::Receiver<Option<BTreeSet<String>>> {
        self.shared.usable_networks.subscribe()
    }

    /// Returns the shared status.
    pub fn shared(&self) -> Arc<NetworkShared> {
        Arc::clone(&self.shared)
    }

    /// Starts all components.
    pub fn start(&mut self, agent: &Agent) {
        let context = NetworkContext {
            config: self.config.clone(),
            control: self.control.clone(),
            shared: Arc::clone(&self.shared),
            stop: self.stop.clone(),
        };
        self.shared
            .lacks_overlay
            .send_replace(self.has_own_network || !self.config.overlay.enabled);
        self.tasks.push(tokio::spawn(usable_networks::run(context.clone(), agent.all_networks())));

        if self.has_own_network {
            self.shared.set_problems("container", vec![NO_HOST_NETWORK_MESSAGE.to_owned()]);
            if self.config.etcd.enabled {
                self.tasks.push(tokio::spawn(etcd_api::run(context, agent.networks(), true)));
            }
            return;
        }

        self.tasks.push(tokio::spawn(host_reservations::run(context.clone())));
        let services = services::Services {
            context: context.clone(),
            local: agent.local_endpoints(),
            networks: agent.all_networks(),
            applied: self.applied.clone(),
        };
        self.tasks.push(tokio::spawn(services.run()));

        let stop_ingress = self.stop.child_token();
        let taken_ports = TakenPorts::new(&self.control, &agent.published_ports().borrow());
        let published = taken_ports.subscribe();
        let ingress = Ingress {
            context: context.clone(),
            local: agent.local_endpoints(),
            networks: agent.all_networks(),
            engine: agent.engine_status(),
            docker_ports: agent.published_ports(),
            taken_ports,
            applied: self.applied.clone(),
            stop: stop_ingress.clone(),
        };
        self.ingress = Some((tokio::spawn(ingress.run()), stop_ingress));

        if self.config.overlay.enabled {
            self.tasks.push(tokio::spawn(overlay::run(context.clone(), published.clone())));
            self.tasks.push(tokio::spawn(dead_nodes::run(context.clone())));
            self.tasks.push(tokio::spawn(crate::narrow_paths::run(context.clone())));
            let isolated = networks::IsolatedNetworks {
                context: context.clone(),
                asked: agent.needed_networks(),
                there: agent.networks(),
                missing: BTreeMap::new(),
            };
            self.tasks.push(tokio::spawn(isolated.run()));
        }

        if self.config.dns.enabled {
            let (found, former) = watch::channel(BTreeSet::new());
            let search = crate::former_resolvers::run(
                context.clone(),
                agent.engine(),
                agent.networks(),
                found,
            );
            self.tasks.push(tokio::spawn(search));

            let names = dns_service::DnsService {
                former,
                context: context.clone(),
                local: agent.local_endpoints(),
                networks: agent.networks(),
                applied: self.applied.clone(),
                cluster_only: HashSet::new(),
                routed: self.shared.routed_addresses(),
                containers: BTreeMap::new(),
                links: smr_endpoints::Links::new(),
                own_names: smr_endpoints::OwnNames::new(),
                diff: ZoneDiff::default(),
                published,
                listener: dns_listener::DnsListener::new(&self.config.overlay.interface),
            };
            self.tasks.push(tokio::spawn(names.run()));
        } else {
            dns_listener::DnsListener::new(&self.config.overlay.interface).remove_leftovers();
        }

        self.tasks.push(tokio::spawn(host_input::run(context.clone(), agent.networks())));
        self.tasks.push(tokio::spawn(crate::host_firewall::run(context.clone())));
        self.tasks.push(tokio::spawn(crate::host_settings::run(context.clone())));
        if self.config.etcd.enabled {
            self.tasks.push(tokio::spawn(etcd_api::run(context, agent.networks(), false)));
        }
    }

    /// Fails the health checks of load balancers, and waits until they have noticed. The only node
    /// of a cluster does not: its clients are better off waiting for the next process.
    pub async fn leave_load_balancers(&self) {
        let is_alone = self.control.nodes().members().is_ok_and(|members| members.len() == 1);
        if let Some(proxy) = self.applied.proxy.get().filter(|_| !is_alone) {
            proxy.leave_load_balancers().await;
        }
    }

    /// Stops all components. Rules and routes stay on the host, so that local containers can still
    /// reach each other.
    pub async fn shutdown(self) {
        if let Some((task, stop)) = self.ingress {
            stop.cancel();
            join(task).await;
        }
        self.stop.cancel();
        for task in self.tasks {
            join(task).await;
        }
    }
}

async fn join(task: JoinHandle<()>) {
    if let Err(error) = task.await {
        tracing::error!(%error, "a network task panicked");
    }
}

/// The context shared by all components.
#[derive(Clone)]
pub(crate) struct NetworkContext {
    pub(crate) config: Config,
    pub(crate) control: Control,
    pub(crate) shared: Arc<NetworkShared>,
    pub(crate) stop: CancellationToken,
}
