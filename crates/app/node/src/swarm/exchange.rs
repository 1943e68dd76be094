//! Replaces the state in the data directory with that of another identity. The old state is moved
//! to `until-<time>` and never deleted.
//!
//! The data directory may be a mount point, so its entries are moved one by one. For crash
//! recovery, the name of the directory that holds the new state records the progress:
//!
//! | name | meaning |
//! | --- | --- |
//! | `next` | being prepared; has no effect |
//! | `next.ready` | committed; the old entries are being moved out |
//! | `next.moving` | the new entries are being moved in |

use std::{fs, io, path::Path, time::Duration};

use anyhow::Context as _;
use jiff::Timestamp;
use smr_config::Config;
use smr_engine::{DockerEngine, Owner};
use smr_pki::{ContextStore, ensure_private_dir};

use super::file::{SWARM_FILE, SwarmFile};
use crate::{
    data_dir::{FIRST_NODE, NodeRecord},
    former_membership,
    identity::founder_record,
};

/// The directory in which a new state is prepared.
pub(super) const STAGING: &str = "next";
const READY: &str = "next.ready";
const MOVING: &str = "next.moving";
/// The entries that belong to an identity. Other entries, such as the lock and the log, stay.
const STATE: [&str; 13] = [
    crate::worker::MIRROR,
    "node.json",
    "pki",
    "store",
    "overlay.key",
    "overlay.key.next",
    "overlay.subnet",
    "logs",
    "audit",
    "seeds",
    "gitops",
    "removed",
    SWARM_FILE,
];
/// Timeout for removing the containers of a previous identity.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before a failed cleanup is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Commits the state in `new`, so that the next start uses it.
pub(super) fn commit(data: &Path, new: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(NodeRecord::load(new)?.is_some(), "`{}` has no node", new.display());
    let mut leftovers = SwarmFile::load(data)?.unwrap_or_default().leftovers;
    leftovers.extend(NodeRecord::load(data)?.map(|it| (it.cluster, it.id)));
    let previous = format!("until-{}", Timestamp::now().strftime("%Y%m%dT%H%M%S%.6fZ"));
    SwarmFile { previous, leftovers, ..SwarmFile::load(new)?.unwrap_or_default() }.save(new)?;
    rename(new, &data.join(READY))
}

/// Commits a fresh state, so that the node next starts as a new single-node cluster.
pub(super) fn commit_single_node(config: &Config) -> anyhow::Result<()> {
    let staging = config.data.dir.join(STAGING);
    // An existing staging directory holds at most the keys of an uncommitted join.
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    // Without a record, a node with `cluster.join` in its configuration would join again.
    founder_record(config, config.node.id.unwrap_or(FIRST_NODE)).save(&staging)?;
    SwarmFile { has_left: true, ..SwarmFile::default() }.save(&staging)?;
    commit(&config.data.dir, &staging)
}

/// Performs or resumes a committed exchange. The node's components must be stopped.
pub(super) fn complete(config: &Config) -> anyhow::Result<()> {
    let data = &config.data.dir;
    let (ready, moving) = (data.join(READY), data.join(MOVING));
    if ready.exists() {
        let file = SwarmFile::load(&ready)?.context("the node's next state is incomplete")?;
        // The node's name may change. Remove its old context so that the new one becomes active.
        if let Some(record) = NodeRecord::load(data)? {
            let _ = ContextStore::open(&config.contexts.dir).remove(&record.name);
        }
        let previous = data.join(file.previous);
        ensure_private_dir(&previous)?;
        move_state(data, &previous)?;
        rename(&ready, &moving)?;
        tracing::info!(path = %previous.display(), "the node's previous state was set aside");
    }
    if moving.exists() {
        move_state(&moving, data)?;
        // Only temporary files from interrupted writes can remain here.
        fs::remove_dir_all(&moving)?;
        fs::File::open(data)?.sync_all()?;
    }
    Ok(())
}

/// Removes the containers and networks of previous identities, and the overlay. Volumes are kept.
/// [`clean_up_later`] retries any removals that fail.
pub(super) async fn clean_up(config: &Config) -> anyhow::Result<()> {
    let data = &config.data.dir;
    let Some(mut file) = SwarmFile::load(data)?.filter(|it| !it.leftovers.is_empty()) else {
        return Ok(());
    };
    let own = NodeRecord::load(data)?.map(|it| (it.cluster, it.id));
    for leftover in std::mem::take(&mut file.leftovers) {
        // After a failed join, the node has its previous identity again.
        if Some(&leftover) == own.as_ref() {
            continue;
        }
        if let Err(error) = remove_leftover(config, &leftover).await {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot remove the containers of the node's previous cluster, retrying"
            );
            file.leftovers.push(leftover);
        }
    }
    if let Err(error) = smr_network::remove_rules(config).await {
        tracing::warn!(
            error = format!("{error:#}"),
            "failed to remove the previous overlay network"
        );
    }
    file.save(data)
}

/// Retries the removals that failed in [`clean_up`]. Does not update the swarm file, because a
/// request may be changing it concurrently. The next start updates the file.
pub(crate) async fn clean_up_later(config: Config) {
    let file = SwarmFile::load(&config.data.dir).ok().flatten().unwrap_or_default();
    for leftover in file.leftovers {
        while remove_leftover(&config, &leftover).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

async fn remove_leftover(config: &Config, (cluster, node): &(String, u64)) -> anyhow::Result<()> {
    let owner = Owner { cluster: cluster.clone(), node: node.to_string() };
    let limit = config.docker.request_timeout;
    let engine = DockerEngine::new(&config.docker.host, owner)
        .with_limits(limit, limit)
        .with_secrets_beside(&config.docker_api.socket);
    tokio::time::timeout(CLEANUP_TIMEOUT, former_membership::remove(&engine)).await?.map(drop)
}

fn move_state(from: &Path, to: &Path) -> anyhow::Result<()> {
    for name in STATE.iter().filter(|name| from.join(name).symlink_metadata().is_ok()) {
        rename(&from.join(name), &to.join(name))?;
    }
    Ok(())
}

/// Renames durably, so that a later step never reaches the disk before this one.
fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    let renamed = || -> io::Result<()> {
        fs::rename(from, to)?;
        [to, from]
            .iter()
            .filter_map(|it| it.parent())
            .try_for_each(|it| fs::File::open(it)?.sync_all())
    };
    renamed().with_context(|| format!("cannot move `{}` to `{}`", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the configuration of a node in cluster `old` that is about to become a single node.
    fn committed(dir: &Path) -> Config {
        let host = smr_config::Host { hostname: "n".to_owned(), home: dir.to_owned() };
        let mut config = Config::defaults(&host);
        config.data.dir = dir.join("data");
        let record = NodeRecord { cluster: "old".to_owned(), ..founder_record(&config, 7) };
        record.save(&config.data.dir).unwrap();
        for name in ["pki", "store", "smr.lock"] {
            fs::write(config.data.dir.join(name), name).unwrap();
        }
        commit_single_node(&config).unwrap();
        config
    }

    #[test]
    fn an_exchange_is_completed_after_a_crash_at_any_step_and_can_be_undone() {
        for done in 0..=6 {
            let dir = tempfile::tempdir().unwrap();
            let config = committed(dir.path());
            let data = &config.data.dir;
            let previous = SwarmFile::load(&data.join(READY)).unwrap().unwrap().previous;
            let previous = data.join(previous);
            ensure_private_dir(&previous).unwrap();
            let out = ["node.json", "pki", "store"].map(|it| (data.join(it), previous.join(it)));
            let back =
                ["node.json", SWARM_FILE].map(|it| (data.join(MOVING).join(it), data.join(it)));
            let steps = out.into_iter().chain([(data.join(READY), data.join(MOVING))]).chain(back);
            for (from, to) in steps.take(done) {
                fs::rename(from, to).unwrap();
            }

            complete(&config).unwrap();
            assert_eq!(NodeRecord::load(data).unwrap().unwrap().cluster, "", "{done}");
            assert_eq!(SwarmFile::load(data).unwrap().unwrap().leftovers, [("old".to_owned(), 7)]);
            assert!(data.join("smr.lock").exists() && !data.join("store").exists());

            commit(data, &previous).unwrap();
            complete(&config).unwrap();
            assert_eq!(NodeRecord::load(data).unwrap().unwrap().cluster, "old");
            assert_eq!(fs::read(data.join("store")).unwrap(), b"store");
        }
    }
}
