//! Reading, writing and removing single files in a volume.
//!
//! A container that writes to the volume may have planted symlinks in it. All access goes through a
//! helper container that mounts only this volume, so such links cannot reach other data.

use std::{collections::BTreeMap, io::Read as _};

use bollard::{
    models::{Mount as ApiMount, MountType},
    query_parameters::DownloadFromContainerOptionsBuilder,
};
use futures_util::TryStreamExt as _;
use smr_model::ContainerFile;

use super::{
    DockerEngine,
    failure::{OperationContext, is_status},
    file_volume::{MOUNT_POINT, new_name, volume_mount},
    files,
};
use crate::{
    error::Error,
    reference::is_name,
    types::{FileTransfer, VolumeFile, must_be_listed},
};

/// Larger files are not read.
const MAX_FILE_BYTES: usize = 1 << 20;
/// Allowance for the tar overhead of one file with a long name.
const TAR_OVERHEAD_BYTES: usize = 64 << 10;

fn helper_path(path: &str) -> String {
    if path.is_empty() { MOUNT_POINT.to_owned() } else { format!("{MOUNT_POINT}/{path}") }
}

/// Returns the helper's mount of a volume or host path.
fn helper_mount(source: &str) -> ApiMount {
    if source.starts_with('/') {
        ApiMount { typ: Some(MountType::BIND), volume_options: None, ..volume_mount(source) }
    } else {
        volume_mount(source)
    }
}

impl DockerEngine {
    /// Fails if the volume does not exist, because mounting it would create it.
    async fn require_volume(&self, context: &OperationContext, name: &str) -> Result<(), Error> {
        if must_be_listed(name) && self.find_volume(name).await?.is_none() {
            return Err(context.not_found());
        }
        Ok(())
    }

    async fn open_files(
        &self,
        context: &OperationContext,
        source: &str,
        image: &str,
    ) -> Result<String, Error> {
        self.require_volume(context, source).await?;
        self.create_mount_helper(context, &new_name(), image, vec![helper_mount(source)]).await
    }

    pub(super) async fn read_container_files(
        &self,
        id: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        let context = OperationContext::container("read files from", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }

        let mut found = BTreeMap::new();
        for path in paths {
            found.extend(self.read_file(&context, id, path).await?.map(|it| (path.clone(), it)));
        }
        Ok(found)
    }

    pub(super) async fn save_to_volume(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        let FileTransfer { container, volume, image, .. } = *transfer;
        let path = transfer.path_in_container();
        // An upload needs its directory, which an empty file brings along.
        let empty = ContainerFile { path: transfer.path_in_volume(), ..ContainerFile::default() };
        self.write_volume_files(volume, image, std::slice::from_ref(&empty)).await?;

        let context = OperationContext::volume("write files to", volume);
        let helper = self.open_files(&context, volume, image).await?;
        let to = helper_path(&empty.path);
        let copied = self.copy_between(&context, (container, &path), (&helper, &to)).await;
        self.remove_helper(&helper).await;
        copied
    }

    pub(super) async fn load_from_volume(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        let FileTransfer { container, volume, image, .. } = *transfer;
        let path = transfer.path_in_container();
        let context = OperationContext::volume("read files from", volume);
        let helper = self.open_files(&context, volume, image).await?;

        let from = helper_path(&transfer.path_in_volume());
        let copy = async {
            self.read_file(&context, &helper, &from).await?.ok_or_else(|| context.not_found())?;
            self.copy_between(&context, (&helper, &from), (container, &path)).await
        };
        let copied = copy.await;
        self.remove_helper(&helper).await;
        copied
    }

    pub(super) async fn read_volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        let context = OperationContext::volume("read files from", volume);
        let helper = self.open_files(&context, volume, image).await?;
        let read = async {
            let mut found = BTreeMap::new();
            for path in paths {
                let mut file = self.read_file(&context, &helper, &helper_path(path)).await;
                if matches!(file, Ok(Some(VolumeFile::Other))) {
                    file = Ok(Some(self.hash_file(&context, &helper, &helper_path(path)).await?));
                }
                // The engine fails for a path below a file, which must not hold up the other paths.
                for (end, _) in path.match_indices('/') {
                    if file.is_err()
                        && let Ok(Some(VolumeFile::Text(_))) =
                            self.read_file(&context, &helper, &helper_path(&path[..end])).await
                    {
                        file = Ok(Some(VolumeFile::Other));
                    }
                }
                found.extend(file?.map(|it| (path.clone(), it)));
            }
            Ok(found)
        };
        let found = read.await;
        self.remove_helper(&helper).await;
        found
    }

    /// Reads a path in a container. A directory without files counts as missing.
    pub(super) async fn read_file(
        &self,
        context: &OperationContext,
        helper: &str,
        path: &str,
    ) -> Result<Option<VolumeFile>, Error> {
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let read = self.connection.try_call(context, self.connection.limits.write, |api| {
            let options = options.clone();
            async move {
                let mut archive = api.docker.download_from_container(helper, Some(options));
                let mut bytes = Vec::new();
                while bytes.len() <= MAX_FILE_BYTES + TAR_OVERHEAD_BYTES
                    && let Some(more) = archive.try_next().await?
                {
                    bytes.extend_from_slice(&more);
                }
                Ok(bytes)
            }
        });
        match read.await? {
            Ok(archive) if has_only_directories(&archive) => Ok(None),
            Ok(archive) => Ok(Some(first_entry(&archive))),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(self.classify(context, error)),
        }
    }

    pub(super) async fn write_volume_files(
        &self,
        volume: &str,
        image: &str,
        files: &[ContainerFile],
    ) -> Result<(), Error> {
        if let [file] = files
            && file.path.is_empty()
        {
            return self.overwrite_host_file(volume, image, file).await;
        }

        // The application owns the volume, and has to be able to change these files too.
        let archive = |owner: Option<(u32, u32)>| {
            let place = |it: &ContainerFile| {
                let (uid, gid) =
                    owner.filter(|_| (it.uid, it.gid) == (0, 0)).unwrap_or((it.uid, it.gid));
                ContainerFile { path: helper_path(&it.path), uid, gid, ..it.clone() }
            };
            files::archive(&files.iter().map(place).collect::<Vec<_>>())
        };
        self.upload_to_volume(volume, image, archive).await
    }

    pub(super) async fn seed_volume(
        &self,
        volume: &str,
        image: &str,
        seed: &smr_model::FileDirectory,
    ) -> Result<(), Error> {
        self.upload_to_volume(volume, image, |_| files::seed_archive(&helper_path(""), seed)).await
    }

    /// Uploads what `archive` builds for the volume's owner.
    async fn upload_to_volume(
        &self,
        volume: &str,
        image: &str,
        archive: impl FnOnce(Option<(u32, u32)>) -> std::io::Result<files::Upload>,
    ) -> Result<(), Error> {
        let context = OperationContext::volume("write files to", volume);
        let helper = self.open_files(&context, volume, image).await?;
        let written = async {
            let owner = first_owner(&self.archive_head(&context, &helper, MOUNT_POINT).await?);
            let archive = archive(owner).map_err(|error| context.refused(error.to_string()))?;
            self.upload(&context, &helper, "/", archive).await
        }
        .await;
        self.remove_helper(&helper).await;
        written
    }

    /// Removes files by running the image's `rm`, because the engine's API cannot delete files.
    pub(super) async fn remove_volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<(), Error> {
        let context = OperationContext::volume("remove files from", volume);
        self.require_volume(&context, volume).await?;
        let words = ["rm", "-f", "--"].map(str::to_owned).into_iter();
        let command = words.chain(paths.iter().map(|path| helper_path(path))).collect();
        self.run_on_files(&context, volume, image, command, None).await
    }

    /// An upload would make a new file, while running containers keep the old one mounted. The image's
    /// `dd` writes in place, which also keeps the owner and the mode.
    async fn overwrite_host_file(
        &self,
        path: &str,
        image: &str,
        file: &ContainerFile,
    ) -> Result<(), Error> {
        const STAGED: &str = "/smr-staged";
        let context = OperationContext::volume("write to", path);
        let staged = files::archive(&[ContainerFile { path: STAGED.to_owned(), ..file.clone() }]);
        let staged = staged.map_err(|error| context.refused(error.to_string()))?;

        let command = vec!["dd".to_owned(), format!("if={STAGED}"), format!("of={MOUNT_POINT}")];
        self.run_on_files(&context, path, image, command, Some(staged)).await
    }

    /// Runs a command in a helper container that has `source` mounted and `archive` unpacked.
    async fn run_on_files(
        &self,
        context: &OperationContext,
        source: &str,
        image: &str,
        command: Vec<String>,
        archive: Option<files::Upload>,
    ) -> Result<(), Error> {
        let program = command.first().cloned().unwrap_or_default();
        let mounts = vec![helper_mount(source)];
        let helper = self.create_helper(context, &new_name(), image, mounts, command).await?;
        let limit = self.connection.limits.write;
        let run = async {
            if let Some(archive) = archive {
                self.upload(context, &helper, "/", archive).await?;
            }
            self.start_container(&helper).await?;
            match tokio::time::timeout(limit, self.wait_for(&helper, "not-running")).await {
                Ok(Ok(0)) => Ok(()),
                Ok(Ok(code)) => {
                    Err(context.refused(format!("`{program}` exited with code {code}")))
                }
                Ok(Err(error)) => Err(error),
                Err(_) => Err(context.timeout(limit)),
            }
        };
        let ended = run.await;
        self.remove_helper(&helper).await;
        ended
    }
}

fn has_only_directories(archive: &[u8]) -> bool {
    let is_whole = (1..MAX_FILE_BYTES).contains(&archive.len());
    let mut archive = tar::Archive::new(archive);
    is_whole
        && archive
            .entries()
            .is_ok_and(|mut all| all.all(|it| it.is_ok_and(|it| it.header().entry_type().is_dir())))
}

/// Returns the owner of the first entry of an archive.
pub(super) fn first_owner(archive: &[u8]) -> Option<(u32, u32)> {
    let mut archive = tar::Archive::new(archive);
    let entry = archive.entries().ok()?.next()?.ok()?;
    Some((entry.header().uid().ok()?.try_into().ok()?, entry.header().gid().ok()?.try_into().ok()?))
}

/// Returns the first entry of an archive.
fn first_entry(archive: &[u8]) -> VolumeFile {
    let read = || {
        let mut archive = tar::Archive::new(archive);
        let mut file = archive.entries().ok()?.next()?.ok()?;
        let size = usize::try_from(file.size()).ok().filter(|size| *size <= MAX_FILE_BYTES)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).ok()?;
        (file.header().entry_type().is_file() && bytes.len() == size).then_some(bytes)
    };
    read().map_or(VolumeFile::Other, VolumeFile::Text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_file_is_read() {
        let file = |size: usize| {
            let content = "x".repeat(size);
            files::archive(&[ContainerFile { path: "/a".into(), content, ..Default::default() }])
                .unwrap()
                .bytes
        };
        assert_eq!(first_entry(&file(3)), VolumeFile::Text(b"xxx".to_vec()));
        assert_eq!(first_entry(&file(MAX_FILE_BYTES + 1)), VolumeFile::Other);
        assert_eq!(first_entry(&file(2000)[..1000]), VolumeFile::Other, "what was cut off is none");
        assert_eq!(
            first_entry(&files::private_archive(&[], &[]).unwrap().bytes),
            VolumeFile::Other
        );
    }
}
