//! A directory with one file per replica, in which earlier releases kept their records of seeds.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use smr_model::ReplicaKey;

/// A handle to the directory, shared by clones. The default has no directory and stores nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaFiles {
    directory: Option<Arc<PathBuf>>,
}

impl ReplicaFiles {
    /// Opens the directory, creating it if needed.
    pub(crate) fn open(directory: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        Ok(Self { directory: Some(Arc::new(directory)) })
    }

    /// Returns the path of a replica's file. The name parts contain no dots, so paths are unique.
    pub(crate) fn path(&self, replica: &ReplicaKey) -> Option<PathBuf> {
        let name = format!("{}.{}.{}", replica.group, replica.name, replica.index);
        self.directory.as_ref().map(|directory| directory.join(name))
    }

    /// Removes the file of a replica.
    pub(crate) fn forget(&self, replica: &ReplicaKey) {
        if let Some(path) = self.path(replica) {
            remove(&path);
        }
    }

    /// Removes the files of all replicas except these.
    pub(crate) fn retain<'a>(&self, replicas: impl Iterator<Item = &'a ReplicaKey>) {
        let Some(directory) = &self.directory else { return };
        let kept: BTreeSet<PathBuf> = replicas.filter_map(|replica| self.path(replica)).collect();
        for entry in std::fs::read_dir(directory.as_ref()).into_iter().flatten().flatten() {
            if !kept.contains(&entry.path()) {
                remove(&entry.path());
            }
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "failed to delete the file of a removed replica");
    }
}
