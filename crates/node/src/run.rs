//! The lifecycle of a node, from startup to shutdown.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use smr_agent::{Agent, EngineStatus, LocalReplicas, PastLogs, VolumeSeeds};
use smr_alerts::Alerting;
use smr_config::Config;
use smr_control::{Control, Runtime};
use smr_data_dir::{DATA_KEY, NodeRecord, repair_advice, store_dir};
use smr_engine::{ContainerEngine, DockerEngine, EngineInfo, Owner};
use smr_gitops::Gitops;
use smr_leader::Leader;
use smr_network::{Network, has_own_network, remove_rules};
use smr_pki::ensure_private_dir;
use smr_runtime::{
    AllReplicas, EngineRegistries, LeadersReceivers, NodeImages, NodePrograms, NodeRepositories,
    OtherNodes, OwnImages, PeerImages, RunningNode, Usages,
};
use smr_server::{Server, ServerConfig, start_telemetry, start_webhook};
use smr_store::{OpenError, Store};
use smr_upgrade::Program;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    cluster::{self, Fatal, Links},
    dashboard::{self, Served},
    disk::refuse_remote,
    former_membership::FormerMembership,
    identity::{BUNDLE, Identity, NODE_KEY},
    known_members, logging, node_status,
    online_backup::OnlineBackups,
    probe::Pings,
    removal, repository,
    starting::patiently,
    telemetry,
    transport::LatePeers,
    web_certificate::CertificateFiles,
};

/// How long an unresponsive engine can delay the node's readiness.
const ENGINE_PATIENCE: Duration = Duration::from_secs(5);
/// How long readiness waits for the engine status to be stored in the cluster.
const REPORT_PATIENCE: Duration = Duration::from_secs(2);
/// Timeout for transferring leadership at shutdown.
const HANDOVER: Duration = Duration::from_secs(5);
/// Maximum number of worker threads. Requests, consensus and planning need few.
const THREADS: usize = 4;

/// Runs a node until it receives SIGTERM or SIGINT. If the node's binary was replaced, re-executes
/// the new one in this process.
///
/// # Errors
/// Any error that prevents startup; nothing is left running in that case.
pub fn run(config: Config) -> anyhow::Result<()> {
    logging::start(&config.telemetry);
    let program = Program::find(&config.data.dir)?;
    let threads = std::thread::available_parallelism().map_or(2, usize::from).min(THREADS);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .max_blocking_threads(32)
        .thread_name("smr")
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let result = runtime.block_on(node(config, &program));
    runtime.shutdown_timeout(Duration::from_secs(2));
    match result {
        Ok(()) if program.is_replaced() => Err(program.run_again()),
        result => result,
    }
}

async fn node(config: Config, program: &Arc<Program>) -> anyhow::Result<()> {
    // Install the handlers before starting anything, so that no signal is lost.
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install signal handlers")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install signal handlers")?;
    let certificate = dashboard::certificate(&config.dashboard)?;
    refuse_somebody_elses(&config.data.dir)?;
    ensure_private_dir(&config.data.dir)?;
    refuse_remote(&config.data.dir)?;
    let late = LatePeers::default();
    let (fatal, mut doomed) = watch::channel(None);
    let opened = async {
        let record = cluster::who(&config).await?;
        let store = open_store(&config, &record, &late).await?;
        // Increment the epoch only once the directory is locked, so that two processes never get
        // the same one.
        Ok::<_, anyhow::Error>((record.started(&config.data.dir)?, store))
    };
    let (record, store) = tokio::select! {
        opened = patiently(opened) => opened?,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let owner = Owner { cluster: record.cluster.clone(), node: record.id.to_string() };
    let result = tokio::select! {
        started = patiently(serve(&config, record, &store, &late, &fatal, program, certificate)) => match started {
            Ok(mut parts) => {
                let outcome = tokio::select! {
                    _ = terminate.recv() => Ok(()),
                    _ = interrupt.recv() => Ok(()),
                    () = program.replaced() => Ok(()),
                    why = doomed.wait_for(Option::is_some) => {
                        why.ok().and_then(|why| why.clone()).map_or(Ok(()), |why| Err(why.into()))
                    }
                    () = parts.agent.ended() => {
                        Err(anyhow::anyhow!("the agent exited; see the log for the cause"))
                    }
                    fault = broken(&store) => {
                        Err(anyhow::anyhow!("the store stopped: {fault}"))
                    }
                };
                let restarts = program.is_replaced();
                parts.stop(&store, restarts).await;
                outcome
            }
            Err(error) => Err(error),
        },
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = program.replaced() => Ok(()),
    };
    store.shutdown().await;
    if removal::let_go(&config, owner, &result).await {
        // Remove the overlay rules: its containers are gone, and the next node on this host has
        // another identity.
        if let Err(error) = remove_rules(&config).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to remove the overlay network from this machine"
            );
        }
    } else {
        tracing::info!("stopped; containers keep running");
    }
    result
}

/// Resolves when the store stops unexpectedly, for example after a disk failure. The node must then
/// exit; otherwise it would keep answering the leader's pings without acting on any change.
async fn broken(store: &Store) -> String {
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
    late: &LatePeers,
) -> anyhow::Result<Store> {
    let mut options = smr_store::Options::new(store_dir(config));
    options.node_id = record.id;
    options.bootstrap = !record.joined;
    options.address.clone_from(&config.cluster.address);
    options.keep_revisions = config.store.keep_revisions;
    options.snapshot_log_entries = config.store.snapshot_every;
    options.heartbeat = config.cluster.heartbeat;
    options.election_timeout = config.cluster.election_timeout;
    options.transport = Arc::new(late.clone());
    Store::open(options).await.map_err(|error| match error {
        OpenError::Damaged { .. } => {
            anyhow::anyhow!("{error}; {}", repair_advice(&config.data.dir))
        }
        error => error.into(),
    })
}

/// The components of a running node, in startup order.
struct Parts {
    /// Cancels all tasks on drop.
    stop: DropGuard,
    links: Links,
    leader: Leader,
    agent: Agent,
    network: Network,
    server: Server,
    pages: Option<Served>,
    telemetry: Vec<smr_server::Telemetry>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

async fn serve(
    config: &Config,
    record: NodeRecord,
    store: &Store,
    late: &LatePeers,
    fatal: &Fatal,
    program: &Arc<Program>,
    certificate: Option<Arc<CertificateFiles>>,
) -> anyhow::Result<Parts> {
    let (node_id, joined, alone) = (record.id, record.joined, record.alone);
    let identity = Arc::new(Identity::open(config, record, store)?);
    let options = smr_control::Options { node_id, node_name: identity.record.name.clone() };
    let control = Control::new(store.clone(), Arc::clone(&identity.data_key), options);
    let mut facts = cluster::facts(config, &identity, config.cluster.address.clone());
    if !joined {
        cluster::found(&identity, &control, &facts).await?;
    }
    let cluster = match control.cluster_id()? {
        Some(id) => id,
        None => identity.record.cluster.clone(),
    };
    identity.remember_cluster(&cluster)?;
    let links = cluster::link(config, &identity, &cluster, &control, late)?;
    facts.peer.clone_from(&links.claims.facts.peer);
    if joined {
        cluster::wait_for_state(store, &links.peers).await?;
    }
    if alone {
        cluster::alone(config, &control, &facts).await?;
    }
    cluster::register_early(&control, &facts, &links.claims).await?;
    // The id, not the name: a renamed node still owns its containers.
    let owner = Owner { cluster, node: node_id.to_string() };
    let former = FormerMembership {
        config: config.clone(),
        control: control.clone(),
        facts: facts.clone(),
        owner: owner.clone(),
    };
    let is_clear = former.clear_early().await;
    let limit = config.docker.request_timeout;
    let engine: Arc<dyn ContainerEngine> =
        Arc::new(DockerEngine::new(&config.docker.host, owner).with_limits(limit, limit));
    control.ask_registries(Arc::new(EngineRegistries(Arc::clone(&engine))));
    let _ = links.images.set(OwnImages::new(Arc::clone(&engine)));
    let peer_images = || PeerImages { control: control.clone(), peers: links.peers.clone() };
    let own_network = has_own_network(config).await;
    let mut network = Network::prepare(config, &control, &links.peers, &links.names, own_network);
    let past_logs = PastLogs::open(config.data.dir.join("logs"))
        .with_context(|| format!("cannot write to `{}`", config.data.dir.display()))?;
    let volume_seeds = VolumeSeeds::open(config.data.dir.join("seeds"))
        .with_context(|| format!("cannot write to `{}`", config.data.dir.display()))?;
    let agent = Agent::start(smr_agent::Options {
        control: control.clone(),
        engine: Arc::clone(&engine),
        parallelism: config.docker.parallelism,
        network: network.facts(),
        drain_barrier: Some(network.drain_barrier()),
        interior: Some(network.interior()),
        host: Some(network.host()),
        past_logs: past_logs.clone(),
        volume_seeds,
        images: Some(Arc::new(peer_images())),
    })
    .await?;
    network.start(&agent);
    let _ = links.engine.set(agent.engine_status());
    let scratch = config.data.dir.join("backup");
    prepare_scratch(&scratch)?;
    let (engine_info, engine_info_receiver) = watch::channel(EngineInfo::default());
    let own = Arc::clone(&identity);
    let others = OtherNodes::new(control.clone(), move || own.credentials());
    let clients = others.clone();
    let clients = move |node| clients.client(node).map(|(client, member)| (client, member.name));
    let pack_keys = repository::pack_keys(&config.packs)?;
    let gitops = Gitops::new(smr_gitops::Options {
        control: control.clone(),
        dir: config.data.dir.join("gitops"),
        limits: smr_git::Limits {
            bytes: config.gitops.fetch_limit,
            time: config.gitops.fetch_timeout,
        },
        pack_keys: pack_keys.clone(),
    });
    let alerting = Alerting::new(control.clone(), config.alerts.clone());
    let runtime = Runtime {
        usage: Arc::new(Usages::new(Arc::clone(&engine), others.clone())),
        alerts: Arc::new(LeadersReceivers { own: alerting.clone(), others: others.clone() }),
        repositories: Arc::new(NodeRepositories(gitops.clone())),
        network: network.control(&agent, Arc::new(clients)),
        images: Arc::new(NodeImages {
            control: control.clone(),
            engine: Arc::clone(&engine),
            others: peer_images(),
        }),
        replicas: Arc::new(AllReplicas {
            others: others.clone(),
            local: LocalReplicas {
                control: control.clone(),
                engine: Arc::clone(&engine),
                debug: agent.debug_log().clone(),
                one_offs: agent.one_offs(),
                past_logs,
            },
        }),
        backups: Arc::new(OnlineBackups {
            control: control.clone(),
            identity: Arc::clone(&identity),
            scratch,
        }),
        programs: Arc::new(NodePrograms {
            control: control.clone(),
            program: Arc::clone(program),
            others: others.clone(),
        }),
        node: Arc::new(RunningNode {
            control: control.clone(),
            others,
            peers: links.peers.clone(),
            engine_status: agent.engine_status(),
            engine_info: engine_info_receiver,
            settled: agent.settled(),
        }),
    };
    let server_config = ServerConfig {
        body_limit: usize::try_from(config.api.body_limit).unwrap_or(usize::MAX),
        request_timeout: config.api.request_timeout,
        drain_timeout: config.api.drain_timeout,
        revoked: identity.revoked.clone(),
        node_lifetime: config.certificates.node,
        user_lifetime: config.certificates.user,
        authority_lifetime: config.certificates.authority,
        ..ServerConfig::new(reachable(&config.api.listen))
    };
    let tls = identity.tls.server_config()?;
    let server = Server::start(server_config, tls, control.clone(), runtime.clone()).await?;
    let bound = server.addresses().to_vec();
    let pages = Served::start(config, certificate, &identity, &control, server.within())?;
    let render = telemetry::renderer(control.clone(), network.shared());
    let mut telemetry = Vec::new();
    for address in reachable(&config.telemetry.listen) {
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
        for address in reachable(&config.gitops.webhook_listen) {
            let started = start_webhook(address, secret.trim(), control.clone()).await?;
            telemetry.push(started);
        }
    }
    identity.make_local_context(&control, &bound)?;
    let controller: smr_leader::Controller = Arc::new(move |term| {
        let gitops = gitops.clone();
        Box::pin(async move { gitops.run(term).await })
    });
    let alerts: smr_leader::Controller = Arc::new(move |term| {
        let alerting = alerting.clone();
        Box::pin(async move { alerting.run(term).await })
    });
    let leader = Leader::start(smr_leader::Options {
        controllers: vec![("gitops", controller), ("alerts", alerts)],
        control: control.clone(),
        pings: Arc::new(Pings { peers: links.peers.clone(), store: store.clone() }),
        settings: cluster::leader_settings(config),
    });
    let stopped = CancellationToken::new();
    let stop = stopped.clone().drop_guard();
    let still = {
        let (control, facts, fatal) = (control.clone(), facts.clone(), fatal.clone());
        move || match control.still_registered(&facts) {
            Ok(None) => {}
            Ok(Some(refused)) => drop(fatal.send_replace(Some(refused.into()))),
            Err(error) => tracing::warn!(%error, "cannot read this node's member record"),
        }
    };
    let known = control.clone();
    let mut tasks = vec![
        tokio::spawn(node_status::run(
            config.clone(),
            node_status::StartFacts {
                bound: bound.clone(),
                pack_keys,
                dashboard: pages.as_ref().map_or_else(String::new, |pages| pages.url.clone()),
                undone: program.undone(),
            },
            control.clone(),
            engine,
            (agent.engine_status(), agent.network_changes()),
            engine_info,
            stopped.clone(),
        )),
        tokio::spawn(Arc::clone(&identity).keep_fresh(
            control.clone(),
            bound.clone(),
            stopped.clone(),
        )),
        tokio::spawn(links.circle.clone().follow(control.clone(), still, stopped.clone())),
        tokio::spawn(cluster::register(control.clone(), facts, fatal.clone(), stopped.clone())),
        tokio::spawn(cluster::removal(links.claims.clone(), fatal.clone(), stopped.clone())),
        tokio::spawn(known_members::remember(
            control.clone(),
            config.data.dir.clone(),
            stopped.clone(),
        )),
    ];
    if !is_clear {
        tasks.push(tokio::spawn(former.clear_later(stopped.clone())));
    }
    if config.gitops.repository.is_some() {
        let (gitops, control) = (config.gitops.clone(), control.clone());
        tasks.push(tokio::spawn(repository::run(gitops, control, stopped.clone())));
    }
    if let Some(dir) = &config.bootstrap.manifests {
        let kept = smr_gitops::keep_manifests(dir.clone(), control);
        tasks.push(tokio::spawn(async move {
            stopped.run_until_cancelled(kept).await;
        }));
    }
    // Wait for the first engine check before reporting readiness. Until then, the stored statuses
    // are from the previous run.
    let mut asked = agent.engine_status();
    let first_answer = async {
        let answer = asked.wait_for(|status| *status != EngineStatus::Unknown).await;
        // Drop the guard at once: holding it blocks the agent's updates, and on a single-core host
        // everything else too.
        answer.is_ok_and(|status| *status == EngineStatus::Ready)
    };
    let answered = tokio::time::timeout(ENGINE_PATIENCE, first_answer).await;
    let is_ready = answered.unwrap_or(false);
    let _ =
        tokio::time::timeout(REPORT_PATIENCE, node_status::engine_is_known(&known, is_ready)).await;
    let addresses: Vec<String> = bound.iter().map(SocketAddr::to_string).collect();
    tracing::info!(node = %identity.record.name, version = smr_wire::program_version(),
        api = addresses.join(", "), "ready");
    let ready = [sd_notify::NotifyState::Ready];
    if let Err(error) = sd_notify::notify(&ready) {
        tracing::debug!(%error, "cannot notify systemd");
    }
    Ok(Parts { stop, links, leader, agent, network, server, pages, telemetry, tasks })
}

impl Parts {
    /// Stops in reverse order: no new requests, then no new actions; statuses are stored last.
    async fn stop(self, store: &Store, restarts: bool) {
        tracing::info!(restarts, "stopping");
        // Do not send `STOPPING` before a re-exec: systemd would terminate the service.
        if !restarts {
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
        }
        drop(self.stop);
        for task in self.tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the node panicked");
            }
        }
        self.leader.shutdown().await;
        // Transfer leadership, so that the others need not wait for an election timeout.
        match tokio::time::timeout(HANDOVER, store.step_down()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to transfer leadership"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
        }
        for telemetry in self.telemetry {
            telemetry.shutdown().await;
        }
        if let Some(pages) = self.pages {
            pages.shutdown().await;
        }
        self.server.shutdown().await;
        self.agent.shutdown().await;
        self.network.shutdown().await;
        self.links.shutdown().await;
    }
}

/// Rejects a data directory that has foreign files. It is made private, which would be disastrous
/// for `/srv` or `/`, so it must be new, empty or already ours.
fn refuse_somebody_elses(dir: &Path) -> anyhow::Result<()> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Ok(()) };
    let names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
    let ours = dir.join("store/format").exists() || dir.join("pki/ca.crt").exists();
    // Allow the files of an incomplete first start: a founder may exit before its store exists, and
    // a join may fail any number of times.
    let begun = names.iter().all(|name| match name.to_str() {
        Some("smr.lock" | "smr.log" | "node.json") => true,
        Some("pki") => has_only(&dir.join("pki"), &[NODE_KEY, BUNDLE, DATA_KEY]),
        Some("store") => has_only(&dir.join("store"), &["lock", "format.tmp"]),
        Some(name) => name.starts_with(".node.json."),
        None => false,
    });
    if begun || ours {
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

/// Recreates the backup staging directory, discarding leftovers from a crash.
fn prepare_scratch(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir)
            .with_context(|| format!("cannot clear `{}`", dir.display()))?;
    }
    ensure_private_dir(dir)?;
    Ok(())
}

/// Returns the addresses to bind. `[::]` also implies `0.0.0.0`. IPv6 addresses are skipped on a
/// host without IPv6, so that the defaults work there.
pub(crate) fn reachable(configured: &[SocketAddr]) -> Vec<SocketAddr> {
    let has_ipv6 = std::fs::read("/proc/net/if_inet6").is_ok_and(|list| !list.is_empty());
    let mut addresses = Vec::new();
    for &address in configured {
        if address.is_ipv4() || has_ipv6 {
            addresses.push(address);
        } else {
            tracing::warn!(%address, "skipping the address: this host has no IPv6");
        }
        if address.is_ipv6() && address.ip().is_unspecified() {
            addresses.push(SocketAddr::from(([0, 0, 0, 0], address.port())));
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_store_that_stopped_ends_the_node() {
        let dir = tempfile::TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
        let ended = tokio::spawn({
            let store = store.clone();
            async move { broken(&store).await }
        });
        store.put("/k", "v").await.unwrap();
        assert!(!ended.is_finished());
        store.shutdown().await;
        let fault = tokio::time::timeout(Duration::from_secs(20), ended).await.unwrap().unwrap();
        assert!(!fault.is_empty());
    }

    #[test]
    fn a_node_that_was_not_let_in_may_ask_again() {
        let dir = tempfile::TempDir::new().unwrap();
        let pki = dir.path().join("pki");
        std::fs::write(dir.path().join("smr.lock"), "1").unwrap();
        std::fs::create_dir(&pki).unwrap();
        smr_pki::NodeKey::load_or_create(&pki.join(NODE_KEY)).unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_ok(), "it asked and got no answer");
        for name in [BUNDLE, DATA_KEY, ".node.pem.tmp"] {
            std::fs::write(pki.join(name), "").unwrap();
        }
        std::fs::write(dir.path().join("node.json"), "{}").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_ok(), "it was let in");
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("store/lock"), "").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_ok(), "its store was begun");
        std::fs::write(pki.join("server.key"), "somebody's").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_err());
    }

    #[test]
    fn only_a_new_an_empty_or_our_own_directory_is_taken() {
        let dir = tempfile::TempDir::new().unwrap();
        assert!(refuse_somebody_elses(&dir.path().join("new")).is_ok());
        assert!(refuse_somebody_elses(dir.path()).is_ok());
        std::fs::write(dir.path().join("smr.lock"), "1").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_ok());
        std::fs::write(dir.path().join("somebody's"), "data").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_err());
        std::fs::create_dir(dir.path().join("pki")).unwrap();
        std::fs::write(dir.path().join("pki/ca.crt"), "certificate").unwrap();
        assert!(refuse_somebody_elses(dir.path()).is_ok());
    }
}
