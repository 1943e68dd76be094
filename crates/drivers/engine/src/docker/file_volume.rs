//! Delivers files that cannot be copied into a container.
//!
//! A file copied below a tmpfs mount is hidden when the container starts, a read-only root accepts
//! no files, and only a mount keeps root from changing one. Such files are stored in a per-container
//! volume and mounted individually. The volume is filled over the engine's API through a helper
//! container that is never started, so smr and the engine need no shared file system. It is removed
//! with the container.

use std::{
    collections::{BTreeSet, HashMap},
    path::{Component, Path},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bollard::{
    body_full,
    models::{
        ContainerCreateBody, ContainerSummary, HostConfig, Mount as ApiMount, MountType,
        MountVolumeOptions, VolumeCreateRequest,
    },
    query_parameters::{
        CreateContainerOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
        UploadToContainerOptionsBuilder,
    },
};
use jiff::Timestamp;
use smr_model::{ContainerFile, EngineSpec, FileDirectory, Mount, MountKind};
use tokio::time::Instant;

use super::{DockerEngine, client::Api, convert, failure::OperationContext, files, mounts};
use crate::{error::Error, types::Volume};

/// On a container, the label that names its file volume. On a file volume, it holds the volume's
/// own name.
pub(super) const FILES_LABEL: &str = "smr.files";
/// Label of a helper container, which exists only to give access to a mount.
const HELPER_LABEL: &str = "smr.helper";
/// Name prefix of file volumes. The creation time in seconds follows it.
const VOLUME_PREFIX: &str = "smr-files-";
/// Mount point of the volume in a helper container.
pub(super) const MOUNT_POINT: &str = "/smr-files";
/// Files that the engine generates and mounts over any copied version.
const ENGINE_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];
/// Age in seconds after which an unused file volume counts as a leftover of an interrupted
/// creation.
const LEFTOVER_AGE_SECS: i64 = 300;
/// Interval between sweeps for such leftovers.
const SWEEP_INTERVAL: Duration = Duration::from_mins(5);

/// Distinguishes volumes created in the same nanosecond.
static COUNT: AtomicU32 = AtomicU32::new(0);

/// The method by which a file is delivered to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileDelivery {
    Copied,
    Mounted { read_only: bool },
}

/// Chooses the delivery method based on the innermost mount that contains the file.
fn delivery_for(spec: &EngineSpec, path: &str) -> FileDelivery {
    if spec.read_only_paths.iter().any(|it| it == path) {
        return FileDelivery::Mounted { read_only: true };
    }

    let mounts = spec.mounts.iter().map(|it| (it.target.as_str(), it.kind, it.read_only));
    let memory = spec.tmpfs.keys().map(String::as_str).chain(["/dev"]);
    let directories = spec.directories.iter().map(|it| (it.target.as_str(), MountKind::Bind, true));
    let above = mounts
        .chain(directories)
        .chain(memory.map(|target| (target, MountKind::Tmpfs, false)))
        .map(|(target, kind, read_only)| (target.trim_end_matches('/'), kind, read_only))
        .filter(|(target, ..)| path.strip_prefix(target).is_some_and(|rest| rest.starts_with('/')))
        .max_by_key(|(target, ..)| target.len());
    match above {
        Some((_, MountKind::Tmpfs, _)) => FileDelivery::Mounted { read_only: false },
        Some((.., read_only)) if read_only || spec.read_only => FileDelivery::Mounted { read_only },
        None if spec.read_only || ENGINE_FILES.contains(&path) => {
            FileDelivery::Mounted { read_only: spec.read_only }
        }
        _ => FileDelivery::Copied,
    }
}

/// Returns whether a file is mounted inside a read-only mount. Docker 28.5 then fails to copy any file into
/// the container, because it first opens each mount point for writing.
fn blocks_copies(spec: &EngineSpec) -> bool {
    let mounts = spec.mounts.iter().filter(|it| it.read_only).map(|it| &it.target);
    let read_only: Vec<_> = mounts.chain(spec.directories.iter().map(|it| &it.target)).collect();

    let mut files = spec.files.iter().chain(spec.secrets.iter().map(|it| &it.file));
    files.any(|file| {
        read_only
            .iter()
            .any(|target| file.path != **target && Path::new(&file.path).starts_with(target))
    })
}

/// Returns the paths at which files, and then those at which directories are mounted inside a copied
/// directory, relative to it. It is read-only, so the engine cannot create these mount points.
fn mount_points_in<'s>(spec: &'s EngineSpec, directory: &FileDirectory) -> [Vec<&'s str>; 2] {
    let inside = |path: &'s String| {
        let rest = path.strip_prefix(directory.target.trim_end_matches('/'))?.strip_prefix('/')?;
        let is_plain = Path::new(rest).components().all(|it| matches!(it, Component::Normal(_)));
        let is_missing = directory.files.iter().all(|file| file.path != rest);
        (is_plain && is_missing && !rest.is_empty()).then_some(rest)
    };

    let files = spec.files.iter().chain(spec.secrets.iter().map(|it| &it.file));
    let volumes = spec.mounts.iter().filter(|it| it.kind != MountKind::Bind).map(|it| &it.target);
    let directories =
        volumes.chain(spec.tmpfs.keys()).chain(spec.directories.iter().map(|it| &it.target));
    [
        files.map(|it| &it.path).filter_map(inside).collect(),
        directories.filter_map(inside).collect(),
    ]
}

/// Returns whether this is a helper container.
pub(super) fn is_helper(summary: &ContainerSummary) -> bool {
    summary.labels.as_ref().is_some_and(|labels| labels.contains_key(HELPER_LABEL))
}

/// Returns whether a mount source is inside a file volume.
pub(super) fn is_in_file_volume(source: &str) -> bool {
    source.split('/').any(|part| part.starts_with(VOLUME_PREFIX))
}

/// Returns a mount of the volume at [`MOUNT_POINT`] that does not copy image content into it.
pub(super) fn volume_mount(volume: &str) -> ApiMount {
    ApiMount {
        typ: Some(MountType::VOLUME),
        source: Some(volume.to_owned()),
        target: Some(MOUNT_POINT.to_owned()),
        volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
        ..Default::default()
    }
}

pub(super) fn new_name() -> String {
    unique_name(VOLUME_PREFIX)
}

pub(super) fn unique_name(prefix: &str) -> String {
    let now = Timestamp::now();
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("{prefix}{}-{:x}-{count:x}", now.as_second(), now.subsec_nanosecond())
}

/// Returns whether the name's timestamp is old enough for an unused volume to be a leftover.
fn is_old(name: &str, now: Timestamp) -> bool {
    let created =
        name.strip_prefix(VOLUME_PREFIX).and_then(|rest| rest.split('-').next()?.parse().ok());
    created.is_some_and(|created: i64| now.as_second() - created > LEFTOVER_AGE_SECS)
}

/// Returns the directories and files of a file volume, which are named by their positions.
fn file_volume_entries(
    spec: &EngineSpec,
    files: &[(&ContainerFile, bool)],
) -> (Vec<String>, Vec<ContainerFile>) {
    let number = |(index, (file, _)): (usize, &(&ContainerFile, bool))| ContainerFile {
        path: index.to_string(),
        ..(*file).clone()
    };
    let mut numbered: Vec<ContainerFile> = files.iter().enumerate().map(number).collect();
    let mut directories: Vec<String> = (0..spec.directories.len()).map(directory_name).collect();

    for (index, it) in spec.directories.iter().enumerate() {
        let relocate = |file: &ContainerFile| ContainerFile {
            path: format!("{}/{}", directory_name(index), file.path),
            ..file.clone()
        };
        numbered.extend(it.files.iter().map(relocate));

        let [of_files, of_directories] = mount_points_in(spec, it);
        let in_volume = |path: &str| format!("{}/{path}", directory_name(index));
        let empty_file = |path| ContainerFile { path, ..ContainerFile::default() };
        numbered.extend(of_files.into_iter().map(in_volume).map(empty_file));
        directories.extend(of_directories.into_iter().map(in_volume));
    }
    (directories, numbered)
}

fn directory_name(index: usize) -> String {
    format!("directory-{index}")
}

impl DockerEngine {
    /// Moves the files of `spec` that cannot be copied into a new volume. Returns the spec with
    /// mounts in their place and the volume's name, or `None` if all files can be copied.
    pub(super) async fn create_file_volume(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
    ) -> Result<Option<(EngineSpec, String)>, Error> {
        let mut shelved = EngineSpec { files: Vec::new(), directories: Vec::new(), ..spec.clone() };
        let (mut files, blocks_copies) = (Vec::new(), blocks_copies(spec));
        for file in &spec.files {
            match delivery_for(spec, &file.path) {
                // What the container wrote to it could not be saved, and would be lost with it.
                _ if file.large.is_some() => files.push((file, true)),
                FileDelivery::Copied if blocks_copies => files.push((file, false)),
                FileDelivery::Copied => shelved.files.push(file.clone()),
                FileDelivery::Mounted { read_only } => files.push((file, read_only)),
            }
        }
        if files.is_empty() && spec.directories.is_empty() {
            return Ok(None);
        }

        let limit = self.connection.limits.write;
        let name = new_name();
        let mut labels: HashMap<String, String> = self.owner.labels().into_iter().collect();
        labels.insert(FILES_LABEL.to_owned(), name.clone());
        let body = VolumeCreateRequest {
            name: Some(name.clone()),
            labels: Some(labels),
            ..Default::default()
        };
        let volume = self
            .connection
            .call(context, limit, |api| {
                let body = body.clone();
                async move { api.docker.create_volume(body).await }
            })
            .await?;

        let (directories, numbered) = file_volume_entries(spec, &files);
        if let Err(error) =
            self.fill_volume(context, &name, &spec.image, &directories, &numbered).await
        {
            self.clear_file_volume(&name).await;
            return Err(error);
        }

        for (index, (file, read_only)) in files.into_iter().enumerate() {
            shelved.mounts.push(Mount {
                kind: MountKind::Bind,
                source: format!("{}/{}/{index}", volume.mountpoint, files::PRIVATE_DIR),
                target: file.path.clone(),
                read_only,
                must_exist: true,
                ..Mount::default()
            });
        }
        for (index, it) in spec.directories.iter().enumerate() {
            let directory = directory_name(index);
            shelved.mounts.push(Mount {
                kind: MountKind::Bind,
                source: format!("{}/{}/{directory}", volume.mountpoint, files::PRIVATE_DIR),
                target: it.target.clone(),
                read_only: true,
                must_exist: true,
                ..Mount::default()
            });
        }
        Ok(Some((shelved, name)))
    }

    /// Creates a helper container with these mounts that is never started.
    pub(super) async fn create_mount_helper(
        &self,
        context: &OperationContext,
        name: &str,
        image: &str,
        mounts: Vec<ApiMount>,
    ) -> Result<String, Error> {
        // The command never runs, but one is required and the image may have none.
        self.create_helper(context, name, image, mounts, vec!["none".to_owned()]).await
    }

    /// Creates a helper container with these mounts that runs `command` as root.
    pub(super) async fn create_helper(
        &self,
        context: &OperationContext,
        name: &str,
        image: &str,
        mounts: Vec<ApiMount>,
        command: Vec<String>,
    ) -> Result<String, Error> {
        let mut labels: HashMap<String, String> = self.owner.labels().into_iter().collect();
        labels.insert(HELPER_LABEL.to_owned(), name.to_owned());
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            user: Some("0".to_owned()),
            entrypoint: Some(command),
            labels: Some(labels),
            host_config: Some(HostConfig {
                network_mode: Some("none".to_owned()),
                mounts: Some(mounts),
                ..Default::default()
            }),
            ..Default::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        let created = self.connection.call(context, self.connection.limits.write, |api| {
            let (options, body) = (options.clone(), body.clone());
            async move { api.docker.create_container(Some(options), body).await }
        });
        Ok(created.await?.id)
    }

    /// Fails if a previously used bind directory is missing and the engine would silently create
    /// it.
    pub(super) async fn check_bind_directories(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        if let Some(mounts) = mounts::required_directories(spec) {
            let helper =
                self.create_mount_helper(context, &new_name(), &spec.image, mounts).await?;
            self.remove_helper(&helper).await;
        }
        Ok(())
    }

    /// Creates a never-started helper container with the volume at [`MOUNT_POINT`].
    pub(super) async fn create_volume_helper(
        &self,
        context: &OperationContext,
        volume: &str,
        image: &str,
    ) -> Result<String, Error> {
        self.create_mount_helper(context, &new_name(), image, vec![volume_mount(volume)]).await
    }

    /// Uploads files into a volume through a helper container.
    async fn fill_volume(
        &self,
        context: &OperationContext,
        volume: &str,
        image: &str,
        directories: &[String],
        files: &[ContainerFile],
    ) -> Result<(), Error> {
        let mount = ApiMount {
            typ: Some(MountType::VOLUME),
            source: Some(volume.to_owned()),
            target: Some(MOUNT_POINT.to_owned()),
            ..Default::default()
        };
        let helper = self.create_mount_helper(context, volume, image, vec![mount]).await?;
        let helper = helper.as_str();
        let archive = files::private_archive(directories, files)
            .map_err(|e| context.refused(e.to_string()))?;
        let filled = self.upload(context, helper, MOUNT_POINT, archive).await;
        self.remove_helper(helper).await;
        filled
    }

    /// Extracts an archive into a container at `path`.
    pub(super) async fn upload(
        &self,
        context: &OperationContext,
        container: &str,
        path: &str,
        archive: files::Upload,
    ) -> Result<(), Error> {
        if !archive.large.is_empty() {
            return self.upload_large(context, container, path, archive).await;
        }

        let archive = bytes::Bytes::from(archive.bytes);
        let options = UploadToContainerOptionsBuilder::new().path(path).build();
        let upload = |api: Arc<Api>| {
            let (options, body) = (options.clone(), body_full(archive.clone()));
            async move { api.docker.upload_to_container(container, Some(options), body).await }
        };
        self.connection.call(context, self.connection.limits.write, upload).await
    }

    /// Removes a helper container. On failure, a later sweep removes it.
    pub(super) async fn remove_helper(&self, helper: &str) {
        let context = OperationContext::container("remove", helper);
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        let limit = self.connection.limits.write;
        let removed = self.connection.call(&context, limit, |api| {
            let options = options.clone();
            async move { api.docker.remove_container(helper, Some(options)).await }
        });
        if let Err(error) = removed.await {
            tracing::warn!(%error, "failed to remove a helper container");
        }
    }

    /// A cancelled operation leaves its helper container, which would keep a volume in use until the
    /// next sweep. Removes this node's helpers if nothing else uses `volume`, and returns whether it did.
    pub(super) async fn remove_helpers_holding(
        &self,
        context: &OperationContext,
        volume: &str,
    ) -> Result<bool, Error> {
        let filters = HashMap::from([("volume", vec![volume])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let users = self.connection.call(context, self.connection.limits.read, |api| {
            let options = options.clone();
            async move { api.docker.list_containers(Some(options)).await }
        });
        let users = users.await?;

        let is_our_helper = |it: &ContainerSummary| {
            is_helper(it) && self.owner.owns(&convert::sorted(it.labels.clone()))
        };
        if users.is_empty() || !users.iter().all(is_our_helper) {
            return Ok(false);
        }
        for id in users.iter().filter_map(|it| it.id.as_deref()) {
            self.remove_helper(id).await;
        }
        Ok(true)
    }

    /// Removes a file volume. On failure, a later sweep removes it.
    pub(super) async fn clear_file_volume(&self, volume: &str) {
        let is_ours = |it: &Volume| self.owner.owns(&it.labels);
        if let Err(error) = self.delete_volume(volume, is_ours).await {
            tracing::warn!(volume, %error, "failed to remove a file volume; will retry later");
        }
    }

    /// Records a container's file volume, if it has one.
    pub(super) fn record_file_volume(&self, container: &str, volume: Option<&String>) {
        if let Some(volume) = volume {
            let note = (container.to_owned(), volume.clone());
            self.with_file_volumes(|file_volumes| file_volumes.by_container.extend([note]));
        }
    }

    /// Removes the file volume of a removed container.
    pub(super) async fn remove_file_volume_of(&self, container: &str) {
        let volume =
            self.with_file_volumes(|file_volumes| file_volumes.by_container.remove(container));
        if let Some(volume) = volume {
            self.clear_file_volume(&volume).await;
        }
    }

    /// Removes the file volumes of externally removed containers, and periodically sweeps leftovers
    /// of interrupted creations. `all` holds this node's containers.
    pub(super) async fn collect_file_volumes(&self, all: &[ContainerSummary]) {
        for summary in all {
            let volume = summary.labels.as_ref().and_then(|labels| labels.get(FILES_LABEL));
            self.record_file_volume(summary.id.as_deref().unwrap_or_default(), volume);
        }
        let existing: BTreeSet<&str> = all.iter().filter_map(|it| it.id.as_deref()).collect();
        let (removed, used, is_sweep_due) = self.with_file_volumes(|file_volumes| {
            let ids = file_volumes.by_container.keys();
            let removed: Vec<String> =
                ids.filter(|id| !existing.contains(id.as_str())).cloned().collect();
            let used: BTreeSet<String> = file_volumes.by_container.values().cloned().collect();
            let is_sweep_due =
                file_volumes.last_sweep.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL);
            if is_sweep_due {
                file_volumes.last_sweep = Some(Instant::now());
            }
            (removed, used, is_sweep_due)
        });
        for container in removed {
            // A container that was created after `all` was listed is missing from it too.
            if matches!(self.inspect_container(&container).await, Ok(None)) {
                self.remove_file_volume_of(&container).await;
            }
        }
        if !is_sweep_due || super::large_files::is_copying() {
            return;
        }
        let now = Timestamp::now();
        for helper in all.iter().filter(|it| is_helper(it)) {
            let volume = helper.labels.as_ref().and_then(|labels| labels.get(HELPER_LABEL));
            if let (Some(id), true) = (&helper.id, volume.is_some_and(|it| is_old(it, now))) {
                self.remove_helper(id).await;
            }
        }
        let Ok(volumes) = self.volumes_with_label(FILES_LABEL).await else { return };
        for volume in volumes {
            if is_old(&volume.name, now) && !used.contains(&volume.name) {
                self.clear_file_volume(&volume.name).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_mounted_where_copying_cannot_work_and_only_there() {
        let mount = |kind, target: &str, read_only| {
            let target = target.to_owned();
            Mount { kind, target, read_only, ..Mount::default() }
        };
        let mut spec = EngineSpec {
            tmpfs: [("/run/".to_owned(), String::new())].into(),
            mounts: vec![
                mount(MountKind::Tmpfs, "/cache", false),
                mount(MountKind::Volume, "/run/data", false),
                mount(MountKind::Bind, "/fixed", true),
            ],
            read_only_paths: vec!["/etc/fixed.conf".to_owned()],
            ..EngineSpec::default()
        };
        let mounted = |read_only| FileDelivery::Mounted { read_only };
        for (path, expected, with_read_only_root) in [
            ("/etc/app.conf", FileDelivery::Copied, mounted(true)),
            ("/etc/fixed.conf", mounted(true), mounted(true)),
            ("/running/app.conf", FileDelivery::Copied, mounted(true)),
            ("/run/secrets/token", mounted(false), mounted(false)),
            ("/cache/seed", mounted(false), mounted(false)),
            ("/dev/shm/seed", mounted(false), mounted(false)),
            ("/run/data/app.conf", FileDelivery::Copied, mounted(false)),
            ("/fixed/app.conf", mounted(true), mounted(true)),
            ("/etc/hosts", mounted(false), mounted(true)),
        ] {
            spec.read_only = false;
            assert_eq!(delivery_for(&spec, path), expected, "{path}");
            spec.read_only = true;
            assert_eq!(
                delivery_for(&spec, path),
                with_read_only_root,
                "{path} with a read-only root"
            );
        }
    }

    #[test]
    fn only_leftovers_past_the_age_limit_are_old() {
        let name = new_name();
        assert_ne!(name, new_name());
        let now = Timestamp::now();
        assert!(!is_old(&name, now));
        assert!(is_old(&name, now + jiff::SignedDuration::from_secs(LEFTOVER_AGE_SECS + 2)));
        assert!(!is_old("shop-data", now));
    }
}
