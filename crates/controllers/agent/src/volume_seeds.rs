//! Keeps seeded files in volumes in sync with their `resource` objects, unless the application has
//! modified them.
//!
//! The engine copies the files when a volume is first used. Later, a file that differs from its
//! resource may be outdated or may have been written by the application. To tell these apart, a
//! per-replica record holds the digests of the files last seeded. It is stored in the data
//! directory, out of reach of containers. A replica without a record, for example after an upgrade,
//! gets one for its current seeds and is synced from the next change on.

mod changes;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use smr_engine::{ContainerEngine, VolumeFile};
use smr_model::{ContainerFile, EngineSpec, FileDirectory, Mount, MountKind, ReplicaKey};
use tokio::sync::Mutex;

use self::changes::{Changes, SeededFiles};
use crate::{convert::error_chain, image_source::local_name, replica_files::ReplicaFiles};

/// Maximum number of skipped files named in a warning.
const MAX_LISTED_FILES: usize = 3;

const DAMAGED_RECORD: &str = "the record of the files that were copied into its volumes is damaged, so the last \
    change of those files may be missing there; later changes are copied again";

/// An error of the engine or of a record file.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// The seed records of a node's replicas. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct VolumeSeeds {
    /// The record files. Without a directory, nothing is synced.
    files: ReplicaFiles,
    /// Serializes syncs, because replicas may share a volume.
    sync_lock: Arc<Mutex<()>>,
}

/// A replica's seeded files, by the volume's mount point.
type Record = BTreeMap<String, SeededFiles>;

/// The seeds that the engine copies when it creates the next container.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct FirstSeeds(Record);

impl VolumeSeeds {
    /// Opens the record directory, creating it if needed.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(directory: PathBuf) -> io::Result<Self> {
        Ok(Self { files: ReplicaFiles::open(directory)?, ..Self::default() })
    }

    /// Syncs a replica's existing volumes before its container is created, so that it starts with
    /// current files. A failure does not block the start; the sync is retried once the container
    /// runs. Pass the result to [`Self::record_copied`] once the container exists.
    pub(crate) async fn sync_before_start(
        &self,
        engine: &dyn ContainerEngine,
        replica: &ReplicaKey,
        spec: &mut EngineSpec,
    ) -> FirstSeeds {
        let mut first = FirstSeeds::default();
        let Some(path) = self.files.path(replica).filter(|_| !spec.seeds.is_empty()) else {
            return first;
        };
        // A damaged record is left to the sync of the running container, which reports it.
        let Ok(Some(record)) = read(&path).await else { return first };
        let mut known = BTreeSet::new();
        for (seed, mount) in seeded_mounts(spec) {
            let was_seeded = record.get(&mount.target).is_some_and(|it| it.volume == mount.source);
            let exists = if was_seeded {
                engine.volume_exists(&mount.source).await.ok()
            } else {
                Some(false)
            };
            if exists == Some(true) {
                known.insert(mount.target.clone());
            } else if exists == Some(false) {
                first.0.insert(mount.target.clone(), SeededFiles::new(&mount.source, seed));
            }
        }
        let is_known = |mount: &Mount| known.contains(&mount.target);
        if let Err(error) = self.sync(engine, replica, spec, is_known).await {
            tracing::warn!(%replica, error = %error_chain(&*error), "failed to update files in the replica's volumes");
        }
        // The engine would refill an empty read-only volume every time. A volume that was seeded
        // before and is empty now was emptied by others, so leave it.
        for seed in spec.seeds.iter_mut().filter(|seed| known.contains(&seed.target)) {
            seed.files.clear();
        }
        first
    }

    /// Records the files that the engine copied when it created a container. The seed may change
    /// before a container first runs, and these files would then look like the application's.
    pub(crate) async fn record_copied(&self, replica: &ReplicaKey, first: FirstSeeds) {
        let Some(path) = self.files.path(replica).filter(|_| !first.0.is_empty()) else { return };
        let _turn = self.sync_lock.lock().await;
        if let Ok(Some(mut record)) = read(&path).await {
            record.extend(first.0);
            write(&path, &record);
        }
    }

    /// Syncs the replica's volumes that `selects` selects. Returns warnings about files that were
    /// left unchanged.
    pub(crate) async fn sync(
        &self,
        engine: &dyn ContainerEngine,
        replica: &ReplicaKey,
        spec: &EngineSpec,
        selects: impl Fn(&Mount) -> bool,
    ) -> Result<Vec<String>, Error> {
        let Some(path) = self.files.path(replica).filter(|_| !spec.seeds.is_empty()) else {
            return Ok(Vec::new());
        };
        let _turn = self.sync_lock.lock().await;
        let stored = read(&path).await?;
        let mut record = stored.clone().unwrap_or_default();
        let mut warnings = Vec::from_iter(stored.is_none().then(|| DAMAGED_RECORD.to_owned()));

        for (seed, mount) in seeded_mounts(spec) {
            if !selects(mount) {
                continue;
            }
            let last = record.get(&seed.target).filter(|last| last.volume == mount.source).cloned();
            let Some(last) = last else {
                record.insert(seed.target.clone(), SeededFiles::new(&mount.source, seed));
                continue;
            };
            if seed.is_synced && !last.changed_paths(seed).is_empty() {
                // The engine does not know a built or copied image by its digest.
                let image = local_name(engine, &spec.image).await?;
                let image = image.as_deref().unwrap_or(&spec.image);

                let volume = Volume { engine, name: &mount.source, image };
                let before_write = |files: &[ContainerFile]| {
                    record.insert(seed.target.clone(), last.with_unfinished(files));
                    write(&path, &record)
                };
                warnings.extend(volume.update(seed, &last, before_write).await?);
                record.insert(seed.target.clone(), SeededFiles::new(&mount.source, seed));
            }
        }
        if Some(&record) != stored.as_ref() {
            write(&path, &record);
        }
        Ok(warnings)
    }

    /// Deletes a replica's record.
    pub(crate) fn forget(&self, replica: &ReplicaKey) {
        self.files.forget(replica);
    }

    /// Deletes the records of all replicas except these.
    pub(crate) fn retain<'a>(&self, replicas: impl Iterator<Item = &'a ReplicaKey>) {
        self.files.retain(replicas);
    }
}

/// Pairs each seed with the volume that it fills.
fn seeded_mounts(spec: &EngineSpec) -> Vec<(&FileDirectory, &Mount)> {
    let volumes = || spec.mounts.iter().filter(|mount| mount.kind == MountKind::Volume);
    let pair = |seed| Some((seed, volumes().find(|mount| is_target(seed, mount))?));
    spec.seeds.iter().filter_map(pair).collect()
}

fn is_target(seed: &FileDirectory, mount: &Mount) -> bool {
    mount.target == seed.target
}

struct Volume<'a> {
    engine: &'a dyn ContainerEngine,
    name: &'a str,
    /// An image that is present on the engine, for the helper container.
    image: &'a str,
}

impl Volume<'_> {
    /// Updates the files that changed since `last`. A file left half-written by a crash would later
    /// look like an application change, so `before_write` first receives the files to record them.
    async fn update(
        &self,
        seed: &FileDirectory,
        last: &SeededFiles,
        before_write: impl FnOnce(&[ContainerFile]),
    ) -> Result<Option<String>, Error> {
        let wanted: BTreeSet<_> = seed.files.iter().map(|it| &it.path).collect();
        // Removals come first, because a file may become a directory, or a directory a file.
        let (changed, gone): (Vec<_>, Vec<_>) =
            last.changed_paths(seed).into_iter().partition(|it| wanted.contains(it));
        let remove = last.changes(seed, &gone, &self.read(&gone).await?).remove;
        // A clean checkout has only such files where Git ignores the data. That is no request to delete it.
        let is_placeholder = |file: &ContainerFile| {
            matches!(file.path.rsplit('/').next(), Some(".gitkeep" | ".keep" | ".gitignore"))
        };
        if !remove.is_empty()
            && (seed.files.is_empty() || !seed.files.iter().all(is_placeholder))
            && let Err(error) =
                self.engine.delete_volume_files(self.name, self.image, &remove).await
        {
            tracing::warn!(volume = self.name, files = %remove.join(", "), error = %error_chain(&error),
                "failed to delete volume files that are no longer in the definitions");
        }
        let Changes { write, kept, .. } = last.changes(seed, &changed, &self.read(&changed).await?);
        if !write.is_empty() {
            let files: Vec<ContainerFile> = write.into_iter().cloned().collect();
            before_write(&files);
            self.engine.put_volume_files(self.name, self.image, &files).await?;
            tracing::info!(
                volume = self.name,
                files = files.len(),
                "files in a volume were updated"
            );
        }
        Ok((!kept.is_empty()).then(|| self.describe(&kept)))
    }

    async fn read(&self, paths: &[String]) -> Result<BTreeMap<String, VolumeFile>, Error> {
        if paths.is_empty() {
            return Ok(BTreeMap::new());
        }
        Ok(self.engine.volume_files(self.name, self.image, paths).await?)
    }

    fn describe(&self, kept: &[&str]) -> String {
        let more = kept.len().saturating_sub(MAX_LISTED_FILES);
        let names = kept[..kept.len() - more].join("`, `");
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        format!(
            "changes to `{names}`{more} were not copied to volume `{}`: the container has modified or removed these \
             files",
            self.name
        )
    }
}

/// Reads a record, or returns `None` if it is damaged. A missing one counts as empty. A failed read
/// must not, because the next write would then replace a valid record.
async fn read(path: &Path) -> io::Result<Option<Record>> {
    match tokio::fs::read(path).await {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Record::new())),
        Err(error) => Err(error),
    }
}

fn write(path: &Path, record: &Record) {
    let bytes = serde_json::to_vec(record).expect("names and digests always serialize to JSON");

    if let Err(error) = smr_pki::write_private(path, &bytes) {
        tracing::warn!(
            error = error_chain(&error),
            "failed to record which files were copied into volumes"
        );
    }
}
