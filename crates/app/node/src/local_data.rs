//! What a manager knows about the data on its own host, for after a restore of the cluster.
//!
//! A restored state lacks the moves, doubts and half-done restores since its backup. Workers report those from their
//! mirrors. A manager's store may be the thing that broke, so it keeps the same report in a file.
//! That may be lost too, so an empty volume on the engine marks each half-done restore.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use smr_config::Config;
use smr_control::Control;
use smr_engine::{ContainerEngine as _, DockerEngine, Owner, Role, VolumeRequest};
use smr_keyspace::{COPIES, LOCATIONS, VOLUME_DATA};
use smr_model::ReplicaKey;
use smr_operations::DataReport;
use smr_pki::{read_private, write_private};

const FILE: &str = "volumes.json";
/// The label of a marker, with the key of its replica.
const MARKER_LABEL: &str = "io.smr.incomplete-restore";
/// Markers have an owner of their own, because the agent removes its volumes that lack an object.
const MARKER_OWNER: &str = "-markers";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Each update reads all locations, so a burst of changes gets one.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
struct SavedReports {
    cluster: Option<String>,
    node: u64,
    reports: Vec<(ReplicaKey, DataReport)>,
}

/// Keeps the file in the data directory up to date.
pub(crate) async fn keep_saved(control: Control, directory: PathBuf) {
    let own_data = VOLUME_DATA.under(control.node_id());
    let mut changes = control.reflector([LOCATIONS.range(), COPIES.range(), own_data.range()]);
    loop {
        if let Err(error) = save(&control, directory.join(FILE)).await {
            tracing::warn!("cannot write `{FILE}`: {error:#}");
        }
        tokio::time::sleep(MIN_INTERVAL).await;
        changes.changed().await;
    }
}

async fn save(control: &Control, path: PathBuf) -> Result<()> {
    let node = control.node_id();
    let copies = control.scan(COPIES.query())?.kvs;
    let own_copies = COPIES.readable(&copies).filter(|((_, holder), ..)| *holder == node);
    let copied: BTreeSet<_> =
        own_copies.flat_map(|(_, copy, _)| copy.set.members).map(|it| it.key).collect();
    let mut rows = control.scan(LOCATIONS.query())?.kvs;
    rows.retain(|row| {
        LOCATIONS.key_of(row).is_some_and(|replica| copied.contains(&replica))
            || LOCATIONS
                .decode(row)
                .is_ok_and(|known| known.volumes.iter().any(|it| it.node == node))
    });
    rows.extend(copies);
    rows.extend(control.scan(VOLUME_DATA.under(node).query())?.kvs);
    let reports = DataReport::from_mirror(&rows, node);
    if reports.is_empty() && !path.exists() {
        return Ok(());
    }
    let text = serde_json::to_vec(&SavedReports { cluster: control.cluster_id()?, node, reports })?;
    tokio::task::spawn_blocking(move || {
        if read_private(&path)?.as_deref() != Some(&text) {
            write_private(&path, &text)?;
        }
        Ok(())
    })
    .await?
}

/// Keeps the markers on the engine up to date.
pub(crate) async fn keep_marked(control: Control, config: Config) {
    let mut changes = control.reflector([LOCATIONS.range()]);
    let mut marked = None;
    loop {
        match mark(&control, &config, marked.take()).await {
            Ok(replicas) => {
                marked = Some(replicas);
                tokio::time::sleep(MIN_INTERVAL).await;
                changes.changed().await;
            }
            Err(error) => {
                tracing::debug!("cannot mark incomplete restores: {error:#}");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns the replicas that have a marker now.
async fn mark(
    control: &Control,
    config: &Config,
    marked: Option<Vec<ReplicaKey>>,
) -> Result<Vec<ReplicaKey>> {
    let mut locations = control.replica_volumes()?;
    locations.retain(|_, known| {
        known.volumes.iter().any(|it| it.node == control.node_id() && it.facts.is_incoming)
    });
    let replicas: Vec<_> = locations.into_keys().collect();
    if marked.as_ref() == Some(&replicas) {
        return Ok(replicas);
    }
    let engine = engine(config, control, MARKER_OWNER)?;
    let mut stale = engine.list_volumes().await?;
    for replica in &replicas {
        let name = format!("smr-incomplete.{}.{}.{}", replica.group, replica.name, replica.index);
        stale.retain(|volume| volume.name != name);
        let labels = [(MARKER_LABEL.to_owned(), serde_json::to_string(replica)?)].into();
        engine.ensure_volume(&VolumeRequest { name, labels, ..VolumeRequest::default() }).await?;
    }
    for volume in stale.iter().filter(|it| it.labels.contains_key(MARKER_LABEL)) {
        engine.remove_volume(&volume.name).await?;
    }
    Ok(replicas)
}

fn engine(config: &Config, control: &Control, owner_suffix: &str) -> Result<DockerEngine> {
    let owner = Owner {
        cluster: control.cluster_id()?.unwrap_or_default(),
        node: format!("{}{owner_suffix}", control.node_id()),
    };
    let limit = config.docker.request_timeout;
    Ok(DockerEngine::new(&config.docker.host, owner).with_limits(limit, limit))
}

/// Adds to a restored state what this host still shows. No source may keep the node from starting.
pub(crate) async fn adopt(config: &Config, control: &Control) {
    let results = [
        adopt_containers(config, control).await,
        adopt_markers(config, control).await,
        adopt_file(&config.data.dir, control).await,
    ];
    for error in results.into_iter().filter_map(Result::err) {
        tracing::warn!(
            "cannot tell what has happened to this node's volumes since the backup: {error:#}"
        );
    }
}

async fn adopt_file(directory: &Path, control: &Control) -> Result<()> {
    let Some(text) = read_private(&directory.join(FILE))? else { return Ok(()) };
    let SavedReports { cluster, node, reports } = serde_json::from_slice(&text)?;
    if cluster != control.cluster_id()? || node != control.node_id() {
        return Ok(());
    }
    for (replica, report) in &reports {
        for step in DataReport::steps(false) {
            control.store_decision("local data", |plan| step(report, plan, node, replica)).await?;
        }
    }
    Ok(())
}

async fn adopt_markers(config: &Config, control: &Control) -> Result<()> {
    for volume in engine(config, control, MARKER_OWNER)?.list_volumes().await? {
        let Some(label) = volume.labels.get(MARKER_LABEL) else { continue };
        let replica = serde_json::from_str(label)?;
        control.store_decision("local data", |plan| plan.set_incoming(&replica, true)).await?;
    }
    Ok(())
}

/// Containers show which data has come to this node, even if its whole data directory was lost.
async fn adopt_containers(config: &Config, control: &Control) -> Result<()> {
    let engine = engine(config, control, "")?;
    for listed in engine.list().await? {
        let Some(ownership) = listed.ownership.filter(|it| it.role == Role::Main) else { continue };
        let Some(container) = engine.inspect(&listed.id).await? else { continue };
        let Some(started) = container.started_at else { continue };
        let sources =
            container.mounts.into_iter().filter(|it| !it.read_only).map(|it| it.source).collect();
        control
            .store_decision("local data", |plan| {
                plan.adopt_local_writer(&ownership.replica, &sources, started)
            })
            .await?;
    }
    Ok(())
}
