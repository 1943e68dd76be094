//! Removes a stopped node from its host: containers, networks and the overlay, then its data.
//! Volumes are kept unless their removal is requested.

use std::{fs, io, path::Path, time::Duration};

use anyhow::{Context as _, bail};
use smr_config::Config;
use smr_engine::{ContainerEngine as _, DockerEngine, Error, Owner};

use crate::{
    data_dir::{NodeRecord, inspect_local_copy},
    removal,
};

/// Marker file in the data directory of a node that was removed from its cluster.
const REMOVED_MARKER: &str = "removed";
/// Timeout for stopping and removing the containers.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The volumes that an uninstall kept and removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volumes {
    /// Volumes kept with their data.
    pub kept: Vec<String>,
    /// Volumes removed.
    pub removed: Vec<String>,
}

/// Records that the node was removed from its cluster.
pub(crate) fn mark_removed(data: &Path) {
    if let Err(error) = fs::write(data.join(REMOVED_MARKER), "") {
        tracing::warn!(%error, "failed to record that the node was removed");
    }
}

/// Removes the overlay's firewall rules, routes and links, and those of its engine networks that no
/// container uses. The node must be stopped.
///
/// # Errors
/// Fails if any of them cannot be removed.
pub fn purge_network(config: &Config) -> anyhow::Result<()> {
    let record = NodeRecord::load(&config.data.dir)?;
    smr_network::purge_network(config, record.as_ref().map(owner))
}

fn owner(record: &NodeRecord) -> Owner {
    Owner { cluster: record.cluster.clone(), node: record.id.to_string() }
}

/// Removes everything that belongs to the node of `config`, which must be stopped, including its
/// volumes if `volumes` is set. Refuses a member of a multi-node cluster unless `force` is set.
///
/// # Errors
/// Fails if the node is running or is a member of a multi-node cluster, or if the engine is
/// unreachable. Completed steps are not undone, and a retry continues from there.
pub fn uninstall(config: &Config, volumes: bool, force: bool) -> anyhow::Result<Volumes> {
    let data = &config.data.dir;
    let Some(record) = NodeRecord::load(data)? else {
        purge_network(config)?;
        remove_data(data)?;
        return Ok(Volumes::default());
    };
    if !force && !data.join(REMOVED_MARKER).exists() {
        let others = inspect_local_copy(config)?
            .members
            .iter()
            .filter(|member| member.id != record.id)
            .count();
        if others > 0 {
            bail!(
                "node `{0}` was a member of a cluster with {others} other node(s); if it is still listed there, \
                 remove it with `smrctl node rm {0}`, then use `--force`",
                record.name
            );
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let limit = config.docker.request_timeout;
    let engine = DockerEngine::new(&config.docker.host, owner(&record))
        .with_limits(limit, limit)
        .with_secrets_beside(&config.docker_api.socket);
    let emptied = runtime.block_on(remove_engine_resources(&engine, volumes));
    let outcome = emptied.context("failed to remove the node's resources from the engine")?;
    purge_network(config)?;
    remove_data(data)?;
    Ok(outcome)
}

async fn remove_engine_resources(engine: &DockerEngine, volumes: bool) -> anyhow::Result<Volumes> {
    tokio::time::timeout(CLEANUP_TIMEOUT, removal::remove_all(engine))
        .await
        .context("timed out waiting for the containers to stop")??;
    for network in engine.list_networks().await? {
        // Fails with an explanation if unmanaged containers still use the network.
        engine.remove_network(&network.name).await?;
    }
    let mut outcome = Volumes::default();
    for volume in engine.list_volumes().await? {
        if volumes {
            engine.remove_volume(&volume.name).await?;
            outcome.removed.push(volume.name);
        } else {
            outcome.kept.push(volume.name);
        }
    }
    for volume in engine.volumes_of_images().await? {
        let removed = if volumes {
            match engine.remove_image_volume(&volume.name).await {
                // In use by another node on the same engine.
                Err(Error::Conflict { .. }) => false,
                removed => removed.map(|()| true)?,
            }
        } else {
            false
        };
        if removed { outcome.removed.push(volume.name) } else { outcome.kept.push(volume.name) }
    }
    Ok(outcome)
}

/// Removes the data directory, or only its contents if it is a mount point.
fn remove_data(data: &Path) -> anyhow::Result<()> {
    let failed = || format!("cannot remove `{}`", data.display());
    match fs::remove_dir_all(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            let is_empty = fs::read_dir(data).with_context(failed)?.next().is_none();
            if is_empty { Ok(()) } else { Err(error).with_context(failed) }
        }
        removed => removed.with_context(failed),
    }
}
