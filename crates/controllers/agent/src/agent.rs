//! Agent startup and shutdown.

use std::{collections::BTreeSet, sync::Arc};

use smr_control::Control;
use smr_endpoints::LocalEndpoints;
use smr_engine::ContainerEngine;
use smr_model::DiskSpace;
use smr_replicas::Controller;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use crate::{
    container_routes::{ContainerRoutes, RouteInstaller},
    control_loop::{ControlLoop, LoopDependencies},
    debug_log::DebugLog,
    drain::DrainBarrier,
    endpoint_publisher::EndpointPublisher,
    engine_disk::EngineDisk,
    host::Host,
    image_source::{ImageSource, OtherNodesImages},
    infrastructure::{self, Reconciler},
    monitor::{self, EngineStatus},
    network::{Networks, NodeNetwork},
    one_offs::OneOffs,
    past_logs::PastLogs,
    published_ports::{HostPorts, PublishedPorts},
    records::{Records, read_all},
    reporter::Reporter,
    volume_lister::{VolumeLister, VolumeQuery},
    volume_seeds::VolumeSeeds,
};

/// The agent's dependencies and settings.
pub struct Options {
    /// The object API of this node.
    pub control: Control,
    /// The engine of this node.
    pub engine: Arc<dyn ContainerEngine>,
    /// Maximum number of concurrent container operations.
    pub parallelism: usize,
    /// The node's network settings. Changes apply to containers created afterwards.
    pub network: watch::Receiver<NodeNetwork>,
    /// Awaited before a serving container is stopped.
    pub drain_barrier: Option<Arc<dyn DrainBarrier>>,
    /// Installs routes inside containers.
    pub route_installer: Option<Arc<dyn RouteInstaller>>,
    /// Detects network ranges that conflict with the host's.
    pub host: Option<Arc<dyn Host>>,
    /// Storage for the logs of removed containers.
    pub past_logs: PastLogs,
    /// Syncs the files of projects.
    pub volume_seeds: VolumeSeeds,
    /// Access to other nodes' images, the fallback when no registry provides one.
    pub images: Option<Arc<dyn OtherNodesImages>>,
    /// The space on the engine's disk, and the images that may be removed from it.
    pub disk: EngineDisk,
    /// What moves and standby copies need.
    pub copies: crate::CopyOptions,
}

/// A running agent.
pub struct Agent {
    stop: CancellationToken,
    power_off: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    reporter: JoinHandle<()>,
    debug: DebugLog,
    one_offs: OneOffs,
    receiver: crate::CopyReceiver,
    disk: EngineDisk,
    engine: Arc<dyn ContainerEngine>,
    engine_status: watch::Receiver<EngineStatus>,
    settled: watch::Receiver<u64>,
    local_endpoints: watch::Receiver<Arc<LocalEndpoints>>,
    networks: watch::Receiver<Networks>,
    all_networks: watch::Receiver<Networks>,
    network_changes: watch::Receiver<()>,
    needed_networks: watch::Receiver<BTreeSet<String>>,
    host_ports: watch::Receiver<HostPorts>,
}

impl Agent {
    /// Loads the node's state and starts reconciling. Returns without waiting for the engine; if it
    /// is unreachable, the agent retries in the background.
    ///
    /// # Errors
    ///
    /// Fails if the local state cannot be read.
    pub async fn start(options: Options) -> Result<Self, smr_control::Error> {
        let Options {
            control,
            engine,
            parallelism,
            network,
            drain_barrier,
            route_installer,
            host,
            past_logs,
            volume_seeds,
            images,
            disk,
            copies,
        } = options;

        let stop = CancellationToken::new();
        let power_off = CancellationToken::new();
        let debug = DebugLog::default();
        let (messages, inbox) = mpsc::unbounded_channel();
        let (status, engine_status) = watch::channel(EngineStatus::Unknown);
        let (settled_tx, settled) = watch::channel(0);
        let (stored, _) = watch::channel((0, 0));
        let (reporter, reports) = Reporter::start(control.clone(), settled_tx, stored.clone());
        let (desired, desired_rx) = watch::channel(infrastructure::Desired::default());
        let (networks_tx, networks) = watch::channel(Networks::new());
        let (network_changed, network_changes) = watch::channel(());

        let (revision, kvs) = read_all(&control)?;
        let (id, name) = (control.node_id(), control.node_name().to_owned());
        let records = Records(control.clone());
        let controller = Controller::new(id, &name, revision, &kvs, &records);
        drop(kvs);

        let tidy_logs = stop
            .clone()
            .run_until_cancelled_owned(past_logs.clone().keep_tidy(control.clone(), disk.space()));
        volume_seeds.retain(controller.statuses().map(|(key, _)| key));
        let save_copies = volume_seeds.clone().keep_saving(control.clone(), Arc::clone(&engine));
        let save_copies = stop.clone().run_until_cancelled_owned(save_copies);

        let (needed, needed_networks) = watch::channel(BTreeSet::new());
        let (volumes, queries) = watch::channel(VolumeQuery::default());
        let lister = VolumeLister { engine: Arc::clone(&engine), control: control.clone() };
        let publisher = EndpointPublisher::new(controller.statuses(), drain_barrier, stored);
        let local_endpoints = publisher.subscribe();
        let published_ports = PublishedPorts::new(controller.statuses());
        let host_ports = published_ports.subscribe();

        let reconciler = Reconciler {
            engine: Arc::clone(&engine),
            host,
            control: control.clone(),
            messages: messages.clone(),
            networks: networks_tx,
            network_changes: network_changes.clone(),
        };

        let images = Arc::new(
            ImageSource::new(control.clone(), Arc::clone(&engine), images).with_disk(disk.clone()),
        );
        let monitor_disk =
            stop.clone().run_until_cancelled_owned(Arc::clone(&images).monitor_disk());

        let (jobs_control, logs) = (control.clone(), past_logs.clone());
        let deps = LoopDependencies {
            control,
            engine: Arc::clone(&engine),
            images,
            parallelism: parallelism.max(1),
            messages: messages.clone(),
            reports,
            desired,
            status,
            network_changes: network_changed,
            needed_networks: needed,
            volume_query: volumes,
            debug: debug.clone(),
            network: network.clone(),
            routes: Arc::new(ContainerRoutes::new(route_installer, network)),
            publisher,
            published_ports,
            past_logs,
            volume_seeds,
            power_off: power_off.clone(),
        };
        let control_loop = ControlLoop::new(controller, deps);

        let jobs = Arc::new(crate::jobs::Jobs {
            control: jobs_control,
            runner: control_loop.runner(),
            engine: Arc::clone(&engine),
            controller: control_loop.controller_handle(),
            logs,
            locks: crate::data::ReplicaLocks::default(),
            check_lock: tokio::sync::Mutex::default(),
            copies: crate::copies::Copies::open(copies),
        });
        // Before the first plan, which would otherwise start a replica on a copy.
        jobs.review_fences()?;
        let receiver = crate::CopyReceiver(Arc::clone(&jobs));
        let jobs = jobs.run(engine_status.clone(), stop.clone());
        let one_offs = OneOffs(Arc::new(control_loop.runner()));

        let (all_networks_tx, all_networks) = watch::channel(Networks::new());
        let follow_networks = stop.clone().run_until_cancelled_owned(crate::all_networks::run(
            Arc::clone(&engine),
            engine_status.clone(),
            network_changes.clone(),
            networks.clone(),
            all_networks_tx,
        ));

        let tasks = vec![
            tokio::spawn(async { follow_networks.await.unwrap_or_default() }),
            tokio::spawn(jobs),
            tokio::spawn(async { tidy_logs.await.unwrap_or_default() }),
            tokio::spawn(async { save_copies.await.unwrap_or_default() }),
            tokio::spawn(async { monitor_disk.await.unwrap_or_default() }),
            tokio::spawn(monitor::run(Arc::clone(&engine), messages, stop.clone())),
            tokio::spawn(reconciler.run(desired_rx, stop.clone())),
            tokio::spawn(lister.run(queries, stop.clone())),
            tokio::spawn(control_loop.run(inbox, stop.clone())),
        ];

        Ok(Self {
            stop,
            power_off,
            tasks,
            reporter,
            debug,
            one_offs,
            receiver,
            disk,
            engine,
            engine_status,
            settled,
            local_endpoints,
            networks,
            all_networks,
            network_changes,
            needed_networks,
            host_ports,
        })
    }

    /// Returns the reconciler's per-replica debug log.
    pub fn debug_log(&self) -> &DebugLog {
        &self.debug
    }

    /// Returns a handle for starting one-off containers.
    pub fn one_offs(&self) -> OneOffs {
        self.one_offs.clone()
    }

    /// Returns a handle that receives copies of volumes from other nodes.
    pub fn copy_receiver(&self) -> crate::CopyReceiver {
        self.receiver.clone()
    }

    /// Returns the engine, for reading.
    pub fn engine(&self) -> Arc<dyn ContainerEngine> {
        Arc::clone(&self.engine)
    }

    /// Subscribes to the engine's availability.
    pub fn engine_status(&self) -> watch::Receiver<EngineStatus> {
        self.engine_status.clone()
    }

    /// Subscribes to the space on the engine's disk; see [`EngineDisk::space`].
    pub fn disk_space(&self) -> watch::Receiver<Option<DiskSpace>> {
        self.disk.space()
    }

    /// Subscribes to the settled revision. All object changes up to it are processed and the
    /// resulting statuses are stored.
    pub fn settled(&self) -> watch::Receiver<u64> {
        self.settled.clone()
    }

    /// Subscribes to the endpoints of this node's replicas.
    pub fn local_endpoints(&self) -> watch::Receiver<Arc<LocalEndpoints>> {
        self.local_endpoints.clone()
    }

    /// Subscribes to the engine's networks as last listed.
    pub fn networks(&self) -> watch::Receiver<Networks> {
        self.networks.clone()
    }

    /// Like [`networks`](Self::networks), including those that other programs created.
    pub fn all_networks(&self) -> watch::Receiver<Networks> {
        self.all_networks.clone()
    }

    /// Returns a receiver that wakes when any program creates or removes a network of the engine.
    pub fn network_changes(&self) -> watch::Receiver<()> {
        self.network_changes.clone()
    }

    /// Subscribes to the names of the `overlay` networks that local replicas have needed since
    /// startup.
    pub fn needed_networks(&self) -> watch::Receiver<BTreeSet<String>> {
        self.needed_networks.clone()
    }

    /// Subscribes to the host ports that local replicas publish.
    pub fn published_ports(&self) -> watch::Receiver<HostPorts> {
        self.host_ports.clone()
    }

    /// Resolves when an agent task exits unexpectedly, which indicates a bug. The node cannot work
    /// after that and should exit so that it gets restarted.
    pub async fn task_exited(&mut self) {
        let (result, index, _) = futures_util::future::select_all(&mut self.tasks).await;
        // A finished task must not be awaited again.
        drop(self.tasks.swap_remove(index));
        if let Err(error) = result {
            tracing::error!(%error, "an agent task panicked");
        }
    }

    /// Makes [`shutdown`](Self::shutdown) stop the containers too, because the machine shuts down.
    pub fn expect_power_off(&self) {
        self.power_off.cancel();
    }

    /// Stops planning, waits for non-cancellable actions and stores the final statuses. Containers
    /// keep running.
    pub async fn shutdown(self) {
        self.stop.cancel();
        for task in self.tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "an agent task panicked");
            }
        }
        // The loop held the only sender, so the reporter exits once everything is stored.
        if let Err(error) = self.reporter.await {
            tracing::error!(%error, "the reporter panicked");
        }
    }
}
