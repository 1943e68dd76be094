//! The node's cluster membership: its identity, its peer connections, registration and removal.

use std::{
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use smr_agent::EngineStatus;
use smr_cluster_admin::{ControlExt as _, MemberFacts, Registration};
use smr_config::Config;
use smr_control::{Control, Reflector};
use smr_keyspace::AUTHORITIES;
use smr_network::AppliedRevisions;
use smr_peer::{
    ClientTls, Limits, Listener, ListenerConfig, Peers, PeersConfig, RegisterRequest, Run,
    ServerTls, Timeouts,
};
use smr_pki::{DataKey, ExpectedPeer, ExpiredPeers, TlsMaterial};
use smr_runtime::OwnImages;
use smr_store::Store;
use smr_workers::{Dispatcher, FeedEnd};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    data_dir::{DATA_KEY, FIRST_NODE, NodeRecord, repair_advice, store_dir},
    identity::{Identity, founder_record},
    join::{api_url, join},
    listen::bind_addresses,
    peer_registration::StartupRegistration,
    peers::{MembershipCache, NodeService},
    removal::StopReason,
    removal_claims::RemovalClaims,
    transport::DeferredTransport,
    worker::{self, Restarts, Worker},
};

/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between log messages while a joining node waits for the cluster state.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long startup waits for the result of the node's registration.
const EARLY_REGISTRATION_WAIT: Duration = Duration::from_secs(3);
/// Grace period for peer requests at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Set when this node must stop because it is not, or is no longer, the member it claims to be.
pub(crate) type StopSender = watch::Sender<Option<StopReason>>;

/// Determines this node's identity: loads its record, or else joins a cluster or founds a new one.
pub(crate) async fn load_or_join(config: &Config) -> anyhow::Result<NodeRecord> {
    let data = &config.data.dir;
    let has_store = store_dir(config).exists();
    if let Some(record) = NodeRecord::load(data)? {
        match config.node.id.filter(|id| *id != record.id) {
            // The cluster assigns IDs. A node that has joined must not be locked out by its own
            // configuration.
            Some(id) if record.joined => tracing::warn!(
                configured = id,
                id = record.id,
                "ignoring the configured ID; the node keeps the ID assigned by the cluster"
            ),
            Some(id) => bail!(
                "`node.id` is {id}, but `{}` is the data directory of node {}; node IDs cannot be changed",
                data.display(),
                record.id
            ),
            None => {}
        }
        if !has_store && !record.worker && record.epoch > 0 && !record.cluster.is_empty() {
            bail!(
                "the state of node {} of cluster `{}` is missing from `{}`; restore it, or {}",
                record.id,
                record.cluster,
                data.display(),
                repair_advice(data)
            );
        }
        if record.joined && record.name != config.node.name {
            tracing::warn!(
                configured = config.node.name,
                name = record.name,
                "ignoring the configured name; the node keeps the name it joined with"
            );
        }
        return Ok(record);
    }
    if config.cluster.joins() && !has_store {
        return join(config).await.context("cannot join the cluster");
    }
    Ok(founder_record(config, config.node.id.unwrap_or(FIRST_NODE)))
}

/// The connections between this node and the others.
pub(crate) struct PeerNetwork {
    pub(crate) peers: Peers,
    pub(crate) membership: MembershipCache,
    pub(crate) engine: Arc<OnceLock<watch::Receiver<EngineStatus>>>,
    pub(crate) images: Arc<OnceLock<OwnImages>>,
    pub(crate) copies: Arc<OnceLock<smr_agent::CopyReceiver>>,
    /// The engine that receives the requests which other nodes relay.
    pub(crate) relay_target: Arc<OnceLock<Arc<dyn smr_engine::ContainerEngine>>>,
    pub(crate) dns_revisions: Arc<OnceLock<AppliedRevisions>>,
    /// Other members' claims that this node was removed or is a copy.
    pub(crate) claims: RemovalClaims,
    pub(crate) dispatcher: Dispatcher,
    listener: Option<Listener>,
    /// The startup registration and the feeds, aborted on drop.
    tasks: JoinSet<()>,
}

/// Creates the peer client and starts the peer listener.
pub(crate) fn connect_peers(
    config: &Config,
    identity: &Arc<Identity>,
    cluster: &str,
    control: &Control,
    transport: &DeferredTransport,
    (worker, restarts): (Option<Worker>, &Restarts),
) -> anyhow::Result<PeerNetwork> {
    let election = config.cluster.election_timeout;
    let settings = PeersConfig {
        cluster: cluster.to_owned(),
        id: identity.record.id,
        tls: client_tls(&identity.tls),
        timeouts: Timeouts { raft: election, ..Timeouts::default() },
        run: Some(current_run(identity)),
    };
    let peers = Peers::with_consensus_runtime(settings, transport.runtime().cloned());
    // Until there is local state, use the members from the time this node joined.
    peers.set_members(identity.record.members.clone());
    let membership = MembershipCache::new(peers.clone(), identity, current_run(identity));
    membership.refresh(control)?;

    let engine = Arc::new(OnceLock::new());
    let dns_revisions = Arc::new(OnceLock::new());
    let (images, copies) = (Arc::new(OnceLock::new()), Arc::new(OnceLock::new()));
    let relay_target = Arc::new(OnceLock::new());
    let relay = tower::service_fn({
        let target = Arc::clone(&relay_target);
        move |request| {
            futures_util::FutureExt::map(
                smr_runtime::serve_relayed(target.get().cloned(), request),
                Ok,
            )
        }
    });

    let (dispatcher, feeds) =
        Dispatcher::new(control.clone(), peers.clone(), Arc::clone(&relay_target));
    dispatcher.hold_feeds(identity.record.alone);
    let service = NodeService {
        dispatcher: dispatcher.clone(),
        link: worker.as_ref().map(|it| Arc::clone(&it.link)),
        restarts: restarts.clone(),
        store: control.store().clone(),
        control: control.clone(),
        peers: peers.clone(),
        membership: membership.clone(),
        transport: transport.clone(),
        epoch: identity.record.epoch,
        lifetime: config.certificates.node,
        engine: Arc::clone(&engine),
        images: Arc::clone(&images),
        copies: Arc::clone(&copies),
        dns_revisions: Arc::clone(&dns_revisions),
    };

    let listener = if config.cluster.listen.is_empty() {
        None
    } else {
        let listen = ListenerConfig {
            addresses: bind_addresses(&config.cluster.listen),
            tls: server_tls(&identity.peer_tls)?,
            limits: Limits::default(),
            api: Some(smr_peer::Api::new(relay)),
        };
        let listener = Listener::start(listen, peers.clone(), Arc::new(service))?;
        for address in listener.addresses() {
            tracing::info!(%address, "listening for other nodes");
        }
        Some(listener)
    };
    transport.set(peers.clone());

    let address = address(config, listener.as_ref());
    let claims = RemovalClaims {
        control: control.clone(),
        peers: peers.clone(),
        transport: transport.clone(),
        facts: member_facts(config, identity, address.clone()),
    };
    let mut peer_network = PeerNetwork {
        peers: peers.clone(),
        membership,
        engine,
        images,
        copies,
        relay_target,
        dns_revisions,
        claims: claims.clone(),
        listener,
        dispatcher,
        tasks: JoinSet::new(),
    };

    let request =
        RegisterRequest { run: current_run(identity), peer: address, api: api_url(config) };
    if let Some(worker) = worker {
        let feed = (worker.feed)(peers.clone(), request);
        let (identity, restarts) = (Arc::clone(identity), restarts.clone());
        let path = config.data.dir.join("pki").join(DATA_KEY);
        peer_network.tasks.spawn(async move {
            let keys = match feed.await {
                FeedEnd::Promoted(keys) => keys,
                FeedEnd::Recovered(manager) => {
                    let address = peers.address(manager).unwrap_or_default();
                    restarts.send_replace(Some(worker::Restart::NewMirror(manager, address)));
                    return;
                }
            };
            while let Err(error) = prepare_promotion(&identity, &peers, &keys, &path).await {
                tracing::warn!(error = format!("{error:#}"), "cannot become a manager yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            restarts.send_replace(Some(worker::Restart::OtherRole));
        });
        return Ok(peer_network);
    }

    let (store, transport) = (control.store().clone(), transport.clone());
    let registration = StartupRegistration { request, store, transport, peers, claims };
    peer_network.tasks.spawn(registration.run(control.clone()));
    peer_network.tasks.spawn(feeds);
    Ok(peer_network)
}

/// Saves what a restricted worker needs to start as a manager.
async fn prepare_promotion(
    identity: &Identity,
    peers: &Peers,
    keys: &DataKey,
    path: &Path,
) -> anyhow::Result<()> {
    identity.install(&worker::enrol(identity, peers).await?)?;
    Ok(keys.save(path)?)
}

/// Returns the current run of this node.
fn current_run(identity: &Identity) -> Run {
    Run { epoch: identity.record.epoch, instance: identity.instance.clone() }
}

/// Returns the address at which other nodes reach this one.
fn address(config: &Config, listener: Option<&Listener>) -> String {
    let bound = listener.and_then(|listener| listener.addresses().first().copied());
    bound.map_or_else(String::new, |bound| config.cluster.address_with(bound.port()))
}

impl PeerNetwork {
    /// Stops serving other nodes.
    pub(crate) async fn shutdown(mut self) {
        self.tasks.shutdown().await;
        if let Some(listener) = self.listener {
            listener.shutdown(SHUTDOWN_GRACE).await;
        }
    }
}

/// Builds a new TLS configuration for each connection, because certificates and CAs change.
fn client_tls(tls: &Arc<TlsMaterial>) -> ClientTls {
    let tls = Arc::clone(tls);
    Arc::new(move |id| tls.peer_client_config(ExpectedPeer::Node(id)))
}

fn server_tls(tls: &Arc<TlsMaterial>) -> anyhow::Result<ServerTls> {
    let config = tls.peer_server_config(ExpiredPeers::Admit)?;
    Ok(Arc::new(move || Arc::clone(&config)))
}

/// Returns the facts that this node registers about itself.
pub(crate) fn member_facts(config: &Config, identity: &Identity, peer: String) -> MemberFacts {
    MemberFacts {
        name: identity.record.name.clone(),
        peer,
        api: api_url(config),
        key_id: identity.key_id(),
        epoch: identity.record.epoch,
        instance: identity.instance.clone(),
    }
}

/// Bootstraps the cluster with this node as its first member, if the cluster does not exist yet or
/// its data predates member records.
pub(crate) async fn bootstrap(
    identity: &Identity,
    control: &Control,
    facts: &MemberFacts,
) -> anyhow::Result<()> {
    if control.cluster_id()?.is_none() || control.nodes().members()?.is_empty() {
        match control.admin().register_founder(facts, Timestamp::now()).await? {
            Registration::Registered(_) => {}
            Registration::Refused(rejection) => bail!(rejection),
        }
    }
    identity.store_authorities(control).await
}

/// Waits until a newly joined node has received the cluster state.
///
/// # Errors
/// Fails if a member rejects this node.
pub(crate) async fn wait_for_state(store: &Store, peers: &Peers) -> anyhow::Result<()> {
    let mut removals = peers.removals();
    let mut changes = Reflector::new(store, [AUTHORITIES.range()]);
    changes.changed().await;
    while store.range(&AUTHORITIES.query())?.kvs.is_empty() {
        tracing::info!("waiting for the leader of the cluster to send its state");
        tokio::select! {
            _ = tokio::time::timeout(WAIT_LOG_INTERVAL, changes.changed()) => {}
            // Accept a claim without verifying it: there is no local state to check it against.
            output = removals.wait_for(|output| !output.is_empty()) => {
                if let Some(removal) = output.ok().and_then(|output| output.values().next().cloned()) {
                    bail!(StopReason::from_claim(removal));
                }
            }
        }
    }
    Ok(())
}

/// Registers this run of the node as soon as there is a leader. Stops the node if the cluster
/// rejects the registration.
pub(crate) async fn register(
    control: Control,
    facts: MemberFacts,
    fatal: StopSender,
    stop: CancellationToken,
) {
    let mut leadership = control.store().leadership();
    loop {
        let registered = async {
            let _ = leadership.wait_for(|it| it.leader.is_some()).await;
            control.admin().register_self(&facts).await
        };
        let outcome = tokio::select! {
            () = stop.cancelled() => return,
            outcome = registered => outcome,
        };
        match outcome {
            Ok(Registration::Registered(_)) => break,
            Ok(Registration::Refused(rejection)) => {
                fatal.send_replace(Some(rejection.into()));
                return;
            }
            Err(error) => tracing::warn!(%error, "failed to register the node, retrying"),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
    }
}

/// Returns the leader's settings for monitoring other nodes.
pub(crate) fn leader_settings(config: &Config) -> smr_leader::Settings {
    let mut settings = smr_leader::Settings::default();
    settings.membership.down_after = config.cluster.down_after;
    settings
}

/// Stops the node when a claim that it was removed is upheld.
pub(crate) async fn stop_on_removal(
    claims: RemovalClaims,
    fatal: StopSender,
    stop: CancellationToken,
) {
    tokio::select! {
        () = stop.cancelled() => {}
        doom = claims.upheld() => drop(fatal.send_replace(Some(doom))),
    }
}

/// Tries to register before the node modifies anything, so that a removed or copied node never
/// touches its containers. Without a leader, startup continues after a short wait: existing
/// containers may run, and registration is retried later.
pub(crate) async fn register_early(
    control: &Control,
    facts: &MemberFacts,
    claims: &RemovalClaims,
) -> anyhow::Result<()> {
    let mut leadership = control.store().leadership();
    let registered = async {
        let _ = leadership.wait_for(|it| it.leader.is_some()).await;
        control.admin().register_self(facts).await
    };
    tokio::select! {
        () = async {
            tokio::time::sleep(EARLY_REGISTRATION_WAIT).await;
            claims.settled().await;
        } => {}
        doom = claims.upheld() => bail!(doom),
        outcome = registered => match outcome {
            Ok(Registration::Refused(refused)) => bail!(StopReason::from(refused)),
            Ok(Registration::Registered(_)) => {}
            Err(error) => tracing::warn!(%error, "the node cannot be registered yet"),
        },
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_id_assigned_by_the_cluster_overrides_the_configured_one() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("smr.toml");
        let data = dir.path().join("data");
        let text = format!("[data]\ndir = \"{}\"\n[node]\nid = 2\n", data.display());
        std::fs::write(&file, text).unwrap();
        let host = smr_config::Host { hostname: "n".to_owned(), home: dir.path().to_owned() };
        let config = Config::load(&file, &host).unwrap();
        smr_pki::ensure_private_dir(&data).unwrap();
        let record = NodeRecord { joined: true, ..founder_record(&config, 5) };
        record.save(&data).unwrap();
        assert_eq!(load_or_join(&config).await.unwrap(), record);
        NodeRecord { joined: false, ..record }.save(&data).unwrap();
        let refused = load_or_join(&config).await.unwrap_err().to_string();
        assert!(refused.contains("directory of node 5"), "{refused}");
    }
}
