//! The lifecycle of a node, from startup to shutdown.

mod apis;
mod container_sockets;
mod controllers;
mod docker;
mod runtime;
mod shutdown;
mod troubles;
mod workloads;

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use smr_cluster_admin::ControlExt as _;
use smr_config::Config;
use smr_control::Control;
use smr_engine::{EngineInfo, Owner};
use smr_leader::Leader;
use smr_network::remove_rules;
use smr_pki::{DigestKey, ensure_private_dir};
use smr_store::{OpenError, Store};
use smr_upgrade::Program;
use tokio::{
    runtime::{Handle, Runtime},
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use self::{apis::Apis, controllers::Controllers, docker::Socket, workloads::Workloads};
use crate::{
    cluster::{self, PeerNetwork, StopSender},
    dashboard,
    data_dir::{DATA_KEY, NodeRecord, repair_advice, store_dir},
    disk::reject_network_fs,
    former_membership::FormerMembership,
    identity::{Identity, NODE_BUNDLE, NODE_KEY},
    key_rotation, known_members, logging, node_status, removal, repository,
    start_timeout::with_extended_start_timeout,
    swarm::{self, SWARM_FILE, Transitions},
    transport::DeferredTransport,
    web_certificate::CertificateFiles,
    worker::{self, Restarts, Worker},
};

/// Timeout for transferring leadership at shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of worker threads. Requests and planning need few.
const MAX_WORKER_THREADS: usize = 4;
/// Threads for Raft and pings. They serve no user, so that no request can delay a heartbeat. With
/// two, applying a large entry does not either.
const CONSENSUS_THREADS: usize = 2;

/// Runs a node until it receives SIGTERM or SIGINT. If the node's binary was replaced, re-executes
/// the new one in this process.
///
/// # Errors
/// Any error that prevents startup; nothing is left running in that case.
pub fn run(config: Config) -> anyhow::Result<()> {
    logging::start(&config.telemetry);
    raise_descriptor_limit();
    let program = Program::find(&config.data.dir)?;
    let threads =
        std::thread::available_parallelism().map_or(2, usize::from).min(MAX_WORKER_THREADS);
    let (mut transitions, mut signals, mut socket) = (Transitions::new(config), None, None);
    loop {
        // New runtimes for every start: no task of a previous identity survives the old one.
        let runtime = start_runtime("smr", threads)?;
        let consensus = start_runtime("smr-raft", CONSENSUS_THREADS)?;
        let result = runtime.block_on(async {
            // Install the handlers before starting anything, and keep them, so that no signal is lost.
            let signals = match &mut signals {
                Some(signals) => signals,
                none => {
                    none.insert(StopSignals::install().context("cannot install signal handlers")?)
                }
            };
            node(&mut transitions, &program, signals, &mut socket, consensus.handle()).await
        });
        runtime.shutdown_timeout(Duration::from_secs(2));
        consensus.shutdown_timeout(Duration::from_secs(2));
        if !transitions.after_stop(result)? {
            break;
        }
    }
    drop(socket);
    if program.is_replaced() { Err(program.reexec()) } else { Ok(()) }
}

fn start_runtime(name: &str, threads: usize) -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .max_blocking_threads(32)
        .thread_name(name)
        // Without optimization, the nested futures of a restore need more than the default of 2 MiB.
        .thread_stack_size(8 << 20)
        .enable_all()
        .build()
        .context("cannot start the runtime")
}

/// SIGTERM and SIGINT, and whether one was received.
struct StopSignals(Signal, Signal, bool);

impl StopSignals {
    fn install() -> std::io::Result<Self> {
        Ok(Self(signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, false))
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
        self.2 = true;
    }
}

/// Raises the soft limit on open files to the hard one. A shell's default of 1,024 would allow the
/// HTTP proxy only 256 connections.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::debug!(%error, "cannot raise the limit on open files");
    }
}

async fn node(
    transitions: &mut Transitions,
    program: &Arc<Program>,
    signals: &mut StopSignals,
    socket: &mut Socket,
    consensus: &Handle,
) -> anyhow::Result<()> {
    let mut config = transitions.resume()?;
    crate::telemetry::install_recorder();
    let certificate = dashboard::certificate(&config.dashboard)?;
    reject_foreign_data_dir(&config.data.dir)?;
    ensure_private_dir(&config.data.dir)?;
    reject_network_fs(&config.data.dir)?;

    let transport = DeferredTransport::on(consensus.clone());
    let (fatal, mut stop_reason) = watch::channel(None);
    let opened = async {
        transitions.clean_up().await?;
        let record = cluster::load_or_join(&config).await?;
        let worker = record.worker.then(|| Worker::open(&config, &record)).transpose()?;
        let store = match &worker {
            Some(worker) => worker.link.store(),
            None => open_store(&config, &record, &transport, consensus).await?,
        };
        // Increment the epoch only once the directory is locked, so that two processes never get
        // the same one.
        Ok::<_, anyhow::Error>((record.increment_epoch(&config.data.dir)?, store, worker))
    };
    let (record, store, worker) = tokio::select! {
        opened = with_extended_start_timeout(opened) => opened?,
        () = signals.received() => return Ok(()),
    };

    let mut owner = Owner { cluster: record.cluster.clone(), node: record.id.to_string() };
    if record.worker {
        worker::turn_off_manager_parts(&mut config);
    } else {
        worker::delete_mirror(&config)?;
    }

    let (restarts, mut restart_requests) = watch::channel(None);
    let role = (worker, &restarts);
    let starting =
        serve(&config, (record, role), &store, &transport, &fatal, program, certificate, socket);
    let mut is_powering_off = false;
    let result = tokio::select! {
        started = with_extended_start_timeout(starting) => match started {
            Ok(mut parts) => {
                let ending = AbortOnDropHandle::new(tokio::spawn(shutdown::end_drain(parts.control.clone())));
                let requests = &mut parts.apis.membership_requests;
                let engine_socket = Path::new(config.docker.host.trim_start_matches("unix://"));
                let outcome = tokio::select! {
                    () = signals.received() => Ok(()),
                    changed = transitions.serve(requests, &config, &parts.control) => changed,
                    () = program.replaced() => Ok(()),
                    _ = restart_requests.wait_for(Option::is_some) => Ok(()),
                    why = stop_reason.wait_for(Option::is_some) => {
                        why.ok().and_then(|why| why.clone()).map_or(Ok(()), |why| Err(why.into()))
                    }
                    () = parts.workloads.agent.task_exited() => {
                        Err(anyhow::anyhow!("the agent exited; see the log for the cause"))
                    }
                    () = smr_host::Host::get().socket_replaced(engine_socket) => {
                        Err(anyhow::anyhow!("Docker has made a new socket, which this container gets when it restarts"))
                    }
                    fault = store_failure(&store) => {
                        Err(anyhow::anyhow!("the store stopped: {fault}"))
                    }
                };

                drop(ending);
                is_powering_off = signals.2 && shutdown::drain_if_shutting_down(&parts.control).await;
                if is_powering_off {
                    parts.workloads.agent.expect_power_off();
                }

                if restarts.borrow().is_some() && outcome.is_ok() && !signals.2 {
                    transitions.restart();
                }
                let continues = transitions.continues_after(&outcome);
                if !continues {
                    *socket = None;
                }
                parts.stop(&store, continues || program.is_replaced()).await;
                outcome
            }
            Err(error) => Err(error),
        },
        () = signals.received() => Ok(()),
        error = swarm::join_timeout(&config) => Err(error),
        () = program.replaced() => Ok(()),
        () = async { drop(restarts.subscribe().wait_for(Option::is_some).await) } => {
            transitions.restart();
            Ok(())
        }
    };

    store.shutdown().await;
    if let Some(restart) = restarts.send_replace(None) {
        restart.prepare(&config)?;
    }

    // A founder learns the cluster id only during its first run.
    if let Ok(Some(record)) = NodeRecord::load(&config.data.dir) {
        owner.cluster = record.cluster;
    }
    if removal::clean_up_if_removed(&config, owner, &result).await {
        // Remove the overlay rules: its containers are gone, and the next node on this host has
        // another identity.
        if let Err(error) = remove_rules(&config).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to remove the overlay network from this machine"
            );
        }
    } else if is_powering_off {
        tracing::info!("stopped for the shutdown");
    } else {
        tracing::info!("stopped; containers keep running");
    }
    result
}

/// Resolves when the store stops unexpectedly, for example after a disk failure. The node must then
/// exit; otherwise it would keep answering the leader's pings without acting on any change.
async fn store_failure(store: &Store) -> String {
    let mut leadership = store.leadership();
    loop {
        if let Some(fault) = store.status().fault {
            return fault;
        }
        // A stopping store publishes a leadership change.
        if leadership.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn open_store(
    config: &Config,
    record: &NodeRecord,
    deferred: &DeferredTransport,
    consensus: &Handle,
) -> anyhow::Result<Store> {
    let mut options = smr_store::Options::new(store_dir(config));
    options.node_id = record.id;
    options.bootstrap = !record.joined;
    options.address.clone_from(&config.cluster.address);
    options.keep_revisions = config.store.keep_revisions;
    options.snapshot_log_entries = config.store.snapshot_every;
    options.heartbeat = config.cluster.heartbeat;
    options.election_timeout = config.cluster.election_timeout;
    options.transport = Arc::new(deferred.clone());
    // The store's tasks stay on the runtime that opens it.
    let opened = AbortOnDropHandle::new(consensus.spawn(Store::open(options))).await?;
    opened.map_err(|error| match error {
        OpenError::Damaged { .. } => {
            anyhow::anyhow!("{error}; {}", repair_advice(&config.data.dir))
        }
        error => error.into(),
    })
}

/// The components of a running node, in startup order.
struct Components {
    /// Cancels all tasks on drop.
    stop: DropGuard,
    control: Control,
    peer_network: PeerNetwork,
    leader: Leader,
    workloads: Workloads,
    apis: Apis,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

async fn serve(
    config: &Config,
    (record, role): (NodeRecord, (Option<Worker>, &Restarts)),
    store: &Store,
    transport: &DeferredTransport,
    fatal: &StopSender,
    program: &Arc<Program>,
    certificate: Option<Arc<CertificateFiles>>,
    socket: &mut Socket,
) -> anyhow::Result<Components> {
    let (node_id, joined, alone) = (record.id, record.joined, record.alone);
    let identity = Arc::new(Identity::open(
        config,
        record,
        store,
        role.0.as_ref().map(|it| Arc::clone(&it.key)),
    )?);
    let control = open_control(config, store, &identity, role.0.as_ref())?;

    let mut facts = cluster::member_facts(config, &identity, config.cluster.address.clone());
    if !joined {
        cluster::bootstrap(&identity, &control, &facts).await?;
    }
    let cluster = match control.cluster_id()? {
        Some(id) => id,
        None => identity.record.cluster.clone(),
    };
    identity.remember_cluster(&cluster)?;

    let peer_network =
        cluster::connect_peers(config, &identity, &cluster, &control, transport, role)?;
    facts.peer.clone_from(&peer_network.claims.facts.peer);
    if joined {
        cluster::wait_for_state(store, &peer_network.peers).await?;
    }
    if alone {
        crate::recovery::become_sole_manager(
            config,
            &identity.record,
            &control,
            &facts,
            &peer_network,
        )
        .await?;
    }
    cluster::register_early(&control, &facts, &peer_network.claims).await?;

    // The id, not the name: a renamed node still owns its containers.
    let owner = Owner { cluster, node: node_id.to_string() };
    let cleanup = FormerMembership {
        config: config.clone(),
        control: control.clone(),
        facts: facts.clone(),
        owner: owner.clone(),
    };
    let is_clear = cleanup.clear_early().await;

    let local_undos =
        smr_runtime::LocalUndos::load(&control, &config.data.dir).map_err(anyhow::Error::msg)?;
    let (workloads, listeners) = Workloads::start(config, &control, &peer_network, owner).await?;
    let controllers = Controllers::new(config, &control)?;
    let (engine_info, info) = watch::channel(EngineInfo::default());
    let (runtime, take_overs) = runtime::assemble(
        config,
        (&control, local_undos),
        &identity,
        &peer_network,
        program,
        &workloads,
        &controllers,
        info,
    )?;

    let engines = Arc::new(smr_runtime::NodeEngines {
        control: control.clone(),
        engine: Arc::clone(&workloads.engine),
        peers: peer_network.peers.clone(),
        streams: smr_runtime::OpenStreams::default(),
    });
    control.nodes().set_engines(&(Arc::clone(&engines) as Arc<dyn smr_control::EngineRelay>));
    let network = &workloads.network;
    peer_network.peers.set_overlay_addresses(network.shared().device_addresses());
    let apis = Apis::start(
        config,
        &control,
        &identity,
        (network, &peer_network.peers),
        runtime,
        engines,
        certificate,
        (socket, listeners),
    )
    .await?;

    let bound = apis.server.addresses().to_vec();
    let leader = controllers.start(config, &control, &peer_network);
    let stopped = CancellationToken::new();
    let stop = stopped.clone().drop_guard();
    let check_membership = {
        let (control, facts, fatal) = (control.clone(), facts.clone(), fatal.clone());
        move || match control.admin().check_registration(&facts) {
            Ok(None) => {}
            Ok(Some(rejection)) => drop(fatal.send_replace(Some(rejection.into()))),
            Err(error) => tracing::warn!(%error, "cannot read this node's member record"),
        }
    };
    let mut tasks = vec![
        tokio::spawn(node_status::run(
            config.clone(),
            node_status::StartupInfo {
                bound: bound.clone(),
                pack_keys: controllers.pack_keys,
                dashboard: apis.pages.as_ref().map_or_else(String::new, |pages| pages.url.clone()),
                rollback_reason: program.rollback_reason(),
            },
            control.clone(),
            Arc::clone(&workloads.engine),
            (
                workloads.agent.engine_status(),
                workloads.agent.network_changes(),
                workloads.network.usable_networks(),
            ),
            (engine_info, workloads.agent.disk_space()),
            stopped.clone(),
        )),
        tokio::spawn(peer_network.membership.clone().follow(
            control.clone(),
            check_membership,
            stopped.clone(),
        )),
        tokio::spawn(cluster::register(control.clone(), facts, fatal.clone(), stopped.clone())),
        tokio::spawn(cluster::stop_on_removal(
            peer_network.claims.clone(),
            fatal.clone(),
            stopped.clone(),
        )),
        tokio::spawn(known_members::keep_updated(
            control.clone(),
            config.data.dir.clone(),
            stopped.clone(),
        )),
    ];

    let mut spawn = |task: BoxFuture<'static, ()>| {
        let task = stopped.clone().run_until_cancelled_owned(task);
        tasks.push(tokio::spawn(async move { task.await.unwrap_or_default() }));
    };
    let own = Arc::clone(&identity);
    let others =
        smr_runtime::OtherNodes::new(control.clone(), peer_network.peers.clone(), move || {
            own.credentials()
        });
    spawn(troubles::report((config, &identity), &control, &peer_network.peers, others, &workloads));
    spawn(Box::pin(take_overs.clone().watch_leases()));

    let (own, peers) = (Arc::clone(&identity), peer_network.peers.clone());
    if let Some(local) = &apis.local {
        spawn(Box::pin(worker::keep_renewed(own, control.clone(), peers, Arc::clone(local))));
    } else {
        spawn(Box::pin(own.run_renewal(control.clone(), bound.clone(), stopped.clone())));
        spawn(Box::pin(swarm::follow_settings(control.clone(), config.store.snapshot_every)));
        spawn(Box::pin(crate::local_data::keep_saved(control.clone(), config.clone())));
        spawn(Box::pin(take_overs.resume()));
        spawn(Box::pin(key_rotation::follow(control.clone(), peers.clone())));
        let alerting = controllers.alerting.clone();
        spawn(Box::pin(async move { alerting.notify_while_unwritable().await }));
        spawn(Box::pin(async move { controllers.alerting.notify_without_leader(peers).await }));
    }

    spawn(Box::pin(swarm::clean_up_later(config.clone())));
    if !is_clear {
        tasks.push(tokio::spawn(cleanup.clear_later(stopped.clone())));
    }
    if config.gitops.repository.is_some() {
        let (gitops, control) = (config.gitops.clone(), control.clone());
        tasks.push(tokio::spawn(repository::run(gitops, control, stopped.clone())));
    }
    if let Some(dir) = &config.bootstrap.manifests {
        let sync = smr_gitops::keep_manifests(dir.clone(), control.clone());
        tasks.push(tokio::spawn(async move {
            stopped.run_until_cancelled(sync).await;
        }));
    }

    workloads.wait_for_engine(&control).await;
    peer_network.dispatcher.hold_feeds(false);
    announce_ready(&identity, &bound);
    Ok(Components { stop, control, peer_network, leader, workloads, apis, tasks })
}

fn open_control(
    config: &Config,
    store: &Store,
    identity: &Identity,
    worker: Option<&Worker>,
) -> anyhow::Result<Control> {
    let options = smr_control::Options {
        node_id: identity.record.id,
        node_name: identity.record.name.clone(),
    };
    let control = Control::new(store.clone(), Arc::clone(&identity.data_key), options);
    if let Some(key) = DigestKey::load(&config.data.dir.join("pki").join(worker::DIGEST_KEY))? {
        control.set_digest_key(key);
    }
    if let Some(worker) = worker {
        control.nodes().set_manager(worker.link.clone());
    }
    Ok(control)
}

/// Logs that the node is ready, and notifies systemd.
fn announce_ready(identity: &Identity, bound: &[SocketAddr]) {
    let addresses: Vec<String> = bound.iter().map(SocketAddr::to_string).collect();
    tracing::info!(node = %identity.record.name, version = smr_wire::program_version(),
        api = addresses.join(", "), "ready");

    let ready = [sd_notify::NotifyState::Ready];
    if let Err(error) = sd_notify::notify(&ready) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

impl Components {
    /// Stops in reverse order: no new requests, then no new actions; statuses are stored last.
    async fn stop(self, store: &Store, restarts: bool) {
        tracing::info!(restarts, "stopping");
        // Do not send `ReasonCode::Stopping` before a re-exec: systemd would terminate the service.
        if !restarts {
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
        }
        // The node keeps working while load balancers still send it clients.
        self.workloads.network.leave_load_balancers().await;
        drop(self.stop);
        for task in self.tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the node panicked");
            }
        }
        self.leader.shutdown().await;
        // Transfer leadership, so that the others need not wait for an election timeout.
        match tokio::time::timeout(TRANSFER_TIMEOUT, store.step_down()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to transfer leadership"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
        }
        self.apis.shutdown().await;
        self.workloads.agent.shutdown().await;
        self.workloads.network.shutdown().await;
        self.peer_network.shutdown().await;
    }
}

/// Rejects a data directory that has foreign files. It is made private, which would be disastrous
/// for `/srv` or `/`, so it must be new, empty or already ours.
fn reject_foreign_data_dir(dir: &Path) -> anyhow::Result<()> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Ok(()) };
    let names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
    let is_ours = ["store/format", "pki/ca.crt", "mirror/lock", SWARM_FILE]
        .iter()
        .any(|it| dir.join(it).exists());
    // Allow the files of an incomplete first start: a founder may exit before its store exists, and
    // a join may fail any number of times.
    let is_partial = names.iter().all(|name| match name.to_str() {
        Some("smr.lock" | "smr.log" | "node.json") => true,
        Some("pki") => has_only(&dir.join("pki"), &[NODE_KEY, NODE_BUNDLE, DATA_KEY]),
        Some("store") => has_only(&dir.join("store"), &["lock", "format.tmp"]),
        Some(name) => name.starts_with(".node.json."),
        None => false,
    });
    if is_partial || is_ours {
        return Ok(());
    }
    anyhow::bail!(
        "`{}` contains files that do not belong to smr; set `data.dir` to a new or empty directory",
        dir.display()
    )
}

/// Returns whether a directory contains only these files, or their hidden temporary versions from
/// `write_private`.
fn has_only(dir: &Path, known: &[&str]) -> bool {
    let Ok(entries) = std::fs::read_dir(dir) else { return false };
    entries.flatten().map(|entry| entry.file_name()).all(|name| {
        let name = name.to_str().unwrap_or_default();
        known.iter().any(|known| {
            name == *known || name.strip_prefix('.').is_some_and(|it| it.starts_with(known))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stopped_store_stops_the_node() {
        let dir = tempfile::TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
        let ended = tokio::spawn({
            let store = store.clone();
            async move { store_failure(&store).await }
        });
        store.put("/k", "v").await.unwrap();
        assert!(!ended.is_finished());
        store.shutdown().await;
        let fault = tokio::time::timeout(Duration::from_secs(20), ended).await.unwrap().unwrap();
        assert!(!fault.is_empty());
    }

    #[test]
    fn a_node_whose_join_failed_may_retry() {
        let dir = tempfile::TempDir::new().unwrap();
        let pki = dir.path().join("pki");
        std::fs::write(dir.path().join("smr.lock"), "1").unwrap();
        std::fs::create_dir(&pki).unwrap();
        smr_pki::NodeKey::load_or_create(&pki.join(NODE_KEY)).unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_ok(), "it asked and got no answer");
        for name in [NODE_BUNDLE, DATA_KEY, ".node.pem.tmp"] {
            std::fs::write(pki.join(name), "").unwrap();
        }
        std::fs::write(dir.path().join("node.json"), "{}").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_ok(), "it was let in");
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("store/lock"), "").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_ok(), "its store was begun");
        std::fs::write(pki.join("server.key"), "somebody's").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_err());
    }

    #[test]
    fn only_a_new_empty_or_own_data_directory_is_accepted() {
        let dir = tempfile::TempDir::new().unwrap();
        assert!(reject_foreign_data_dir(&dir.path().join("new")).is_ok());
        assert!(reject_foreign_data_dir(dir.path()).is_ok());
        std::fs::write(dir.path().join("smr.lock"), "1").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_ok());
        std::fs::write(dir.path().join("somebody's"), "data").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_err());
        std::fs::create_dir(dir.path().join("pki")).unwrap();
        std::fs::write(dir.path().join("pki/ca.crt"), "certificate").unwrap();
        assert!(reject_foreign_data_dir(dir.path()).is_ok());
    }
}
