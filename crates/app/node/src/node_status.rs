//! Keeps this node's status in the keyspace up to date: version, addresses and engine.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use jiff::Timestamp;
use smr_agent::EngineStatus;
use smr_cluster_admin::ControlExt as _;
use smr_config::Config;
use smr_control::{Control, Reflector, Report};
use smr_engine::{ContainerEngine, EngineInfo};
use smr_keyspace::NODES;
use smr_model::{DiskSpace, Event, Kind, NodeStatus, ObjectKey};
use smr_pki::ContextStore;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Maximum number of external networks in a node's status.
const MAX_EXTERNAL_NETWORKS: usize = 256;

/// How long the first status of a node waits for an engine that does not answer.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval for checking whether the local context's certificate was renewed.
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Records the certificate of the local admin context, so that it is listed. After a failure, the
/// next poll tries again.
pub(crate) async fn record_local(config: &Config, control: &Control) {
    let recorded = async {
        let contexts = ContextStore::open(&config.contexts.dir);
        if contexts.contains(control.node_name()) {
            let credentials = contexts.get(control.node_name())?.credentials()?;
            control.admin().record_local(&credentials, Timestamp::now()).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = recorded.await {
        tracing::warn!(error = format!("{error:#}"), "failed to record the local context");
    }
}

/// The channel that publishes the current engine information.
pub(crate) type EngineInfoSender = watch::Sender<EngineInfo>;

/// Waits until the keyspace has this node's engine status. Nothing is scheduled on a new node
/// before that, so objects applied in the meantime would be placed on other nodes permanently.
pub(crate) async fn wait_until_stored(control: &Control, is_ready: bool) {
    let key = NODES.key(control.node_id());
    let mut changes = Reflector::new(control.store(), [key.range()]);
    loop {
        changes.changed().await;
        let stored = control.row(&key).ok().flatten();
        if stored.is_some_and(|status| status.engine_ready == is_ready) {
            return;
        }
    }
}

/// Returns the events for a started node, including one for a rolled-back upgrade.
fn startup_report(control: &Control, rollback: Option<&str>) -> Report {
    let event = |kind: &str, message: String| Event {
        revision: 0,
        kind: kind.to_owned(),
        object: ObjectKey::new(Kind::Custom, "node", control.node_name()),
        time: Timestamp::now(),
        node: control.node_name().to_owned(),
        message,
    };
    let version = smr_wire::version_label(smr_wire::program_version(), smr_wire::program_commit());
    let rollback =
        rollback.map(|why| event("upgrade_failed", format!("rolled back to {version}: {why}")));
    let running = event("cluster_started", format!("running {version}"));
    Report { events: rollback.into_iter().chain([running]).collect(), ..Report::default() }
}

/// Returns the disk space for the node's status. Free space changes all the time, and each change of
/// the status is a write on every node, so a small one is ignored.
fn disk_to_store(stored: Option<DiskSpace>, now: Option<DiskSpace>) -> Option<DiskSpace> {
    let is_close = stored.zip(now).is_some_and(|(stored, now)| {
        (stored.state, stored.pull_failed) == (now.state, now.pull_failed)
            && stored.free.abs_diff(now.free) <= (now.size / 100).min(now.free / 10)
            && stored.free_inodes.abs_diff(now.free_inodes) <= now.free_inodes / 10
    });
    if is_close { stored } else { now }
}

/// Returns the name of a network that binds published ports to one address, with that address.
fn host_binding(network: &smr_engine::Network) -> Option<(String, std::net::Ipv4Addr)> {
    let address: std::net::Ipv4Addr =
        network.options.get(smr_model::spec::HOST_BINDING_OPTION)?.parse().ok()?;
    (!address.is_unspecified()).then(|| (network.name.clone(), address))
}

/// The engine's availability, changes of its networks, and the networks that are usable without an
/// overlay.
type Subscriptions =
    (watch::Receiver<EngineStatus>, watch::Receiver<()>, watch::Receiver<Option<BTreeSet<String>>>);

/// Facts that are fixed once the node has started.
pub(crate) struct StartupInfo {
    /// Addresses of its control API.
    pub(crate) bound: Vec<SocketAddr>,
    /// Public keys trusted to sign packs.
    pub(crate) pack_keys: Vec<String>,
    /// URL of its dashboard.
    pub(crate) dashboard: String,
    /// The reason an upgrade was rolled back, if one was.
    pub(crate) rollback_reason: Option<String>,
}

/// Stores the node's status now and whenever the engine's availability changes, until `stop`. Also
/// reports the start event once.
pub(crate) async fn run(
    config: Config,
    StartupInfo { bound, pack_keys, dashboard, rollback_reason }: StartupInfo,
    control: Control,
    engine: Arc<dyn ContainerEngine>,
    (mut status, mut network_changes, mut usable_networks): Subscriptions,
    (engine_info, mut disk_space): (EngineInfoSender, watch::Receiver<Option<DiskSpace>>),
    stop: CancellationToken,
) {
    let started_at = Timestamp::now();
    let mut start_reported = false;
    let mut disk = None;
    let mut external_networks = BTreeSet::new();
    let mut host_bindings = std::collections::BTreeMap::new();

    // Until its first check the engine would count as unreachable, and `docker run` be refused for that.
    let first_check = status.wait_for(|status| *status != EngineStatus::Unknown);
    drop(tokio::time::timeout(FIRST_CHECK_TIMEOUT, first_check).await);

    loop {
        let now = status.borrow_and_update().clone();
        let is_known = now != EngineStatus::Unknown;
        if now == EngineStatus::Ready
            && let Ok(info) = engine.info().await
        {
            if info.rootless && !engine_info.borrow().rootless {
                tracing::warn!(
                    "the engine is rootless: its containers are unreachable from this host and other nodes, and \
                     checks must use `command`"
                );
            }
            engine_info.send_replace(info);
        }

        network_changes.mark_unchanged();
        if now == EngineStatus::Ready
            && let Ok(mut networks) = engine.external_networks().await
        {
            networks.truncate(MAX_EXTERNAL_NETWORKS);
            host_bindings = networks.iter().filter_map(host_binding).collect();
            external_networks = networks.into_iter().map(|network| network.name).collect();
        }

        let info = engine_info.borrow().clone();
        disk = disk_to_store(disk, *disk_space.borrow_and_update());
        let node = NodeStatus {
            id: control.node_id(),
            name: control.node_name().to_owned(),
            addresses: bound.iter().map(SocketAddr::to_string).collect(),
            version: smr_wire::program_version().to_owned(),
            commit: smr_wire::program_commit().map(str::to_owned),
            engine: format!("{} {}", info.name, info.version).trim().to_owned(),
            engine_ready: now == EngineStatus::Ready,
            engine_message: match now {
                EngineStatus::Down(why) => why,
                EngineStatus::Ready => String::new(),
                EngineStatus::Unknown => "not checked yet".to_owned(),
            },
            os: info.os,
            kernel: info.kernel,
            arch: info.arch,
            cpus: info.cpus,
            memory: info.memory,
            reserved_cpu_millis: (config.node.reserved.cpu * 1000.0).round() as u64,
            reserved_memory: config.node.reserved.memory,
            disk,
            driver: info.driver,
            peer: String::new(),
            engine_labels: info.labels,
            labels: config.node.labels.clone(),
            started_at,
            rolls_restarts: true,
            encrypts_variables: true,
            lists_volumes: true,
            external_networks: external_networks.clone(),
            host_bindings: host_bindings.clone(),
            usable_networks: usable_networks.borrow_and_update().clone(),
            definitions: smr_model::DEFINITIONS_VERSION,
            pack_keys: pack_keys.clone(),
            dashboard: dashboard.clone(),
            restricts_workers: true,
            has_address_hook: config.http.address_hook.is_some(),
            manager_keys: crate::worker::manager_keys(&config).map(str::to_owned).collect(),
        };

        let mut stored = control.nodes().put_node(&node).await.map(drop);
        if stored.is_ok() && is_known && !start_reported {
            stored = control
                .replicas()
                .report(startup_report(&control, rollback_reason.as_deref()))
                .await
                .map(drop);
            start_reported = stored.is_ok();
        }
        if let Err(error) = &stored {
            tracing::warn!(%error, "failed to store the node's status, retrying");
        }
        record_local(&config, &control).await;

        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            changed = status.changed() => if changed.is_err() { return },
            Ok(()) = network_changes.changed() => {}
            Ok(()) = usable_networks.changed() => {}
            Ok(()) = disk_space.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if stored.is_err() => {}
        }
    }
}
