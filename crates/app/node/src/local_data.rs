//! What a manager knows about the data on its own host, for after a restore of the cluster.
//!
//! A restored state lacks the moves, doubts and half-done restores since its backup. Workers report those from their
//! mirrors. A manager's store may be the thing that broke, so it keeps the same report in a file.
//! That may be lost too, so each unusual report is also the label of a *marker*, an empty volume on the engine.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    path::PathBuf,
    time::Duration,
};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use smr_config::Config;
use smr_control::Control;
use smr_engine::{ContainerEngine as _, DockerEngine, Owner, Role, VolumeRequest};
use smr_keyspace::{COPIES, LOCATIONS, VOLUME_DATA};
use smr_model::ReplicaKey;
use smr_operations::{DataReport, LocalEvidence, StartedContainer};
use smr_pki::{read_private, write_private};
use tokio::sync::watch;

const FILE: &str = "volumes.json";
/// The label of a marker, with a replica and its report.
const MARKER_LABEL: &str = "io.smr.data-report";
/// Markers have an owner of their own, because the agent removes its volumes that lack an object.
const MARKER_OWNER: &str = "-markers";
const MARKER_INTERVAL: Duration = Duration::from_secs(10);
/// Each update reads all locations, so a burst of changes gets one.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

type Reports = Vec<(ReplicaKey, DataReport)>;

#[derive(Serialize, Deserialize)]
struct SavedReports {
    cluster: Option<String>,
    node: u64,
    reports: Reports,
}

/// Keeps the file and the markers up to date. A slow engine does not delay the file.
pub(crate) async fn keep_saved(control: Control, config: Config) {
    let own_data = VOLUME_DATA.under(control.node_id());
    let mut changes = control.reflector([LOCATIONS.range(), COPIES.range(), own_data.range()]);
    let (sender, reports) = watch::channel(Vec::new());
    let keep_file = async {
        loop {
            if let Err(error) = save(&control, config.data.dir.join(FILE), &sender).await {
                tracing::warn!("cannot write `{FILE}`: {error:#}");
            }
            tokio::time::sleep(MIN_INTERVAL).await;
            changes.changed().await;
        }
    };
    tokio::select! {
        () = keep_file => {}
        () = keep_marked(&control, &config, reports) => {}
    }
}

async fn save(control: &Control, path: PathBuf, sender: &watch::Sender<Reports>) -> Result<()> {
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
    sender.send_replace(reports.clone());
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

/// Keeps the markers on the engine up to date, also after `docker volume prune -a`.
async fn keep_marked(control: &Control, config: &Config, mut reports: watch::Receiver<Reports>) {
    let mut may_have_markers = true;
    // Before the first reports, every marker would look outdated.
    let _ = reports.changed().await;
    loop {
        let wanted: Vec<_> = reports.borrow_and_update().iter().filter_map(marker).collect();
        if may_have_markers || !wanted.is_empty() {
            let result = replace_markers(control, config, &wanted).await;
            may_have_markers = result.is_err() || !wanted.is_empty();
            if let Err(error) = result {
                tracing::debug!("cannot update the markers of volumes: {error:#}");
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(MARKER_INTERVAL, reports.changed()).await {
            return;
        }
    }
}

async fn replace_markers(
    control: &Control,
    config: &Config,
    wanted: &[VolumeRequest],
) -> Result<()> {
    let engine = engine(config, control, MARKER_OWNER)?;
    let volumes = engine.list_volumes().await?.into_iter();
    let mut outdated: BTreeSet<_> =
        volumes.filter(|it| it.labels.contains_key(MARKER_LABEL)).map(|it| it.name).collect();
    for request in wanted {
        if !outdated.remove(&request.name) {
            engine.ensure_volume(request).await?;
        }
    }
    for name in outdated {
        engine.remove_volume(&name).await?;
    }
    Ok(())
}

/// Labels cannot change, so the name has a hash of what matters in the report.
fn marker(entry: &(ReplicaKey, DataReport)) -> Option<VolumeRequest> {
    let (replica, report) = entry;
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(report.unusual_facts()?);
    Some(VolumeRequest {
        name: format!("smr-marker.{}.{hash:016x}", replica.generated_name()),
        labels: [(MARKER_LABEL.to_owned(), serde_json::to_string(entry).ok()?)].into(),
        ..VolumeRequest::default()
    })
}

fn engine(config: &Config, control: &Control, owner_suffix: &str) -> Result<DockerEngine> {
    let owner = Owner {
        cluster: control.cluster_id()?.unwrap_or_default(),
        node: format!("{}{owner_suffix}", control.node_id()),
    };
    let limit = config.docker.request_timeout;
    Ok(DockerEngine::new(&config.docker.host, owner).with_limits(limit, limit))
}

/// Adds to a restored state what this host still shows.
///
/// # Errors
/// Fails if that cannot be stored, because replicas might then start on outdated data. The next start tries again.
pub(crate) async fn adopt(config: &Config, control: &Control) -> Result<()> {
    let mut evidence =
        LocalEvidence { saved_reports: saved_reports(config, control)?, ..Default::default() };

    // A manager must be able to start without its engine.
    if let Err(error) = examine_engine(config, control, &mut evidence).await {
        tracing::warn!(
            "cannot tell what has happened to this node's volumes since the backup: {error:#}"
        );
    }

    for decision in evidence.decisions() {
        control.data().store_decision("local data", decision).await?;
    }
    Ok(())
}

/// Returns the reports in the data directory, unless they are damaged or of another node.
fn saved_reports(config: &Config, control: &Control) -> Result<Option<Reports>> {
    let text = read_private(&config.data.dir.join(FILE)).ok().flatten();
    let saved = text.and_then(|text| serde_json::from_slice::<SavedReports>(&text).ok());

    let cluster = control.cluster_id()?;
    let own = saved.filter(|saved| saved.cluster == cluster && saved.node == control.node_id());
    Ok(own.map(|saved| saved.reports))
}

async fn examine_engine(
    config: &Config,
    control: &Control,
    evidence: &mut LocalEvidence,
) -> Result<()> {
    let markers = engine(config, control, MARKER_OWNER)?.list_volumes().await?;
    let labels = markers.iter().filter_map(|marker| marker.labels.get(MARKER_LABEL));
    evidence.marked_reports = labels.filter_map(|text| serde_json::from_str(text).ok()).collect();

    let engine = engine(config, control, "")?;
    for listed in engine.list().await? {
        let Some(ownership) = listed.ownership.filter(|it| it.role == Role::Main) else { continue };
        let Some(container) = engine.inspect(&listed.id).await? else { continue };
        let Some(started) = container.started_at else { continue };

        let written = container.mounts.into_iter().filter(|mount| !mount.read_only);
        let written = written.map(|mount| mount.source).collect();
        evidence.containers.push(StartedContainer { replica: ownership.replica, started, written });
    }

    let volumes = evidence.volumes_to_look_for(&control.data().data_plan())?;
    for volume in volumes {
        if !engine.volume_exists(&volume).await? {
            evidence.missing_volumes.insert(volume);
        }
    }
    Ok(())
}
