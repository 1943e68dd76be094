//! What a restricted worker has in place of a manager's state, and the change from one to the other.
//!
//! `node.json` says which of the two a node is. It is written once the files of the new role are
//! complete, and each start deletes those of the other role.

mod certificate;
mod images;
mod local_api;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use smr_config::Config;
use smr_peer::{Peers, RegisterRequest};
use smr_pki::{DataKey, ensure_private_dir};
use smr_workers::{Dispatcher, FeedEnd, Link, LinkOptions, MirrorFile, MirrorKeys};
use tokio::sync::watch;

use crate::data_dir::{DATA_KEY, NodeRecord, store_dir};

pub(crate) use self::{
    certificate::{enrol, keep_renewed},
    images::{check_image_query, check_image_request},
    local_api::LocalApi,
};

/// The directory of a worker's rows and their keys.
pub(crate) const MIRROR: &str = "mirror";
/// The file in `pki` with the key of the containers' digests.
pub(crate) const DIGEST_KEY: &str = "digest.key";

/// Why the node must restart its components.
#[derive(Clone)]
pub(crate) enum Restart {
    /// A restricted worker becomes a manager, or the reverse.
    OtherRole,
    /// A worker follows the restored manager with this id and address. Its controllers cannot go back in time.
    NewMirror(u64, String),
}

/// Set once the node must restart its components.
pub(crate) type Restarts = watch::Sender<Option<Restart>>;

impl Restart {
    /// Prepares the files of the stopped node for its next start.
    pub(crate) fn prepare(self, config: &Config) -> anyhow::Result<()> {
        let Self::NewMirror(manager, address) = self else { return change_role(config) };
        NodeRecord::remember_members(&config.data.dir, [(manager, address)].into())?;
        remove(&MirrorFile::rows_path(&config.data.dir.join(MIRROR)))
    }
}

/// Makes the task that follows the feed.
type FeedTask = Box<dyn FnOnce(Peers, RegisterRequest) -> BoxFuture<'static, FeedEnd> + Send>;

/// The state of a restricted worker that is starting.
pub(crate) struct Worker {
    pub(crate) link: Arc<Link>,
    /// The key that decrypts the mirror.
    pub(crate) key: Arc<DataKey>,
    pub(crate) feed: FeedTask,
}

impl Worker {
    /// Locks and loads the mirror.
    pub(crate) fn open(config: &Config, record: &NodeRecord) -> anyhow::Result<Self> {
        let dir = config.data.dir.join(MIRROR);
        let file =
            MirrorFile::open(&dir).with_context(|| format!("cannot open `{}`", dir.display()))?;
        delete_manager_state(config, record)?;
        let variables = DataKey::load_or_create(&dir.join("variables.key"))?;
        variables.digest_key().save(&config.data.dir.join("pki").join(DIGEST_KEY))?;
        let on_disk = dir.join("secrets.key");
        let secrets = if config.cluster.keep_secrets {
            DataKey::load_or_create(&on_disk)?
        } else {
            remove(&on_disk)?;
            // Without a directory in memory, the key lasts as long as the process.
            let stored = volatile_key(config).and_then(|path| DataKey::load_or_create(&path).ok());
            stored.map_or_else(DataKey::random, Ok)?
        };
        let keys = MirrorKeys { variables, secrets };
        let key = Arc::new(keys.combined()?);
        let (link, feed) = Link::open(LinkOptions { node_id: record.id, keys, file: Some(file) });
        Ok(Self { link, key, feed: Box::new(feed) })
    }
}

/// Returns the keys of the configuration that are set, and that need the whole keyspace.
pub(crate) fn manager_keys(config: &Config) -> impl Iterator<Item = &'static str> + use<> {
    let keys = [
        ("gitops.repository", config.gitops.repository.is_some()),
        ("gitops.webhook_secret_file", config.gitops.webhook_secret_file.is_some()),
        ("bootstrap.manifests", config.bootstrap.manifests.is_some()),
        ("dashboard.listen", !config.dashboard.listen.is_empty()),
    ];
    keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key))
}

/// Unsets the [`manager_keys`].
pub(crate) fn turn_off_manager_parts(config: &mut Config) {
    for key in manager_keys(config) {
        tracing::warn!("this node is a worker; ignoring `{key}`");
    }
    (config.gitops.repository, config.gitops.webhook_secret_file) = (None, None);
    config.bootstrap.manifests = None;
    config.dashboard.listen.clear();
}

/// Returns the file of the key for secrets: in memory, beside the socket or the secrets' files.
fn volatile_key(config: &Config) -> Option<PathBuf> {
    let socket = &config.docker_api.socket;
    let (name, dir) = (socket.with_added_extension("key"), socket.parent()?);
    let _ = fs::create_dir_all(dir);
    let mut dirs = [dir.to_owned(), dir.join("secrets")].into_iter();
    Some(dirs.find(|it| smr_engine::is_in_memory(it).unwrap_or(false))?.join(name.file_name()?))
}

/// Makes a stopped node start in the other role. A worker must have saved the data keys.
fn change_role(config: &Config) -> anyhow::Result<()> {
    let (data, pki) = (&config.data.dir, config.data.dir.join("pki"));
    let record = NodeRecord::load(data)?.context("the node's record is missing")?;
    if record.worker {
        // Without the directory, the state would count as lost.
        ensure_private_dir(&store_dir(config))?;
        tracing::info!("this node is no longer restricted; it gets a copy of the whole state");
    } else {
        // Other digests would replace every container.
        let key = DataKey::load(&pki.join(DATA_KEY))?.context("the data key is missing")?;
        key.digest_key().save(&pki.join(DIGEST_KEY))?;
        tracing::info!("this node is now a restricted worker; deleting its copy of the state");
    }
    NodeRecord { worker: !record.worker, joined: true, ..record }.save(data)
}

/// Deletes what a manager has left of the time when it was a worker.
pub(crate) fn delete_mirror(config: &Config) -> anyhow::Result<()> {
    remove(&config.data.dir.join(MIRROR))
}

fn delete_manager_state(config: &Config, record: &NodeRecord) -> anyhow::Result<()> {
    let (data, data_key) = (&config.data.dir, config.data.dir.join("pki").join(DATA_KEY));
    let mut paths = vec![DataKey::ring_path(&data_key), data_key, store_dir(config)];
    paths.extend(["gitops", "backup"].map(|name| data.join(name)));
    for entry in fs::read_dir(data)?.flatten() {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        // A recovery sets only the store aside, and a restore the record too.
        let is_of_other = |time| {
            let record_then = fs::read(data.join(format!("node.json.until-{time}")));
            record_then.is_ok_and(|it| !String::from_utf8_lossy(&it).contains(&record.cluster))
        };
        let is_of_cluster = match name.strip_prefix("store.until-") {
            Some(time) => !is_of_other(time),
            None => {
                name.starts_with("until-")
                    && NodeRecord::load(&path)
                        .is_ok_and(|it| it.is_some_and(|it| it.cluster == record.cluster))
            }
        };
        paths.extend(is_of_cluster.then_some(path));
    }
    paths.iter().try_for_each(|path| remove(path))
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot delete `{}`", path.display())),
    }
}

/// Lets the drain of a container wait for a manager's workers.
pub(crate) struct OwnWorkers(pub(crate) Dispatcher);

impl std::fmt::Debug for OwnWorkers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("OwnWorkers")
    }
}

#[async_trait::async_trait]
impl smr_network::OwnWorkers for OwnWorkers {
    async fn wait_for_revision(&self, revision: u64) -> bool {
        self.0.wait_for_revision(revision).await
    }

    async fn wait_for_requests(&self, replica: &str) -> bool {
        self.0.wait_for_requests(replica).await
    }
}
