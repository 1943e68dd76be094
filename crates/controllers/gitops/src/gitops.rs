//! The [`Gitops`] handle and its local working directories.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use smr_control::Control;
use smr_git::{Limits, RepoUrl, Repository};
use smr_model::Spec;
use tokio::sync::Mutex as Turn;
use tokio_util::sync::CancellationToken;

use crate::{
    cache_dirs::{cache_dir_name, clone_dir_name},
    comparison_cache::ComparisonCache,
    definitions::{Inputs, LoadedDefinitions},
    failure::Failure,
    guarded_work,
    large_files::OwnImages,
};

/// The GitOps settings of a node.
#[derive(Debug, Clone)]
pub struct Options {
    /// The object API of this node.
    pub control: Control,
    /// The cache directory for clones. Its contents can be fetched again.
    pub dir: PathBuf,
    /// Size and time limits for fetches.
    pub limits: Limits,
    /// Public keys, one of which must have signed a pack. Empty if this node requires no signature.
    pub pack_keys: Vec<String>,
}

/// A handle for GitOps operations. Clones share their state.
#[derive(Debug, Clone)]
pub struct Gitops {
    pub(crate) options: Arc<Options>,
    /// The cache of previous comparisons.
    pub(crate) comparisons: ComparisonCache,
    pub(crate) images: OwnImages,
    /// One lock per working directory.
    dir_locks: Arc<Mutex<BTreeMap<PathBuf, Arc<Turn<()>>>>>,
    /// Cancels work started through this handle.
    cancel: CancellationToken,
}

/// A clone that is locked for exclusive use.
pub(crate) struct LocalClone {
    pub(crate) repository: Repository,
    /// Cancelled when the work must stop.
    pub(crate) cancel: CancellationToken,
}

impl Gitops {
    /// Creates the handle. Reconciliation starts with [`run`](Self::run).
    pub fn new(options: Options) -> Self {
        // Earlier versions unpacked files here, and left them behind after a crash.
        let _ = std::fs::remove_dir_all(options.dir.join("reading"));
        Self {
            options: Arc::new(options),
            comparisons: ComparisonCache::default(),
            images: OwnImages::default(),
            dir_locks: Arc::default(),
            cancel: CancellationToken::new(),
        }
    }

    /// Returns a handle whose work stops when `cancel` is cancelled.
    pub(crate) fn with_cancellation(&self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self.clone() }
    }

    pub(crate) fn control(&self) -> &Control {
        &self.options.control
    }

    /// Runs `read` on its own thread without holding a lock, so it blocks no other work.
    pub(crate) async fn read_definitions(
        &self,
        inputs: Inputs,
        read: impl FnOnce(&Inputs) -> Result<LoadedDefinitions, Failure> + Send + 'static,
    ) -> Result<LoadedDefinitions, Failure> {
        let work =
            move |cancel: &CancellationToken| read(&Inputs { cancel: cancel.clone(), ..inputs });
        guarded_work::run(self.options.limits.time, &self.cancel, work).await
    }

    /// Runs blocking work with exclusive access to a clone. Each revision has its own clone, so a
    /// problem with one does not block the others.
    pub(crate) async fn with_clone<T: Send + 'static>(
        &self,
        address: &RepoUrl,
        revision: &str,
        work: impl FnOnce(&LocalClone) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let folder = clone_dir_name(address, revision);
        let with_clone = move |dir: &Path, cancel: &CancellationToken| {
            let repository = Repository::open(&dir.join("copy"))?.with_cancellation(cancel.clone());
            work(&LocalClone { repository, cancel: cancel.clone() })
        };
        self.with_cache_dir(&folder, with_clone).await
    }

    /// Runs blocking work with exclusive access to a directory.
    pub(crate) async fn with_cache_dir<T: Send + 'static>(
        &self,
        folder: &str,
        work: impl FnOnce(&Path, &CancellationToken) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let dir = self.options.dir.join(folder);
        let dir_lock = {
            let mut locks = self.dir_locks.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(locks.entry(dir.clone()).or_default())
        };
        let dir_lock = tokio::select! {
            dir_lock = dir_lock.lock_owned() => dir_lock,
            () = self.cancel.cancelled() => return Err(Failure::cancelled()),
        };
        let work = move |cancel: &CancellationToken| {
            // Hold the lock until the work ends, even if the caller stops waiting.
            let _turn = dir_lock;
            work(&dir, cancel)
        };
        // Double the limit, so that the fetch's own timeout fires first with a better message.
        guarded_work::run(self.options.limits.time * 2, &self.cancel, work).await
    }

    /// Removes clones that no object refers to.
    pub(crate) async fn prune_clones(&self) -> Result<(), smr_control::Error> {
        let objects = self.control().objects().snapshot().await?.objects;
        let used = objects.iter().filter_map(|object| match &object.definition.spec {
            Spec::Gitops(spec) => cache_dir_name(&object.key(), spec),
            _ => None,
        });
        let folders: Vec<String> = used.collect();
        let dir = self.options.dir.clone();
        // Concurrent users of a removed clone get an error and retry.
        let _ = tokio::task::spawn_blocking(move || remove_others(&dir, &folders)).await;
        Ok(())
    }
}

fn remove_others(dir: &Path, folders: &[String]) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if !folders.contains(&entry.file_name().to_string_lossy().into_owned())
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::debug!(dir = %entry.path().display(), %error, "failed to remove an old clone");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_url_has_a_directory_name_without_path_components() {
        let name = |text: &str| clone_dir_name(&RepoUrl::parse(text).unwrap(), "");
        let address = RepoUrl::parse("https://host/a/app").unwrap();
        assert_ne!(clone_dir_name(&address, "main"), clone_dir_name(&address, "dev"));
        assert!(name("https://host/team/app.git").starts_with("app-"));
        assert_ne!(name("https://host/a/app"), name("https://host/b/app"));
        assert!(!name("file:///..").contains(['/', '.']));
    }
}
