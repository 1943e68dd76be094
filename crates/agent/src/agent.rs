//! Starting and stopping the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_control::Control;
use smr_endpoints::LocalEndpoints;
use smr_engine::{ContainerEngine, Network};
use smr_replicas::Controller;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use crate::{
    container_routes::{ContainerRoutes, Interior},
    control_loop::{ControlLoop, Parts},
    debug_log::DebugLog,
    endpoint_publisher::{DrainBarrier, EndpointPublisher},
    host::Host,
    image_source::{ImageSource, OtherNodesImages},
    infrastructure::{self, Reconciler},
    monitor,
    network::NodeNetwork,
    one_offs::OneOffs,
    past_logs::PastLogs,
    published_ports::{HostPorts, PublishedPorts},
    records::{Records, read_all},
    reporter::Reporter,
    volume_lister::{VolumeLister, VolumeQuestion},
    volume_seeds::VolumeSeeds,
};

/// What the agent works with.
pub struct Options {
    /// The object API of this node.
    pub control: Control,
    /// The engine of this node.
    pub engine: Arc<dyn ContainerEngine>,
    /// Container operations under way at once.
    pub parallelism: usize,
    /// What containers get of the node's network; changes take effect on the next container.
    pub network: watch::Receiver<NodeNetwork>,
    /// Asked before a container that answers for a replica is stopped.
    pub drain_barrier: Option<Arc<dyn DrainBarrier>>,
    /// Makes routes inside of containers.
    pub interior: Option<Arc<dyn Interior>>,
    /// Says which networks the host cannot have.
    pub host: Option<Arc<dyn Host>>,
    /// What former containers wrote.
    pub past_logs: PastLogs,
    /// Which files were copied into volumes.
    pub volume_seeds: VolumeSeeds,
    /// Images of other nodes, for those that no registry gives.
    pub images: Option<Arc<dyn OtherNodesImages>>,
}

/// Whether the engine answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum EngineStatus {
    /// Not asked yet.
    #[default]
    Unknown,
    /// It does.
    Ready,
    /// It does not, because of this.
    Down(String),
}

/// A running agent.
pub struct Agent {
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    reporter: JoinHandle<()>,
    debug: DebugLog,
    one_offs: OneOffs,
    engine: watch::Receiver<EngineStatus>,
    settled: watch::Receiver<u64>,
    own: watch::Receiver<Arc<LocalEndpoints>>,
    networks: watch::Receiver<Networks>,
    network_changes: watch::Receiver<()>,
    needed_networks: watch::Receiver<BTreeSet<String>>,
    host_ports: watch::Receiver<HostPorts>,
}

/// The networks of the engine a node works with: its own ones and the engine's `bridge`, by name.
pub type Networks = BTreeMap<String, Network>;

impl Agent {
    /// Loads the state of the node and begins to reconcile. Returns at once; an engine that does
    /// not answer is waited for in the background.
    ///
    /// # Errors
    ///
    /// When the local state cannot be read.
    pub async fn start(options: Options) -> Result<Self, smr_control::Error> {
        let Options {
            control,
            engine,
            parallelism,
            network,
            drain_barrier,
            interior,
            host,
            past_logs,
            volume_seeds,
            images,
        } = options;
        let stop = CancellationToken::new();
        let debug = DebugLog::default();
        let (messages, inbox) = mpsc::unbounded_channel();
        let (status, engine_status) = watch::channel(EngineStatus::Unknown);
        let (settle, settled) = watch::channel(0);
        let (stored, _) = watch::channel((0, 0));
        let (reporter, reports) = Reporter::start(control.clone(), settle, stored.clone());
        let (desired, wanted_infrastructure) = watch::channel(infrastructure::Desired::default());
        let (networks_there, networks) = watch::channel(Networks::new());
        let (network_changed, network_changes) = watch::channel(());
        let (revision, kvs) = read_all(&control)?;
        let (id, name) = (control.node_id(), control.node_name().to_owned());
        let records = Records(control.clone());
        let controller = Controller::new(id, &name, revision, &kvs, &records);
        drop(kvs);
        past_logs.retain(controller.statuses().map(|(key, _)| key));
        volume_seeds.retain(controller.statuses().map(|(key, _)| key));
        let (needed, needed_networks) = watch::channel(BTreeSet::new());
        let (volumes, questions) = watch::channel(VolumeQuestion::default());
        let lister = VolumeLister { engine: Arc::clone(&engine), control: control.clone() };
        let publisher = EndpointPublisher::new(controller.statuses(), drain_barrier, stored);
        let own = publisher.own();
        let published_ports = PublishedPorts::new(controller.statuses());
        let host_ports = published_ports.subscribe();
        let reconciler = Reconciler {
            engine: Arc::clone(&engine),
            host,
            control: control.clone(),
            messages: messages.clone(),
            networks: networks_there,
        };
        let images = Arc::new(ImageSource::new(control.clone(), Arc::clone(&engine), images));
        let parts = Parts {
            control,
            engine: Arc::clone(&engine),
            images,
            parallelism: parallelism.max(1),
            messages: messages.clone(),
            reports,
            desired,
            status,
            network_changes: network_changed,
            needed,
            volumes,
            debug: debug.clone(),
            network: network.clone(),
            routes: Arc::new(ContainerRoutes::new(interior, network)),
            publisher,
            published_ports,
            past_logs,
            volume_seeds,
        };
        let control_loop = ControlLoop::new(controller, parts);
        let one_offs = OneOffs(messages.clone());
        let tasks = vec![
            tokio::spawn(monitor::run(engine, messages, stop.clone())),
            tokio::spawn(reconciler.run(wanted_infrastructure, stop.clone())),
            tokio::spawn(lister.run(questions, stop.clone())),
            tokio::spawn(control_loop.run(inbox, stop.clone())),
        ];
        Ok(Self {
            stop,
            tasks,
            reporter,
            debug,
            one_offs,
            engine: engine_status,
            settled,
            own,
            networks,
            network_changes,
            needed_networks,
            host_ports,
        })
    }

    /// The reconciler's own log about each replica.
    pub fn debug_log(&self) -> &DebugLog {
        &self.debug
    }

    /// Starts containers for single commands.
    pub fn one_offs(&self) -> OneOffs {
        self.one_offs.clone()
    }

    /// Whether the engine answers; changes wake the receiver.
    pub fn engine_status(&self) -> watch::Receiver<EngineStatus> {
        self.engine.clone()
    }

    /// The revision up to which the objects of the keyspace are known and what follows from them is
    /// stored in statuses; changes wake the receiver.
    pub fn settled(&self) -> watch::Receiver<u64> {
        self.settled.clone()
    }

    /// The replicas of this node with the containers that answer for them; changes wake the receiver.
    pub fn own(&self) -> watch::Receiver<Arc<LocalEndpoints>> {
        self.own.clone()
    }

    /// The networks of the engine, as they were after the last look; changes wake the receiver.
    pub fn networks(&self) -> watch::Receiver<Networks> {
        self.networks.clone()
    }

    /// Returns a receiver that wakes when any program creates or removes a network of the engine.
    pub fn network_changes(&self) -> watch::Receiver<()> {
        self.network_changes.clone()
    }

    /// Names of the networks with driver `overlay` that replicas of this node have needed since it started;
    /// changes wake the receiver.
    pub fn needed_networks(&self) -> watch::Receiver<BTreeSet<String>> {
        self.needed_networks.clone()
    }

    /// The ports of the host that replicas of this node publish; changes wake the receiver.
    pub fn published_ports(&self) -> watch::Receiver<HostPorts> {
        self.host_ports.clone()
    }

    /// Resolves when a part of the agent has ended though nobody asked it to: a mistake in the
    /// program. The node cannot do its work any more then and should end, to be started anew.
    pub async fn ended(&mut self) {
        let (ended, index, _) = futures_util::future::select_all(&mut self.tasks).await;
        // A finished task must not be awaited again.
        drop(self.tasks.swap_remove(index));
        if let Err(error) = ended {
            tracing::error!(%error, "a task of the agent panicked");
        }
    }

    /// Stops planning, lets actions that must not be cut short finish, stores the last statuses.
    /// No container is stopped.
    pub async fn shutdown(self) {
        self.stop.cancel();
        for task in self.tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the agent panicked");
            }
        }
        // The loop is gone and with it the only sender: the reporter ends when all is stored.
        if let Err(error) = self.reporter.await {
            tracing::error!(%error, "the reporter panicked");
        }
    }
}
